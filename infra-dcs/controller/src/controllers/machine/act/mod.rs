//! Effects of the machine controller. Each step changes the site or an object once and records the
//! result, so that a reconcile after a crash continues from there.

mod address_claim;
mod boot_data;
mod boot_media;
mod encryption_key;
mod hostname;
mod limits;
mod vm;
mod vm_calls;

use std::time::Duration;

use cluster_api::{conditions::ConditionUpdate, paused};
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{ErrorCategory, ReconcileError, fault};
use serde_json::{Value, json};

pub(super) use self::limits::CheckedPlacements;
use super::{
    MachineContext, MachineReconciler,
    decide::{Blocked, Step},
    events, status,
};
use crate::{
    api::{
        self, DCSIpHostnamePool, DCSMachine, DCSMachineStatus, MACHINE_FINALIZER, POOL_FINALIZER,
        condition_types, pool::PoolEntry,
    },
    controllers::{STATUS_DELAY, quota},
    guest,
    records::{
        ip_claims::{self, EntryChoice, IpClaim, IpClaims},
        machine::{Attempt, MachineRecord, Restart, Shutdown, TaskProgress, Work},
        requests,
    },
    site::{Purpose, StepError},
};

/// Names of all effects of this controller. Crash tests interrupt the controller at each of them.
pub const EFFECTS: &[&str] = &[
    "machine-add-finalizer",
    "machine-claim-entry",
    "machine-record-entry",
    "machine-forget-entry",
    "machine-create-address-claim",
    "machine-repair-address-claim",
    "machine-delete-address-claim",
    "machine-release-address-claim",
    "machine-retain-address-claim",
    "machine-warn",
    "machine-record-waiting",
    "machine-record-placement",
    "machine-begin-attempt",
    "machine-create-encryption-secret",
    "machine-ask-disks",
    "machine-delete-stale-node",
    "machine-begin-upload",
    "machine-put-media",
    "machine-record-media",
    "machine-create",
    "machine-record-created",
    "machine-adopt",
    "machine-record-progress",
    "machine-record-failure",
    "machine-move",
    "machine-record-moved",
    "machine-grow-disk",
    "machine-record-growing",
    "machine-attach-media",
    "machine-record-attached",
    "machine-record-drive",
    "machine-power-on",
    "machine-record-started",
    "machine-provision",
    "machine-reset",
    "machine-record-reset",
    "machine-mark",
    "machine-record-marked",
    "machine-record-missing",
    "machine-detach-media",
    "machine-record-detached",
    "machine-delete-media",
    "machine-record-media-deleted",
    "machine-record-stop",
    "machine-power-off",
    "machine-record-stopping",
    "machine-restart-begin",
    "machine-restart-stopped",
    "machine-restart-end",
    "machine-detach-volume",
    "machine-record-detaching",
    "machine-delete",
    "machine-record-deleting",
    "machine-next-attempt",
    "machine-release-entry",
    "machine-retain-entry",
    "machine-leave-set",
    "machine-delete-owner",
    "machine-remove-finalizer",
    "machine-status",
];

/// How a step has ended.
enum StepOutcome {
    /// The step was carried out, or has nothing to report.
    Done,
    /// The step could not be carried out.
    Blocked(Blocked),
}

type StepResult = Result<StepOutcome, ReconcileError>;

/// What has kept a step from being carried out, if anything.
pub(super) struct Acted {
    /// Reports that the site has refused the call, now or at its last attempt.
    pub(super) refusal: Option<ConditionUpdate>,
    /// Delay before the next attempt.
    pub(super) retry_after: Option<Duration>,
}

