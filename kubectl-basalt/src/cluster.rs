//! The objects of one Cluster, as a tree of what depends on what.

use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

use crate::object::{Objects, condition, deleted, is_true, kind, number, text};

const CLUSTER_NAME: &str = "cluster.x-k8s.io/cluster-name";
const DEPLOYMENT_NAME: &str = "cluster.x-k8s.io/deployment-name";
const CONTROL_PLANE: &str = "cluster.x-k8s.io/control-plane";
/// Annotation with what the provider has done for a `DCSMachine`, and has found at the site.
pub const MACHINE_RECORD: &str = "infrastructure.cluster.x-k8s.io/dcs-record";

/// A Cluster with its objects.
#[derive(Debug)]
pub struct ClusterView<'a> {
    /// The Cluster.
    pub object: &'a DynamicObject,
    /// Its infrastructure, such as a `DCSCluster`.
    pub infrastructure: Option<&'a DynamicObject>,
    /// The control plane, then the workers.
    pub groups: Vec<Group<'a>>,
    /// The pools of its machines.
    pub pools: Vec<&'a DynamicObject>,
    /// Its `MachineHealthChecks`.
    pub health_checks: Vec<&'a DynamicObject>,
}

/// Machines with a common owner.
#[derive(Debug)]
pub struct Group<'a> {
    /// The control plane object or the `MachineDeployment`. `None` for the remaining Machines.
    pub owner: Option<&'a DynamicObject>,
    /// Whether the Machines belong to the control plane.
    pub is_control_plane: bool,
    /// `MachineSets` of a `MachineDeployment`.
    pub sets: Vec<&'a DynamicObject>,
    /// The Machines, by name.
    pub machines: Vec<MachineView<'a>>,
}

/// A Machine with its objects.
#[derive(Clone, Copy, Debug)]
pub struct MachineView<'a> {
    /// The Machine.
    pub object: &'a DynamicObject,
    /// Its bootstrap configuration.
    pub config: Option<&'a DynamicObject>,
    /// Its infrastructure, such as a `DCSMachine`.
    pub infrastructure: Option<&'a DynamicObject>,
}

impl MachineView<'_> {
    /// Returns whether the Machine is ready.
    pub fn is_ready(&self) -> bool {
        is_true(self.object, "Ready")
    }

    /// Returns whether the Machine has the desired spec.
    pub fn is_up_to_date(&self) -> bool {
        condition(self.object, "UpToDate").is_none_or(|found| found.status == "True")
    }
}

impl Group<'_> {
    /// Returns the kind and name of the owner.
    pub fn name(&self) -> String {
        self.owner.map_or_else(
            || "other Machines".to_owned(),
            |owner| format!("{}/{}", kind(owner), owner.name_any()),
        )
    }

    /// Returns the desired number of Machines.
    pub fn desired(&self) -> usize {
        let replicas = self.owner.and_then(|owner| number(owner, "/spec/replicas"));
        replicas
            .and_then(|replicas| usize::try_from(replicas).ok())
            .unwrap_or(self.machines.len())
    }

    /// Returns the number of ready Machines.
    pub fn ready(&self) -> usize {
        self.machines
            .iter()
            .filter(|machine| machine.is_ready())
            .count()
    }

    /// Returns the number of ready Machines with the desired spec.
    pub fn up_to_date(&self) -> usize {
        self.machines
            .iter()
            .filter(|machine| machine.is_ready() && machine.is_up_to_date())
            .count()
    }

    /// Describes the number of Machines.
    pub fn counts(&self) -> String {
        let mut parts = vec![format!("{} of {} ready", self.ready(), self.desired())];
        let old = self.ready() - self.up_to_date();
        let deleting = self
            .machines
            .iter()
            .filter(|machine| deleted(machine.object).is_some())
            .count();
        let others = [(old, "with an old spec"), (deleting, "being deleted")];
        parts.extend(
            others
                .iter()
                .filter(|(count, _)| *count > 0)
                .map(|(count, text)| format!("{count} {text}")),
        );
        parts.join(", ")
    }

    /// Returns whether all Machines are as desired.
    pub fn is_complete(&self) -> bool {
        self.machines.len() == self.desired() && self.up_to_date() == self.desired()
    }

    /// Returns the time of the last write to an object of the group.
    pub fn last_change(&self) -> Option<Timestamp> {
        let machines = self
            .machines
            .iter()
            .flat_map(|machine| [Some(machine.object), machine.infrastructure]);
        let objects = machines
            .flatten()
            .chain(self.owner)
            .chain(self.sets.iter().copied());
        objects.filter_map(last_change).max()
    }
}

impl<'a> ClusterView<'a> {
    /// Returns all Clusters, by namespace and name.
    pub fn all(objects: &'a Objects) -> Vec<Self> {
        let mut clusters: Vec<_> = objects.of_kind("Cluster").collect();
        clusters.sort_by_key(|cluster| (cluster.namespace(), cluster.name_any()));
        clusters
            .into_iter()
            .map(|cluster| Self::new(objects, cluster))
            .collect()
    }

