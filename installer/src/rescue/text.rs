//! What the user reads before the confirmation.

use std::net::IpAddr;

use etcd::MemberStatus;
use kubectl_basalt::{recovery::size, text::Age};
use operations::backup::Snapshot;

use super::{
    decide::Way,
    facts::{Backups, Facts, Server},
};
use crate::{host::Host, probe::Port, state::Rescue, vms::Status};

/// Number of snapshots that are named in a list.
const LISTED: usize = 20;

pub fn findings(facts: &Facts) -> String {
    let mut lines = vec![match &facts.endpoint_error {
        Some(error) => format!("The endpoint does not answer: {error}"),
        None => "The endpoint answers.".to_owned(),
    }];
    lines.extend(match facts.server {
        Server::WithoutCluster => {
            Some("The Cluster is missing, or a rescue has paused it.".to_owned())
        }
        Server::WithoutProviders => Some("A provider does not run.".to_owned()),
        Server::Silent | Server::Unreachable | Server::Working => None,
    });
    for host in &facts.hosts {
        lines.push(state(host));
        lines.extend(
            answers(facts, host)
                .iter()
                .map(|answer| format!("  {answer}")),
        );
    }
    match &facts.backups {
        Ok(backups) => lines.extend(stored(facts, backups)),
        Err(problem) => lines.push(format!("The backups cannot be read: {problem}.")),
    }
    lines.join("\n")
}

fn state(host: &Host) -> String {
    let mut labels = Vec::from_iter(host.address.map(|address| address.to_string()));
    labels.push(match &host.machine {
        Some(machine) => format!("Machine {}", machine.name),
        None => "no known Machine".to_owned(),
    });
    labels.extend(
        host.is_set_aside
            .then(|| "retained or assumed off".to_owned()),
    );
    let listed = match host.vm.as_ref().map(|vm| vm.status) {
        Some(Status::Running) => "runs",
        Some(Status::Stopped) => "is stopped",
        Some(Status::Unknown) => "is changing, or its host has failed",
        None => "is not listed at the site",
    };
    let is_listed_running = host
        .vm
        .as_ref()
        .is_some_and(|vm| vm.status == Status::Running);
    let answer = match (is_listed_running, host.answers()) {
        (false, true) => ", but it answers",
        (true, false) if host.ports.kubelet == Port::Closed => ", but its kubelet does not",
        (true, false) => ", but does not answer",
        (true, true) if host.has_heartbeat == Some(false) => {
            ", but its kubelet reaches no API server"
        }
        _ => "",
    };
    let name = host.vm.as_ref().map_or("A VM", |vm| &vm.name);
    format!("{name} ({}) {listed}{answer}.", labels.join(", "))
}

fn answers(facts: &Facts, host: &Host) -> Vec<String> {
    let api_server = host.api_server.as_ref().map(|answer| match answer {
        Ok(()) => "API server:   answers".to_owned(),
        Err(error) => format!("API server:   {error}"),
    });
    let etcd = host.etcd.as_ref().map(|answer| match answer {
        Ok(status) => format!("etcd:         {}", member(status)),
        Err(error) => format!("etcd:         {error}"),
    });
    let certificates = host.expiry.filter(|_| host.vm.is_some()).map(|end| {
        let verb = if facts.is_expired(host) {
            "expired on"
        } else {
            "valid until"
        };
        let source = if host.ports.expiry.is_some() {
            ""
        } else {
            ", as the objects record it"
        };
        format!("certificates: {verb} {}{source}", end.strftime("%F"))
    });
    [api_server, etcd, certificates]
        .into_iter()
        .flatten()
        .collect()
}

fn member(status: &MemberStatus) -> String {
    let mut parts = vec![
        format!(
            "revision {} of cluster {:x}",
            status.revision, status.cluster
        ),
        format!(
            "{} of {}",
            size(status.space.size),
            size(status.space.quota())
        ),
    ];
    parts.extend((!status.has_quorum).then(|| "no quorum".to_owned()));
    parts.extend(
        status
            .alarms
            .iter()
            .map(|alarm| format!("alarm {}", alarm.as_str())),
    );
    parts.dedup();
    parts.join(", ")
}

