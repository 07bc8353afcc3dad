//! Runs the decisions against a model of a cluster, in which 0 is the original credential and 1 the
//! generated one. After each event, all parties must accept each other. The decisions have no
//! memory, so each one is also the first after a crash or a move.

use jiff::{SignedDuration, Timestamp};
use operations::{
    concurrency::Operation,
    rotation::{Credential, CredentialRotationSpec, Stage, Step},
};

use super::{
    decide::{Action, Facts, MachineFact, held, next},
    report::{Reason, Report},
};
use crate::credentials::{Change, Secrets, record::Record};

/// What a party trusts. It presents the first.
type Bundle = Vec<u8>;

#[derive(Clone, Debug)]
struct Machine {
    is_control_plane: bool,
    revision: i64,
    trusts: Bundle,
    presents: u8,
}

#[derive(Clone, Debug)]
struct World {
    spec: CredentialRotationSpec,
    record: Option<Record>,
    now: Timestamp,
    secrets: Bundle,
    secrets_revision: i64,
    kubeconfig: Bundle,
    cluster_info: Bundle,
    machines: Vec<Machine>,
    /// The keys that values in etcd need.
    values: Bundle,
    /// A step that has no effect.
    skipped: Option<(Stage, Step)>,
    replaced: [usize; 2],
    restored: Option<Timestamp>,
}

fn bundle(record: &Record, stage: Option<Stage>) -> Bundle {
    let old = u8::from(record.aborted);
    let new = u8::from(!record.aborted);
    match stage {
        None => vec![old],
        Some(Stage::Trust) => vec![old, new],
        Some(Stage::Switch) => vec![new, old],
        Some(Stage::Drop) => vec![new],
    }
}

impl World {
    fn new(target: Stage) -> Self {
        let machine = |is_control_plane| Machine {
            is_control_plane,
            revision: 0,
            trusts: vec![0],
            presents: 0,
        };
        Self {
            spec: CredentialRotationSpec {
                serial: 1,
                credentials: Credential::ALL.into(),
                target,
                abort: None,
            },
            record: None,
            now: Timestamp::UNIX_EPOCH,
            secrets: vec![0],
            secrets_revision: 0,
            kubeconfig: vec![0],
            cluster_info: vec![0],
            machines: [true, true, true, false, false].map(machine).into(),
            values: vec![0],
            skipped: None,
            replaced: [0; 2],
            restored: None,
        }
    }

    fn facts(&self) -> Facts {
        let fact = |(index, machine): (usize, &Machine)| MachineFact {
            name: format!("{index}-{}", machine.revision),
            is_control_plane: machine.is_control_plane,
            revision: Some(machine.revision),
            has_joined: true,
        };
        let is_outdated = self
            .record
            .as_ref()
            .is_some_and(|record| record.revision != self.secrets_revision);
        let has_values = self
            .record
            .as_ref()
            .is_some_and(|record| bundle(record, record.written()) == self.secrets);
        Facts {
            now: self.now,
            spec: self.spec.clone(),
            record: self.record.clone(),
            secrets: if is_outdated {
                Secrets::Pending { has_values }
            } else {
                Secrets::Current
            },
            machines: self.machines.iter().enumerate().map(fact).collect(),
            written_revision: self.secrets_revision,
            secret_owner: "flux".to_owned(),
            running: Vec::new(),
            restored: self.restored,
            stall: None,
        }
    }

    fn replace(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let secrets = &self.secrets;
        let trusts = if machine.is_control_plane {
            secrets
        } else {
            &self.cluster_info
        };
        machine.revision = self.secrets_revision;
        machine.trusts = trusts.clone();
        machine.presents = secrets[0];
        self.values
            .extend(machine.is_control_plane.then_some(secrets[0]));
        self.replaced[usize::from(!machine.is_control_plane)] += 1;
    }

