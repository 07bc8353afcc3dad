//! Chooses the next action of a rotation, without side effects.

use jiff::Timestamp;
use operations::rotation::{CredentialRotationSpec, Stage, Step, reason};

use super::record::Record;
use crate::controlplane::join_names;

#[derive(Clone, Debug)]
pub struct Facts {
    pub now: Timestamp,
    pub spec: CredentialRotationSpec,
    pub record: Option<Record>,
    pub secrets: Secrets,
    pub machines: Vec<MachineFact>,
    /// Whether the control plane is complete and healthy.
    pub is_settled: bool,
    /// Name of an `EtcdRestore` that runs.
    pub restoring: Option<String>,
    /// End of the last one that has completed.
    pub restored: Option<Timestamp>,
}

/// How the Secrets of the cluster compare with the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secrets {
    Current,
    /// They are those of another stage, or have a lower revision.
    Outdated,
    /// This one has a value that the rotation has not written.
    Edited(String),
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

/// Reason and message of the condition `Ready`.
pub type Report = (&'static str, String);

/// Reports a wait that ends by itself.
pub fn waiting(message: impl Into<String>) -> Report {
    (reason::IN_PROGRESS, message.into())
}

/// Reports what a person must do.
pub fn blocked(message: impl Into<String>) -> Report {
    (reason::BLOCKED, message.into())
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
        self.machines.iter().filter(|machine| select(machine)).map(|machine| machine.name.clone()).collect()
    }

    /// A Machine without boot data may be about to get that of an earlier stage.
    fn older_than(&self, revision: i64, is_control_plane: bool) -> Vec<String> {
        self.names(|it| {
            revision > 0 && it.is_control_plane == is_control_plane && it.revision.is_none_or(|own| own < revision)
        })
    }

    /// Returns the record after its step has ended.
    pub fn advanced(&self, current: &Record) -> Record {
        let mut next = current.advanced(self.spec.target, self.now);
        if current.written().is_none() {
            next.earlier_machines = self.names(|machine| machine.is_control_plane);
        }
        next
    }
}

pub fn next(facts: &Facts) -> Action {
    let refuse = |message: String| Action::Wait(blocked(message));
    let (spec, aborts) = (&facts.spec, facts.spec.abort == Some(true));
    let running = facts.record.as_ref().filter(|record| record.step != Step::Done);
    if let Some(ended) = facts.record.as_ref().filter(|record| running.is_none() && record.serial >= spec.serial) {
        return Action::Wait((if ended.aborted { reason::ABORTED } else { reason::COMPLETED }, String::new()));
    }
    if let Some(restore) = &facts.restoring {
        return Action::Wait(waiting(format!("Waiting for the end of EtcdRestore {restore}")));
    }
    match running {
        None if aborts => refuse("spec.abort is true, so no rotation starts: remove it".to_owned()),
        None if !facts.is_settled => {
            refuse("The control plane is not complete and healthy: see `kubectl basalt why`".to_owned())
        }
        None => Action::Start,
        Some(running) if (running.serial, &running.credentials) != (spec.serial, &spec.credentials) => refuse(format!(
            "Rotation {} of {:?} has not ended: set spec.serial and spec.credentials back to these",
            running.serial,
            Vec::from_iter(&running.credentials)
        )),
        Some(running) => obstacle(facts, running).map_or_else(|| continued(facts, running), Action::Wait),
    }
}

/// Returns why new Machines would get wrong credentials.
fn obstacle(facts: &Facts, running: &Record) -> Option<Report> {
    if let Secrets::Edited(name) = &facts.secrets {
        let message = format!("Secret {name} was changed or deleted during the rotation: restore it");
        return Some((reason::CREDENTIALS_WRONG, message));
    }
    let is_later = |it: &MachineFact| running.written().is_some() && !running.earlier_machines.contains(&it.name);
    let unaware = facts.names(|it| it.is_control_plane && it.revision == Some(0) && is_later(it));
    (!unaware.is_empty()).then(|| {
        let message = format!(
            "The bootstrap provider has not recorded the credentials of Machine {}: install or upgrade that of Basalt, \
             and delete the Machine",
            listed(&unaware)
        );
        (reason::CREDENTIALS_WRONG, message)
    })
}

fn continued(facts: &Facts, running: &Record) -> Action {
    let (target, now) = (facts.spec.target, facts.now);
    // An abort must not skip a change of the Secrets that has begun.
    if facts.secrets == Secrets::Outdated {
        return Action::WriteSecrets;
    }
    if facts.restored.is_some_and(|end| end > running.stage_since) {
        return record(running.repeated(Step::ReplaceControlPlane, now));
    }
    if facts.spec.abort == Some(true) && !running.aborted {
        return record(running.reversed(now));
    }
    let wait = |message: String| Action::Wait(waiting(message));
    let old = facts.older_than(running.control_plane_revision, true);
    let workers = facts.older_than(running.worker_revision, false);
    let joining = facts.names(|machine| !machine.has_joined);
    match running.step {
        Step::Wait if running.stage >= target => Action::Wait((reason::TARGET_REACHED, at_target(running))),
        Step::TakeSnapshot if running.stage > target => record(running.repeated(Step::Wait, now)),
        _ if !old.is_empty() => wait(format!("Replacing the control plane Machines {}", listed(&old))),
        _ if !facts.is_settled => wait("Waiting for the control plane to be complete and healthy".to_owned()),
        // kubeadm reads the CAs of the cluster twice, and fails if they change in between.
        Step::Publish if !joining.is_empty() => wait(format!("Waiting for the Nodes of {}", listed(&joining))),
        Step::TakeSnapshot | Step::Publish => Action::Perform,
        step if step >= Step::ReplaceWorkers && !workers.is_empty() => Action::ReplaceWorkers(workers),
        Step::EvictPods | Step::CleanUp | Step::Check => Action::Perform,
        Step::ReplaceControlPlane | Step::ReplaceWorkers | Step::Wait | Step::Done => record(facts.advanced(running)),
    }
}

fn at_target(running: &Record) -> String {
    let mut duties: Vec<_> = running.stage.duties(&running.credentials).into_iter().map(str::to_owned).collect();
    duties.push(format!("set spec.target to {:?}", running.stage.next().unwrap_or(Stage::Drop)));
    format!("The stage is complete. To continue, {}", duties.join("; "))
}
