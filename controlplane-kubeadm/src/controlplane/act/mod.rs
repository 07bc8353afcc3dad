//! Performs the chosen step. All writes of this controller are in this folder: Machines and their
//! objects in the management cluster, etcd and kubeadm's configuration in the workload cluster.
//! Every effect is idempotent, because it is repeated after a crash, and has a name, by which tests
//! inject crashes before and after it.
//!
//! Steps that take several writes first record their intent in an annotation, from which the next
//! reconcile continues.

mod dns;
mod etcd;
mod in_place;
mod machine_creation;
mod machine_updates;
mod maintain;
mod managed_fields;
mod nodes;
mod prepare;
pub(super) mod secrets;
mod space;
mod status;
mod succession;

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc};

use cluster_api::{
    labels::{CLUSTER_NAME, CONTROL_PLANE},
    owner,
    v1beta2::{Cluster, ContractReference, Machine},
};
use kube::{ResourceExt, api::ListParams};
use kubeadm::api::v1beta2 as bootstrap;
use manager::{
    ErrorCategory, Manager, ObjectKey, Outcome, ReconcileError, WritableResource, Writer,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    fault,
    metrics::Metrics,
};
use serde_json::{Map, Value, json};

pub(super) use self::dns::Spread;
use super::{
    ControlPlaneReconciler,
    decide::{self, Decision, Step, Wait},
    facts::{Facts, MachineFact, RemediationData},
    objects::{self, KubeadmCommand},
    observe::{ManagementState, WorkloadInspection},
    requeue::REQUEUE_AFTER_STEP,
    scale_up::{self, ScaleUp},
    status::report::ReconcileReport,
    verdict::Alternative,
};
use crate::{
    api::{
        names::{CLEANUP_HOOK, FINALIZER, NEXT_MACHINE, REMEDIATION_IN_PROGRESS, SERVED},
        v1beta2::KubeadmControlPlane,
    },
    external_objects::ExternalObjects,
    workload::{self, DesiredKubeadmConfig, PodConnector},
};

/// The names of all effects of this controller.
pub const EFFECTS: &[&str] = &[
    "add-finalizer",
    "adopt-machine",
    "create-certificate",
    "own-secret",
    "create-kubeconfig",
    "renew-kubeconfig",
    "own-template",
    "sync-machine",
    "hand-over-metadata",
    "sync-metadata",
    "record-machine-name",
    "create-infrastructure",
    "label-infrastructure",
    "create-config",
    "create-machine",
    "delete-leftover",
    "note-on-control-plane",
    "begin-update",
    "update-infrastructure",
    "update-config",
    "update-machine",
    "request-update",
    "delete-machine",
    "keep-machine",
    "delete-left-nodes",
    "move-etcd-leader",
    "stop-api-server",
    "remove-etcd-member",
    "compact-etcd",
    "defragment-etcd",
    "disarm-etcd",
    "remove-hook",
    "write-kubeadm-config",
    "keep-add-ons",
    "spread-dns",
    "note-certificate-expiry",
    "write-machine-conditions",
    "write-status",
    "remove-finalizer",
];

/// Performs the effects.
pub struct Actor {
    pub(super) writer: Writer,
    external_objects: Arc<ExternalObjects>,
    pub(super) pods: Arc<dyn PodConnector>,
    metrics: Arc<Metrics>,
    /// Digest of the last applied body, by UID, so that an apply that changes nothing is not sent.
    /// This relies on applies not being reordered, so each carries the version of the object that
    /// was read.
    applied: BoundedCache<String, u64>,
    /// Digest of the versions of a Machine and its control plane that needed no apply, by UID.
    in_sync: BoundedCache<String, u64>,
    /// UIDs of Machines without deprecated conditions of this provider.
    without_v1beta1: BoundedCache<String, ()>,
}

impl Actor {
    /// Creates an actor that writes through the manager's writer.
    pub fn new(
        manager: &Manager,
        external_objects: Arc<ExternalObjects>,
        pods: Arc<dyn PodConnector>,
    ) -> Self {
        Self {
            writer: manager.writer(),
            external_objects,
            pods,
            metrics: manager.metrics(),
            applied: BoundedCache::new(MAX_OBJECTS),
            in_sync: BoundedCache::new(MAX_OBJECTS),
            without_v1beta1: BoundedCache::new(MAX_OBJECTS),
        }
    }

    /// Adds this provider's finalizer to the control plane.
    pub async fn add_finalizer(
        &self,
        control_plane: &KubeadmControlPlane,
    ) -> Result<(), ReconcileError> {
        fault::around(
            "add-finalizer",
            self.writer.add_finalizer(control_plane, FINALIZER),
        )
        .await
    }

