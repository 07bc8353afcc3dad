//! Creates, changes and deletes the VM of a machine.

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{
    MachineError,
    error::{GUEST_TOOLS, RUNNING_DRIVE, Reason},
    v1,
};
use jiff::Timestamp;
use manager::{ErrorCategory, ReconcileError, fault};
use serde_json::json;

use super::{StepOutcome, StepResult, unexpected, vm_calls::VmCalls};
use crate::{
    api::{MachineReason, Problem, condition_types},
    controllers::{
        disks::readiness,
        machine::{
            MachineContext, MachineReconciler,
            decide::{Mark, Step, blocked, blocked_by_error},
            events,
        },
    },
    records::machine::{Attempt, MachineRecord, Task, Work},
    site::{Site, StepError, request},
};

impl MachineReconciler {
    /// Resolves the names in the spec. Before the attempt this only validates them; during the
    /// attempt it also selects datastores with enough space.
    pub(super) async fn resolve(&self, context: &MachineContext, site: &Site) -> StepResult {
        let found = match self.find_placement(context, site).await {
            Ok(found) => found,
            Err(error) => {
                return Ok(StepOutcome::Blocked(blocked_by_error(
                    condition_types::PROVISIONED,
                    "resolving names",
                    &error,
                )));
            }
        };
        if context.record.attempt.is_some() && !found.warnings.is_empty() {
            self.emit_warning(
                context,
                "Placing",
                events::DATASTORE_ALMOST_FULL,
                &found.warnings.join("; "),
            )
            .await;
        }
        match (
            self.placements.check(context, site, &found).await,
            &context.record.attempt,
        ) {
            (Err(Problem { reason, message }), Some(attempt)) => {
                let failure = blocked(condition_types::PROVISIONED, reason, message).condition;
                self.retry(context, attempt, failure).await
            }
            (Err(Problem { reason, message }), None) => Ok(StepOutcome::Blocked(blocked(
                condition_types::PROVISIONED,
                reason,
                message,
            ))),
            (Ok(placement), Some(_)) => {
                self.record("machine-record-placement", context, |record| {
                    record.placement = Some(placement);
                })
                .await
            }
            (Ok(placement), None) => {
                let record = MachineRecord {
                    placement: Some(placement),
                    ..context.record.clone()
                };
                self.record_later("machine-record-placement", context, &record)
                    .await
            }
        }
    }

    async fn find_placement(
        &self,
        context: &MachineContext,
        site: &Site,
    ) -> Result<v1::Placement, MachineError> {
        let spec = &context.machine.spec;
        let names = request::placement(
            spec,
            context.failure_domain(),
            context.record.network.as_ref(),
        );
        if context.record.attempt.is_none() {
            return site.resolve_placement(names).await;
        }
        let template = if request::has_template_size(spec) {
            site.resolve_placement(request::template(spec))
                .await?
                .template
                .unwrap_or_default()
        } else {
            v1::Template::default()
        };
        let mut request = request::with_space(names, spec, template.system_disk_gib);
        if spec.vm_urn.is_some() {
            // The disks exist, so that only the boot medium needs space.
            request
                .datastores
                .iter_mut()
                .for_each(|store| store.needed_gib = store.needed_gib.min(1));
        }
        site.resolve_placement(request).await
    }

    /// Schedules another try after the site had no place for the VM or its boot medium. The call
    /// created nothing, so the attempt keeps its ID; datastores are selected again.
    pub(super) async fn retry(
        &self,
        context: &MachineContext,
        attempt: &Attempt,
        failure: ConditionUpdate,
    ) -> StepResult {
        let reason = MachineReason::of(&failure);
        // Free space appears slowly, so the delay grows. A missing name may be added at any time,
        // so the delay remains short.
        let number = if reason == Some(MachineReason::InsufficientCapacity) {
            attempt.number
        } else {
            1
        };
        let next = Attempt {
            number,
            ..attempt.clone()
        }
        .retry(reason, failure.message, self.clock.now());
        let record = MachineRecord {
            placement: None,
            attempt: Some(next),
            uploading: false,
            ..context.record.clone()
        };
        fault::around(
            "machine-next-attempt",
            self.patch(context, &record, json!({})),
        )
        .await
    }

