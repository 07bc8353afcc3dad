//! What the user reads before the confirmation.

use super::decide::{Facts, Server, Way};
use crate::{
    state::Rescue,
    vms::{Item, Status},
};

pub fn findings(facts: &Facts) -> String {
    let server = match facts.server {
        Server::Silent => "does not answer",
        Server::WithoutCluster => "answers, but its Cluster is missing, or a rescue has paused it",
        Server::Working => "answers",
    };
    let state = |vm: &Item| match vm.status {
        Status::Running => format!("the VM {} runs", vm.name),
        Status::Stopped => format!("the VM {} is stopped", vm.name),
        Status::Unknown => format!("the VM {} is changing, or its host has failed", vm.name),
    };
    let mut lines = vec![format!("The API server {server}.")];
    for machine in &facts.machines {
        let vm = machine
            .vm
            .as_ref()
            .map_or_else(|| "the site has no VM".to_owned(), state);
        lines.push(format!("Machine {}: {vm}.", machine.name));
    }
    lines.extend(
        facts
            .other_vms
            .iter()
            .map(|vm| format!("No known Machine: {}.", state(vm))),
    );
    lines.push(match facts.snapshots.as_deref() {
        Ok([]) => "The store has no snapshot.".to_owned(),
        Ok([newest, ..]) => format!("The newest snapshot is {}.", newest.name),
        Err(problem) => format!("The backups cannot be read: {problem}."),
    });
    lines.join("\n")
}

pub fn proposal(facts: &Facts, way: &Way) -> String {
    let lines = match way {
        Way::Wait => Vec::new(),
        Way::Start(urns) => [
            vec!["Start the stopped VMs, which loses nothing:".to_owned()],
            vms("STARTED", facts, urns),
        ]
        .concat(),
        Way::Replace(lost) => [
            vec!["Replace the machines without a VM:".to_owned()],
            replaced(lost),
        ]
        .concat(),
        Way::FromOutside(rescue) => from_outside(facts, rescue),
    };
    lines.join("\n  ")
}

fn from_outside(facts: &Facts, rescue: &Rescue) -> Vec<String> {
    let Some(snapshot) = &rescue.snapshot else {
        let head = [
            "Repair the quorum of etcd:",
            "KEPT      all writes that have reached a running control plane VM",
            "LOST      writes that only the other ones have",
        ];
        return [head.map(str::to_owned).to_vec(), replaced(&rescue.lost)].concat();
    };
    let current = if rescue.is_rollback {
        "SAVED     the current data, in another snapshot"
    } else {
        "NOT SAVED the current data, because the cluster does not answer"
    };
    let machines = facts
        .machines
        .iter()
        .filter(|machine| machine.is_control_plane || rescue.lost.contains(&machine.name));
    let mut lines = vec![
        format!("Restore the snapshot {}:", snapshot.name),
        format!(
            "LOST      all writes to this cluster after {}",
            snapshot.time
        ),
        current.to_owned(),
    ];
    lines.extend(vms("STOPPED", facts, &rescue.stop));
    lines.extend(vms("DELETED", facts, &rescue.delete));
    lines.extend(replaced(machines.map(|machine| &machine.name)));
    lines.push("REPLACED  each worker that has joined after the snapshot".to_owned());
    lines
        .push("KEPT      persistent disks and volumes of pods, with their present data".to_owned());
    lines.push("KEPT      all machines of other clusters".to_owned());
    lines
}

fn vms(fate: &str, facts: &Facts, urns: &[String]) -> Vec<String> {
    let meant = facts.vms().filter(|vm| urns.contains(&vm.urn));
    meant
        .map(|vm| format!("{fate:<9} the VM {}", vm.name))
        .collect()
}

fn replaced<'a>(machines: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    machines
        .into_iter()
        .map(|name| format!("REPLACED  Machine {name}, with its VM"))
        .collect()
}
