//! Chooses the least harmful way to bring the cluster back.
//!
//! The ways are tried in the order of their harm. Without a flag, none gives up data of which any
//! fact shows that it may still exist.

#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, net::IpAddr};

use anyhow::{Context, Result, anyhow, bail, ensure};
use etcd::Alarm;
use operations::backup::Snapshot;

use super::facts::{Backups, Facts, Server};
use crate::{
    host::{Host, urns},
    probe::Port,
    state::{NamedTime, Rescue},
    vms::Status,
};

const RUNBOOK: &str = "follow the runbook \"Management cluster that does not answer\"";

/// What the flags ask for.
#[derive(Clone, Copy, Debug)]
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
    /// Restart the VMs with these URNs one at a time, after the data of a member is saved.
    Restart {
        urns: Vec<String>,
        current: Option<IpAddr>,
    },
    /// Compact and defragment the members at these addresses, and end their alarm.
    Compact(Vec<IpAddr>),
    /// Delete these Machines. A health check does not replace so many at once.
    Replace(Vec<String>),
    /// Repair the quorum or restore a snapshot, from the temporary cluster.
    FromOutside(Rescue),
}

pub fn way(facts: &Facts, request: Request<'_>) -> Result<Way> {
    if let Some(host) = facts
        .hosts
        .iter()
        .find(|host| host.vm.is_none() && host.answers())
    {
        bail!(
            "{} answers, but the site does not list it; repair the site's manager (VRM), or \
             correct site in site.yaml. Nothing is changed until both agree",
            host.name()
        );
    }
    let clusters: BTreeSet<_> = facts.members().map(|(_, member)| member.cluster).collect();
    ensure!(
        clusters.len() <= 1,
        "the machines belong to {} different etcd clusters, whose revisions cannot be compared; \
         find out which is the one from the last restore, and keep only its VMs running",
        clusters.len()
    );
    match request {
        Request::LeastHarm => least_harm(facts),
        Request::Repair => repair(facts),
        Request::Snapshot(name) => restore_snapshot(facts, name),
    }
}

fn least_harm(facts: &Facts) -> Result<Way> {
    let can_start = |host: &&Host| host.is(Status::Stopped) && !facts.is_expired(host);
    let stopped: Vec<_> = facts.in_use().filter(can_start).collect();
    let is_expired = !facts.has_current_objects()
        && facts
            .in_use()
            .any(|host| host.may_have_etcd() && facts.is_expired(host));
    if is_expired && !stopped.iter().any(|host| host.may_have_etcd()) {
        return restore_expired(facts);
    }
    if !stopped.is_empty() {
        ensure!(
            !facts.tried.start,
            "a VM has stopped again; read its console at the site"
        );
        return Ok(Way::Start(urns(stopped)));
    }
    ensure!(
        !facts.in_use().any(|host| host.has_alarm(Alarm::Corrupt)),
        "etcd reports that the data of its members differs, and only you can tell which is right; \
         `etcdctl alarm list` names the member. --snapshot saves the current data, and then restores \
         earlier data"
    );
    if facts.in_use().any(|host| host.has_alarm(Alarm::NoSpace)) {
        ensure!(
            !facts.tried.compaction,
            "etcd is full again; delete objects that you do not need, which still works, and run \
             this command again"
        );
        let addresses = facts.members().filter_map(|(host, _)| host.address);
        return Ok(Way::Compact(addresses.collect()));
    }
    match facts.server {
        Server::Working | Server::WithoutProviders => complete(facts),
        Server::WithoutCluster => restore_current(facts),
        Server::Unreachable => Err(unreachable()),
        Server::Silent => revive(facts),
    }
}

/// Returns the way for a cluster that has its API server and its objects.
fn complete(facts: &Facts) -> Result<Way> {
    let is_worker = |host: &&Host| !host.is_control_plane() && host.ports.kubelet == Port::Open;
    let heartbeats: Vec<_> = facts
        .in_use()
        .filter(is_worker)
        .map(|host| host.has_heartbeat)
        .collect();
    // Workers use the endpoint, so they show whether only this computer lacks it.
    let is_endpoint_down = facts.endpoint_error.is_some()
        && !heartbeats.is_empty()
        && heartbeats.iter().all(|heartbeat| *heartbeat == Some(false));
    if is_endpoint_down {
        ensure!(
            !facts.tried.restart,
            "the workers still do not reach the endpoint; check your load balancer, or follow the \
             runbook \"Lost virtual address\""
        );
        return restart(facts);
    }
    let lost = machines(facts.in_use().filter(|host| host.vm.is_none()));
    Ok(if lost.is_empty() {
        Way::Wait
    } else {
        Way::Replace(lost)
    })
}