    pub(super) async fn create(&self, context: &MachineContext, site: &Site) -> StepResult {
        let owner = self.owner_mark(context).await?;
        let Some(desired) = request::machine(&context.machine, &context.record, owner) else {
            return Err(ReconcileError::new(
                ErrorCategory::Bug,
                "the record has no placement or attempt for the new VM",
            ));
        };
        let call = site.call(|mut client, session| {
            let request = v1::CreateMachineRequest {
                session,
                ..desired.clone()
            };
            async move { client.create_machine(request).await }
        });
        match fault::around("machine-create", call).await {
            // The VM template or a port group may have been replaced by another of the same name.
            Err(error)
                if matches!(
                    error.reason,
                    Reason::Capacity | Reason::Placement | Reason::NotFound
                ) =>
            {
                let condition =
                    blocked_by_error(condition_types::PROVISIONED, Work::Create.doing(), &error)
                        .condition;
                let Some(attempt) = &context.record.attempt else {
                    return Ok(StepOutcome::Done);
                };
                self.retry(context, attempt, condition).await
            }
            Err(error) => Ok(StepOutcome::Blocked(blocked_by_error(
                condition_types::PROVISIONED,
                Work::Create.doing(),
                &error,
            ))),
            Ok(task) => {
                let now = self.clock.now();
                let record = MachineRecord {
                    task: task_record(&task, Work::Create, now),
                    ..context.record.clone()
                };
                let spec = if task.entity_urn.is_empty() {
                    json!({})
                } else {
                    json!({"vmUrn": task.entity_urn})
                };
                fault::around("machine-record-created", self.patch(context, &record, spec)).await
            }
        }
    }

    pub(super) async fn next_attempt(
        &self,
        context: &MachineContext,
        attempt: Attempt,
    ) -> StepResult {
        let record = MachineRecord {
            // Resolve names again: the objects they referred to may have caused the failure.
            placement: None,
            attempt: Some(Attempt {
                id: self.new_id()?,
                ..attempt
            }),
            uploading: false,
            media: None,
            volumes: Vec::new(),
            moved: false,
            task: None,
            started_at: None,
            disks: None,
            ..context.record.clone()
        };
        fault::around(
            "machine-next-attempt",
            self.patch(context, &record, json!({"vmUrn": null})),
        )
        .await
    }

    /// Writes the owner mark of the VM. A site that refuses it for good is not asked a second time.
    pub(super) async fn mark(
        &self,
        context: &MachineContext,
        site: &Site,
        mark: Mark,
    ) -> StepResult {
        self.vm_cache.remove(&context.key);
        let take_over = mark == Mark::TakeOver;
        let rival = if let Mark::Contest(rival) = mark {
            Some(rival)
        } else {
            None
        };
        let rival_management_cluster = rival.clone().unwrap_or_default();
        let owner = v1::Owner {
            rival_management_cluster,
            ..self.owner_mark(context).await?
        };
        let call = site.call(|mut client, session| {
            let request = v1::MarkMachineRequest {
                session,
                urn: context.vm_urn(),
                owner: Some(owner.clone()),
                take_over,
            };
            async move { client.mark_machine(request).await }
        });
        if let Err(error) = fault::around("machine-mark", call).await {
            if error.needs_person() && rival.is_none() {
                let message = format!("writing the owner mark of the VM: {error}");
                return Ok(StepOutcome::Blocked(blocked(
                    condition_types::PROVISIONED,
                    MachineReason::SiteRefused,
                    message,
                )));
            }
            tracing::warn!(
                %error,
                "Could not write the owner mark into the description of the VM."
            );
            if rival.is_some() || !matches!(error.reason, Reason::Invalid | Reason::Unsupported) {
                return Ok(StepOutcome::Done);
            }
        }
        let note = |record: &mut MachineRecord| match &rival {
            Some(rival) => record.hold(&context.machine, Some(rival)),
            None => record.marked_for.clone_from(&context.machine.metadata.uid),
        };
        self.record("machine-record-marked", context, note).await
    }

