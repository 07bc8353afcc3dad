//! Chooses the next action of a rotation, without side effects.

use jiff::Timestamp;
use operations::{
    CredentialRotation,
    concurrency::Operation,
    rotation::{Credential, CredentialRotationSpec, Stage, Step},
};

use super::report::{Reason, Report, blocked, refused, waiting};
use crate::{
    controlplane::join_names,
    credentials::{Change, OVERWRITE, Secrets, record::Record},
};

/// Secrets that were put back are written once again. More would be a fight with their owner.
const MAX_WRITES: u8 = 2;

#[derive(Clone, Debug)]
pub struct Facts {
    pub now: Timestamp,
    pub spec: CredentialRotationSpec,
    pub record: Option<Record>,
    pub secrets: Secrets,
    /// The revision that they have.
    pub written_revision: i64,
    /// The last writer of one that is wrong.
    pub secret_owner: String,
    pub machines: Vec<MachineFact>,
    /// Other operations of the cluster. A control plane that is not complete and healthy counts as
    /// a rollout.
    pub running: Vec<Operation>,
    /// End of the last restore that has completed.
    pub restored: Option<Timestamp>,
    /// Cause and cure if the step makes no progress.
    pub stall: Option<String>,
}

#[derive(Clone, Debug)]
pub struct MachineFact {
    pub name: String,
    pub is_control_plane: bool,
    /// Revision of its boot data; `None` while it has none.
    pub revision: Option<i64>,
    /// Whether it has a Node, or is being deleted.
    pub has_joined: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Checks the cluster, and generates the keys.
    Start,
    Record(Box<Record>),
    WriteSecrets,
    /// Continues the step of the record, which then advances.
    Perform,
    /// Has these workers replaced.
    ReplaceWorkers(Vec<String>),
    Wait(Report),
}

fn record(record: Record) -> Action {
    Action::Record(Box::new(record))
}

/// Joins names for a message.
pub fn listed(names: &[String]) -> String {
    join_names(names, 5)
}

impl Facts {
    fn names(&self, select: impl Fn(&MachineFact) -> bool) -> Vec<String> {
        self.machines
            .iter()
            .filter(|machine| select(machine))
            .map(|machine| machine.name.clone())
            .collect()
    }

    fn older_than(&self, revision: i64, is_control_plane: bool) -> Vec<String> {
        self.names(|machine| {
            machine.is_control_plane == is_control_plane
                && machine.revision.is_some_and(|own| own < revision)
        })
    }

    /// Returns the revision that control plane Machines must have. It is demanded only while new
    /// Machines get it: otherwise each of them would be old at once.
    pub fn demanded_revision(&self) -> Option<i64> {
        let running = self
            .record
            .as_ref()
            .filter(|record| record.step != Step::Done)?;
        Some(running.control_plane_revision)
            .filter(|revision| (1..=self.written_revision).contains(revision))
    }

    /// Returns the report of an action, with the reason that a wrong Secret or a long wait gives
    /// it.
    pub fn escalated(&self, report: Report) -> Report {
        match (&self.secrets, &self.stall) {
            (Secrets::Wrong { .. }, _) if report.reason == Reason::Blocked => {
                Reason::CredentialsWrong.because(report.message)
            }
            (_, Some(stall)) if report.reason == Reason::InProgress => {
                blocked(format!("{}. {stall}", report.message))
            }
            _ => report,
        }
    }

    /// Returns the record after its step has ended.
    pub fn advanced(&self, current: &Record) -> Record {
        let mut next = current.advanced(self.spec.target, self.now);
        if current.written().is_none() {
            next.earlier_machines = self.names(|machine| machine.is_control_plane);
        }
        next
    }

    /// Returns the record after the Secrets were written. Machines that were created before lack a
    /// revision with good reason.
    pub fn with_write(&self, current: &Record) -> Record {
        let mut next = Record {
            writes: Some(current.writes.unwrap_or(0).saturating_add(1)),
            ..current.clone()
        };
        if self.written_revision == 0 {
            next.earlier_machines = self.names(|machine| machine.is_control_plane);
        }
        next
    }
}

