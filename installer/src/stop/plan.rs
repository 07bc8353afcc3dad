//! The order of a stop, and what the user reads before the confirmation.

use jiff::{SignedDuration, Timestamp};

use crate::{
    host::Host,
    managed::{Managed, Pause, Site},
    vms::Status,
};

const fn days(number: i64) -> SignedDuration {
    SignedDuration::from_hours(24 * number)
}

/// The life of the client certificate of a kubelet.
const KUBELET_LIFE: SignedDuration = days(365);
/// A kubelet renews it when a tenth of that is left, at the latest.
const KUBELET_RESERVE: SignedDuration = days(36);
/// The control plane provider renews the kubeconfig half a year before its end.
const KUBECONFIG_RESERVE: SignedDuration = days(180);

/// Returns the groups of VMs that are shut down together, in their order.
pub fn waves(clusters: &[Managed]) -> [Vec<&Host>; 4] {
    [(false, false), (false, true), (true, false), (true, true)].map(|(is_own, may_have_etcd)| {
        let of_wave = clusters.iter().filter(|managed| managed.is_own == is_own);
        let hosts = of_wave.flat_map(|managed| &managed.hosts);
        hosts
            .filter(|host| host.vm.is_some() && host.may_have_etcd() == may_have_etcd)
            .collect()
    })
}

/// Returns why no snapshot of a cluster is taken.
pub fn reason_for_no_snapshot(managed: &Managed) -> Option<&'static str> {
    let runs = |host: &Host| host.is_control_plane() && host.is(Status::Running);
    match managed.pause {
        Pause::ByStop | Pause::Other => Some("it is paused"),
        Pause::None if !managed.has_backup => Some("it has no EtcdBackup"),
        Pause::None if !managed.hosts.iter().any(runs) => Some("its control plane is off"),
        Pause::None => None,
    }
}

/// Returns until when all certificates of a cluster last at least. `joined` has the creation times
/// of its Nodes, if they could be read.
pub fn certificates_last_until(
    managed: &Managed,
    joined: Option<&[Timestamp]>,
    now: Timestamp,
) -> Timestamp {
    let oldest = joined.and_then(|times| times.iter().min());
    let of_kubelets = oldest
        .map_or(now, |&time| time + KUBELET_LIFE)
        .max(now + KUBELET_RESERVE);
    let in_use = managed.hosts.iter().filter(|host| host.is_in_use());
    in_use
        .filter_map(|host| host.expiry)
        .fold(of_kubelets.min(now + KUBECONFIG_RESERVE), Timestamp::min)
}

pub fn preview(site: &Site, deadlines: &[Timestamp], takes_snapshots: bool) -> String {
    let mut lines =
        vec!["Pause these clusters, and shut their VMs down, the workers first:".to_owned()];
    let mut add = |label: &str, text: String| lines.push(format!("  {label:<14}{text}"));
    for managed in &site.clusters {
        let key = managed.key();
        let running: Vec<_> = managed
            .hosts
            .iter()
            .filter(|host| host.is(Status::Running))
            .collect();
        let names: Vec<_> = running.iter().map(|host| host.vm_name()).collect();
        if names.is_empty() {
            add("STOPPED", format!("{key} has no running VM"));
        } else {
            add("SHUT DOWN", format!("{key}: {}", names.join(", ")));
        }
        let skipped = (!takes_snapshots).then_some("of --skip-snapshots");
        if let Some(reason) = reason_for_no_snapshot(managed).or(skipped) {
            add("NO SNAPSHOT", format!("{key}, because {reason}"));
        }
        for host in running {
            let name = host.vm_name();
            if host.vm.as_ref().is_some_and(|vm| !vm.are_tools_running) {
                add(
                    "SWITCHED OFF",
                    format!("{name}, as in a power cut, because its guest tools do not run"),
                );
            }
            if let Some(reason) = host.reason_to_stay_off() {
                add(
                    "STAYS OFF",
                    format!("{name} after `start`, because {reason}"),
                );
            }
        }
        for host in managed.hosts.iter().filter(|host| host.is(Status::Unknown)) {
            add(
                "UNKNOWN",
                format!("{} is changing, or its host has failed", host.vm_name()),
            );
        }
    }
    for key in &site.elsewhere {
        add(
            "UNMANAGED",
            format!("{key} has no VM at this site, and is not stopped"),
        );
    }
    for key in &site.without_objects {
        add(
            "NOT STOPPED",
            format!("the VMs of {key}, which has no Cluster"),
        );
    }
    let deadlines = deadlines.iter().zip(&site.clusters);
    if let Some((deadline, managed)) = deadlines.min_by_key(|(deadline, _)| **deadline) {
        lines.push(format!(
            "Start them again before {}. From that day on, a certificate of {} can have expired.",
            deadline.strftime("%F"),
            managed.key()
        ));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        host::urns,
        managed::tests::{cluster, host},
    };

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn clusters() -> Vec<Managed> {
        let of = |name: &str| {
            let hosts = ["cp", "worker"].map(|role| host(&format!("{name}-{role}"), "running"));
            cluster(name, hosts.into())
        };
        vec![of("shop"), of("prod")]
    }

    #[test]
    fn workers_come_before_their_control_plane_and_the_management_cluster_last() {
        assert_eq!(
            waves(&clusters()).map(urns),
            [["shop-worker"], ["shop-cp"], ["prod-worker"], ["prod-cp"]]
        );
    }

    #[test]
    fn the_deadline_is_the_first_certificate_that_can_end() {
        let mut shop = cluster("shop", vec![host("cp", "running")]);
        let left = |shop: &Managed, age: Option<i64>| {
            let joined = age.map(|age| [NOW, NOW - days(age)]);
            let end = certificates_last_until(shop, joined.as_ref().map(|times| &times[..]), NOW);
            end.duration_since(NOW).as_hours() / 24
        };
        assert_eq!(
            [Some(1), Some(250), Some(700), None].map(|age| left(&shop, age)),
            [180, 115, 36, 36]
        );
        shop.hosts[0].expiry = Some(NOW + days(20));
        assert_eq!(left(&shop, Some(1)), 20);
    }

    #[test]
    fn the_preview_names_what_is_not_safe() {
        let mut clusters = clusters();
        clusters[0].has_backup = false;
        clusters[0].hosts[1].vm.as_mut().unwrap().are_tools_running = false;
        let site = Site {
            clusters,
            elsewhere: vec!["far/away".to_owned()],
            without_objects: Vec::new(),
        };
        let text = preview(&site, &[NOW + days(40), NOW + days(31)], true);
        for expected in [
            "NO SNAPSHOT   default/shop, because it has no EtcdBackup",
            "SWITCHED OFF  shop-worker,",
            "UNMANAGED     far/away",
            "before 1970-02-01. From that day on, a certificate of default/prod",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