    /// Takes one action. Returns the reason if the rotation rests.
    fn step(&mut self) -> Option<Reason> {
        self.now += SignedDuration::from_secs(1);
        let facts = self.facts();
        let current = self.record.clone();
        let is_skipped = current
            .as_ref()
            .is_some_and(|record| self.skipped == Some((record.stage, record.step)));
        match (next(&facts), current) {
            (Action::Wait(report), _) if report.reason != Reason::InProgress => {
                return Some(report.reason);
            }
            (Action::Start, _) | (_, None) => {
                self.record = Some(Record::new(&self.spec, self.secrets_revision, self.now));
            }
            (Action::Record(record), _) => self.record = Some(*record),
            (Action::WriteSecrets, Some(record)) => {
                self.secrets = bundle(&record, record.written());
                self.secrets_revision = record.revision;
            }
            (Action::Wait(_) | Action::ReplaceWorkers(_), Some(record)) => {
                let required = |machine: &Machine| {
                    if machine.is_control_plane {
                        record.control_plane_revision
                    } else {
                        record.worker_revision
                    }
                };
                let index = self
                    .machines
                    .iter()
                    .position(|machine| machine.revision < required(machine))
                    .unwrap();
                if is_skipped {
                    self.machines[index].revision = record.revision;
                } else {
                    self.replace(index);
                }
            }
            (Action::Perform, Some(record)) => {
                match (record.stage, record.step) {
                    _ if is_skipped => {}
                    (stage, Step::Publish) => {
                        self.kubeconfig = bundle(&record, Some(stage.max(Stage::Switch)));
                        self.cluster_info = bundle(
                            &record,
                            Some(if stage == Stage::Trust {
                                stage
                            } else {
                                Stage::Drop
                            }),
                        );
                    }
                    (Stage::Switch, Step::CleanUp) => self.values = vec![self.secrets[0]],
                    _ => {}
                }
                self.record = Some(facts.advanced(&record));
            }
        }
        None
    }

    fn is_sound(&self) -> bool {
        let servers = || {
            self.machines
                .iter()
                .filter(|machine| machine.is_control_plane)
        };
        let others = self
            .machines
            .iter()
            .map(|machine| (&machine.trusts, machine.presents));
        let mut parties = others.chain([
            (&self.kubeconfig, self.kubeconfig[0]),
            (&self.cluster_info, self.secrets[0]),
        ]);
        parties.all(|(trusts, presents)| {
            servers().all(|server| {
                server.trusts.contains(&presents) && trusts.contains(&server.presents)
            })
        }) && servers().all(|server| self.values.iter().all(|key| server.trusts.contains(key)))
    }

    /// Returns the reason with which the rotation rests; `None` if a party refuses another on the
    /// way. Before each action, any Machine may be remediated.
    fn run(&mut self) -> Option<Reason> {
        for _ in 0..200 {
            for index in 0..self.machines.len() {
                let mut remediated = self.clone();
                remediated.replace(index);
                remediated.is_sound().then_some(())?;
            }
            let rest = self.step();
            if rest.is_some() || !self.is_sound() {
                return rest;
            }
        }
        panic!("the rotation does not end: {self:?}")
    }

    fn has_only(&self, generation: u8) -> bool {
        let machines = self.machines.iter().map(|machine| &machine.trusts);
        machines
            .chain([&self.secrets, &self.kubeconfig, &self.cluster_info])
            .all(|trusts| *trusts == [generation])
    }

    fn current_step(&self) -> Step {
        self.record.as_ref().unwrap().step
    }

    fn position(&self) -> (Stage, Step) {
        self.record
            .as_ref()
            .map(|record| (record.stage, record.step))
            .unwrap()
    }
}

#[test]
fn replaces_the_control_plane_three_times_and_the_workers_twice() {
    let mut world = World::new(Stage::Drop);
    assert_eq!(world.run(), Some(Reason::Completed));
    assert!(world.has_only(1) && world.replaced == [9, 4], "{world:?}");

    let mut world = World::new(Stage::Drop);
    world.spec.credentials = [Credential::EtcdCA].into();
    while world.step().is_none() {}
    assert_eq!(world.replaced, [9, 0]);
}

#[test]
fn needs_each_step() {
    let replaced = [
        Step::ReplaceControlPlane,
        Step::Publish,
        Step::ReplaceWorkers,
    ];
    let steps = [Stage::Trust, Stage::Switch]
        .into_iter()
        .flat_map(|stage| replaced.map(|step| (stage, step)));
    for skipped in steps.chain([
        (Stage::Switch, Step::CleanUp),
        (Stage::Drop, Step::ReplaceControlPlane),
    ]) {
        let mut world = World {
            skipped: Some(skipped),
            ..World::new(Stage::Drop)
        };
        assert!(world.run().is_none() || !world.has_only(1), "{skipped:?}");
    }
}