/// Reports a rotation whose cluster is not read. Wrong credentials stay wrong meanwhile.
pub fn held(rotation: &CredentialRotation, obstacle: String) -> Report {
    match rotation.ready() {
        Some(ready) if ready.reason == Reason::CredentialsWrong.as_str() => {
            Reason::CredentialsWrong.because(format!(
                "New Machines would get wrong credentials. {obstacle}"
            ))
        }
        _ => blocked(obstacle),
    }
}

pub fn next(facts: &Facts) -> Action {
    let spec = &facts.spec;
    let refuse = |message: String| Action::Wait(refused(message));
    match &facts.record {
        Some(running) if running.step != Step::Done => guarded(facts, running),
        Some(ended) if is_meant(ended, spec) => {
            let time = ended.step_since.strftime("%Y-%m-%dT%H:%M:%SZ");
            let message = format!(
                "Rotation {} ended at {time}; raise spec.serial for another one",
                ended.serial
            );
            let reason = if ended.aborted {
                Reason::Aborted
            } else {
                Reason::Completed
            };
            Action::Wait(reason.because(message))
        }
        Some(ended) if ended.serial >= spec.serial => refuse(format!(
            "Nothing was rotated for this spec, because rotation {} of {:?} has used its serial: \
             set spec.serial to {}",
            ended.serial,
            Vec::from_iter(&ended.credentials),
            ended.serial.saturating_add(1)
        )),
        _ if spec.abort == Some(true) => {
            refuse("spec.abort is true, so no rotation starts: remove it".to_owned())
        }
        _ => match Operation::Trust.obstacle(&facts.running) {
            Some((Operation::Restore | Operation::Repair, _)) => waiting_for_restore(),
            Some((_, reason)) => {
                let cause = format!("The rotation waits, because {reason}");
                Action::Wait(blocked(match &facts.stall {
                    Some(stall) => format!("{cause}. {stall}"),
                    None => format!("{cause}: see `kubectl basalt why`"),
                }))
            }
            None => Action::Start,
        },
    }
}

fn is_meant(record: &Record, spec: &CredentialRotationSpec) -> bool {
    record.serial == spec.serial && record.credentials == spec.credentials
}

fn waiting_for_restore() -> Action {
    Action::Wait(waiting("Waiting for the end of the cluster's EtcdRestore"))
}

/// Handles what can happen in any step. An abort comes first, because it must remain possible.
fn guarded(facts: &Facts, running: &Record) -> Action {
    let is_interrupted = Operation::from(running.stage)
        .interruption(&facts.running)
        .is_some();
    if !is_interrupted {
        if let Some(end) = facts.restored.filter(|end| *end > running.stage_since) {
            return record(running.after_restore(facts.now.max(end)));
        }
        if facts.spec.abort == Some(true) && !running.aborted && is_meant(running, &facts.spec) {
            return record(running.reversed(facts.now));
        }
    }
    // A restore needs the right Secrets too.
    if let Secrets::Wrong { name, change } = &facts.secrets {
        return correction(facts, running, name, *change);
    }
    if is_interrupted {
        return waiting_for_restore();
    }
    if !is_meant(running, &facts.spec) {
        return Action::Wait(blocked(format!(
            "Rotation {} of {:?} has not ended: set spec.serial and spec.credentials back to these",
            running.serial,
            Vec::from_iter(&running.credentials)
        )));
    }
    let is_later = |machine: &MachineFact| {
        machine.is_control_plane && !running.earlier_machines.contains(&machine.name)
    };
    if let Secrets::Pending { has_values } = facts.secrets {
        // Trust was aborted before its Secrets were written, so there is nothing to take back.
        let is_untouched = running.aborted
            && has_values
            && facts.written_revision < running.revision - 1
            && running.stage == Stage::Drop
            && facts.names(is_later).is_empty();
        return if is_untouched {
            record(running.repeated(Step::Done, facts.now))
        } else {
            Action::WriteSecrets
        };
    }
    let unaware = facts.names(|machine| {
        running.written().is_some() && machine.revision == Some(0) && is_later(machine)
    });
    if !unaware.is_empty() {
        let message = format!(
            "The bootstrap provider has not recorded the credentials of Machine {}: install or \
             upgrade that of Basalt, and delete the Machine",
            listed(&unaware)
        );
        return Action::Wait(Reason::CredentialsWrong.because(message));
    }
    continued(facts, running)
}