    /// Collects the objects of a Cluster.
    pub fn new(objects: &'a Objects, cluster: &'a DynamicObject) -> Self {
        let belongs = |object: &&DynamicObject| is_part_of(object, cluster);
        let mut machines: Vec<_> = objects.of_kind("Machine").filter(belongs).collect();
        machines.sort_by_key(|machine| machine.name_any());
        let view = |object: &'a DynamicObject| MachineView {
            object,
            config: objects.referenced(object, "/spec/bootstrap/configRef"),
            infrastructure: objects.referenced(object, "/spec/infrastructureRef"),
        };
        let take = |machines: &mut Vec<&'a DynamicObject>,
                    fits: &dyn Fn(&DynamicObject) -> bool| {
            machines
                .extract_if(.., |machine| fits(machine))
                .map(view)
                .collect::<Vec<_>>()
        };
        let control_plane = objects.referenced(cluster, "/spec/controlPlaneRef");
        let members = take(&mut machines, &|machine| {
            machine.labels().contains_key(CONTROL_PLANE)
        });
        let mut groups = Vec::new();
        if control_plane.is_some() || !members.is_empty() {
            groups.push(Group {
                owner: control_plane,
                is_control_plane: true,
                sets: Vec::new(),
                machines: members,
            });
        }
        let mut deployments: Vec<_> = objects
            .of_kind("MachineDeployment")
            .filter(belongs)
            .collect();
        deployments.sort_by_key(|deployment| deployment.name_any());
        for deployment in deployments {
            let name = deployment.name_any();
            let is_of_deployment =
                |object: &DynamicObject| object.labels().get(DEPLOYMENT_NAME) == Some(&name);
            groups.push(Group {
                owner: Some(deployment),
                is_control_plane: false,
                sets: objects
                    .of_kind("MachineSet")
                    .filter(belongs)
                    .filter(|set| is_of_deployment(set))
                    .collect(),
                machines: take(&mut machines, &is_of_deployment),
            });
        }
        if !machines.is_empty() {
            let machines = machines.into_iter().map(view).collect();
            groups.push(Group {
                owner: None,
                is_control_plane: false,
                sets: Vec::new(),
                machines,
            });
        }
        let infrastructure = groups
            .iter()
            .flat_map(|group| &group.machines)
            .filter_map(|m| m.infrastructure);
        let mut pools: Vec<_> = infrastructure
            .filter_map(|machine| pool(objects, machine))
            .collect();
        pools.sort_by_key(|pool| pool.name_any());
        pools.dedup_by_key(|pool| pool.name_any());
        Self {
            object: cluster,
            infrastructure: objects.referenced(cluster, "/spec/infrastructureRef"),
            groups,
            pools,
            health_checks: objects
                .of_kind("MachineHealthCheck")
                .filter(belongs)
                .collect(),
        }
    }

    /// Returns the control plane object.
    pub fn control_plane(&self) -> Option<&'a DynamicObject> {
        self.groups
            .iter()
            .find(|group| group.is_control_plane)?
            .owner
    }

    /// Returns all Machines.
    pub fn machines(&self) -> impl Iterator<Item = &MachineView<'a>> {
        self.groups.iter().flat_map(|group| &group.machines)
    }

    /// Returns whether the control plane is initialized.
    pub fn is_initialized(&self) -> bool {
        is_true(self.object, "ControlPlaneInitialized")
    }
}

/// Returns the pool of a `DCSMachine`.
pub fn pool<'a>(objects: &'a Objects, machine: &DynamicObject) -> Option<&'a DynamicObject> {
    objects.get(
        "DCSIpHostnamePool",
        machine.metadata.namespace.as_deref()?,
        pool_name(machine, "/spec")?,
    )
}

/// Returns the name of the `DCSIpHostnamePool` to which the spec of a machine refers; `None` for
/// other kinds of pools.
pub fn pool_name<'a>(object: &'a DynamicObject, spec: &str) -> Option<&'a str> {
    let kind = text(object, &format!("{spec}/ipHostPoolRef/kind"));
    ["", "DCSIpHostnamePool"]
        .contains(&kind)
        .then(|| text(object, &format!("{spec}/ipHostPoolRef/name")))
}

/// Returns the time of the last write to an object, from its managed fields.
pub fn last_change(object: &DynamicObject) -> Option<Timestamp> {
    let writes = object
        .metadata
        .managed_fields
        .iter()
        .flatten()
        .filter_map(|entry| Some(entry.time.as_ref()?.0));
    writes.max().or_else(|| {
        object
            .metadata
            .creation_timestamp
            .as_ref()
            .map(|time| time.0)
    })
}

fn is_part_of(object: &DynamicObject, cluster: &DynamicObject) -> bool {
    let name = cluster.metadata.name.as_deref();
    object.metadata.namespace == cluster.metadata.namespace
        && (object.labels().get(CLUSTER_NAME).map(String::as_str) == name
            || object
                .data
                .pointer("/spec/clusterName")
                .and_then(serde_json::Value::as_str)
                == name)
}
