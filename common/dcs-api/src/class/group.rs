//! The groups of machines that `spec.topology` of a Cluster describes.

use cluster_api::etcd::{Minor, installed_with};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::core::ObjectMeta;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::variables::{Taint, Variables, Version};
use crate::identity::Amounts;
use crate::volumes::Storage;

/// Name of the group of control plane machines.
pub const CONTROL_PLANE: &str = "control-plane";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Topology {
    version: String,
    variables: Vec<Variable>,
    control_plane: GroupSpec,
    workers: Workers,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Workers {
    machine_deployments: Vec<GroupSpec>,
}

#[derive(Debug, Deserialize)]
struct Variable {
    name: String,
    value: Value,
}

/// The fields of the control plane, or of a group of workers.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupSpec {
    /// Name in the topology, or [`CONTROL_PLANE`].
    pub name: String,
    metadata: ObjectMeta,
    /// Number of machines, unless an autoscaler chooses it.
    pub replicas: Option<usize>,
    /// Compute cluster of workers.
    pub failure_domain: Option<String>,
    /// How machines are replaced.
    pub rollout: Rollout,
    taints: Vec<Taint>,
    variables: Overrides,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Overrides {
    overrides: Vec<Variable>,
}

/// How the machines of a group are replaced.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Rollout {
    /// Time after which older machines are replaced.
    pub after: Option<Timestamp>,
    strategy: Strategy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Strategy {
    r#type: String,
    rolling_update: RollingUpdate,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RollingUpdate {
    max_surge: Option<IntOrString>,
    max_unavailable: Option<IntOrString>,
}

/// A group with the values that its machines get.
#[derive(Debug)]
pub struct Group {
    /// Its fields in the topology.
    pub spec: GroupSpec,
    /// Version of Kubernetes.
    pub version: String,
    /// The variables that rules read, with the overrides of the group.
    pub variables: Variables,
    /// All variables, also with these overrides.
    pub values: Map<String, Value>,
    /// Name of the pool that it uses without the variable `pool`.
    pub default_pool: String,
}

/// A Secret that a variable names.
#[derive(Debug)]
pub struct SecretUse<'a> {
    /// The field that names it.
    pub field: String,
    /// Name of the Secret.
    pub name: &'a str,
    /// A key that it must have.
    pub key: &'a str,
}

/// Returns the control plane and then the workers of a Cluster of the class.
pub(super) fn groups(cluster: &str, topology: &Value) -> serde_json::Result<Vec<Group>> {
    let mut topology = Topology::deserialize(topology)?;
    topology.control_plane.name = CONTROL_PLANE.to_owned();
    let specs = [topology.control_plane]
        .into_iter()
        .chain(topology.workers.machine_deployments);
    specs
        .map(|spec| {
            let all = topology.variables.iter().chain(&spec.variables.overrides);
            let values: Map<_, _> = all
                .map(|variable| (variable.name.clone(), variable.value.clone()))
                .collect();
            Ok(Group {
                version: topology.version.clone(),
                variables: Variables::deserialize(&values)?,
                default_pool: format!("{cluster}-{}", spec.name),
                values,
                spec,
            })
        })
        .collect()
}

impl Group {
    /// Returns whether this is the control plane.
    pub fn is_control_plane(&self) -> bool {
        self.spec.name == CONTROL_PLANE
    }

    /// Returns the path of the group in the Cluster.
    pub fn path(&self) -> String {
        if self.is_control_plane() {
            return "spec.topology.controlPlane".to_owned();
        }
        let name = &self.spec.name;
        format!("spec.topology.workers.machineDeployments[{name}]")
    }

    /// Returns whether the group has its own value of a variable.
    pub fn overrides(&self, variable: &str) -> bool {
        let mut overrides = self.spec.variables.overrides.iter();
        overrides.any(|found| found.name == variable)
    }

    /// Returns the path of the value that the group gets, as Cluster API writes it. `inner` leads
    /// to a part of the value, such as `.cpus` or `[0]`.
    pub fn field(&self, variable: &str, inner: &str) -> String {
        let list = if self.overrides(variable) {
            format!("{}.variables.overrides", self.path())
        } else {
            "spec.topology.variables".to_owned()
        };
        format!("{list}[{variable}].value{inner}")
    }

    /// Returns the item of `versions` for its version.
    pub fn release(&self) -> Option<&Version> {
        let mut listed = self.variables.versions.iter();
        listed.find(|listed| listed.kubernetes == self.version)
    }

    /// Returns the tag of CoreDNS for its version, if the file has one.
    pub fn core_dns(&self) -> Option<&str> {
        self.release()?.core_dns.as_deref()
    }

    /// Returns the tag of etcd for its version, if the file has one.
    pub fn etcd(&self) -> Option<&str> {
        self.release()?.etcd.as_deref()
    }

    /// Returns the minor release of its etcd: that of the tag, or else that of kubeadm.
    pub fn etcd_minor(&self) -> Option<Minor> {
        let tagged = self.etcd().and_then(|tag| tag.parse().ok());
        match tagged {
            Some(release) => Some(cluster_api::version::Version::minor(&release)),
            None => installed_with(&self.version.parse().ok()?),
        }
    }

    /// Returns the VM template of its version.
    pub fn vm_template(&self) -> Option<&str> {
        Some(&self.release()?.vm_template)
    }

    /// Returns the name of its `DCSIpHostnamePool`, unless it uses an IPAM provider.
    pub fn pool(&self) -> Option<&str> {
        match &self.variables.pool {
            Some(pool) => pool.ipam.is_none().then_some(&pool.name),
            None => Some(&self.default_pool),
        }
    }

    /// Returns the mount point and the size in GB of each disk beside the system disk.
    pub fn data_disks(&self) -> impl Iterator<Item = (&str, i64)> {
        let disks = &self.variables.disks;
        let etcd = self
            .is_control_plane()
            .then_some(("/var/lib/etcd", disks.etcd));
        let extra = self.variables.extra_disks.iter();
        [
            ("/var/lib/containerd", disks.containerd),
            ("/var/lib/kubelet", disks.kubelet),
        ]
        .into_iter()
        .chain(etcd)
        .filter(|(_, size)| *size > 0)
        .chain(extra.map(|disk| (disk.path.as_str(), disk.size_gb)))
    }

    /// Returns the size of a VM, without a system disk that has the size of its VM template.
    pub fn size(&self) -> Amounts {
        let data: i64 = self.data_disks().map(|(_, size)| size).sum();
        Amounts {
            vms: 1,
            cpus: self.variables.size.cpus,
            memory_mb: self.variables.size.memory_mb,
            storage_gb: self.variables.disks.system + data,
        }
    }

    /// Returns the storage that its machines use, each with its field.
    pub fn storage(&self) -> Vec<(String, Storage<'_>)> {
        let placement = &self.variables.placement;
        let has_etcd_disk = self.is_control_plane() && self.variables.disks.etcd > 0;
        let etcd = placement.etcd_datastore.as_ref().filter(|_| has_etcd_disk);
        let of_placement = [
            (".datastore", placement.datastore.as_ref()),
            (".etcdDatastore", etcd),
            (".isoDatastore", placement.iso_datastore.as_ref()),
        ]
        .map(|(field, name)| (self.field("placement", field), name));
        let extra = self.variables.extra_disks.iter().enumerate();
        let of_disks = extra.map(|(index, disk)| {
            let field = self.field("extraDisks", &format!("[{index}].datastore"));
            (field, disk.datastore.as_ref())
        });
        let datastores = of_placement
            .into_iter()
            .chain(of_disks)
            .filter_map(|(field, name)| Some((field, Storage::Datastore(name?))));
        let cluster = placement.datastore_cluster.as_ref().map(|name| {
            let field = self.field("placement", ".datastoreCluster");
            (field, Storage::DatastoreCluster(name))
        });
        datastores.chain(cluster).collect()
    }

    /// Returns the Secrets without which it gets no machine.
    pub fn secrets(&self) -> Vec<SecretUse<'_>> {
        let variables = &self.variables;
        let site = variables.identity.is_none().then(|| SecretUse {
            field: self.field("credentialsSecret", ""),
            name: &variables.credentials_secret,
            key: "authKey",
        });
        let registry = variables.registry.as_ref().and_then(|registry| {
            Some(SecretUse {
                field: self.field("registry", ".loginSecret"),
                name: registry.login_secret.as_ref()?,
                key: "auth",
            })
        });
        let files = variables.files.iter().enumerate();
        let of_files = files.filter_map(|(index, file)| {
            file.secret.as_ref().map(|secret| SecretUse {
                field: self.field("files", &format!("[{index}].secret")),
                name: &secret.name,
                key: &secret.key,
            })
        });
        site.into_iter().chain(registry).chain(of_files).collect()
    }

    /// Returns whether a rollout may create a machine before it deletes the old one.
    pub fn has_surge(&self) -> bool {
        if self.is_control_plane() {
            return self.variables.control_plane_max_surge > 0;
        }
        let surge = self.spec.rollout.strategy.rolling_update.max_surge.as_ref();
        !self.waits_for_deletions() && surge.is_none_or(|surge| share(surge, 100) > 0)
    }

    /// Returns whether a rollout of this many machines cannot begin without a further address.
    pub fn needs_spare(&self, machines: usize) -> bool {
        let unavailable = self
            .spec
            .rollout
            .strategy
            .rolling_update
            .max_unavailable
            .as_ref();
        self.has_surge() && unavailable.is_none_or(|unavailable| share(unavailable, machines) == 0)
    }

    /// Returns whether `maxSurge` is 0, and `maxUnavailable` is left to its default of 0.
    pub fn lacks_max_unavailable(&self) -> bool {
        let limits = &self.spec.rollout.strategy.rolling_update;
        !self.waits_for_deletions()
            && limits.max_surge == Some(IntOrString::Int(0))
            && limits.max_unavailable.is_none()
    }

    /// Returns whether machines are replaced only when the user deletes them.
    pub fn waits_for_deletions(&self) -> bool {
        self.spec.rollout.strategy.r#type == "OnDelete"
    }

    /// Returns whether the file gives its nodes a taint that keeps pods away.
    pub fn repels_pods(&self) -> bool {
        let of_variable = self.variables.taints.iter();
        let of_variable = of_variable.filter(|_| !self.is_control_plane());
        let mut taints = self.spec.taints.iter().chain(of_variable);
        taints.any(|taint| taint.effect != "PreferNoSchedule")
    }

    /// Returns an annotation of the group.
    pub fn annotation(&self, name: &str) -> Option<&String> {
        self.spec.metadata.annotations.as_ref()?.get(name)
    }
}

/// Returns a number, or a percentage of `whole` that is rounded down.
fn share(amount: &IntOrString, whole: usize) -> usize {
    match amount {
        IntOrString::Int(number) => usize::try_from(*number).unwrap_or_default(),
        IntOrString::String(percent) => {
            whole.saturating_mul(percent.trim_end_matches('%').parse().unwrap_or_default()) / 100
        }
    }
}