#[test]
fn returns_to_the_original_after_an_abort_at_any_moment() {
    for target in Stage::ALL {
        let mut world = World::new(target);
        while world.step().is_none() && world.current_step() != Step::Done {
            let mut aborted = world.clone();
            aborted.spec.abort = Some(true);
            aborted.spec.target = Stage::Drop;
            while aborted
                .record
                .as_ref()
                .is_some_and(|record| !record.aborted)
            {
                aborted.step();
            }
            // Taking the abort back has no effect.
            aborted.spec.abort = None;
            assert!(
                aborted.run() == Some(Reason::Aborted) && aborted.has_only(0),
                "{world:?}\n{aborted:?}"
            );
        }
    }
}

#[test]
fn never_passes_the_target_and_starts_only_with_a_higher_serial() {
    let mut world = World::new(Stage::Trust);
    for stage in [Stage::Trust, Stage::Switch] {
        world.spec.target = stage;
        assert_eq!(
            (world.run(), world.position()),
            (Some(Reason::TargetReached), (stage, Step::Wait))
        );
    }
    world.spec.target = Stage::Drop;
    while world.current_step() != Step::TakeSnapshot {
        world.step();
    }
    world.spec.target = Stage::Trust;
    assert_eq!(
        (world.run(), world.position()),
        (Some(Reason::TargetReached), (Stage::Switch, Step::Wait))
    );
    world.spec.target = Stage::Drop;
    world.spec.serial = 2;
    assert_eq!(world.run(), Some(Reason::Blocked));
    world.spec.serial = 1;
    assert_eq!(
        (world.run(), world.step()),
        (Some(Reason::Completed), Some(Reason::Completed))
    );
    world.spec.serial = 2;
    assert_eq!(next(&world.facts()), Action::Start);
    let rolling_out = Facts {
        running: vec![Operation::Rollout],
        ..world.facts()
    };
    assert_eq!(reason_of(&rolling_out), Reason::Blocked);
}

#[test]
fn polls_before_its_start_only_for_what_can_end_by_itself() {
    let is_polled = |facts: &Facts| {
        matches!(
            super::next_reconcile(&report_of(facts)),
            manager::Outcome::Requeue(_)
        )
    };
    let mut facts = World::new(Stage::Drop).facts();
    facts.running = vec![Operation::Rollout];
    assert!(is_polled(&facts));
    facts.spec.abort = Some(true);
    assert!(!is_polled(&facts));

    let mut with_used_serial = World::new(Stage::Drop);
    with_used_serial.run();
    with_used_serial.spec.credentials = [Credential::EtcdCA].into();
    assert_eq!(reason_of(&with_used_serial.facts()), Reason::Blocked);
    assert!(!is_polled(&with_used_serial.facts()));
}

#[test]
fn names_the_cure_for_a_stalled_control_plane_before_its_start() {
    let mut facts = World::new(Stage::Drop).facts();
    facts.running = vec![Operation::Rollout];
    facts.stall = Some("The cure".to_owned());
    assert!(report_of(&facts).message.ends_with(". The cure"));
}

fn reason_of(facts: &Facts) -> Reason {
    report_of(facts).reason
}

/// Returns the report of a decision that must be to wait.
fn report_of(facts: &Facts) -> Report {
    match next(facts) {
        Action::Wait(report) => report,
        other => panic!("the rotation does not wait: {other:?}"),
    }
}

fn world_at(stage: Stage, step: Step) -> World {
    let mut world = World::new(Stage::Drop);
    while world.step().is_none() && world.position() != (stage, step) {}
    world
}

#[test]
fn holds_for_unaware_providers_and_restores() {
    let mut facts = world_at(Stage::Switch, Step::Check).facts();
    assert_eq!(
        reason_of(&Facts {
            running: vec![Operation::Restore],
            ..facts.clone()
        }),
        Reason::InProgress
    );
    facts.machines[0].revision = Some(0);
    assert_eq!(reason_of(&facts), Reason::CredentialsWrong);
}

