//! The `DCSMachine` controller creates, watches and deletes one VM per `DCSMachine`.
//!
//! Each reconcile takes one step: `observe` collects objects from the caches, `decide` chooses the
//! step and names the data that it needs from the site, `act` carries the step out and records it,
//! and `status` reports the result.

mod act;
mod addresses;
mod console;
mod decide;
mod events;
mod held_up;
mod load_balancer;
mod media;
mod observe;
mod permits;
mod pool_difference;
mod queue;
mod service_addresses;
mod settings;
mod stale_node;
mod status;
#[cfg(test)]
mod tests;
mod vm_cache;
mod volumes;
mod watches;

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::ConditionUpdate,
    ipam::{IPAddress, IPAddressClaim},
    labels, paused,
    v1beta2::{Cluster, Machine},
};
use kube::ResourceExt;
use manager::{
    ErrorCategory, EventRecorder, Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    StatusDelay, Writer, clock::Clock, random::Random, secrets::SecretCache,
    workload::WorkloadClusters,
};

use act::CheckedPlacements;
pub use act::EFFECTS;
use decide::{Plan, Step};
pub use decide::{duplicate_ip, protects_address};
pub use events::EVENTS;
use permits::Standing;
use queue::CreationQueue;
use vm_cache::VmCache;
pub use watches::register;

use crate::{
    api::{DCSCluster, DCSIpHostnamePool, DCSMachine, MachineReason, condition_types},
    caches::Caches,
    controllers::{
        Defaults, STATUS_DELAY, disks::readiness, management::ManagementCluster,
        pool_changes::PoolChanges, quota::Quota,
    },
    records::{ip_claims, machine::MachineRecord},
    site::Sites,
};

/// Reconciles `DCSMachine`s.
pub struct MachineReconciler {
    caches: Caches,
    writer: Writer,
    secrets: SecretCache,
    workload: WorkloadClusters,
    events: EventRecorder,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    sites: Sites,
    management: Arc<ManagementCluster>,
    defaults: Defaults,
    vm_cache: VmCache,
    placements: CheckedPlacements,
    queue: CreationQueue,
    pool_changes: PoolChanges,
    quota: Quota,
    status_delay: StatusDelay,
}

/// The objects that one reconcile works on. They do not change during the reconcile.
#[derive(Clone)]
struct MachineContext {
    key: ObjectKey,
    machine: Arc<DCSMachine>,
    record: MachineRecord,
    owner: Option<Arc<Machine>>,
    cluster: Option<Arc<Cluster>>,
    infra: Option<Arc<DCSCluster>>,
    pool: Option<Arc<DCSIpHostnamePool>>,
    address_claim: Option<Arc<IPAddressClaim>>,
    address: Option<Arc<IPAddress>>,
}

impl MachineContext {
    fn vm_urn(&self) -> String {
        self.machine.spec.vm_urn.clone().unwrap_or_default()
    }

    /// Returns the IP address of the pool entry that the machine uses.
    fn ip(&self) -> Option<String> {
        ip_claims::recorded_network(&self.machine, Some(&self.record))
            .and_then(|network| network.ip)
    }

    /// Returns the failure domain of the owner Machine, which is the name of a compute cluster.
    fn failure_domain(&self) -> Option<&str> {
        self.owner
            .as_deref()
            .map(|owner| owner.spec.failure_domain.as_str())
            .filter(|name| !name.is_empty())
    }

    fn infra_name(&self) -> &str {
        self.infra
            .as_ref()
            .and_then(|infra| infra.metadata.name.as_deref())
            .unwrap_or_default()
    }

    /// Returns the key of the Cluster, according to the owner or, without one, the label.
    fn cluster_key(&self) -> ObjectKey {
        let of_owner = self.owner.as_ref().map(|owner| &owner.spec.cluster_name);
        let name = of_owner.or_else(|| self.machine.labels().get(labels::CLUSTER_NAME));
        self.key.with_name(name.cloned().unwrap_or_default())
    }

    /// Returns the condition of the persistent disks of the claimed entry, or `None` if it has no
    /// disks.
    fn disks(&self) -> Option<ConditionUpdate> {
        readiness::condition(
            self.pool.as_deref(),
            self.record.ip()?,
            self.machine.spec.vm_urn.as_deref(),
        )
    }
}

