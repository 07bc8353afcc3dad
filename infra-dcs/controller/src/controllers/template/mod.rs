//! The `DCSMachineTemplate` controller reports the capacity of future nodes, which the cluster
//! autoscaler needs to scale up from zero, and restores the owner reference to the Cluster.
//!
//! The capacity follows from the spec. The CPU architecture and the default size of the system disk
//! are those of the VM template, so they are read from the site once per generation.
//!
//! It also reports whether a machine can be created from a template that is in use.

mod creation;
mod watches;

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use cluster_api::{
    conditions::{Status, types::CAN_CREATE_MACHINE},
    labels, owner, paused,
    v1beta2::{Cluster, GROUP as CORE},
};
use kube::ResourceExt;
use manager::{
    Manager, ObjectKey, Outcome, ReconcileError, Reconciler, StatusDelay, Writer, clock::Clock,
    fault, secrets::SecretCache,
};
use serde_json::json;

pub use watches::register;

use crate::{
    api::{
        self, DCSCluster, DCSMachineSpec, DCSMachineTemplate,
        machine::DiskSpec,
        settle_conditions,
        template::{DCSMachineTemplateStatus, NodeInfo},
    },
    caches::Caches,
    controllers::{STATUS_DELAY, owners},
    site::{Purpose, Sites, StepError, credentials::is_accepted, request::template},
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "template-own",
    "template-remove-finalizer",
    "template-status",
];

/// Path on which the ephemeral storage of pods is located.
const KUBELET: &str = "/var/lib/kubelet";
/// Name of that storage in the capacity.
const STORAGE: &str = "ephemeral-storage";
/// Delay before an unavailable site is called again.
const RETRY_DELAY: Duration = Duration::from_secs(120);

/// Interval at which a refused template is checked again.
const REFUSED_DELAY: Duration = Duration::from_secs(60);

/// Reconciles `DCSMachineTemplate`s.
pub struct TemplateReconciler {
    caches: Caches,
    writer: Writer,
    secrets: SecretCache,
    sites: Sites,
    status_delay: StatusDelay,
    clock: Arc<dyn Clock>,
}

impl TemplateReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(manager: &Manager, caches: &Caches, sites: &Sites) -> Self {
        Self {
            caches: caches.clone(),
            writer: manager.writer(),
            secrets: manager.secrets(),
            sites: sites.clone(),
            clock: manager.clock(),
            status_delay: StatusDelay::new(manager.clock(), STATUS_DELAY),
        }
    }

    /// Returns the Cluster that should own a template: its current owner, or the Cluster of a
    /// machine that was cloned from it. Unused templates get no owner.
    fn owning_cluster(&self, template: &DCSMachineTemplate) -> Option<Arc<Cluster>> {
        let key = ObjectKey::of(template);
        if let Some(owner) = owner::of_kind(&template.metadata, CORE, "Cluster") {
            return self.caches.clusters.get(&key.with_name(&owner.name));
        }
        let machines = self
            .caches
            .machines_of_pool(&key.with_name(&template.spec.template.spec.ip_host_pool_ref.name));
        let cloned = machines.iter().find(|machine| {
            machine.metadata.deletion_timestamp.is_none()
                && machine.annotations().get(labels::CLONED_FROM_NAME) == Some(&key.name)
        })?;
        self.caches
            .clusters
            .get(&key.with_name(cloned.labels().get(labels::CLUSTER_NAME)?))
    }

    /// Reads the properties of the VM template. Returns a retry delay if the site is unavailable.
    async fn read_vm_template(
        &self,
        spec: &DCSMachineSpec,
        infra: &DCSCluster,
    ) -> Result<(VmTemplate, Option<Duration>), ReconcileError> {
        let unavailable = (VmTemplate::default(), Some(RETRY_DELAY));
        let site = match self
            .sites
            .of_cluster(infra, &self.secrets, Purpose::Read)
            .await
        {
            Ok(site) => site,
            Err(StepError::Blocked(_)) => return Ok(unavailable),
            Err(StepError::Failed(error)) => return Err(error),
        };
        match site.resolve_placement(template(spec)).await {
            Ok(found) => {
                let template = found.template.unwrap_or_default();
                let architecture = Some(template.architecture).filter(|name| !name.is_empty());
                Ok((
                    VmTemplate {
                        architecture,
                        system_disk_gib: template.system_disk_gib.try_into().unwrap_or(0),
                    },
                    None,
                ))
            }
            Err(error) => {
                tracing::debug!(%error, "Could not read a VM template.");
                Ok(unavailable)
            }
        }
    }
}