    /// Removes this provider's finalizer, so that the API server deletes the control plane. Fails if
    /// it has a Machine that the cache lacks, whose pre-terminate hook nobody would remove.
    pub async fn remove_finalizer(&self, observed: &ManagementState) -> Result<(), ReconcileError> {
        let is_own = |machine: &Arc<Machine>| {
            let controller = owner::controller_of(&machine.metadata);
            controller.is_some_and(|controller| observed.desired.is_referenced_by(controller))
        };
        if self.live_machines(observed).await?.iter().any(is_own) {
            return Err(outdated_machines());
        }
        let control_plane = &*observed.control_plane;
        let removal = self.writer.remove_finalizer(control_plane, FINALIZER);
        fault::around("remove-finalizer", removal).await
    }

    /// Adds the Cluster to the owners of the infrastructure template.
    pub async fn set_template_owner(
        &self,
        observed: &ManagementState,
    ) -> Result<(), ReconcileError> {
        let Ok(template) = &observed.template else {
            return Ok(());
        };
        let owners = template.owner_references.as_deref().unwrap_or_default();
        let cluster = owner::reference(&*observed.cluster);
        // An owner reference with an outdated API version has to be replaced.
        if owners
            .iter()
            .any(|owner| owner.uid == cluster.uid && owner.api_version == cluster.api_version)
        {
            return Ok(());
        }
        let others = owners.iter().filter(|owner| owner.uid != cluster.uid);
        let owners: Vec<_> = others.chain([&cluster]).collect();
        self.writer
            .confirm_owners(template, std::slice::from_ref(&cluster))
            .await?;
        let patch = json!({
            "metadata": {"resourceVersion": template.resource_version, "ownerReferences": owners},
        });
        let merge = self.external_objects.merge(
            &observed.desired.infrastructure,
            &observed.desired.namespace,
            &patch,
        );
        fault::around("own-template", merge).await.map(drop)
    }

    /// Makes the control plane the controller of Machines that have none.
    pub async fn adopt_machines(&self, observed: &ManagementState) -> Result<(), ReconcileError> {
        for machine in &observed.orphans {
            let others = machine.metadata.owner_references.iter().flatten();
            // A remaining controller reference is this control plane before a restore.
            let others = others
                .filter(|owner| owner.controller != Some(true))
                .cloned();
            let owners: Vec<_> = others
                .chain([observed.desired.controller_reference()])
                .collect();
            let patch = json!({"metadata": {"ownerReferences": owners}});
            fault::around("adopt-machine", self.writer.merge(&**machine, patch)).await?;
        }
        Ok(())
    }

    /// Lists the Machines with a label selector from the API server.
    async fn list_machines(
        &self,
        observed: &ManagementState,
        selector: &str,
    ) -> Result<Vec<Machine>, ReconcileError> {
        let machines = self.writer.api::<Machine>(&observed.desired.namespace);
        let parameters = ListParams::default().labels(selector);
        Ok(machines.list(&parameters).await?.items)
    }

    /// Lists the control plane Machines of the cluster from the API server.
    pub(super) async fn live_machines(
        &self,
        observed: &ManagementState,
    ) -> Result<Vec<Arc<Machine>>, ReconcileError> {
        let selector = format!(
            "{CLUSTER_NAME}={},{CONTROL_PLANE}",
            observed.cluster.name_any()
        );
        let listed = self.list_machines(observed, &selector).await?;
        Ok(listed
            .into_iter()
            .filter(|machine| !machine.is_assumed_off())
            .map(Arc::new)
            .collect())
    }

    /// Fails if Machines were created or deleted that the cache does not show. After a silent
    /// watch, a step could remove the etcd member of a new Machine, or add one Machine too many.
    async fn confirm_machines(&self, observed: &ManagementState) -> Result<(), ReconcileError> {
        let states = |machines: &[Arc<Machine>]| {
            let labelled = machines.iter().filter(|machine| {
                machine.is_control_plane() && machine.labels().contains_key(CLUSTER_NAME)
            });
            labelled
                .map(|machine| (machine.name_any(), machine.is_deleting()))
                .collect::<BTreeSet<_>>()
        };
        if states(&self.live_machines(observed).await?) == states(&observed.machines) {
            return Ok(());
        }
        Err(outdated_machines())
    }

