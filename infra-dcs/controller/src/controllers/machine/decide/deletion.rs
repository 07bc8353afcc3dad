//! Decides how a machine is deleted: stop the VM, delete it and its boot medium, then release the
//! pool entry.

use std::collections::BTreeMap;

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    labels::{CLONED_FROM_NAME, EXCLUDE_DRAINING, RETAIN_VM},
};
use dcs_proto::v1::PowerState;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::{
    Decision, Fact, Facts, Plan, Step, address_claim,
    conditions::{false_condition, refused_login},
    dead_host, disks, ownership,
    plan::{MISSING, POLL, plan, require, time_until, wait},
    restoration,
    stopping::{is_paused, previous_failure, stop_hangs, stop_vm, wake_vm},
    task::{Progress, progress},
};
use crate::{
    api::{self, MachineReason, condition_types},
    controllers::machine::media::{self, MediaDeletion},
    records::ip_claims,
};

/// Time after which a call whose response was lost has ended.
const CALL: SignedDuration = SignedDuration::from_secs(30);
/// Time within which a VM appears at the site if the response to its creation was lost.
const CREATION: SignedDuration = SignedDuration::from_mins(2);

/// Condition message while a lost call may still create a VM or a file.
const PENDING_REQUESTS: &str =
    "waiting for pending requests to time out: they may still create a VM or a file";
/// Condition message for a VM that a user has deleted into the recycle bin. Its persistent disks
/// cannot be detached there.
const RECYCLED: &str = "the VM is in the recycle bin of the site; restore it there, or delete it \
                        from the bin, which also deletes the persistent disks that are attached \
                        to it";

/// Returns whether the VM must keep running after its machine is deleted.
fn is_retained(facts: &Facts<'_>) -> bool {
    let requests_it = |annotations: Option<&BTreeMap<String, String>>| {
        annotations
            .and_then(|annotations| annotations.get(RETAIN_VM))
            .is_some_and(|value| value == "true")
    };
    requests_it(facts.machine.metadata.annotations.as_ref())
        || requests_it(
            facts
                .owner
                .and_then(|owner| owner.metadata.annotations.as_ref()),
        )
}

pub(super) fn delete(facts: &Facts<'_>) -> Decision {
    if api::provider_finalizer(&facts.machine.metadata).is_none() {
        let conditions = wait_for_other_finalizers(facts).into_iter().collect();
        return Decision::Plan(Plan {
            step: Step::Wait,
            conditions,
            requeue_after: None,
        });
    }
    if is_retained(facts) {
        if facts.machine.spec.ip_host_pool_ref.own_pool().is_none() {
            return address_claim::retain(facts);
        }
        return if lacks_claim(facts) {
            plan(Step::RetainEntry)
        } else {
            end_claim(facts, Step::RetainEntry)
        };
    }
    if let Some(condition) = wait_for_machine(facts) {
        return wait(condition, None);
    }
    if let Some(condition) = skipped_drain(facts) {
        return wait(condition, Some(MISSING));
    }
    let Some(attempt) = &facts.record.attempt else {
        return restoration::check_before_release(facts);
    };
    if let Some(infra) = facts.infra
        && let Some(condition) = refused_login(infra)
    {
        return wait(condition, Some(MISSING));
    }
    if facts.machine.spec.vm_urn.is_none() {
        let found = match require(
            &facts.vms_of_attempt,
            Fact::VmsOfAttempt,
            "searching for the VM",
        ) {
            Ok(found) => found,
            Err(decision) => return decision,
        };
        return match found.iter().find(|vm| !ownership::is_foreign(facts, vm)) {
            Some(vm) => plan(Step::AdoptVm(vm.urn.clone())),
            // A call whose response was lost may still create the VM or its boot medium. No such
            // call starts after the deletion is observed, so it is enough to wait once.
            None if facts.now.duration_since(attempt.at.max(deleted_at(facts)))
                < late_creation_window(facts) =>
            {
                wait(
                    false_condition(
                        condition_types::PROVISIONED,
                        MachineReason::Deleting,
                        PENDING_REQUESTS,
                    ),
                    Some(POLL),
                )
            }
            None => delete_media_and_release(facts),
        };
    }
    stop_and_delete(facts)
}