impl Reconciler for TemplateReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(template) = self.caches.templates.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        let cluster = self.caches.cluster_of(&*template);
        if template.metadata.deletion_timestamp.is_some()
            && let Some(finalizer) = api::provider_finalizer(&template.metadata)
        {
            // This provider adds no finalizer to templates, but other implementations of this API
            // do.
            let removed = self.writer.remove_finalizer(&*template, finalizer);
            fault::around("template-remove-finalizer", removed).await?;
            return Ok(Outcome::AwaitChange);
        }
        if template.metadata.deletion_timestamp.is_some() {
            return Ok(Outcome::AwaitChange);
        }
        if let Some(owner) = self.owning_cluster(&template)
            && !paused::is_paused(Some(&owner), &template.metadata)
            && owner.metadata.deletion_timestamp.is_none()
            && let Some(owners) = owners::with(&template.metadata, &*owner)
        {
            let patch = json!({"metadata": {"ownerReferences": owners}});
            fault::around("template-own", self.writer.merge(&*template, patch)).await?;
            return Ok(Outcome::Requeue(Duration::ZERO));
        }
        // The status of a paused template follows its spec, but the site is not called.
        let infra = match &cluster {
            Some(cluster) if !paused::is_paused(Some(cluster), &template.metadata) => self
                .caches
                .infra_of_cluster(cluster)
                .filter(|infra| is_accepted(infra)),
            _ => None,
        };
        let spec = &template.spec.template.spec;
        // The cluster of a new template is about to become ready.
        if let Some(delay) = self
            .status_delay
            .remaining(key, template.status.is_none() && infra.is_none())
        {
            return Ok(Outcome::Requeue(delay));
        }
        let known = known(&template);
        let (vm_template, requeue_after) = match (known, infra) {
            (Some(known), _) => (known, None),
            (None, None) => (VmTemplate::default(), None),
            (None, Some(infra)) => self.read_vm_template(spec, &infra).await?,
        };
        let generation = template.metadata.generation;
        let mut status = status(spec, vm_template, generation);
        let before = template.status.clone().unwrap_or_default().conditions;
        let mut recheck_after = None;
        let users = self.users_of(key);
        if !users.is_empty()
            && users
                .iter()
                .all(|user| paused::is_paused(Some(&user.cluster), &template.metadata))
        {
            status.conditions = before;
        } else if let Some(condition) = self.check_creation(&template, &users).await? {
            recheck_after = match condition.status {
                Status::True => None,
                Status::False => Some(REFUSED_DELAY),
                Status::Unknown => Some(RETRY_DELAY),
            };
            status.conditions =
                settle_conditions(&before, vec![condition], generation, self.clock.now());
        }
        fault::around(
            "template-status",
            self.writer
                .apply_status(&*template, &status, &[CAN_CREATE_MACHINE]),
        )
        .await?;
        Ok(Outcome::AwaitChange
            .requeue_within(requeue_after)
            .requeue_within(recheck_after))
    }
}

/// Properties of a VM template at the site.
#[derive(Default)]
struct VmTemplate {
    architecture: Option<String>,
    /// 0 if it is unknown.
    system_disk_gib: i64,
}

/// Returns the properties of the VM template that the status shows, if it is that of the current
/// generation.
fn known(template: &DCSMachineTemplate) -> Option<VmTemplate> {
    let status = template
        .status
        .as_ref()
        .filter(|status| status.observed_generation == template.metadata.generation)?;
    let architecture = status.node_info.as_ref()?.architecture.clone()?;
    let system_disk_gib = status
        .capacity
        .get(STORAGE)?
        .trim_end_matches("Gi")
        .parse()
        .ok()?;
    Some(VmTemplate {
        architecture: Some(architecture),
        system_disk_gib,
    })
}