fn stored(facts: &Facts, backups: &Backups) -> Vec<String> {
    let age = |time| Age(facts.now.duration_since(time));
    let list = |title: &str, snapshots: &[Snapshot]| {
        let describe = |snapshot: &Snapshot| {
            let defect = snapshot
                .known_defect()
                .map(|defect| format!(", not restorable: {}", defect.description()));
            format!(
                "  {}, {} old{}",
                snapshot.name,
                age(snapshot.time.0),
                defect.unwrap_or_default()
            )
        };
        let mut lines = Vec::from_iter((!snapshots.is_empty()).then(|| title.to_owned()));
        lines.extend(snapshots.iter().take(LISTED).map(describe));
        lines.extend(
            (snapshots.len() > LISTED)
                .then(|| format!("  and {} older ones", snapshots.len() - LISTED)),
        );
        lines
    };
    let mut lines = list("Snapshots:", &backups.snapshots);
    lines.extend(list(
        "Snapshots of earlier clusters with this name:",
        &backups.earlier,
    ));
    if lines.is_empty() {
        lines.push("The store has no snapshot.".to_owned());
    }
    lines.push(format!(
        "The stored objects are {} old.",
        age(backups.objects_time)
    ));
    let unreadable = backups.unreadable.iter();
    lines.extend(unreadable.map(|problem| format!("Newer ones cannot be read: {problem}.")));
    lines
}

pub fn proposal(facts: &Facts, way: &Way) -> String {
    let (title, lines) = match way {
        Way::Wait => Default::default(),
        Way::Start(urns) => (
            "Start the stopped VMs, which loses nothing:".to_owned(),
            vms("STARTED", facts, urns),
        ),
        Way::Restart { urns, current } => (
            "Restart the control plane VMs one at a time, which loses nothing:".to_owned(),
            [saved(*current), vms("RESTARTED", facts, urns)].concat(),
        ),
        Way::Compact(_) => (
            "Compact and defragment etcd, and let it accept writes again:".to_owned(),
            vec!["KEPT      all objects, and all machines".to_owned()],
        ),
        Way::Replace(lost) => {
            let names = lost.iter().map(|name| format!("REPLACED  Machine {name}"));
            let note = "NOTE      a site deletes attached volumes with their VM, and this brings none back";
            (
                "Replace the Machines whose VMs the site does not list:".to_owned(),
                names.chain([note.to_owned()]).collect(),
            )
        }
        Way::FromOutside(rescue) if rescue.is_restore() => restore(facts, rescue),
        Way::FromOutside(repair) => {
            let data = [
                "KEPT      all writes that have reached a running control plane VM",
                "LOST      writes that only the other ones have",
            ];
            let lines = [
                saved(repair.current),
                data.map(str::to_owned).to_vec(),
                replaced(&repair.lost),
            ];
            ("Repair the quorum of etcd:".to_owned(), lines.concat())
        }
    };
    [vec![title], lines].concat().join("\n  ")
}

fn restore(facts: &Facts, rescue: &Rescue) -> (String, Vec<String>) {
    let mut lines = saved(rescue.current);
    let title = if let Some(snapshot) = &rescue.snapshot {
        lines.push(format!(
            "LOST      all writes to this cluster after {}",
            snapshot.time
        ));
        if rescue.is_rollback {
            lines.push("SAVED     the current data, in another snapshot".to_owned());
        } else if rescue.current.is_none() {
            lines.push("NOT SAVED the current data, because no member of etcd answers".to_owned());
        }
        lines.push("REPLACED  each worker that has joined after the snapshot".to_owned());
        format!("Restore the snapshot {}:", snapshot.name)
    } else {
        lines.push(if facts.has_quorum() {
            "KEPT      all writes; etcd refuses new ones from now on".to_owned()
        } else {
            "KEPT      all writes that the remaining members have applied".to_owned()
        });
        "Move the current data of etcd to new control plane machines:".to_owned()
    };
    let machines = facts.hosts.iter().flat_map(|host| &host.machine);
    let machines =
        machines.filter(|machine| machine.is_control_plane || rescue.lost.contains(&machine.name));
    lines.extend(vms("STOPPED", facts, &rescue.stop));
    lines.extend(vms("DELETED", facts, &rescue.delete));
    lines.extend(replaced(machines.map(|machine| &machine.name)));
    lines
        .push("KEPT      persistent disks and volumes of pods, with their present data".to_owned());
    lines.push("KEPT      all machines of other clusters".to_owned());
    (title, lines)
}

fn saved(member: Option<IpAddr>) -> Vec<String> {
    let describe =
        |address| format!("SAVED     the current data of etcd at {address}, in a new snapshot");
    Vec::from_iter(member.map(describe))
}

fn vms(fate: &str, facts: &Facts, urns: &[String]) -> Vec<String> {
    let all = facts.hosts.iter().flat_map(|host| &host.vm);
    all.filter(|vm| urns.contains(&vm.urn))
        .map(|vm| format!("{fate:<9} the VM {}", vm.name))
        .collect()
}

fn replaced<'a>(machines: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    machines
        .into_iter()
        .map(|name| format!("REPLACED  Machine {name}, with its VM"))
        .collect()
}