impl MachineReconciler {
    /// Carries out one step, unless its call must wait. Refusals of the site are returned as
    /// conditions, failures of the API server as errors.
    pub(super) async fn act(
        &self,
        context: &MachineContext,
        step: Step,
    ) -> Result<Acted, ReconcileError> {
        let calls = &self.caches.recent_calls;
        let call = describe_call(context, &step);
        if let Some(delayed) = call
            .as_ref()
            .and_then(|call| calls.delay(&context.key, call, self.clock.now()))
        {
            return Ok(Acted {
                refusal: delayed.refusal,
                retry_after: Some(delayed.delay),
            });
        }
        let _running = call
            .is_some()
            .then(|| calls.begin(&context.key, self.clock.now()));
        let result = self.carry_out(context, step).await;
        if let Some(call) = call {
            let refusal = match &result {
                Ok(StepOutcome::Blocked(blocked)) => Some(blocked.condition.clone()),
                Ok(StepOutcome::Done) | Err(_) => None,
            };
            calls.insert(&context.key, &call, refusal, self.clock.now());
        }
        Ok(match result? {
            StepOutcome::Done => Acted {
                refusal: None,
                retry_after: None,
            },
            StepOutcome::Blocked(blocked) => Acted {
                refusal: Some(blocked.condition),
                retry_after: Some(blocked.requeue_after),
            },
        })
    }

    async fn carry_out(&self, context: &MachineContext, step: Step) -> StepResult {
        if let Some(RecordChange { effect, record }) =
            changed_record(&context.record, &step, self.clock.now())
        {
            if matches!(step, Step::RecordEntry(_))
                && context.pool.is_some()
                && context.record.attempt.is_none()
            {
                return self.record_later(effect, context, &record).await;
            }
            return fault::around(effect, self.patch(context, &record, json!({}))).await;
        }
        match step {
            Step::Wait => Ok(StepOutcome::Done),
            Step::AddFinalizer => {
                let added = self
                    .writer
                    .add_finalizer(&*context.machine, MACHINE_FINALIZER);
                fault::around("machine-add-finalizer", added)
                    .await
                    .map(|()| StepOutcome::Done)
            }
            Step::RemoveFinalizer => {
                let finalizer =
                    api::provider_finalizer(&context.machine.metadata).unwrap_or(MACHINE_FINALIZER);
                let removed = self.writer.remove_finalizer(&*context.machine, finalizer);
                fault::around("machine-remove-finalizer", removed)
                    .await
                    .map(|()| StepOutcome::Done)
            }
            Step::LeaveMachineSet(_) | Step::DeleteOwner => self.change_owner(context, step).await,
            Step::ClaimEntry(entry) => self.claim(context, &entry).await,
            Step::CreateAddressClaim => self.create_address_claim(context).await,
            Step::RepairAddressClaim
            | Step::DeleteAddressClaim
            | Step::ReleaseAddressClaim
            | Step::RetainAddressClaim => self.change_address_claim(context, &step).await,
            Step::ReleaseEntry => {
                self.change_claims("machine-release-entry", context, false)
                    .await
            }
            Step::RetainEntry => self.retain(context).await,
            Step::AdoptVm(urn) => {
                // The recorded deletion belongs to another VM.
                let task = context
                    .record
                    .task
                    .clone()
                    .filter(|task| task.work != Work::Delete);
                let record = MachineRecord {
                    task,
                    ..context.record.clone()
                };
                fault::around(
                    "machine-adopt",
                    self.patch(context, &record, json!({"vmUrn": urn})),
                )
                .await
            }
            Step::SetProviderId => {
                let id = guest::provider_id(&context.key.name);
                let started_at = context.record.started_at.or(Some(self.clock.now()));
                let record = MachineRecord {
                    task: None,
                    started_at,
                    ..context.record.clone()
                };
                fault::around(
                    "machine-provision",
                    self.patch(context, &record, json!({"providerID": id})),
                )
                .await
            }
            Step::BeginAttempt => {
                self.warn_of_doubts(context).await;
                let attempt = Some(Attempt::first(self.new_id()?, self.clock.now()));
                // The next step chooses the datastores for this attempt, and writes both.
                let mut record = MachineRecord {
                    attempt,
                    placement: None,
                    ..context.record.clone()
                };
                // The VM is created with the mark of this management cluster.
                record.hold(&context.machine, None);
                self.record_later("machine-begin-attempt", context, &record)
                    .await
            }
            Step::NextAttempt(attempt) => self.next_attempt(context, attempt).await,
            step => self.act_at_site(context, step).await,
        }
    }