fn correction(facts: &Facts, running: &Record, name: &str, change: Change) -> Action {
    let message = match change {
        Change::Released => return Action::WriteSecrets,
        Change::Undone if running.writes < Some(MAX_WRITES) => return Action::WriteSecrets,
        Change::Lost => format!("Secret {name} was deleted during the rotation: restore it"),
        Change::Undone | Change::Edited => format!(
            "The data of Secret {name} was changed during the rotation by {}: stop that, and give \
             the Secret, or an empty one with its name, the annotation {OVERWRITE}. The rotation \
             then writes its own value again",
            facts.secret_owner
        ),
    };
    Action::Wait(Reason::CredentialsWrong.because(message))
}

fn continued(facts: &Facts, running: &Record) -> Action {
    let target = facts.spec.target;
    let wait = |message: String| Action::Wait(waiting(message));
    let old = facts.older_than(running.control_plane_revision, true);
    let workers = facts.older_than(running.worker_revision, false);
    // Such a Machine may be about to get the boot data of an earlier stage, or may be current.
    let unknown = facts.names(|machine| {
        let matters = running.step >= Step::ReplaceWorkers && running.worker_revision > 0;
        machine.revision.is_none() && (machine.is_control_plane || matters)
    });
    // kubeadm reads the CAs of the cluster twice, and fails if they change in between.
    let changes_joins =
        running.credentials.contains(&Credential::ClusterCA) && running.stage != Stage::Drop;
    let joining = facts.names(|machine| changes_joins && !machine.has_joined);
    match running.step {
        Step::Wait if running.stage >= target => {
            Action::Wait(Reason::TargetReached.because(at_target(running)))
        }
        Step::TakeSnapshot if running.stage > target => {
            record(running.repeated(Step::Wait, facts.now))
        }
        _ if !old.is_empty() => wait(format!(
            "Replacing the control plane Machines {}",
            listed(&old)
        )),
        _ if Operation::from(running.stage)
            .obstacle(&facts.running)
            .is_some() =>
        {
            wait("Waiting for the control plane to be complete and healthy".to_owned())
        }
        step if step >= Step::ReplaceWorkers && !workers.is_empty() => {
            Action::ReplaceWorkers(workers)
        }
        _ if !unknown.is_empty() => {
            wait(format!("Waiting for the boot data of {}", listed(&unknown)))
        }
        Step::Publish if !joining.is_empty() => {
            wait(format!("Waiting for the Nodes of {}", listed(&joining)))
        }
        Step::TakeSnapshot | Step::Publish | Step::EvictPods | Step::CleanUp | Step::Check => {
            Action::Perform
        }
        Step::ReplaceControlPlane | Step::ReplaceWorkers | Step::Wait | Step::Done => {
            record(facts.advanced(running))
        }
    }
}

fn at_target(running: &Record) -> String {
    let mut duties: Vec<_> = running
        .stage
        .duties(&running.credentials)
        .into_iter()
        .map(str::to_owned)
        .collect();
    duties.push(format!(
        "set spec.target to {:?}",
        running.stage.next().unwrap_or(Stage::Drop)
    ));
    format!("The stage is complete. To continue, {}", duties.join("; "))
}