    /// Fails if the Cluster is paused although the cache does not show it. The Machines that
    /// `clusterctl move` deletes still run, and must keep their etcd members.
    async fn confirm_not_paused(&self, observed: &ManagementState) -> Result<(), ReconcileError> {
        let clusters = self.writer.api::<Cluster>(&observed.desired.namespace);
        let cluster = clusters.get(&observed.cluster.name_any()).await?;
        if cluster.spec.paused == Some(true) {
            return Err(ReconcileError::transient(
                "the cache does not show the pause of the Cluster yet",
            ));
        }
        Ok(())
    }

    /// Fails unless the API server agrees with the caches on which a step was chosen.
    pub(super) async fn confirm_caches(
        &self,
        observed: &ManagementState,
    ) -> Result<(), ReconcileError> {
        self.confirm_machines(observed).await?;
        self.confirm_not_paused(observed).await
    }

    /// Deletes all Machines of a control plane that is being deleted.
    pub async fn delete_machines(&self, machines: &[Arc<Machine>]) -> Result<(), ReconcileError> {
        for machine in machines.iter().filter(|machine| !machine.is_deleting()) {
            self.delete_machine(machine).await?;
        }
        // Remove the hooks of Machines that were already being deleted. The deletions above trigger
        // a reconcile for the others.
        for machine in machines.iter().filter(|machine| machine.is_deleting()) {
            self.remove_pre_terminate_hook(machine).await?;
        }
        Ok(())
    }

    /// Deletes a Machine.
    pub(super) async fn delete_machine(&self, machine: &Machine) -> Result<(), ReconcileError> {
        fault::around("delete-machine", self.writer.delete(machine)).await
    }

    /// Removes this provider's pre-terminate hook, so that the deletion of the Machine continues.
    async fn remove_pre_terminate_hook(&self, machine: &Machine) -> Result<(), ReconcileError> {
        if !machine.annotations().contains_key(CLEANUP_HOOK) {
            return Ok(());
        }
        fault::around(
            "remove-hook",
            self.annotate(machine, json!({CLEANUP_HOOK: null})),
        )
        .await
    }

    /// Sets annotations that no other controller writes; `null` removes one.
    pub(super) async fn annotate<K: WritableResource>(
        &self,
        object: &K,
        annotations: Value,
    ) -> Result<(), ReconcileError> {
        let patch = json!({"metadata": {"uid": object.uid(), "annotations": annotations}});
        self.writer
            .merge_unchecked::<K>(&ObjectKey::of(object), &patch)
            .await
            .map(drop)
    }
}

impl ControlPlaneReconciler {
    /// Records what the facts show, and performs the step of a decision.
    pub(super) async fn act(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
        decision: &Decision,
    ) -> Result<Outcome, ReconcileError> {
        if decision.next == Err(Wait::Restoring) {
            return Ok(Outcome::AwaitChange);
        }
        let is_annotated = self
            .update_annotations(observed, &report.facts, decision)
            .await?;
        // After a move to another management cluster, the record of a certificate is all that shows
        // that a Machine may hold the cluster's data. One Machine needs it at once, the others get
        // it when the control plane is complete.
        let is_recorded = |machine: &MachineFact| !machine.is_deleting() && machine.has_served;
        if decision.next != Ok(Step::Maintain) && !report.facts.machines.iter().any(is_recorded) {
            self.record_certificate_expiry(observed, inspection).await?;
        }
        if is_annotated && matches!(decision.next, Ok(Step::Create { .. })) {
            // A creation reads the annotations, and records its intent on the current version of
            // the control plane.
            return Ok(Outcome::Requeue(REQUEUE_AFTER_STEP));
        }
        if decide::succession::applies(&report.facts) {
            self.actor.delete_left_nodes(observed, inspection).await;
        }
        let performed = self
            .perform_step(key, observed, inspection, report, decision)
            .await;
        if let (Err(error), Ok(Step::Remediate { record, .. })) = (&performed, &decision.next) {
            report.owner_remediated.remove(&record.machine);
            if error.category != ErrorCategory::Conflict {
                let failed = decide::remediate::deletion_failed(&error.to_string());
                report
                    .owner_remediated
                    .insert(record.machine.clone(), Some(failed));
            }
        }
        Ok(self.limit_requeue_delay(key, observed, inspection, report, performed?))
    }

