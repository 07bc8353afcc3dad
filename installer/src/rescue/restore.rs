//! Runs the `EtcdRestore` in the temporary cluster.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kube::{
    Api,
    api::{Patch, PatchParams, PostParams},
};
use operations::{
    EtcdRestore,
    restore::{EtcdRestoreSpec, Phase, Plan, reason},
};
use serde_json::json;

use crate::{
    configuration::shell_word,
    kubernetes::Kubernetes,
    state::Rescue,
    waiting::{BLOCKED_LIMIT, INTERVAL, UNCHANGED_LIMIT},
};

const NAME: &str = "rescue";
/// Time for which an obstacle must last. Imported objects lack their statuses at first.
const PATIENCE: Duration = Duration::from_secs(150);

pub enum Outcome {
    Done,
    /// The provider has changed nothing, for this reason.
    Refused(String),
}

/// Returns when a restore has ended, or as soon as a repaired etcd has its quorum.
pub async fn run(
    temporary: &Kubernetes<'_>,
    rescue: &Rescue,
    before_confirmation: impl AsyncFn() -> Result<()>,
) -> Result<Outcome> {
    let cluster = &temporary.installation.cluster;
    let screen = &temporary.installation.screen;
    let api = Api::<EtcdRestore>::namespaced(temporary.client.clone(), &cluster.namespace);
    let spec = EtcdRestoreSpec {
        cluster_name: cluster.name.clone(),
        snapshot: rescue.snapshot.clone().map(|snapshot| snapshot.name),
        ..EtcdRestoreSpec::default()
    };
    let last_phase = if spec.is_repair() {
        Phase::Finishing
    } else {
        Phase::Completed
    };
    if api.get_opt(NAME).await?.is_none() {
        api.create(&PostParams::default(), &EtcdRestore::new(NAME, spec))
            .await?;
    }
    let mut last = String::new();
    let mut since = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let restore = api.get(NAME).await?;
        let status = restore.status.clone().unwrap_or_default();
        let phase = status.phase.unwrap_or(Phase::Planning);
        let ready = cluster_api::conditions::get(&status.conditions, "Ready");
        let mut is_blocked = ready.is_none_or(|ready| ready.reason == reason::BLOCKED);
        let mut message = ready
            .map_or("Waiting for the provider", |ready| &ready.message)
            .to_owned();
        if phase >= last_phase {
            screen.detail(&message);
            if let Some(name) = restore.source().and_then(|source| source.safety_snapshot) {
                screen.detail(&format!("the snapshot {name} has the earlier data"));
            }
            return Ok(Outcome::Done);
        }
        if let (Phase::Planning, Some(plan)) = (phase, &status.plan) {
            if let Some(harm) = unconfirmed_harm(plan, rescue) {
                message = harm;
                is_blocked = true;
            } else {
                before_confirmation().await?;
                let confirm = Patch::Merge(json!({"spec": {"confirm": plan.id}}));
                api.patch(NAME, &PatchParams::default(), &confirm).await?;
            }
        }
        if message != last {
            last.clone_from(&message);
            since = Instant::now();
        }
        let is_lasting = since.elapsed() > PATIENCE;
        match (phase, is_blocked, is_lasting) {
            (Phase::Planning, true, true) => return Ok(Outcome::Refused(message)),
            (Phase::Planning, true, false) => {}
            (_, _, false) => screen.detail(&progress(phase, is_blocked, &message)),
            (_, _, true) => screen.detail(&format!(
                "Still waiting: {message}\nTo read or edit EtcdRestore {NAME}:\n\
                 export KUBECONFIG={}",
                shell_word(&temporary.kubeconfig)
            )),
        }
        let limit = if is_blocked {
            BLOCKED_LIMIT
        } else {
            UNCHANGED_LIMIT
        };
        ensure!(since.elapsed() < limit, "{message}");
    }
}

/// Describes a short wait. The provider's message has advice for a wait that does not end, which
/// would do harm during a normal one.
fn progress(phase: Phase, is_blocked: bool, message: &str) -> String {
    if is_blocked {
        format!("{phase:?}: {message}")
    } else {
        format!("{phase:?}")
    }
}

/// Describes what the provider's plan loses beyond what the user has confirmed.
fn unconfirmed_harm(plan: &Plan, rescue: &Rescue) -> Option<String> {
    if rescue.is_restore() {
        return (rescue.is_rollback && !plan.safety_snapshot)
            .then(|| "etcd does not answer this computer, so its data cannot be saved".to_owned());
    }
    let name = plan
        .delete
        .iter()
        .find(|name| !rescue.lost.contains(name))?;
    Some(format!(
        "etcd on Machine {name} does not answer; open its ports 2379, 2380 and 10250 to this \
         computer, or restart its VM. Only if its data is lost, switch the VM off and use --repair"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_normal_wait_has_no_advice() {
        let lines = [false, true].map(|blocked| progress(Phase::Fencing, blocked, "delete it"));
        assert_eq!(lines, ["Fencing", "Fencing: delete it"]);
    }

    #[test]
    fn a_repair_deletes_only_confirmed_machines() {
        let rescue = Rescue {
            lost: vec!["a".to_owned()],
            ..Rescue::default()
        };
        let mut plan = Plan {
            delete: rescue.lost.clone(),
            ..Plan::default()
        };
        assert_eq!(unconfirmed_harm(&plan, &rescue), None);
        plan.delete.push("b".to_owned());
        assert!(
            unconfirmed_harm(&plan, &rescue)
                .unwrap()
                .contains("Machine b")
        );
    }
}
