//! Simulates decisions over time, while Machines join, fail and are deleted in random order. No
//! step may cost etcd its quorum, and every run has to end in the desired state.

use super::*;

/// Progress of a Machine that joins etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Booting,
    /// Its learner was added to etcd, but has not started.
    Added,
    Learner,
    Voter,
}

#[derive(Clone, Debug)]
struct SimulatedMachine {
    index: usize,
    created: Timestamp,
    version: u8,
    phase: Phase,
    /// Whether core Cluster API has found its Node.
    has_known_node: bool,
    deleting: Option<Timestamp>,
    has_hook: bool,
    awaits_successor: bool,
    is_running: bool,
    /// Whether it was created from a broken spec, so that it never joins.
    has_broken_spec: bool,
}

#[derive(Clone, Debug)]
struct World {
    now: Timestamp,
    replicas: usize,
    max_surge: usize,
    version: u8,
    /// Whether the current spec is broken.
    has_broken_spec: bool,
    /// Whether the first `kubeadm init` has completed.
    initialized: bool,
    /// Whether the provider has seen a Node.
    has_served: bool,
    hosts: Vec<SimulatedMachine>,
    members: Vec<EtcdMember>,
    created_count: usize,
    remediation: Option<RemediationData>,
}

#[derive(Clone, Debug)]
enum Event {
    /// The joining Machine reaches its next phase.
    Join,
    /// Core Cluster API finds the Nodes.
    FindNodes,
    /// Machines without the cleanup hook are deleted.
    DeleteInfrastructure,
    Scale(usize),
    ChangeSpec,
    /// A change of the spec with which Machines never join.
    BreakSpec,
    /// A user deletes a Machine.
    Delete(usize),
    /// A user deletes all Machines.
    DeleteAll,
    /// A Machine fails permanently, and a health check reports it.
    FailMachine(usize),
    PassTime,
}

fn event(breaks: u32) -> impl Strategy<Value = Event> {
    prop_oneof![
        breaks => (0..8_usize).prop_map(Event::FailMachine),
        4 => Just(Event::Join),
        2 => Just(Event::FindNodes),
        2 => Just(Event::DeleteInfrastructure),
        1 => prop::sample::select(vec![1_usize, 3, 5]).prop_map(Event::Scale),
        1 => Just(Event::ChangeSpec),
        1 => Just(Event::BreakSpec),
        1 => (0..8_usize).prop_map(Event::Delete),
        1 => Just(Event::DeleteAll),
        1 => Just(Event::PassTime),
    ]
}

impl World {
    fn new(max_surge: usize) -> Self {
        Self {
            now: now(),
            replicas: 1,
            max_surge,
            version: 0,
            has_broken_spec: false,
            initialized: false,
            has_served: false,
            hosts: Vec::new(),
            members: Vec::new(),
            created_count: 0,
            remediation: None,
        }
    }

    /// Whether the Machine of a member is running.
    fn runs(&self, member: &EtcdMember) -> bool {
        self.hosts
            .iter()
            .any(|host| host.is_running && self::member(host.index).id == member.id)
    }

    /// Returns the number of running voters and the quorum.
    fn quorum(&self) -> (usize, usize) {
        let voters: Vec<_> = self
            .members
            .iter()
            .filter(|member| !member.learner)
            .collect();
        (
            voters.iter().filter(|voter| self.runs(voter)).count(),
            voters.len() / 2 + 1,
        )
    }

    fn facts(&self) -> Facts {
        let mut facts = Facts {
            now: self.now,
            replicas: self.replicas,
            remediation: self.remediation.clone(),
            ..settled(0)
        };
        facts.initialized = self.initialized;
        facts.has_served = self.has_served;
        // Admission refuses `maxSurge` 0 for fewer than three replicas.
        facts.max_surge = if self.replicas < 3 { 1 } else { self.max_surge };
        let leader = self
            .members
            .iter()
            .find(|member| !member.learner && self.runs(member))
            .map_or(0, |member| member.id);
        let (running, needed) = self.quorum();
        facts.etcd = if running < needed {
            EtcdState::Unknown("no quorum answers".to_owned())
        } else {
            EtcdState::Known(EtcdClusterView {
                members: self.members.clone(),
                leader,
                ..EtcdClusterView::default()
            })
        };
        let named = |host: &&SimulatedMachine| host.phase >= Phase::Learner;
        facts.nodes = Ok(self
            .hosts
            .iter()
            .filter(named)
            .map(|host| NodeFact {
                created: host.created,
                ..node(host.index, 0)
            })
            .collect());
        facts.machines = self.hosts.iter().map(|host| self.fact(host)).collect();
        facts
    }