    async fn change_owner(&self, context: &MachineContext, step: Step) -> StepResult {
        match (context.owner.as_deref(), step) {
            (Some(owner), Step::LeaveMachineSet(patch)) => {
                fault::around("machine-leave-set", self.writer.merge(owner, patch)).await?;
            }
            (Some(owner), Step::DeleteOwner) => {
                fault::around("machine-delete-owner", self.writer.delete(owner)).await?;
            }
            (_, step) => return Err(unexpected(&step)),
        }
        Ok(StepOutcome::Done)
    }

    async fn act_at_site(&self, context: &MachineContext, step: Step) -> StepResult {
        let site = match self.site(context, Purpose::Change).await {
            Ok(site) => site,
            Err(StepError::Blocked(blocked)) => return Ok(StepOutcome::Blocked(blocked)),
            Err(StepError::Failed(error)) => return Err(error),
        };
        let step = self.placements.require(context, &site, step);
        // The guest cannot join without its medium. The check comes twice, because the API server
        // has just been unreachable if a Node was left.
        if matches!(step, Step::CreateVm | Step::UploadMedia(_)) {
            self.free_hostname(context).await;
        }
        match step {
            Step::ResolvePlacement => self.resolve(context, &site).await,
            Step::UploadMedia(vm) => self.upload_media(context, &site, &vm).await,
            Step::CreateVm => self.create(context, &site).await,
            Step::Mark(mark) => self.mark(context, &site, mark).await,
            Step::DeleteMedia => self.delete_media(context, &site).await,
            step => self.call_vm(context, &site, &step).await,
        }
    }

    async fn claim(&self, context: &MachineContext, entry: &PoolEntry) -> StepResult {
        let Some(pool) = context.pool.as_deref() else {
            return Ok(StepOutcome::Done);
        };
        let write = async |pool: &DCSIpHostnamePool| {
            let mut held = ip_claims::from_pool(pool);
            let ip = self.still_free(context, pool, &held, entry)?;
            // The machine may have given up an entry that was removed from the pool.
            held.retain(|_, claim| !claim.is_held_by(&context.key.name));
            held.insert(ip, IpClaim::new(&context.key.name));
            let mut finalizers = pool.metadata.finalizers.clone().unwrap_or_default();
            if !finalizers
                .iter()
                .any(|finalizer| finalizer == POOL_FINALIZER)
            {
                finalizers.push(POOL_FINALIZER.to_owned());
            }
            let (name, value) = ip_claims::to_annotation(&held);
            let patch =
                json!({"metadata": {"annotations": {name: value}, "finalizers": finalizers}});
            fault::around("machine-claim-entry", self.writer.merge(pool, patch))
                .await
                .map(Some)
        };
        self.pool_changes
            .write(pool, write)
            .await
            .map(|_| StepOutcome::Done)
    }

    /// Returns the address of the chosen entry, or of another one if a machine has claimed it since
    /// the decision. A machine that already uses its address needs exactly that entry.
    fn still_free(
        &self,
        context: &MachineContext,
        pool: &DCSIpHostnamePool,
        held: &IpClaims,
        entry: &PoolEntry,
    ) -> Result<String, ReconcileError> {
        let name = &context.key.name;
        if context.record.ip().is_some()
            && held
                .get(entry.ip())
                .is_none_or(|claim| claim.is_held_by(name))
        {
            return Ok(entry.ip().to_owned());
        }
        if context.record.ip().is_none()
            && let EntryChoice::Free(entry) | EntryChoice::Held(entry) =
                ip_claims::choose_entry(pool, name, context.infra_name(), &self.recorded(context))
        {
            return Ok(entry.ip().to_owned());
        }
        let message = format!(
            "another machine has claimed entry {} of pool {}",
            entry.ip(),
            pool.name_any()
        );
        Err(ReconcileError::new(ErrorCategory::Conflict, message))
    }

