//! Decides how the VM of an unhealthy Machine is restarted.
//!
//! The start of the restart is recorded before the VM is stopped, and the end of the shutdown
//! before the VM is started. After a crash, the restart thus continues until the VM runs, and a VM
//! that runs again is not stopped twice.

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::v1::{self, PowerState};
use jiff::SignedDuration;

use super::{
    Decision, Facts, Plan, Step,
    conditions::false_condition,
    plan::{POLL, SOON, plan, time_until},
    stopping::{is_paused, previous_failure, stop_hangs, stop_vm, wake_vm},
};
use crate::{
    api::{MachineReason, condition_types},
    records::machine::Work,
};

/// Minimum interval between two requests to start the VM.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// Returns whether a restart has begun and not ended.
fn is_active(facts: &Facts<'_>) -> bool {
    facts
        .record
        .restart
        .is_some_and(|restart| restart.completed_at.is_none())
}

/// Returns the condition of a VM that is being restarted. `failure` is that of the last task.
pub(super) fn condition(facts: &Facts<'_>, failure: Option<&str>) -> Option<ConditionUpdate> {
    // `VMStopPending` reports why the VM does not stop.
    let failure = match failure {
        Some(failure) if facts.record.stop.is_none() => previous_failure(failure),
        _ => String::new(),
    };
    let message = format!("the VM is being restarted, because its Machine is unhealthy{failure}");
    is_active(facts).then(|| {
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::Restarting,
            message,
        )
    })
}

/// Returns the next step of a restart, or `None` if the VM is not to be restarted.
pub(super) fn restart(
    facts: &Facts<'_>,
    vm: &v1::Machine,
    failure: Option<&str>,
) -> Option<Decision> {
    if !is_active(facts) {
        let last = facts.record.restart.map(|restart| restart.requested_at);
        return facts
            .restart_request
            .filter(|request| last != Some(request.at))
            .map(Step::BeginRestart)
            .map(plan);
    }
    let is_stopping = facts.record.stop.is_some();
    Some(match vm.state() {
        PowerState::Running if is_stopping => stop_vm(facts, vm, failure),
        PowerState::Running => plan(Step::EndRestart),
        PowerState::Stopped if is_stopping => plan(Step::EndShutdown),
        PowerState::Stopped => start(facts),
        PowerState::Transition if stop_hangs(facts) || is_paused(vm) => stop_vm(facts, vm, failure),
        PowerState::Transition if vm.state_text == "hibernated" => wake_vm(facts, failure),
        PowerState::Creating | PowerState::Transition | PowerState::Unspecified => {
            Decision::Plan(Plan {
                step: Step::Wait,
                conditions: Vec::new(),
                requeue_after: Some(POLL),
            })
        }
    })
}

/// Starts the VM. A start that failed is repeated after an interval.
fn start(facts: &Facts<'_>) -> Decision {
    let last_start = facts
        .record
        .task
        .as_ref()
        .filter(|task| task.work == Work::PowerOn);
    let retry_at = last_start.and_then(|task| task.since.checked_add(RETRY_DELAY).ok());
    let (step, requeue_after) = match retry_at.filter(|retry_at| facts.now < *retry_at) {
        Some(retry_at) => (Step::Wait, time_until(facts.now, retry_at)),
        None => (Step::PowerOn, SOON),
    };
    Decision::Plan(Plan {
        step,
        conditions: Vec::new(),
        requeue_after: Some(requeue_after),
    })
}