fn status(
    spec: &DCSMachineSpec,
    vm_template: VmTemplate,
    generation: Option<i64>,
) -> DCSMachineTemplateStatus {
    let VmTemplate {
        architecture,
        system_disk_gib,
    } = vm_template;
    let mut capacity = BTreeMap::new();
    if let Some(config) = &spec.vm_config {
        let mut offers = |name: &str, quantity: i64, unit: &str| {
            if quantity > 0 {
                capacity.insert(name.to_owned(), format!("{quantity}{unit}"));
            }
        };
        offers("cpu", config.dcs_machine_cpu_spec.quantity, "");
        offers("memory", config.dcs_machine_memory_spec.quantity, "Mi");
        // The disk with the longest mount point that contains the directory. The system disk has
        // none.
        let holds = |disk: &&DiskSpec| {
            disk.path
                .as_ref()
                .map_or(disk.system_volume == Some(true), |path| {
                    Path::new(KUBELET).starts_with(path)
                })
        };
        let disk = config
            .dcs_machine_disk_spec
            .iter()
            .filter(holds)
            .max_by_key(|disk| disk.path.as_ref().map(String::len));
        offers(
            STORAGE,
            disk.map(|disk| disk.quantity)
                .filter(|gib| *gib > 0)
                .unwrap_or(system_disk_gib),
            "Gi",
        );
    }
    let node_info = NodeInfo {
        architecture,
        operating_system: Some("linux".to_owned()),
    };
    DCSMachineTemplateStatus {
        capacity,
        node_info: Some(node_info),
        conditions: Vec::new(),
        observed_generation: generation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template() -> DCSMachineTemplate {
        serde_json::from_value(json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSMachineTemplate",
            "metadata": {"name": "t", "namespace": "ns", "generation": 3},
            "spec": {
                "template": {
                    "spec": {
                        "vmTemplateName": "image",
                        "ipHostPoolRef": {"name": "p"},
                        "vmConfig": {
                            "dcsMachineCpuSpec": {"quantity": 8},
                            "dcsMachineMemorySpec": {"quantity": 16384},
                            "dcsMachineDiskSpec": [
                                {"quantity": 0, "systemVolume": true},
                                {"quantity": 100, "path": KUBELET},
                            ],
                        },
                    },
                },
            },
        }))
        .unwrap()
    }

    fn vm_template(architecture: &str) -> VmTemplate {
        VmTemplate {
            architecture: Some(architecture.to_owned()),
            system_disk_gib: 40,
        }
    }

    #[test]
    fn reports_system_disk_of_the_vm_template_as_storage() {
        let mut spec = template().spec.template.spec;
        spec.vm_config.as_mut().unwrap().dcs_machine_disk_spec[1].path =
            Some("/var/lib/kube".into());
        assert_eq!(
            status(&spec, vm_template("amd64"), None).capacity[STORAGE],
            "40Gi"
        );
    }

    #[test]
    fn reports_node_capacity_and_architecture() {
        let template = template();
        let status = status(&template.spec.template.spec, vm_template("arm64"), Some(3));
        assert_eq!(
            serde_json::to_value(status).unwrap(),
            json!({
                "capacity": {"cpu": "8", "memory": "16384Mi", "ephemeral-storage": "100Gi"},
                "nodeInfo": {"architecture": "arm64", "operatingSystem": "linux"},
                "observedGeneration": 3,
            })
        );
    }

    #[test]
    fn reads_architecture_once_per_generation() {
        let mut template = template();
        assert!(known(&template).is_none());
        template.status = Some(status(
            &template.spec.template.spec,
            vm_template("amd64"),
            Some(3),
        ));
        assert_eq!(
            known(&template).unwrap().architecture.as_deref(),
            Some("amd64")
        );
        template.metadata.generation = Some(4);
        assert!(
            known(&template).is_none(),
            "it may name another VM template"
        );
    }
}