    /// Keeps the pool entry for a VM that continues to run after the deletion of its machine.
    async fn retain(&self, context: &MachineContext) -> StepResult {
        let urn = context.vm_urn();
        let ip = context.ip().unwrap_or_default();
        let pool = &context.machine.spec.ip_host_pool_ref.name;
        let release = requests::RELEASE_ENTRIES;
        let item = if urn.is_empty() { &ip } else { &urn };
        let note = format!(
            "VM {urn} was kept at the site, and its IP address {ip} remains in use; to release \
             the address, delete the VM, then set annotation {release} of DCSIpHostnamePool \
             {pool} to {item}"
        );
        self.emit_warning(context, "Deleting", events::VM_RETAINED, &note)
            .await;
        self.change_claims("machine-retain-entry", context, true)
            .await
    }

    /// Releases the machine's pool entry, or marks it as retained by a VM that keeps running.
    async fn change_claims(
        &self,
        effect: &'static str,
        context: &MachineContext,
        retain: bool,
    ) -> StepResult {
        let Some(pool) = context.pool.as_deref() else {
            return Ok(StepOutcome::Done);
        };
        let own = |claim: &IpClaim| claim.is_held_by(&context.key.name);
        let write = async |pool: &DCSIpHostnamePool| {
            let mut held = ip_claims::from_pool(pool);
            if retain {
                if let Some(ip) = context.ip() {
                    let claim = IpClaim {
                        vm: context.vm_urn(),
                        ..IpClaim::new(&context.key.name)
                    };
                    held.entry(ip).or_insert(claim);
                }
                for claim in held.values_mut().filter(|claim| own(claim)) {
                    claim.retained = true;
                    claim.size = Some(quota::size_of_vm(&context.machine));
                    claim.vm = context.vm_urn();
                }
            } else {
                let released: Vec<_> = held
                    .iter()
                    .filter(|(_, claim)| own(claim))
                    .map(|(ip, _)| ip.clone())
                    .collect();
                for ip in released {
                    ip_claims::release(pool, &mut held, &ip, self.clock.now());
                }
            }
            let (name, value) = ip_claims::to_annotation(&held);
            let patch = json!({"metadata": {"annotations": {name: value}}});
            fault::around(effect, self.writer.merge(pool, patch))
                .await
                .map(Some)
        };
        self.pool_changes
            .write(pool, write)
            .await
            .map(|_| StepOutcome::Done)
    }

    async fn warn_of_doubts(&self, context: &MachineContext) {
        let (Some(cluster), Some(infra)) = (&context.cluster, &context.infra) else {
            return;
        };
        let doubts = self.caches.find_doubts(&context.machine, cluster, infra);
        if !doubts.is_empty() {
            self.emit_warning(
                context,
                "Preparing",
                events::SETTINGS_DOUBTFUL,
                &doubts.join("; "),
            )
            .await;
        }
    }

    /// Repeats conditions as Events, if their reasons have one.
    pub(super) async fn emit_warnings(
        &self,
        context: &MachineContext,
        conditions: &[ConditionUpdate],
    ) {
        for event in events::from_conditions(conditions) {
            self.emit_warning(context, event.action, event.reason, event.note)
                .await;
        }
    }

    /// Emits a warning Event for a problem that needs attention.
    pub(super) async fn emit_warning(
        &self,
        context: &MachineContext,
        action: &str,
        reason: &str,
        note: &str,
    ) {
        fault::around(
            "machine-warn",
            self.events.warning(&*context.machine, action, reason, note),
        )
        .await;
    }