/// Returns the way for a cluster whose VMs are started, and whose API servers are silent.
fn revive(facts: &Facts) -> Result<Way> {
    if !facts.hosts.iter().any(Host::may_have_etcd) {
        return restore_newest(facts);
    }
    if !facts.has_quorum() {
        if let Some(host) = facts
            .in_use()
            .find(|host| host.may_have_etcd() && host.is(Status::Unknown))
        {
            bail!(
                "the state of {} is unknown, so it may still have the newest data; bring its host \
                 back, or give it up with --repair or --snapshot",
                host.name()
            );
        }
        ensure!(
            facts.in_use().any(Host::may_have_etcd),
            "only VMs that are retained, assumed off or being deleted remain, and they may have \
             newer data than any snapshot. {}",
            last_resort(facts)
        );
        ensure_route(facts)?;
        let are_all_known = facts.in_use().all(|host| host.machine.is_some());
        if are_all_known && lacks_majority(facts) {
            return repair(facts);
        }
    }
    if !facts.tried.restart {
        return restart(facts);
    }
    restore_current(facts)
}

fn restart(facts: &Facts) -> Result<Way> {
    let runs = |host: &&Host| host.is_control_plane() && host.is(Status::Running);
    let hosts: Vec<_> = facts.in_use().filter(runs).collect();
    ensure!(
        !hosts.is_empty(),
        "no running VM is known to be of the control plane, but one without a Machine may have \
         the newest data; {RUNBOOK}"
    );
    for host in &hosts {
        ensure!(
            host.expiry.is_some_and(|end| end > facts.now),
            "{} is not restarted, because its certificates are not known to be valid; {RUNBOOK}",
            host.name()
        );
    }
    Ok(Way::Restart {
        urns: urns(hosts),
        current: newest_member(facts),
    })
}

/// Returns whether half of the control plane Machines or more have no running VM.
fn lacks_majority(facts: &Facts) -> bool {
    let members = || {
        facts
            .hosts
            .iter()
            .filter(|host| host.machine.is_some() && host.is_control_plane())
    };
    let down = members().filter(|host| !host.is(Status::Running)).count();
    down > 0 && down * 2 >= members().count()
}

/// Returns whether the started VMs can form a quorum, as far as the objects show.
pub fn expects_quorum(facts: &Facts) -> bool {
    let members = || facts.in_use().filter(|host| host.is_control_plane());
    let lost = members().filter(|host| !host.is(Status::Running) && !host.is(Status::Stopped));
    lost.count() * 2 < members().count()
}

fn repair(facts: &Facts) -> Result<Way> {
    ensure!(
        facts.server == Server::Silent && !facts.has_quorum(),
        "etcd has a quorum; leave --repair out"
    );
    backups(facts)?;
    if let Some(host) = facts
        .in_use()
        .find(|host| host.machine.is_none() && host.is_control_plane())
    {
        bail!(
            "{} is newer than the stored objects, so a repair would remove it; leave --repair out",
            host.name()
        );
    }
    ensure!(
        lacks_majority(facts),
        "most control plane VMs run; leave --repair out"
    );
    let survivors: Vec<_> = facts
        .in_use()
        .filter(|host| host.is_control_plane() && host.is(Status::Running))
        .collect();
    ensure!(
        !survivors.is_empty(),
        "a repair needs a running control plane VM; leave --repair out"
    );
    ensure!(
        !survivors.iter().any(|host| facts.is_expired(host)),
        "a repair needs valid certificates; leave --repair out"
    );
    let is_lost =
        |host: &&Host| host.vm.is_none() || host.is_control_plane() && !host.is(Status::Running);
    Ok(Way::FromOutside(Rescue {
        current: newest_member(facts),
        lost: machines(facts.hosts.iter().filter(is_lost)),
        ..Rescue::default()
    }))
}

/// Returns the address of the voter with the newest data. All members are of one cluster.
fn newest_member(facts: &Facts) -> Option<IpAddr> {
    let voters = facts.members().filter(|(_, member)| !member.is_learner);
    let (host, _) = voters.max_by_key(|(_, member)| (member.has_quorum, member.revision))?;
    host.address
}

/// Returns whether no VM can have writes that the newest member lacks.
fn has_all_data(facts: &Facts) -> bool {
    let mut holders = facts.in_use().filter(|host| host.may_have_etcd());
    newest_member(facts).is_some()
        && (facts.has_quorum() || holders.all(|host| host.member().is_some()))
}

/// After a restart, a member with expired certificates would find no other member, and give no data.
fn restore_expired(facts: &Facts) -> Result<Way> {
    ensure!(
        has_all_data(facts),
        "the certificates of the control plane have expired, and etcd does not give its data. The \
         runbook \"Expired certificates\" loses nothing, but needs a login on the machines. {}",
        last_resort(facts)
    );
    restore_current(facts)
}

fn restore_current(facts: &Facts) -> Result<Way> {
    ensure!(
        has_all_data(facts),
        "the VMs may still have the newest data, but etcd does not give it to this computer at \
         port 2379; {RUNBOOK}. {}",
        last_resort(facts)
    );
    backups(facts)?;
    Ok(Way::FromOutside(Rescue {
        restores_current: true,
        ..restore(facts)?
    }))
}

