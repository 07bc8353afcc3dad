//! Reports what the controllers have found already, and will hold up the next new machine.

use dcs_api::{ClusterReason, WaitsFor};
use kube::core::DynamicObject;

use super::{
    machines::Rollout,
    report::{Obstacle, Plan},
};
use crate::{
    cluster::ClusterView,
    object::{Condition, condition},
    orphans::Login,
};

pub(super) fn check(plan: &mut Plan, view: &ClusterView<'_>, rollouts: &[Rollout]) {
    let control_plane = view.control_plane();
    for rollout in rollouts.iter().filter(|rollout| rollout.needs_vms()) {
        let cluster = &rollout.change.cluster;
        if let Some(refusal) = refused_login(view, &rollout.login) {
            let problem = format!("{cluster} cannot log in to its site: {refusal}");
            plan.block(Obstacle::Secret, problem);
        }
        if !view.is_initialized() || !rollout.group.is_control_plane() {
            continue;
        }
        if let Some(missing) = failed(control_plane, "CertificatesAvailable") {
            plan.block(Obstacle::Secret, format!("{cluster}: {}", missing.message));
        }
        // The edit can be the cure, and a health check can replace the machine meanwhile.
        for type_ in ["EtcdClusterHealthy", "ControlPlaneComponentsHealthy"] {
            plan.warnings.extend(failed(control_plane, type_).map(|_| {
                format!("{cluster}: {type_} is false, which can hold up the rollout; run `why`")
            }));
        }
    }
}

fn failed<'a>(object: Option<&'a DynamicObject>, type_: &str) -> Option<Condition<'a>> {
    condition(object?, type_).filter(|found| found.status == "False")
}

/// Returns the message of a login that the file keeps, and that only a person can repair.
fn refused_login<'a>(view: &ClusterView<'a>, planned: &Login) -> Option<&'a str> {
    let is_kept = match (Login::of(view.infrastructure?)?, planned) {
        (Login::Secret { secret: old, .. }, Login::Secret { secret, .. }) => old == *secret,
        (old, planned) => old == *planned,
    };
    let login = failed(view.infrastructure, "CredentialsValid")?;
    let waits_for = ClusterReason::parse(login.reason)?.description().waits_for;
    (is_kept && waits_for == WaitsFor::Person).then_some(login.message)
}