    /// Writes the status with these conditions, and the unwritten record of a machine that waits.
    /// Returns a delay if that is left to a later reconcile.
    pub(super) async fn report(
        &self,
        context: &MachineContext,
        reported: &[ConditionUpdate],
        held_up_by: Option<api::machine::HeldUpBy>,
        waits: bool,
    ) -> Result<Option<Duration>, ReconcileError> {
        let status = DCSMachineStatus {
            held_up_by,
            ..self.status(context, reported)
        };
        let delay = self
            .status_delay
            .remaining(&context.key, status::is_progress(&context.machine, &status));
        let unwritten = if waits {
            self.caches.unwritten.since(&context.key)
        } else {
            None
        };
        let age = unwritten.map(|since| self.clock.now().duration_since(since).unsigned_abs());
        // A status must not show what the stored record does not have.
        let is_due = delay.is_none() && context.machine.status.as_ref() != Some(&status);
        let record_delay = age
            .and_then(|age| STATUS_DELAY.checked_sub(age))
            .filter(|left| !is_due && !left.is_zero());
        if unwritten.is_some() && record_delay.is_none() {
            fault::around(
                "machine-record-waiting",
                self.patch(context, &context.record, json!({})),
            )
            .await?;
        }
        if delay.is_none() {
            self.write_status(context, &status).await?;
        }
        Ok(delay.into_iter().chain(record_delay).min())
    }

    /// Returns the status with these conditions.
    pub(super) fn status(
        &self,
        context: &MachineContext,
        reported: &[ConditionUpdate],
    ) -> DCSMachineStatus {
        let paused = paused::condition(context.cluster.as_deref(), &context.machine.metadata);
        let mut reported = reported.to_vec();
        if !reported
            .iter()
            .any(|condition| condition.type_ == condition_types::DISKS)
        {
            reported.extend(context.disks());
        }
        status::status(
            &context.machine,
            &context.record,
            paused,
            &reported,
            self.clock.now(),
        )
    }

    pub(super) async fn write_status(
        &self,
        context: &MachineContext,
        status: &DCSMachineStatus,
    ) -> Result<(), ReconcileError> {
        fault::around(
            "machine-status",
            self.writer
                .apply_status(&*context.machine, status, condition_types::OPTIONAL),
        )
        .await
    }

    async fn record(
        &self,
        effect: &'static str,
        context: &MachineContext,
        change: impl FnOnce(&mut MachineRecord),
    ) -> StepResult {
        let mut record = context.record.clone();
        change(&mut record);
        fault::around(effect, self.patch(context, &record, json!({}))).await
    }

    /// Changes the record without a write of its own. See [`crate::records::unwritten`] for the
    /// changes that allow it.
    async fn record_later(
        &self,
        effect: &'static str,
        context: &MachineContext,
        record: &MachineRecord,
    ) -> StepResult {
        fault::around(effect, async {
            self.caches
                .unwritten
                .insert(&context.machine, record, self.clock.now());
        })
        .await;
        Ok(StepOutcome::Done)
    }

    async fn patch(
        &self,
        context: &MachineContext,
        record: &MachineRecord,
        spec: Value,
    ) -> StepResult {
        self.write(context, record, spec)
            .await
            .map(|_| StepOutcome::Done)
    }

    /// Writes the record and the spec fields that this provider manages. Fails if the object has
    /// changed since it was read.
    async fn write(
        &self,
        context: &MachineContext,
        record: &MachineRecord,
        spec: Value,
    ) -> Result<DCSMachine, ReconcileError> {
        let object = record
            .object
            .clone()
            .or_else(|| Some(context.key.to_string()));
        let record = MachineRecord {
            object,
            ..record.clone()
        };
        let annotations = json!({crate::records::machine::ANNOTATION: record.to_annotation()});
        let mut patch = json!({"metadata": {"annotations": annotations}});
        if spec.as_object().is_some_and(|fields| !fields.is_empty()) {
            patch["spec"] = spec;
        }
        let written = self.writer.merge(&*context.machine, patch).await?;
        self.caches.unwritten.remove(&context.key);
        Ok(written)
    }

    /// Generates the ID of an attempt, a random UUID.
    fn new_id(&self) -> Result<String, ReconcileError> {
        let mut bytes = uuid::Bytes::default();
        self.random
            .fill_bytes(&mut bytes)
            .map_err(|error| ReconcileError::transient(error.to_string()))?;
        Ok(uuid::Builder::from_random_bytes(bytes)
            .into_uuid()
            .to_string())
    }
}