    async fn perform_step(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
        decision: &Decision,
    ) -> Result<Outcome, ReconcileError> {
        let step = match &decision.next {
            Ok(step) => step,
            Err(wait) => {
                tracing::debug!(?wait, "No step is possible now.");
                return Ok(Outcome::Requeue(wait.requeue_delay()));
            }
        };
        let scale_up = self.begin_step(key, observed, step).await?;
        match step {
            Step::Maintain => return self.maintain(key, observed, inspection, report).await,
            Step::RemoveOrphanedMember { id, name } => {
                let through = inspection.remaining_nodes(observed);
                self.actor
                    .remove_etcd_member(inspection, *id, name, &through)
                    .await?;
            }
            Step::StopApiServer {
                node,
                leadership_transfer,
            } => {
                self.transfer_leadership(inspection, leadership_transfer.as_ref())
                    .await?;
                let mark = workload::mark_leaving(inspection.client()?, node, self.clock.now());
                fault::around("stop-api-server", mark).await?;
            }
            Step::RemovePreTerminateHook { machine, removal } => {
                let removal = removal.as_ref();
                if self
                    .remove_machine_from_etcd(observed, inspection, report, machine, removal)
                    .await?
                {
                    self.expect_outage(key, observed);
                }
                if let Some(machine) = observed.machine(machine) {
                    self.actor.remove_pre_terminate_hook(machine).await?;
                }
            }
            Step::Keep { machines } => self.actor.keep_machines(observed, machines).await?,
            Step::Create {
                init,
                failure_domain,
                rollout,
            } => {
                // Report a missing template before anything is written.
                let scale_up = match scale_up {
                    Some(scale_up) => scale_up,
                    None => ScaleUp::new(observed, self.read_template(observed).await?),
                };
                if *rollout {
                    self.update_kubeadm_config(observed, inspection).await?;
                }
                if let Some(name) = decide::update_before_surge(&report.facts) {
                    let template = &scale_up.template;
                    let offer =
                        self.offer_update(observed, report, &name, template, Alternative::Surge);
                    if let ControlFlow::Break(outcome) = offer.await? {
                        return Ok(outcome);
                    }
                }
                let created = self
                    .create_machine(observed, &scale_up.template, *init, failure_domain)
                    .await?;
                let mut retained = self.retained.lock();
                retained.entry(key.clone()).or_default().scale_up =
                    Some(scale_up.with_machine(created.uid()));
            }
            Step::Delete { machine, rollout } => {
                if *rollout {
                    // Do not delete a Machine whose successor cannot be created.
                    if !report.facts.has_spare_machine() {
                        self.read_template(observed).await?;
                    }
                    self.update_kubeadm_config(observed, inspection).await?;
                }
                if let Some(machine) = observed.machine(machine) {
                    self.actor.delete_machine(machine).await?;
                }
            }
            Step::UpdateOrDelete { machine } => {
                let template = self.read_template(observed).await?;
                self.update_kubeadm_config(observed, inspection).await?;
                let offer =
                    self.offer_update(observed, report, machine, &template, Alternative::Deletion);
                if let ControlFlow::Break(outcome) = offer.await? {
                    return Ok(outcome);
                }
                if let Some(machine) = observed.machine(machine) {
                    self.actor.delete_machine(machine).await?;
                }
            }
            Step::Remediate {
                record,
                leadership_transfer,
            } => {
                self.transfer_leadership(inspection, leadership_transfer.as_ref())
                    .await?;
                self.remediate_machine(observed, record).await?;
            }
        }
        Ok(Outcome::Requeue(REQUEUE_AFTER_STEP))
    }

    /// Drops the connection to the workload cluster. It may end at the API server that has just
    /// lost its etcd member, where requests hang.
    fn expect_outage(&self, key: &ObjectKey, observed: &ManagementState) {
        self.disconnect(key);
        self.workload.disconnect(&ObjectKey::of(&*observed.cluster));
        let mut retained = self.retained.lock();
        retained.entry(key.clone()).or_default().member_removed_at = Some(self.clock.monotonic());
    }

    /// Confirms that the cache has all Machines, unless this process knows that already. Returns
    /// the scale-up that the step continues.
    async fn begin_step(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        step: &Step,
    ) -> Result<Option<ScaleUp>, ReconcileError> {
        let scale_up = self
            .retained
            .lock()
            .get_mut(key)
            .and_then(|retained| retained.scale_up.take());
        let scale_up = scale_up.filter(|scale_up| {
            matches!(step, Step::Create { .. }) && scale_up.is_current(observed)
        });
        if *step != Step::Maintain {
            let is_new = self
                .retained
                .lock()
                .get(key)
                .is_some_and(|retained| retained.is_new);
            if scale_up.is_none() && !(is_new && scale_up::is_first_creation(observed, step)) {
                self.actor.confirm_caches(observed).await?;
            }
            tracing::info!(?step, "Performing a step.");
        }
        Ok(scale_up)
    }

