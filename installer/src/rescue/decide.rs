//! Chooses the least harmful way to bring the cluster back.

use anyhow::{Context, Result, anyhow, bail, ensure};
use operations::backup::Snapshot;

use crate::{
    state::{NamedTime, Rescue},
    vms::{Item, Status},
};

/// What the site, the cluster and the store show.
pub struct Facts {
    pub server: Server,
    /// The Machines that have had a VM: those in the cluster, or else those of the last backup.
    pub machines: Vec<Machine>,
    /// VMs with the mark of the cluster, and without one of these Machines.
    pub other_vms: Vec<Item>,
    /// The snapshots, newest first, or why the backups cannot be read.
    pub snapshots: Result<Vec<Snapshot>, String>,
}

/// The API server of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Silent,
    /// It answers, but lacks the Cluster, or has the paused one of an unfinished rescue.
    WithoutCluster,
    Working,
}

pub struct Machine {
    pub name: String,
    pub is_control_plane: bool,
    pub is_deleted: bool,
    /// `None` if the site no longer lists it.
    pub vm: Option<Item>,
}

impl Machine {
    pub fn is(&self, status: Status) -> bool {
        self.vm.as_ref().is_some_and(|vm| vm.status == status)
    }
}

/// What the flags ask for.
#[derive(Clone, Copy)]
pub enum Request<'a> {
    LeastHarm,
    Repair,
    Snapshot(&'a str),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Way {
    /// The providers can do the rest.
    Wait,
    /// Start the VMs with these URNs.
    Start(Vec<String>),
    /// Delete these Machines. A health check does not replace so many at once.
    Replace(Vec<String>),
    /// Repair the quorum or restore a snapshot, from the temporary cluster.
    FromOutside(Rescue),
}

/// Whether the API server returns when the stopped VMs have started.
#[derive(Debug, PartialEq, Eq)]
pub enum Return {
    Expected,
    /// The majority seems lost. But the backup can still have a Machine that a rollout has deleted
    /// in the last minute, together with its member of etcd.
    Possible,
    Impossible,
}

impl Facts {
    pub fn control_plane(&self) -> impl Iterator<Item = &Machine> {
        self.machines
            .iter()
            .filter(|machine| machine.is_control_plane)
    }

    pub fn vms(&self) -> impl Iterator<Item = &Item> {
        self.machines
            .iter()
            .flat_map(|machine| &machine.vm)
            .chain(&self.other_vms)
    }

    /// Returns whether half of the control plane VMs or more are in none of these states.
    fn lacks_majority(&self, states: &[Status]) -> bool {
        let is_down = |machine: &&Machine| !states.iter().any(|status| machine.is(*status));
        let down = self.control_plane().filter(is_down).count();
        down > 0 && down * 2 >= self.control_plane().count()
    }

    fn names(&self, is_meant: impl Fn(&Machine) -> bool) -> Vec<String> {
        let meant = self.machines.iter().filter(|machine| is_meant(machine));
        meant.map(|machine| machine.name.clone()).collect()
    }

    fn backups(&self) -> Result<&[Snapshot]> {
        self.snapshots
            .as_deref()
            .map_err(|problem| anyhow!("a repair or a restore needs the backups: {problem}"))
    }
}