/// Returns a condition until the Machine's node is drained and its hooks have ended, among them the
/// removal of its etcd member. The `DCSMachine` is deleted earlier by a foreground deletion, with
/// its namespace, or by mistake.
fn wait_for_machine(facts: &Facts<'_>) -> Option<ConditionUpdate> {
    let may_have_vm = facts.record.attempt.is_some() || facts.machine.spec.vm_urn.is_some();
    let owner = facts
        .owner
        .filter(|owner| may_have_vm && !owner.is_ready_for_termination())?;
    let name = owner.metadata.name.as_deref().unwrap_or_default();
    let (reason, message) = match (owner.is_deleting(), facts.cluster) {
        // Core Cluster API does not continue the deletion of such a Machine.
        (true, None) => return None,
        (true, Some(_)) => (
            MachineReason::WaitingForDrain,
            format!("the VM runs until the drain and the hooks of Machine {name} end"),
        ),
        (false, _) => (
            MachineReason::InUse,
            format!(
                "the VM is kept, because Machine {name} is not being deleted; delete the Machine"
            ),
        ),
    };
    Some(false_condition(
        condition_types::STOP_PENDING,
        reason,
        message,
    ))
}

/// Returns a condition if core Cluster API has skipped the drain because the `DCSMachine` was
/// deleted before its Machine. For one that was made from a template, the webhook admits that only
/// during a pause.
fn skipped_drain(facts: &Facts<'_>) -> Option<ConditionUpdate> {
    let owner = facts
        .owner
        .filter(|owner| !owner.annotations().contains_key(EXCLUDE_DRAINING))?;
    let node = owner.node_name()?;
    let is_early = deleted_at(facts) < owner.metadata.deletion_timestamp.as_ref()?.0;
    if !is_early
        || facts.cluster?.is_deleting()
        || !facts.machine.annotations().contains_key(CLONED_FROM_NAME)
    {
        return None;
    }
    let message = format!(
        "the VM is kept, because Cluster API does not drain the Node of a deleted DCSMachine; \
         drain Node {node}, then set annotation {EXCLUDE_DRAINING} on Machine {}",
        owner.name_any()
    );
    Some(false_condition(
        condition_types::STOP_PENDING,
        MachineReason::DrainSkipped,
        message,
    ))
}

/// Returns a condition with the finalizers that other components must remove. The component may
/// have been uninstalled.
fn wait_for_other_finalizers(facts: &Facts<'_>) -> Option<ConditionUpdate> {
    let others = api::other_finalizers(&facts.machine.metadata).join(", ");
    let vm = facts
        .machine
        .spec
        .vm_urn
        .as_deref()
        .unwrap_or("of the machine");
    let message = format!(
        "waiting for other controllers to remove these finalizers: {others}; if a controller is \
         not installed, check that VM {vm} does not exist, then remove its finalizer"
    );
    (!others.is_empty()).then(|| {
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::WaitingForFinalizers,
            message,
        )
    })
}

fn stop_and_delete(facts: &Facts<'_>) -> Decision {
    let failure = match progress(facts) {
        Err(fact) => return Decision::Need(fact),
        Ok(Progress::Running(_)) if stop_hangs(facts) => None,
        Ok(Progress::Running(decision)) => return decision,
        Ok(Progress::Failed(_, failure)) => Some(failure),
        Ok(Progress::Over) => None,
    };
    let vm = match require(&facts.vm, Fact::Vm, "reading the VM") {
        Ok(Some(vm)) => vm,
        Ok(None) => return find_other_vm(facts).unwrap_or_else(|| delete_media_and_release(facts)),
        Err(decision) => return decision,
    };
    match vm.state() {
        // The guest may join until it stops. Core finds its Node only by the provider ID, and a
        // Node that remains keeps the next VM with this hostname from joining.
        PowerState::Running if !facts.machine.was_provisioned() && facts.record.stop.is_none() => {
            plan(Step::SetProviderId)
        }
        PowerState::Running => stop_vm(facts, vm, failure.as_deref()),
        PowerState::Transition if stop_hangs(facts) || is_paused(vm) => {
            stop_vm(facts, vm, failure.as_deref())
        }
        PowerState::Transition if vm.state_text == "hibernated" => {
            wake_vm(facts, failure.as_deref())
        }
        PowerState::Transition if vm.state_text == "recycling" => wait(
            false_condition(
                condition_types::STOP_PENDING,
                MachineReason::VMMidTransition,
                RECYCLED,
            ),
            Some(POLL),
        ),
        PowerState::Stopped => {
            let previous_failure = failure.as_deref().map(previous_failure).unwrap_or_default();
            disks::delete_vm(
                facts,
                vm,
                ConditionUpdate::new(
                    condition_types::STOP_PENDING,
                    Status::True,
                    MachineReason::Stopped,
                    previous_failure,
                ),
            )
        }
        PowerState::Creating | PowerState::Transition | PowerState::Unspecified => {
            if let Some(reserved) = dead_host::condition(facts, vm) {
                return wait(reserved, Some(POLL));
            }
            let message = format!(
                "VM stuck in {}; awaiting transition to stopped",
                vm.state_text
            );
            wait(
                false_condition(
                    condition_types::STOP_PENDING,
                    MachineReason::VMMidTransition,
                    message,
                ),
                Some(POLL),
            )
        }
    }
}