    /// Carries out the steps that consist of one call on the VM, which starts a task.
    pub(super) async fn call_vm(
        &self,
        context: &MachineContext,
        site: &Site,
        step: &Step,
    ) -> StepResult {
        let (work, effect) = match step {
            Step::MoveToFolder(_) => (Work::Move, "machine-record-moved"),
            Step::GrowDisk(_) => (Work::GrowDisk, "machine-record-growing"),
            Step::AttachMedia => (Work::AttachMedia, "machine-record-attached"),
            Step::DetachMedia => (Work::DetachMedia, "machine-record-detached"),
            Step::PowerOn => (Work::PowerOn, "machine-record-started"),
            Step::Reset => (Work::Reset, "machine-record-reset"),
            Step::PowerOff | Step::ForcePowerOff => (Work::PowerOff, "machine-record-stopping"),
            Step::DetachVolume(_) => (Work::DetachVolume, "machine-record-detaching"),
            Step::DeleteVm(_) | Step::DeleteDuplicate(_) => {
                (Work::Delete, "machine-record-deleting")
            }
            step => return Err(unexpected(step)),
        };
        // The start that follows the attachment does not depend on what the drive reports.
        if *step != Step::AttachMedia || context.record.was_started() {
            self.vm_cache.remove(&context.key);
        }
        let detaching = match step {
            Step::DetachVolume(disk) => Some(disk.volume_urn.clone()),
            _ => context.record.detaching.clone(),
        };
        match self.start_task(context, site, step).await {
            Err(StepError::Failed(error)) => Err(error),
            Err(StepError::Blocked(error))
                if *step == Step::AttachMedia
                    && error.is_about(RUNNING_DRIVE)
                    && !attaches_late(context) =>
            {
                let note = |record: &mut MachineRecord| {
                    if let Some(media) = &mut record.media {
                        media.on_power = true;
                    }
                };
                self.record("machine-record-drive", context, note).await
            }
            Err(StepError::Blocked(error))
                if *step == Step::PowerOff && error.is_about(GUEST_TOOLS) =>
            {
                let note = |record: &mut MachineRecord| {
                    if let Some(stop) = &mut record.stop {
                        stop.without_tools = true;
                    }
                };
                self.record("machine-record-stop", context, note).await
            }
            Err(StepError::Blocked(error)) => {
                if work == Work::AttachMedia && error.is_refusal() && !context.record.was_started()
                {
                    self.record(
                        "machine-record-drive",
                        context,
                        MachineRecord::count_attachment,
                    )
                    .await?;
                }
                if detaching != context.record.detaching {
                    let note = |record: &mut MachineRecord| record.detaching = detaching;
                    self.record(effect, context, note).await?;
                }
                let blocked = blocked_by_error(condition_of(work), work.doing(), &error);
                Ok(StepOutcome::Blocked(blocked))
            }
            Ok(task) => {
                let now = self.clock.now();
                let mut record = MachineRecord {
                    task: task_record(&task, work, now),
                    detaching,
                    ..context.record.clone()
                };
                // After a crash, the VM shows whether these calls must be repeated.
                let can_wait = match work {
                    Work::AttachMedia => !context.record.was_started(),
                    Work::PowerOn => !context.machine.was_provisioned(),
                    Work::DetachMedia => true,
                    _ => false,
                };
                match work {
                    Work::PowerOn => record.started_at = record.started_at.or(Some(now)),
                    Work::AttachMedia => {
                        record.count_attachment();
                        if let Some(media) = &mut record.media {
                            media.attached_at = Some(now);
                        }
                    }
                    Work::Reset => {
                        if let Some(media) = &mut record.media {
                            media.reset_at = Some(now);
                        }
                    }
                    Work::Move => record.moved = true,
                    _ => {}
                }
                if can_wait {
                    return self.record_later(effect, context, &record).await;
                }
                fault::around(effect, self.patch(context, &record, json!({}))).await
            }
        }
    }

    async fn start_task(
        &self,
        context: &MachineContext,
        site: &Site,
        step: &Step,
    ) -> Result<v1::Task, StepError<MachineError>> {
        let urn = if let Step::DeleteDuplicate(urn) = step {
            urn.clone()
        } else {
            context.vm_urn()
        };
        let owner = self.owner_mark(context).await?;
        let attempt = context
            .record
            .attempt
            .as_ref()
            .map(|attempt| attempt.id.clone())
            .unwrap_or_default();
        let surviving = || readiness::surviving_volumes(context.pool.as_deref());
        let vm = VmCalls {
            site,
            urn,
            owner,
            attempt,
        };
        let started = match step {
            Step::MoveToFolder(folder) => vm.move_to_folder(folder).await,
            Step::GrowDisk(growth) => vm.grow_disk(&growth.volume, growth.gib).await,
            Step::AttachMedia => {
                let Some(media) = &context.record.media else {
                    return Err(unexpected(step).into());
                };
                vm.attach_media(media, context.record.was_started()).await
            }
            Step::DetachMedia => vm.detach_media().await,
            Step::PowerOn => vm.power_on().await,
            Step::Reset => vm.reset().await,
            Step::PowerOff | Step::ForcePowerOff => {
                vm.power_off(*step == Step::ForcePowerOff).await
            }
            Step::DetachVolume(disk) => {
                let note = format!(
                    "volume {} ({}) was not created for the VM, so it is detached and kept",
                    disk.name, disk.volume_urn
                );
                self.emit_warning(context, "Deleting", events::VOLUME_DETACHED, &note)
                    .await;
                vm.detach_volume(&disk.volume_urn).await
            }
            Step::DeleteVm(own) => vm.delete(own, &surviving()).await,
            Step::DeleteDuplicate(_) => vm.delete(&[], &surviving()).await,
            step => return Err(unexpected(step).into()),
        };
        started.map_err(StepError::Blocked)
    }
}

/// Returns whether the VM's drive is known to accept media only while the VM is running.
fn attaches_late(context: &MachineContext) -> bool {
    context
        .record
        .media
        .as_ref()
        .is_some_and(|media| media.on_power)
}

fn condition_of(work: Work) -> &'static str {
    match work {
        Work::PowerOff => condition_types::STOP_PENDING,
        Work::DetachMedia => condition_types::DETACHED,
        Work::Reset => condition_types::BOOTED,
        _ => condition_types::PROVISIONED,
    }
}

fn task_record(task: &v1::Task, work: Work, since: Timestamp) -> Option<Task> {
    (!task.id.is_empty()).then(|| Task {
        id: task.id.clone(),
        work,
        since,
        seen: None,
    })
}