pub fn way(facts: &Facts, request: Request<'_>) -> Result<Way> {
    match request {
        Request::Snapshot(name) => return restore(facts, name),
        Request::Repair => return repair(facts),
        Request::LeastHarm => {}
    }
    // A VM without a Machine can have the etcd from before a restore.
    let kept = facts.machines.iter().filter(|machine| !machine.is_deleted);
    let unknown = facts.other_vms.iter().filter(|_| facts.machines.is_empty());
    let stopped = urns(
        kept.flat_map(|machine| &machine.vm).chain(unknown),
        Status::Stopped,
    );
    if !stopped.is_empty() {
        return Ok(Way::Start(stopped));
    }
    let lost = facts.names(|machine| machine.vm.is_none() && !machine.is_deleted);
    match facts.server {
        Server::Working if lost.is_empty() => Ok(Way::Wait),
        Server::Working => Ok(Way::Replace(lost)),
        Server::WithoutCluster => restore(facts, "latest"),
        Server::Silent if facts.vms().any(|vm| vm.status == Status::Unknown) => bail!(
            "the state of a VM is unknown, so it may still have the newest data; bring its host \
             back, or give it up with --repair or --snapshot"
        ),
        Server::Silent
            if !facts.machines.is_empty()
                && !urns(&facts.other_vms, Status::Running).is_empty() =>
        {
            bail!(
                "a running VM is newer than the backup, so the control plane is not known; check the \
             route to the API server, and then choose --repair or --snapshot"
            )
        }
        Server::Silent if facts.control_plane().all(|machine| machine.vm.is_none()) => {
            restore(facts, "latest")
        }
        Server::Silent if facts.lacks_majority(&[Status::Running]) => repair(facts),
        Server::Silent => bail!(
            "most control plane VMs run, so no data seems lost. If they have just started, wait five \
             minutes. Then follow the runbook \"Management cluster that does not answer\". The last \
             resort is --snapshot latest"
        ),
    }
}

pub fn return_after_start(facts: &Facts) -> Return {
    if !facts.lacks_majority(&[Status::Running, Status::Stopped]) {
        Return::Expected
    } else if facts
        .control_plane()
        .any(|machine| machine.is(Status::Stopped))
    {
        Return::Possible
    } else {
        Return::Impossible
    }
}

fn urns<'a>(vms: impl IntoIterator<Item = &'a Item>, status: Status) -> Vec<String> {
    vms.into_iter()
        .filter(|vm| vm.status == status)
        .map(|vm| vm.urn.clone())
        .collect()
}

fn repair(facts: &Facts) -> Result<Way> {
    ensure!(
        facts.server == Server::Silent,
        "etcd has a quorum; leave --repair out"
    );
    facts.backups()?;
    ensure!(
        facts.lacks_majority(&[Status::Running]),
        "most control plane VMs run; first switch off those whose data is lost"
    );
    ensure!(
        facts
            .control_plane()
            .any(|machine| machine.is(Status::Running)),
        "a repair needs a running control plane VM; start one, or use --snapshot latest"
    );
    let is_lost = |machine: &Machine| {
        machine.vm.is_none() || machine.is_control_plane && !machine.is(Status::Running)
    };
    Ok(Way::FromOutside(Rescue {
        lost: facts.names(is_lost),
        ..Rescue::default()
    }))
}