    fn fact(&self, host: &SimulatedMachine) -> MachineFact {
        let mut machine = MachineFact {
            created: host.created,
            deleting: host.deleting,
            ..healthy(host.index, 0)
        };
        if !host.has_known_node {
            machine.node = None;
            machine.has_served = false;
            machine.conditions.clear();
        } else if host.phase < Phase::Voter {
            set(&mut machine, machine::ETCD_MEMBER, false, "NotHealthy");
        }
        machine.has_ready_etcd_pod = host.is_running;
        machine.has_ready_api_server = host.is_running;
        if host.awaits_successor {
            machine
                .annotations
                .insert(AWAITS_SUCCESSOR.to_owned(), String::new());
        }
        if !host.is_running {
            if host.has_known_node {
                for type_ in machine::HEALTH {
                    set(&mut machine, type_, false, "Failed");
                }
            }
            unhealthy(&mut machine);
        }
        if !host.has_hook {
            machine.annotations.remove(CLEANUP_HOOK);
        }
        if host.version != self.version {
            machine.rollout_reasons.push("Version".to_owned());
        }
        if host.deleting.is_some() {
            for type_ in machine::HEALTH {
                set(&mut machine, type_, false, "Deleting");
            }
            set(&mut machine, "Deleting", true, "WaitingForPreTerminateHook");
        }
        machine
    }

    fn apply_event(&mut self, event: &Event) {
        self.now += 5.seconds();
        match event {
            Event::Join => self.join(),
            Event::FindNodes => {
                self.hosts
                    .iter_mut()
                    .filter(|host| host.phase >= Phase::Learner)
                    .for_each(|host| host.has_known_node = true);
            }
            Event::DeleteInfrastructure => {
                self.hosts.retain(|host| host.has_hook);
                if self.hosts.is_empty() {
                    self.members.clear();
                }
            }
            Event::Scale(replicas) => self.replicas = *replicas,
            Event::ChangeSpec | Event::BreakSpec => {
                self.version = self.version.wrapping_add(1);
                self.has_broken_spec = matches!(event, Event::BreakSpec);
            }
            Event::Delete(_) | Event::DeleteAll if self.initialized && !self.has_served => {}
            Event::Delete(index) => {
                if let Some(host) = self.hosts.get_mut(*index) {
                    host.deleting.get_or_insert(self.now);
                }
            }
            Event::DeleteAll => {
                for host in &mut self.hosts {
                    host.deleting.get_or_insert(self.now);
                }
            }
            Event::FailMachine(index) => {
                // Without a running Machine that is not being deleted, no decision can save the
                // cluster.
                let lasts = |host: &SimulatedMachine| {
                    host.is_running && host.phase == Phase::Voter && host.deleting.is_none()
                };
                let lasting = self.hosts.iter().filter(|host| lasts(host)).count();
                let is_needed = |host: &SimulatedMachine| lasting <= usize::from(lasts(host));
                if let Some(host) = self.hosts.get_mut(*index).filter(|host| !is_needed(host)) {
                    host.is_running = false;
                }
            }
            Event::PassTime => {}
        }
    }

    /// A Machine without the cleanup hook makes no more progress, because it is shut down sooner.
    fn join(&mut self) {
        let first = self.members.is_empty();
        let joins = |host: &SimulatedMachine| {
            host.phase < Phase::Voter && host.has_hook && host.is_running && !host.has_broken_spec
        };
        let Some(host) = self.hosts.iter_mut().find(|host| joins(host)) else {
            return;
        };
        let known = self
            .members
            .iter_mut()
            .find(|known| known.id == member(host.index).id);
        host.phase = match (host.phase, known) {
            (Phase::Booting, _) if first => {
                self.members.push(member(host.index));
                // A cluster that is initialized by a Machine in deletion ends with that Machine.
                self.initialized |= host.deleting.is_none();
                Phase::Voter
            }
            (Phase::Booting, _) => {
                self.members.push(EtcdMember {
                    name: String::new(),
                    learner: true,
                    ..member(host.index)
                });
                Phase::Added
            }
            (Phase::Added, Some(known)) => {
                known.name = format!("n{}", host.index);
                Phase::Learner
            }
            (_, Some(known)) => {
                known.learner = false;
                Phase::Voter
            }
            // Its member was removed, so `kubeadm join` has failed.
            (phase, None) => phase,
        };
    }