impl MachineReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(
        manager: &Manager,
        caches: &Caches,
        sites: &Sites,
        management: &Arc<ManagementCluster>,
        pool_changes: &PoolChanges,
        quota: &Quota,
        defaults: Defaults,
    ) -> Self {
        Self {
            caches: caches.clone(),
            writer: manager.writer(),
            secrets: manager.secrets(),
            workload: manager.workload(),
            events: manager.events(),
            clock: manager.clock(),
            random: manager.random(),
            sites: sites.clone(),
            management: Arc::clone(management),
            defaults,
            vm_cache: VmCache::default(),
            placements: CheckedPlacements::default(),
            queue: CreationQueue::new(caches),
            pool_changes: pool_changes.clone(),
            quota: quota.clone(),
            status_delay: StatusDelay::new(manager.clock(), STATUS_DELAY),
        }
    }

    /// Reports a record that cannot be parsed. The reconcile ends there: without the record, a
    /// second VM could be created.
    async fn refuse(
        &self,
        context: &MachineContext,
        reason: String,
    ) -> Result<Outcome, ReconcileError> {
        let paused = paused::condition(context.cluster.as_deref(), &context.machine.metadata);
        let unreadable = ConditionUpdate::new(
            condition_types::PROVISIONED,
            false,
            MachineReason::RecordUnreadable,
            &reason,
        );
        let status = status::with_unreadable_record(
            &context.machine,
            paused,
            unreadable.clone(),
            self.clock.now(),
        );
        self.write_status(context, &status).await?;
        self.emit_warnings(context, &[unreadable]).await;
        Err(ReconcileError::new(ErrorCategory::Terminal, reason))
    }
}

impl Reconciler for MachineReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let outcome = self.take_step(key).await;
        // After a conflict, the next reconcile follows at once.
        if outcome
            .as_ref()
            .is_err_and(|error| error.category != ErrorCategory::Conflict)
        {
            self.queue.leave(key, self.clock.now());
        }
        outcome
    }
}

impl MachineReconciler {
    async fn take_step(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(machine) = self.caches.machines.get(key) else {
            self.caches.unwritten.remove(key);
            self.queue.leave(key, self.clock.now());
            return self.release_orphaned_claim(key).await;
        };
        let cluster = self
            .caches
            .cluster_of_machine(&machine, self.caches.owner_of(&machine).as_deref());
        let is_paused = paused::is_paused(cluster.as_deref(), &machine.metadata);
        if is_paused {
            self.caches.unwritten.remove(key);
            self.queue.leave(key, self.clock.now());
        }
        let machine = self.caches.unwritten.apply(machine);
        let record = match MachineRecord::from_machine(&machine) {
            Ok(record) => record,
            Err(reason) => {
                return self
                    .refuse(&self.observe(machine, MachineRecord::default()), reason)
                    .await;
            }
        };
        let context = self.observe(machine, record);
        if is_paused {
            let reported = status::existing_conditions(&context.machine);
            self.write_status(&context, &self.status(&context, &reported))
                .await?;
            return Ok(Outcome::AwaitChange);
        }
        let Plan {
            step,
            mut conditions,
            mut requeue_after,
        } = self.decide(&context).await?;
        tracing::debug!(?step, "Decided on the next step.");
        let waits = step == Step::Wait;
        let is_deleted = step == Step::RemoveFinalizer;
        let acted = self.act(&context, step.clone()).await?;
        let is_refused = acted.refusal.is_some();
        if let Some(condition) = acted.refusal {
            conditions.retain(|known| known.type_ != condition.type_);
            conditions.push(condition);
        }
        requeue_after = acted.retry_after.or(requeue_after);
        self.queue.update(
            &context,
            Standing::after(&step, &conditions),
            self.clock.now(),
        );
        if !is_refused && (is_deleted || (!waits && conditions.is_empty())) {
            // The write triggers the next reconcile at once, which then reports the conditions.
            return Ok(outcome(requeue_after));
        }
        let diagnosis = self.diagnose(&context, &conditions).await?;
        let delay = self
            .report(&context, &conditions, diagnosis.held_up_by, waits)
            .await?;
        self.emit_warnings(&context, &conditions).await;
        Ok(outcome(requeue_after)
            .requeue_within(delay)
            .requeue_within(diagnosis.recheck_after))
    }
}

fn outcome(requeue_after: Option<Duration>) -> Outcome {
    requeue_after.map_or(Outcome::AwaitChange, Outcome::Requeue)
}