/// Describes the call with which a step changes something at the site, so that its repetitions can
/// be recognized.
fn describe_call(context: &MachineContext, step: &Step) -> Option<String> {
    let call = match step {
        Step::UploadMedia(_) => "UploadMedia".to_owned(),
        // A running guest must not wait for the backoff of the tries before its start.
        Step::AttachMedia if context.record.was_started() => "AttachMedia(started)".to_owned(),
        Step::DetachVolume(disk) => format!("DetachVolume({})", disk.volume_urn),
        Step::CreateVm
        | Step::DeleteDuplicate(_)
        | Step::MoveToFolder(_)
        | Step::GrowDisk(_)
        | Step::AttachMedia
        | Step::PowerOn
        | Step::Reset
        | Step::Mark(_)
        | Step::DetachMedia
        | Step::DeleteMedia
        | Step::PowerOff
        | Step::ForcePowerOff
        | Step::DeleteVm(_) => format!("{step:?}"),
        _ => return None,
    };
    Some(format!("{call} of {}", context.vm_urn()))
}

/// A change of the record alone.
pub(super) struct RecordChange {
    /// Name of the effect that writes the record.
    pub(super) effect: &'static str,
    pub(super) record: MachineRecord,
}

/// Returns the record after a step that changes nothing else, and the name of the effect.
pub(super) fn changed_record(
    record: &MachineRecord,
    step: &Step,
    now: Timestamp,
) -> Option<RecordChange> {
    let mut record = record.clone();
    let shutdown = Shutdown {
        since: now,
        without_tools: false,
    };
    let effect = match step {
        Step::RecordEntry(network) => {
            // The names of an entry that was changed are resolved again.
            if record.network.is_some() {
                record.placement = None;
            }
            record.network = Some((**network).clone());
            "machine-record-entry"
        }
        Step::RestoreRecord(restored) => {
            record = (**restored).clone();
            "machine-record-entry"
        }
        Step::RecordMark(marked) => {
            record = (**marked).clone();
            "machine-record-marked"
        }
        Step::ForgetEntry => {
            record.network = None;
            record.placement = None;
            "machine-forget-entry"
        }
        Step::RecordMissing(missing) => {
            record.missing_since = missing.then_some(now);
            "machine-record-missing"
        }
        Step::RecordProgress(progress) => {
            if let Some(task) = &mut record.task {
                task.seen = Some(TaskProgress {
                    progress: *progress,
                    at: now,
                });
            }
            "machine-record-progress"
        }
        Step::RecordFailure(failure) => {
            if let Some(attempt) = &mut record.attempt {
                attempt.last_failure = Some(failure.clone());
            }
            "machine-record-failure"
        }
        Step::RecordStartWithoutMedia => {
            record.started_at = Some(now);
            if let Some(media) = &mut record.media {
                media.on_power = true;
            }
            "machine-record-drive"
        }
        Step::RequestDisks(request) => {
            record.disks = Some(*request);
            "machine-ask-disks"
        }
        Step::BeginShutdown => {
            record.stop = Some(shutdown);
            "machine-record-stop"
        }
        Step::BeginRestart(request) => {
            record.restart = Some(Restart {
                requested_at: request.at,
                number: request.number,
                completed_at: None,
            });
            record.stop = Some(shutdown);
            record.task = None;
            "machine-restart-begin"
        }
        Step::EndShutdown => {
            record.stop = None;
            "machine-restart-stopped"
        }
        Step::EndRestart => {
            if let Some(restart) = &mut record.restart {
                restart.completed_at = Some(now);
            }
            "machine-restart-end"
        }
        _ => return None,
    };
    Some(RecordChange { effect, record })
}

fn unexpected(step: &Step) -> ReconcileError {
    ReconcileError::new(
        ErrorCategory::Bug,
        format!("step {step:?} was passed to a function that cannot carry it out"),
    )
}