/// Finds a second VM of the machine, which exists if the response to a clone call was lost, so that
/// it is deleted too. The search ends when the boot medium is deleted.
fn find_other_vm(facts: &Facts<'_>) -> Option<Decision> {
    facts
        .record
        .media
        .as_ref()
        .map_or(has_media_datastore(facts), |media| !media.deleted)
        .then_some(())?;
    match require(
        &facts.vms_of_attempt,
        Fact::VmsOfAttempt,
        "searching for other VMs of the machine",
    ) {
        Ok(found) => found
            .iter()
            .find(|vm| !ownership::is_foreign(facts, vm))
            .map(|vm| plan(Step::AdoptVm(vm.urn.clone()))),
        Err(decision) => Some(decision),
    }
}

/// Deletes the boot medium of a deleted VM, then releases the pool entry.
fn delete_media_and_release(facts: &Facts<'_>) -> Decision {
    let rest = match &facts.record.media {
        Some(recorded) => media::next_deletion(recorded, facts.now),
        // The attempt may have ended after an upload but before it was recorded.
        None if facts.record.attempt.is_some() && has_media_datastore(facts) => {
            MediaDeletion::Delete
        }
        None => MediaDeletion::Done,
    };
    match rest {
        MediaDeletion::Done => release(facts),
        MediaDeletion::Delete => plan(Step::DeleteMedia),
        MediaDeletion::MayReappear(moment) => wait(
            false_condition(
                condition_types::PROVISIONED,
                MachineReason::Deleting,
                PENDING_REQUESTS,
            ),
            Some(time_until(facts.now, moment)),
        ),
    }
}

/// Returns whether a datastore for the boot medium was selected. This is never the case for VMs
/// that this provider did not create.
fn has_media_datastore(facts: &Facts<'_>) -> bool {
    facts
        .record
        .placement
        .as_ref()
        .is_some_and(|placement| !placement.media_datastore.is_empty())
}

/// Returns the time within which a lost call may still create a VM.
///
/// The deletion of the boot medium is recorded after this time, even if there is none, so then no
/// VM can appear. Without selected datastores, the site refused the last request. In both cases it
/// is enough to wait for the end of the call.
fn late_creation_window(facts: &Facts<'_>) -> SignedDuration {
    let is_open = facts
        .record
        .media
        .as_ref()
        .is_none_or(|media| !media.deleted);
    if is_open && facts.record.placement.is_some() {
        CREATION
    } else {
        CALL
    }
}

fn deleted_at(facts: &Facts<'_>) -> Timestamp {
    facts
        .machine
        .metadata
        .deletion_timestamp
        .as_ref()
        .map_or(facts.now, |time| time.0)
}

pub(super) fn release(facts: &Facts<'_>) -> Decision {
    if facts.machine.spec.ip_host_pool_ref.own_pool().is_none() {
        return address_claim::release(facts);
    }
    end_claim(facts, Step::ReleaseEntry)
}

/// Returns whether the machine has a VM, but its pool entry is not claimed: another implementation
/// of this API created the VM, or the pool has lost its claims.
fn lacks_claim(facts: &Facts<'_>) -> bool {
    let ip = ip_claims::recorded_network(facts.machine, Some(facts.record))
        .and_then(|network| network.ip);
    let (Some(pool), Some(ip), Some(_)) = (facts.pool, ip, &facts.machine.spec.vm_urn) else {
        return false;
    };
    pool.spec.pool.iter().any(|entry| entry.ip() == ip)
        && !ip_claims::from_pool(pool).contains_key(&ip)
}

/// Takes a step that ends the machine's claim to its pool entry, then removes the finalizer.
fn end_claim(facts: &Facts<'_>, step: Step) -> Decision {
    let name = facts.name();
    let has_claim = facts.pool.is_some_and(|pool| {
        ip_claims::from_pool(pool)
            .values()
            .any(|claim| claim.is_held_by(name))
    });
    plan(if has_claim {
        step
    } else {
        Step::RemoveFinalizer
    })
}
