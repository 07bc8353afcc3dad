//! No Machine that has served is deleted for a successor that could not start.

use cluster_api::messages::NO_SUCCESSOR;

use super::{
    super::facts::Facts, Decision, PreflightCheckResults, Step, Wait, remediate, succession,
};

/// What a step needs for a new Machine.
#[derive(Debug, PartialEq, Eq)]
pub enum Need {
    /// It creates one, which must get the credentials of the others.
    Credentials,
    /// It deletes a Machine whose successor does not exist yet.
    Everything { leaving: String },
    /// It replaces a deleted Machine, in an order that depends on the pool.
    Succession,
}

/// Returns what must be read for the step that would be next.
pub fn need(facts: &Facts) -> Option<Need> {
    let step = super::next(facts).next.ok()?;
    let replaces = matches!(
        step,
        Step::Create { .. } | Step::StopApiServer { .. } | Step::RemovePreTerminateHook { .. }
    );
    let has_kept = facts
        .machines
        .iter()
        .any(|machine| facts.still_serves(machine));
    if replaces && has_kept && succession::applies(facts) {
        return Some(Need::Succession);
    }
    of_step(facts, &step)
}

fn of_step(facts: &Facts, step: &Step) -> Option<Need> {
    let leaving = match step {
        Step::Create { .. } => return Some(Need::Credentials),
        Step::Delete { machine, .. } | Step::UpdateOrDelete { machine } => machine,
        Step::Remediate { record, .. } => &record.machine,
        _ => return None,
    };
    let is_needed = !facts.has_spare_machine() && facts.machine(leaving)?.node.is_some();
    is_needed.then(|| Need::Everything {
        leaving: leaving.clone(),
    })
}

/// Turns a step that needs an impossible Machine into a wait.
pub(super) fn hold(facts: &Facts, decision: &mut Decision) {
    let Some(obstacle) = &facts.successor_obstacle else {
        return;
    };
    let Some(step) = decision
        .next
        .as_ref()
        .ok()
        .filter(|step| of_step(facts, step).is_some())
    else {
        return;
    };
    let message = format!("{NO_SUCCESSOR}, because {obstacle}");
    if let Step::Remediate { record, .. } = step {
        decision.owner_remediated.insert(
            record.machine.clone(),
            Some(remediate::deferred(&format!(
                "The Machine is kept: {message}"
            ))),
        );
    }
    decision.next = Err(Wait::Preflight(PreflightCheckResults {
        no_successor: Some(message),
        ..Default::default()
    }));
}