fn restore(facts: &Facts, name: &str) -> Result<Way> {
    let whole: Vec<_> = facts
        .backups()?
        .iter()
        .filter(|snapshot| snapshot.is_whole())
        .collect();
    ensure!(
        !whole.is_empty(),
        "the store has no snapshot that can be restored whole"
    );
    let found = whole
        .iter()
        .find(|snapshot| name == "latest" || name == snapshot.name);
    let snapshot = found.with_context(|| {
        let names: Vec<_> = whole
            .iter()
            .map(|snapshot| snapshot.name.as_str())
            .collect();
        format!("--snapshot: use latest, or one of {}", names.join(", "))
    })?;
    let is_rollback = facts.server != Server::Silent;
    let unpaused = facts.control_plane().filter(|_| !is_rollback);
    Ok(Way::FromOutside(Rescue {
        snapshot: Some(NamedTime {
            name: snapshot.name.clone(),
            time: snapshot.time.0,
        }),
        is_rollback,
        lost: facts.names(|machine| machine.vm.is_none()),
        stop: urns(unpaused.flat_map(|machine| &machine.vm), Status::Running),
        delete: urns(&facts.other_vms, Status::Running),
        ..Rescue::default()
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        Request::LeastHarm,
        Server::{Silent, WithoutCluster, Working},
        *,
    };

    /// A letter stands for a VM that runs, is stopped, is unknown, or is deleted. Three of the
    /// control plane precede two workers, and those without a Machine. Positions are their names.
    fn facts(server: Server, letters: &str) -> Facts {
        let mut all = letters.char_indices().map(|(index, letter)| {
            let status = [Status::Running, Status::Stopped, Status::Unknown];
            let name = index.to_string();
            let vm = "rsu".find(letter).map(|found| Item {
                name: name.clone(),
                urn: name.clone(),
                status: status[found],
                mark: None,
            });
            Machine {
                name,
                is_control_plane: index < 3,
                is_deleted: false,
                vm,
            }
        });
        let snapshots = [("new", "Unreadable"), ("old", "Readable")].map(|(name, secrets)| {
            json!({
                "name": name, "time": "2027-01-31T03:00:00Z", "revision": 1, "size": 1,
                "version": "v1.36.8", "secrets": secrets,
            })
        });
        Facts {
            server,
            machines: all.by_ref().take(5).collect(),
            other_vms: all.filter_map(|machine| machine.vm).collect(),
            snapshots: Ok(serde_json::from_value(json!(snapshots)).unwrap()),
        }
    }

    fn chosen(facts: &Facts, request: Request<'_>) -> String {
        match way(facts, request) {
            Ok(Way::Wait) => "wait".to_owned(),
            Ok(Way::Start(vms)) => format!("start {}", vms.concat()),
            Ok(Way::Replace(machines)) => format!("replace {}", machines.concat()),
            Ok(Way::FromOutside(rescue)) => {
                let source = rescue
                    .snapshot
                    .map_or("repair".to_owned(), |snapshot| snapshot.name);
                let [lost, stop, delete] =
                    [rescue.lost, rescue.stop, rescue.delete].map(|names| names.concat());
                format!("{source} lost={lost} stop={stop} delete={delete}")
            }
            Err(_) => "refuse".to_owned(),
        }
    }

    #[test]
    fn gives_a_started_control_plane_time_although_it_seems_to_lack_its_majority() {
        for (vms, expected) in [
            ("ssdss", Return::Expected),
            ("sddss", Return::Possible),
            ("rddss", Return::Impossible),
            ("dddss", Return::Impossible),
        ] {
            assert_eq!(return_after_start(&facts(Silent, vms)), expected, "{vms}");
        }
    }

    #[test]
    fn proposes_the_least_harm_and_never_takes_unknown_for_gone() {
        for (server, vms, expected) in [
            (Working, "rrrrrs", "wait"),
            (Working, "rrrdd", "replace 34"),
            (Silent, "ssssss", "start 01234"),
            (Silent, "sddrr", "start 0"),
            (Silent, "rddrd", "repair lost=124 stop= delete="),
            (Silent, "ddddd", "old lost=01234 stop= delete="),
            (WithoutCluster, "rrrrr", "old lost= stop= delete="),
            (Silent, "rrdrr", "refuse"),
            (Silent, "rudrr", "refuse"),
            (Silent, "dddrrr", "refuse"),
        ] {
            assert_eq!(chosen(&facts(server, vms), LeastHarm), expected, "{vms}");
        }
    }

    #[test]
    fn flags_choose_another_way_if_it_is_possible() {
        let old = Request::Snapshot("old");
        for (server, vms, request, expected) in [
            (
                Silent,
                "rusrs",
                Request::Repair,
                "repair lost=12 stop= delete=",
            ),
            (Silent, "rrsrr", Request::Repair, "refuse"),
            (Working, "rrrrr", old, "old lost= stop= delete="),
            (Silent, "rrsrrrs", old, "old lost= stop=01 delete=5"),
            (Working, "rrrrr", Request::Snapshot("new"), "refuse"),
        ] {
            assert_eq!(chosen(&facts(server, vms), request), expected, "{vms}");
        }
    }

    #[test]
    fn without_backups_it_only_starts_vms() {
        for (vms, expected) in [("dddddsr", "start 5"), ("dddddr", "refuse")] {
            let facts = Facts {
                machines: Vec::new(),
                snapshots: Err(String::new()),
                ..facts(Silent, vms)
            };
            assert_eq!(chosen(&facts, LeastHarm), expected);
        }
    }
}