/// No VM is left that could have data.
fn restore_newest(facts: &Facts) -> Result<Way> {
    let backups = backups(facts)?;
    if let Some(problem) = &backups.unreadable {
        bail!(
            "the store has newer files that cannot be read: {problem}. Copy the current backup.key \
             to private/. {}",
            last_resort(facts)
        );
    }
    if let Some(defect) = backups.snapshots.first().and_then(Snapshot::known_defect) {
        bail!(
            "the newest snapshot cannot be restored whole, because {}. {}",
            defect.description(),
            last_resort(facts)
        );
    }
    restore_snapshot(facts, "latest")
}

fn restore_snapshot(facts: &Facts, name: &str) -> Result<Way> {
    let backups = backups(facts)?;
    let of_earlier = backups
        .earlier
        .iter()
        .find(|snapshot| snapshot.name == name);
    ensure!(
        of_earlier.is_none() || facts.hosts.iter().all(|host| host.vm.is_none()),
        "the snapshot {name} is of an earlier cluster with this name, which cannot return beside \
         the present one; if you do not need that, delete it with `down`"
    );
    let mut whole = backups
        .snapshots
        .iter()
        .filter(|snapshot| snapshot.is_whole());
    let found = of_earlier.or(whole.find(|snapshot| name == "latest" || name == snapshot.name));
    let snapshot = found.context("the store has no such snapshot that can be restored whole")?;
    Ok(Way::FromOutside(Rescue {
        snapshot: Some(NamedTime {
            name: snapshot.name.clone(),
            time: snapshot.time.0,
        }),
        ..restore(facts)?
    }))
}

/// Returns what all restores have in common, if this computer could complete one.
fn restore(facts: &Facts) -> Result<Rescue> {
    ensure!(facts.server != Server::Unreachable, unreachable());
    ensure_route(facts)?;
    let is_answering = facts.server != Server::Silent;
    ensure!(
        !is_answering || facts.endpoint_error.is_none(),
        "a restore needs a route from this computer to the endpoint of the cluster"
    );
    let is_filtered =
        |host: &Host| host.is_control_plane() && host.answers() && host.ports.etcd == Port::Silent;
    let current = newest_member(facts);
    ensure!(
        current.is_some() || !is_answering && !facts.in_use().any(is_filtered),
        "a restore needs etcd at the addresses of the control plane machines; open their ports 2379, \
         2380 and 10250 to this computer"
    );
    // Only a cluster that accepts writes, and whose webhooks run, can be paused.
    let has_alarm = facts.members().any(|(_, member)| !member.alarms.is_empty());
    let is_rollback = facts.server == Server::Working && !has_alarm;
    let running = || facts.hosts.iter().filter(|host| host.is(Status::Running));
    let is_unknown = |host: &&Host| host.machine.is_none() && !host.is_set_aside;
    // A stop would end the last connections of members with expired certificates.
    let may_stop = !is_rollback && !running().any(|host| facts.is_expired(host));
    let is_stopped = |host: &&Host| may_stop && (host.is_control_plane() || is_unknown(host));
    Ok(Rescue {
        is_rollback,
        current: current.filter(|_| !is_rollback),
        lost: machines(facts.hosts.iter().filter(|host| host.vm.is_none())),
        stop: urns(running().filter(is_stopped)),
        delete: urns(running().filter(is_unknown)),
        ..Rescue::default()
    })
}

/// Fails if VMs run and none answers, which says more about the network than about them.
fn ensure_route(facts: &Facts) -> Result<()> {
    let is_reached = |host: &Host| host.answers() || host.ports.kubelet == Port::Closed;
    ensure!(
        !facts.in_use().any(|host| host.is(Status::Running)) || facts.hosts.iter().any(is_reached),
        "VMs run, but no machine answers, so the cluster may be intact; check the route and the \
         firewall from this computer to the machines"
    );
    Ok(())
}

fn unreachable() -> anyhow::Error {
    anyhow!(
        "an API server writes to etcd, so the cluster works; correct the errors above, such as the \
         route, a proxy or a firewall for port 6443"
    )
}

/// Names the snapshot that remains if the data is given up.
fn last_resort(facts: &Facts) -> String {
    let mut snapshots = facts.backups.iter().flat_map(|backups| &backups.snapshots);
    match snapshots.find(|snapshot| snapshot.is_whole()) {
        Some(Snapshot { name, time, .. }) => format!(
            "The last resort is --snapshot {name}, which loses all writes after {}",
            time.0
        ),
        None => "There is no snapshot to fall back on".to_owned(),
    }
}

fn backups(facts: &Facts) -> Result<&Backups> {
    let backups = facts.backups.as_ref();
    backups.map_err(|problem| anyhow!("a repair or a restore needs the backups: {problem}"))
}

fn machines<'a>(hosts: impl Iterator<Item = &'a Host>) -> Vec<String> {
    let machines = hosts.flat_map(|host| &host.machine);
    machines.map(|machine| machine.name.clone()).collect()
}
