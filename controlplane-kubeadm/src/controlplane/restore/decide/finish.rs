//! The phase `Finishing`: waits until the cluster serves, and then replaces workers while the
//! control plane scales up.

use operations::{record::Progress, restore::Phase};

use super::{Decision, Facts, Reason, RestoreFacts, Step};
use crate::{
    api::names::machine,
    controlplane::{facts::MachineFact, health::aggregate::join_names},
    replacement::workers::{self, Next},
};

pub(super) fn until_serving(
    facts: &Facts,
    restore: &RestoreFacts,
    progress: &Progress,
    new: Option<&MachineFact>,
) -> Decision {
    let message = match new {
        _ if facts.nodes.is_err() => "Waiting for the API server. Its kubelet may restart it only \
                                      after five minutes"
            .to_owned(),
        Some(new) if new.node.is_none() => format!("Waiting for the Node of Machine {}", new.name),
        Some(new) if !new.is_true(machine::API_SERVER) => {
            format!(
                "Waiting for the pod of the API server of Machine {}",
                new.name
            )
        }
        _ if facts.etcd.view().is_none() => "Waiting for the pod of etcd".to_owned(),
        _ => {
            return Decision::acting(
                progress,
                Step::CleanUp(progress.clone()),
                "Deleting the Nodes of deleted Machines",
            );
        }
    };
    match &restore.refusal {
        Some(refusal) => {
            let message = format!(
                "{message}. The API server works, so relax the webhook or policy that it names: \
                 {refusal}"
            );
            Decision::waiting(Some(progress), Reason::Blocked, message)
        }
        None => Decision::waiting(Some(progress), Reason::InProgress, message),
    }
}

pub(super) fn replace_workers(
    facts: &Facts,
    restore: &RestoreFacts,
    progress: &Progress,
) -> Decision {
    let mut workers = restore.workers.clone();
    let kept = workers.extract_if(.., |worker| {
        worker.is_old && !worker.is_deleting && worker.successor_from(&restore.groups).is_err()
    });
    let kept = kept.map(|worker| worker.name).collect();
    let old: Vec<_> = workers
        .iter()
        .filter(|worker| worker.is_old)
        .map(|worker| worker.name.clone())
        .collect();
    if old.is_empty() {
        return Decision::entering(
            Phase::Completed,
            &Progress {
                workers: Some(kept),
                ..progress.clone()
            },
            facts.now,
        );
    }
    let names = join_names(&old, 5);
    if facts.nodes.is_err() {
        return while_unreachable(restore, progress, &names);
    }
    let message = format!("The cluster serves. Replacing the workers {names}");
    match workers::next(&workers, &restore.groups, None, facts.now) {
        Next::Delete(name) => Decision::acting(progress, Step::DeleteWorker(name), message),
        Next::Blocked(cause) => Decision::waiting(
            Some(progress),
            Reason::Blocked,
            format!("{message}. {cause}"),
        ),
        _ => Decision::waiting(Some(progress), Reason::InProgress, message),
    }
}

/// No worker can join now, so the usual cure for a stall would delete them in vain. And a repair
/// cannot begin until this restore has ended.
fn while_unreachable(restore: &RestoreFacts, progress: &Progress, workers: &str) -> Decision {
    let message = format!(
        "The data is restored, but the Nodes cannot be read now. The workers {workers} have yet \
         to be replaced"
    );
    if restore.stall.is_none() {
        return Decision::waiting(Some(progress), Reason::InProgress, message);
    }
    let message = format!(
        "{message}. Check the control plane VMs and the network to them. If VMs are lost, delete \
         this EtcdRestore to allow a repair, and later replace the workers that have no Node"
    );
    Decision::waiting(Some(progress), Reason::Blocked, message)
}
