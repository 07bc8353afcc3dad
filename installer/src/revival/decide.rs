//! Which VMs are started, and when a cluster is back.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::{
    host::Host,
    managed::{Managed, Pause},
    nodes::Health,
    vms::Status,
};

/// Returns the VMs that are started.
pub fn started(managed: &Managed, now: Timestamp) -> impl Iterator<Item = &Host> {
    expected(managed, now).filter(|host| host.is(Status::Stopped))
}

/// Returns whether a cluster has VMs to start, or a pause to end.
pub fn needs_start(managed: &Managed, now: Timestamp) -> bool {
    managed.pause == Pause::ByStop || started(managed, now).next().is_some()
}

/// Returns the VMs whose Nodes must return.
fn expected(managed: &Managed, now: Timestamp) -> impl Iterator<Item = &Host> {
    let is_expired = has_expired(managed, now);
    let hosts = managed.hosts.iter().filter(move |_| !is_expired);
    hosts.filter(|host| host.vm.is_some() && host.reason_to_stay_off().is_none())
}

/// The owner must first choose between the runbook and a snapshot.
fn has_expired(managed: &Managed, now: Timestamp) -> bool {
    let mut hosts = managed.hosts.iter().filter(|host| host.is_in_use());
    hosts.any(|host| host.is(Status::Stopped) && host.is_expired(now))
}

/// Without any control plane VM, waiting is of no use.
pub fn can_return(managed: &Managed, now: Timestamp) -> bool {
    expected(managed, now).any(Host::is_control_plane)
}

/// Returns what the user reads before any VM is started.
pub fn listed(clusters: &[Managed], now: Timestamp) -> String {
    let mut lines = Vec::new();
    for managed in clusters {
        let names: Vec<_> = started(managed, now).map(Host::vm_name).collect();
        if !names.is_empty() {
            lines.push(format!(
                "  STARTED   {}: {}",
                managed.key(),
                names.join(", ")
            ));
        }
        for host in managed.hosts.iter().filter(|host| host.is(Status::Stopped)) {
            let reason = host.reason_to_stay_off();
            lines.extend(
                reason.map(|reason| format!("  LEFT OFF  {}, because {reason}", host.vm_name())),
            );
        }
        if managed.pause == Pause::ByStop {
            lines.push(format!(
                "  RESUMED   {}, when its Nodes are ready",
                managed.key()
            ));
        }
    }
    lines.join("\n")
}

/// Describes what no start of a VM brings back.
pub fn missing(managed: &Managed, now: Timestamp) -> Vec<String> {
    let key = managed.key();
    if has_expired(managed, now) {
        return vec![format!(
            "{key} is not started, because certificates of its control plane have expired; follow the runbook \"Expired certificates\""
        )];
    }
    let unlisted = managed
        .hosts
        .iter()
        .filter(|host| host.is_in_use() && host.vm.is_none());
    let mut lines: Vec<_> = unlisted
        .map(|host| {
            format!(
                "{key}: the site does not list {}; ask `kubectl basalt why`",
                host.name()
            )
        })
        .collect();
    if !can_return(managed, now) {
        lines.push(not_returned(
            managed,
            "it has no control plane VM that can be started",
        ));
    }
    lines
}

/// Returns why a cluster is not back yet, from its Nodes by provider ID.
pub fn delay(
    managed: &Managed,
    nodes: Result<BTreeMap<String, Health>, String>,
    now: Timestamp,
) -> Option<String> {
    let nodes = match nodes {
        Ok(nodes) => nodes,
        Err(error) => return Some(format!("this computer cannot read its Nodes: {error}")),
    };
    // A machine that has never joined has no Node to wait for.
    let is_late = |host: &&Host| {
        let node = host
            .machine
            .as_ref()
            .and_then(|machine| nodes.get(&machine.provider_id));
        node.is_some_and(|node| !node.is_ready || !node.has_heartbeat)
    };
    let late: Vec<_> = expected(managed, now)
        .filter(is_late)
        .map(Host::vm_name)
        .collect();
    (!late.is_empty()).then(|| format!("not ready: {}", late.join(", ")))
}

pub fn not_returned(managed: &Managed, cause: &str) -> String {
    let key = managed.key();
    if managed.pause != Pause::ByStop {
        return format!("{key}: {cause}");
    }
    format!(
        "{key}: {cause}. It stays paused, so nothing replaces its machines or backs it up. Repair that, and run `start` \
         again. Or let health checks replace what is not ready:\n    \
         kubectl patch cluster {} --namespace {} --type merge --patch '{{\"spec\": {{\"paused\": false}}}}'",
        managed.cluster.name, managed.cluster.namespace
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::managed::tests::{cluster, host};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    #[test]
    fn starts_only_the_vms_of_provisioned_machines_that_are_in_use() {
        let mut hosts = ["cp", "worker", "retained", "unknown", "deleted", "clone"]
            .map(|name| host(name, "stopped"));
        hosts[2].is_set_aside = true;
        hosts[3].machine = None;
        hosts[4].machine.as_mut().unwrap().is_terminated = true;
        hosts[5].machine.as_mut().unwrap().provider_id.clear();
        let mut shop = cluster("shop", hosts.into());
        shop.hosts
            .extend([host("runs", "running"), host("on-failed-host", "unknown")]);
        let names: Vec<_> = started(&shop, NOW).map(Host::vm_name).collect();
        assert_eq!(names, ["cp", "worker"]);
        assert_eq!(listed(&[shop], NOW).matches("LEFT OFF").count(), 4);
    }

    #[test]
    fn starts_nothing_of_a_cluster_whose_certificates_have_expired() {
        let mut shop = cluster(
            "shop",
            vec![host("cp", "stopped"), host("worker", "stopped")],
        );
        shop.hosts[0].expiry = Some(NOW);
        assert!(!needs_start(&shop, NOW) && !can_return(&shop, NOW));
        assert!(missing(&shop, NOW)[0].contains("Expired certificates"));
    }

    #[test]
    fn a_condition_from_before_the_power_cut_is_no_return() {
        let mut shop = cluster(
            "shop",
            vec![
                host("cp", "running"),
                host("worker", "running"),
                host("lost", "running"),
            ],
        );
        shop.hosts[2].vm = None;
        let nodes = |is_ready, has_heartbeat| {
            let node = |name: &str, is_ready, has_heartbeat| {
                (
                    name.to_owned(),
                    Health {
                        is_ready,
                        has_heartbeat,
                    },
                )
            };
            Ok([
                node("cp", true, true),
                node("worker", is_ready, has_heartbeat),
                node("lost", false, false),
            ]
            .into())
        };
        for (is_ready, has_heartbeat) in [(true, false), (false, true)] {
            assert_eq!(
                delay(&shop, nodes(is_ready, has_heartbeat), NOW).unwrap(),
                "not ready: worker"
            );
        }
        assert_eq!(delay(&shop, nodes(true, true), NOW), None);
        assert!(delay(&shop, Err("no route".to_owned()), NOW).is_some());
        assert!(missing(&shop, NOW)[0].contains("does not list the VM of Machine lost"));
    }
}