    /// Decides and performs one step.
    fn act(&mut self) -> Result<Step, Wait> {
        let facts = self.facts();
        self.has_served |= self.initialized && facts.has_serving_machine();
        let decision = next(&facts);
        if decision.is_remediation_over {
            self.remediation = None;
        }
        let next = decision.next;
        match &next {
            Ok(Step::StopApiServer { .. }) => panic!("these API servers have no delay"),
            Ok(Step::UpdateOrDelete { .. }) => panic!("the feature gate is off"),
            Ok(Step::Keep { machines }) => {
                for machine in machines {
                    self.host(machine).awaits_successor = true;
                }
            }
            Ok(Step::Create { init, .. }) => {
                assert_eq!(*init, self.hosts.is_empty());
                assert!(
                    self.members.iter().all(|member| !member.learner),
                    "two join at once"
                );
                let joins = |host: &SimulatedMachine| {
                    host.phase < Phase::Voter && host.is_running && !host.has_broken_spec
                };
                assert!(!self.hosts.iter().any(joins), "two join at once");
                self.remediation = None;
                self.created_count += 1;
                let index = self.created_count;
                let created = self.now;
                let version = self.version;
                let phase = Phase::Booting;
                self.hosts.push(SimulatedMachine {
                    index,
                    created,
                    version,
                    phase,
                    has_known_node: false,
                    deleting: None,
                    has_hook: true,
                    awaits_successor: false,
                    is_running: true,
                    has_broken_spec: self.has_broken_spec,
                });
            }
            Ok(Step::Delete { machine, .. }) => {
                let now = self.now;
                let is_first = !self.initialized;
                let host = self.host(machine);
                let is_old = now.duration_since(host.created) >= SignedDuration::from_mins(10);
                assert!(host.phase == Phase::Voter || is_old || is_first);
                host.deleting = Some(now);
            }
            Ok(Step::RemoveOrphanedMember { id, .. }) => self.remove(*id),
            Ok(Step::RemovePreTerminateHook { machine, removal }) => {
                if let Some(removal) = removal {
                    self.remove(removal.id);
                }
                self.host(machine).has_hook = false;
                let id = member(self.host(machine).index).id;
                let has_no_data = self.hosts.len() == 1 && !self.has_served;
                assert!(
                    has_no_data || self.members.iter().all(|member| member.id != id),
                    "{machine} leaves a member behind"
                );
            }
            Ok(Step::Remediate { record, .. }) => {
                self.remediation = Some(record.clone());
                let now = self.now;
                let host = self.host(&record.machine);
                assert!(!host.is_running, "a machine is replaced that runs");
                host.deleting = Some(now);
            }
            Ok(Step::Maintain) | Err(_) => {}
        }
        next
    }

    fn host(&mut self, machine: &str) -> &mut SimulatedMachine {
        self.hosts
            .iter_mut()
            .find(|host| format!("m{}", host.index) == machine)
            .unwrap()
    }

    /// Invariant: the running voters are a quorum of the remaining ones.
    fn remove(&mut self, id: u64) {
        let voted = self
            .members
            .iter()
            .any(|member| member.id == id && !member.learner);
        self.members.retain(|member| member.id != id);
        let (running, needed) = self.quorum();
        assert!(
            !voted || running >= needed,
            "{running} of {needed}: {self:?}"
        );
    }

    fn is_done(&self) -> bool {
        let current = |host: &SimulatedMachine| {
            host.version == self.version
                && host.phase == Phase::Voter
                && host.deleting.is_none()
                && host.is_running
        };
        self.hosts.len() == self.replicas
            && self.hosts.iter().all(current)
            && self.members.len() == self.hosts.len()
    }
}

/// Runs the events and then, without further failures, continues until nothing is left to do.
fn run_until_settled(events: &[Event], max_surge: usize) -> Result<(), TestCaseError> {
    let mut world = World::new(max_surge);
    for event in events {
        world.apply_event(event);
        let _ = world.act();
    }
    let (running, needed) = world.quorum();
    if running < needed && !world.members.is_empty() {
        return Ok(()); // The quorum was lost before any decision; only a user can restore it.
    }
    if world.has_broken_spec {
        world.apply_event(&Event::ChangeSpec);
    }
    let mut last = world.act();
    for _ in 0..600 {
        for event in [Event::Join, Event::FindNodes, Event::DeleteInfrastructure] {
            world.apply_event(&event);
            last = world.act();
        }
        if world.is_done() {
            break;
        }
    }
    prop_assert!(world.is_done(), "stuck with {last:?}: {world:?}");
    prop_assert_eq!(world.act(), Ok(Step::Maintain));
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 250,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// For any order of events, etcd keeps its quorum after each step, only one Machine joins at a
    /// time, and the control plane reaches its desired state once users make no more changes.
    #[test]
    fn reaches_the_desired_state_after_any_events(
        events in prop::collection::vec(event(0), 0..120),
        max_surge in 0..2_usize,
    ) {
        run_until_settled(&events, max_surge)?;
    }

    /// The same with Machines that fail, as long as etcd keeps its quorum.
    #[test]
    fn reaches_the_desired_state_after_failures(
        events in prop::collection::vec(event(1), 0..120),
        max_surge in 0..2_usize,
    ) {
        run_until_settled(&events, max_surge)?;
    }
}