#[test]
fn continues_or_aborts_after_a_restore_at_any_moment_without_further_workers() {
    let mut world = World::new(Stage::Drop);
    while world.step().is_none() && world.current_step() != Step::Done {
        let mut restored = World {
            restored: Some(world.now + SignedDuration::from_secs(1)),
            ..world.clone()
        };
        (0..3).for_each(|index| restored.replace(index));
        let mut aborted = restored.clone();
        aborted.spec.abort = Some(true);
        assert!(
            restored.run() == Some(Reason::Completed) && restored.replaced[1] == 4,
            "{restored:?}"
        );
        assert!(
            aborted.run() == Some(Reason::Aborted) && aborted.has_only(0),
            "{world:?}"
        );
    }
}

#[test]
fn aborts_a_stored_record_whose_step_a_restore_has_set_back() {
    let mut world = world_at(Stage::Switch, Step::Check);
    world.record.as_mut().unwrap().step = Step::ReplaceControlPlane;
    world.spec.abort = Some(true);
    assert_eq!(world.run(), Some(Reason::Aborted));
}

#[test]
fn reports_no_success_of_another_rotation() {
    let mut facts = world_at(Stage::Drop, Step::Done).facts();
    facts.record.as_mut().unwrap().serial = 2;
    assert_eq!(reason_of(&facts), Reason::Blocked);
    facts.spec.serial = 2;
    assert_eq!(reason_of(&facts), Reason::Completed);
    facts.record.as_mut().unwrap().credentials = [Credential::EtcdCA].into();
    assert_eq!(reason_of(&facts), Reason::Blocked);
}

#[test]
fn demands_no_unwritten_revision_and_aborts_without_a_write() {
    let mut world = world_at(Stage::Trust, Step::ReplaceControlPlane);
    assert_eq!(world.facts().demanded_revision(), None);
    let mut written = world.clone();
    written.step();
    assert_eq!(written.facts().demanded_revision(), Some(1));
    world.spec.abort = Some(true);
    assert!(
        world.run() == Some(Reason::Aborted)
            && world.secrets_revision == 0
            && world.replaced == [0, 0],
        "{world:?}"
    );
}

#[test]
fn writes_a_secret_again_once_and_then_names_its_owner() {
    let decide = |change, writes| {
        let mut facts = world_at(Stage::Trust, Step::Check).facts();
        facts.secrets = Secrets::Wrong {
            name: "s".into(),
            change,
        };
        facts.record.as_mut().unwrap().writes = Some(writes);
        next(&facts)
    };
    assert_eq!(decide(Change::Undone, 1), Action::WriteSecrets);
    assert_eq!(decide(Change::Released, 2), Action::WriteSecrets);
    for action in [decide(Change::Undone, 2), decide(Change::Edited, 1)] {
        let Action::Wait(report) = action else {
            panic!("the rotation does not wait: {action:?}")
        };
        assert_eq!(report.reason, Reason::CredentialsWrong);
        assert!(report.message.contains("by flux"));
    }
}

#[test]
fn waits_for_a_worker_without_boot_data_instead_of_a_rollout() {
    let mut facts = world_at(Stage::Switch, Step::Check).facts();
    facts.machines[4].revision = None;
    assert_eq!(reason_of(&facts), Reason::InProgress);
}

#[test]
fn waits_for_joining_workers_only_with_the_cluster_authority() {
    let mut facts = world_at(Stage::Trust, Step::Publish).facts();
    facts.machines[4].has_joined = false;
    assert_eq!(reason_of(&facts), Reason::InProgress);
    facts.spec.credentials = [Credential::EtcdCA].into();
    facts.record.as_mut().unwrap().credentials = [Credential::EtcdCA].into();
    assert_eq!(next(&facts), Action::Perform);
}

#[test]
fn a_pause_keeps_the_hold_for_wrong_credentials() {
    let ready = serde_json::json!({
        "type": "Ready", "status": "False", "reason": "CredentialsWrong", "message": "",
        "lastTransitionTime": Timestamp::UNIX_EPOCH,
    });
    let mut rotation = operations::CredentialRotation::new("c", World::new(Stage::Drop).spec);
    rotation.status = serde_json::from_value(serde_json::json!({"conditions": [ready]})).unwrap();
    assert_eq!(
        held(&rotation, "paused".into()).reason,
        Reason::CredentialsWrong
    );
}