    /// Updates the annotations that record work in progress, and that the cluster has served.
    /// Returns whether any has changed.
    async fn update_annotations(
        &self,
        observed: &ManagementState,
        facts: &Facts,
        decision: &Decision,
    ) -> Result<bool, ReconcileError> {
        let mut annotations = Map::new();
        let has_served = observed.annotation(SERVED).is_some();
        if !has_served && facts.has_serving_machine() {
            annotations.insert(
                SERVED.to_owned(),
                json!(facts.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()),
            );
        }
        if decision.is_remediation_over {
            annotations.insert(REMEDIATION_IN_PROGRESS.to_owned(), json!(null));
        }
        if let Some(name) = observed.annotation(NEXT_MACHINE) {
            let is_still_needed = matches!(decision.next, Ok(Step::Create { .. }) | Err(_));
            let is_over = match observed.machine(name) {
                // The name of the first Machine is removed by the write that records that it
                // serves.
                Some(machine) => has_served || machine.is_deleting() || !annotations.is_empty(),
                None => {
                    !is_still_needed && self.actor.delete_leftovers(&observed.desired, name).await?
                }
            };
            if is_over {
                annotations.insert(NEXT_MACHINE.to_owned(), json!(null));
            }
        }
        if annotations.is_empty() {
            return Ok(false);
        }
        self.write_annotations(observed, annotations.into())
            .await
            .map(|()| true)
    }

    async fn write_annotations(
        &self,
        observed: &ManagementState,
        annotations: Value,
    ) -> Result<(), ReconcileError> {
        let key = ObjectKey::of(&*observed.control_plane);
        let patch = json!({"metadata": {"annotations": annotations}});
        let write = self
            .actor
            .writer
            .merge_unchecked::<KubeadmControlPlane>(&key, &patch);
        fault::around("note-on-control-plane", write)
            .await
            .map(drop)
    }

    /// Updates the kubeadm configuration in the workload cluster, which Machines of the target
    /// version read when they join.
    pub(super) async fn update_kubeadm_config(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
    ) -> Result<(), ReconcileError> {
        let client = inspection.client()?;
        let version = observed.desired.parsed_version().ok_or_else(|| {
            let message = format!(
                "spec.version {:?} is not a version",
                observed.desired.version
            );
            ReconcileError::new(ErrorCategory::Terminal, message)
        })?;
        let spec = objects::kubeadm_config_spec(&observed.desired, KubeadmCommand::Join);
        let target = DesiredKubeadmConfig {
            version: &version,
            version_text: &observed.desired.version,
            cluster: observed
                .desired
                .cluster_configuration()
                .and(spec.cluster_configuration.as_ref()),
        };
        let write = async {
            workload::ensure_rbac(client, &version).await?;
            workload::write_kubeadm_config(client, &target).await
        };
        Ok(fault::around("write-kubeadm-config", write).await?)
    }

    /// Deletes an unhealthy Machine.
    async fn remediate_machine(
        &self,
        observed: &ManagementState,
        record: &RemediationData,
    ) -> Result<(), ReconcileError> {
        let Some(machine) = observed.machine(&record.machine) else {
            return Ok(());
        };
        // Record the remediation first. After a crash before the deletion the Machine still exists,
        // and the record is ignored.
        let annotations = Map::from_iter([(
            REMEDIATION_IN_PROGRESS.to_owned(),
            json!(record.to_annotation()),
        )]);
        self.write_annotations(observed, annotations.into()).await?;
        self.actor.delete_machine(machine).await
    }
}

/// Returns a reference to the KubeadmConfig of a Machine.
fn config_reference(name: &str) -> ContractReference {
    ContractReference {
        api_group: bootstrap::GROUP.to_owned(),
        kind: "KubeadmConfig".to_owned(),
        name: name.to_owned(),
    }
}

fn outdated_machines() -> ReconcileError {
    ReconcileError::new(
        ErrorCategory::Conflict,
        "the cache does not have the current Machines yet",
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Crash tests iterate over the list, so an effect that is missing from it would never be
    /// tested.
    #[test]
    fn lists_every_effect_and_has_them_all_in_the_folders_act() {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut all = Vec::new();
        for (folder, listed) in [
            ("controlplane/act", EFFECTS),
            ("controlplane/restore/act", super::super::restore::EFFECTS),
            ("replacement/act", crate::replacement::EFFECTS),
            ("rotation/act", crate::rotation::EFFECTS),
        ] {
            let mut found = fault::effects_in(&sources.join(folder)).unwrap();
            let mut listed = listed.to_vec();
            all.extend(found.clone());
            found.dedup();
            listed.sort_unstable();
            assert_eq!(found, listed);
        }
        all.sort();
        assert_eq!(all, fault::effects_in(&sources).unwrap());
    }
}
