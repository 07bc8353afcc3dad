//! Records which machine has claimed which entry of a pool.
//!
//! Claims are stored in an annotation of the pool and written with its resource version, so that no
//! entry is assigned twice. Unlike the status, the annotation survives `clusterctl move`. Claims
//! refer to machines by name, because a move changes UIDs.
//!
//! A machine claims its entry before anything is created for it. The pool controller reconciles the
//! claims with the existing machines: it restores lost claims, and deletes the claim of a machine
//! that was deleted without releasing it once its VM does not exist either.
//!
//! If the pool has a release delay, the claim of a deleted machine remains until its entry can be
//! claimed again.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::{
    disks::{self, DiskRecords},
    machine as machine_record,
    machine::MachineRecord,
};
use crate::api::{
    DCSIpHostnamePool, DCSMachine,
    identity::Amounts,
    machine::NetworkConfig,
    pool::{Allocation, AllocationState, PoolEntry},
};

/// Annotation of a pool with its claims, as JSON.
pub const ANNOTATION: &str = dcs_api::pool::CLAIMS_ANNOTATION;

/// Time for which a `DCSMachine` must be missing before its claim is checked. A move or a restore
/// creates pools before machines.
const MISSING: SignedDuration = SignedDuration::from_mins(5);

/// Claims by the IP address of their entry.
pub type IpClaims = BTreeMap<String, IpClaim>;

/// A claim to an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IpClaim {
    /// Name of the `DCSMachine`.
    pub machine: String,
    /// Whether the VM was kept when the machine was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retained: bool,
    /// Size of the retained VM, which counts for the totals of an identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Amounts>,
    /// URN of the machine's last VM.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub vm: String,
    /// Namespace of the machine, once it has a VM. In any other, the claim is a copy and is
    /// ignored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Name of the machine's Cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
    /// Time since which the `DCSMachine` does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_since: Option<Timestamp>,
    /// Time at which the machine released the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released_at: Option<Timestamp>,
}

impl IpClaim {
    /// Creates a claim for a machine.
    pub fn new(machine: &str) -> Self {
        Self {
            machine: machine.to_owned(),
            ..Self::default()
        }
    }

    /// Returns whether the machine has released the entry.
    pub fn is_released(&self) -> bool {
        self.released_at.is_some()
    }

    /// Returns whether a machine holds the entry.
    pub fn is_held_by(&self, machine: &str) -> bool {
        self.machine == machine && !self.retained && !self.is_released()
    }

    /// Returns the item of a request that releases this claim to an entry.
    pub fn release_request<'a>(&'a self, ip: &'a str) -> &'a str {
        if self.vm.is_empty() { ip } else { &self.vm }
    }

    /// Updates the claim with the state of its machine.
    fn update(&mut self, user: &ClaimingMachine<'_>) {
        self.missing_since = None;
        let vm = user.machine.spec.vm_urn.as_deref().unwrap_or_default();
        if self.retained {
            // The claim is active again if the machine was recreated for the retained VM.
            self.retained = user.is_deleting() || vm.is_empty() || self.vm != vm;
        } else if !vm.is_empty() {
            vm.clone_into(&mut self.vm);
            self.namespace = user.machine.namespace().unwrap_or_default();
            if let Some(cluster) = user.cluster {
                cluster.clone_into(&mut self.cluster);
            }
        }
    }
}

/// A machine that refers to a pool.
#[derive(Clone, Copy)]
pub struct ClaimingMachine<'a> {
    /// The `DCSMachine`.
    pub machine: &'a DCSMachine,
    /// Name of the machine's Cluster, if known.
    pub cluster: Option<&'a str>,
}

impl ClaimingMachine<'_> {
    fn is_deleting(&self) -> bool {
        self.machine.metadata.deletion_timestamp.is_some()
    }
}

/// Returns the network configuration of a machine: from its record, otherwise from its status,
/// where other implementations of this API store it.
pub fn recorded_network(
    machine: &DCSMachine,
    record: Option<&MachineRecord>,
) -> Option<NetworkConfig> {
    if let Some(network) = record.and_then(|record| record.network.clone()) {
        return Some(network);
    }
    // A record without an entry means that the machine has released it, unless its VM still exists.
    let is_recorded = record.is_some()
        && machine
            .annotations()
            .contains_key(machine_record::ANNOTATION);
    let is_released = is_recorded && machine.spec.vm_urn.is_none();
    let published = machine
        .status
        .as_ref()
        .and_then(|status| status.network_config.clone());
    published.filter(|network| !is_released && network.ip.is_some())
}

/// IP addresses that the machines of a pool use according to their own records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedAddresses {
    /// IP addresses in use.
    pub addresses: BTreeSet<String>,
    /// Name of a machine whose VM has an unknown IP address.
    pub unknown: Option<String>,
}

/// Collects the IP addresses that `machines` use.
pub fn collect_recorded<'a>(
    machines: impl IntoIterator<Item = &'a DCSMachine>,
) -> RecordedAddresses {
    let mut recorded = RecordedAddresses::default();
    for machine in machines {
        let record = MachineRecord::from_machine(machine).ok();
        match recorded_network(machine, record.as_ref()).and_then(|network| network.ip) {
            Some(ip) => drop(recorded.addresses.insert(ip)),
            None if machine.spec.vm_urn.is_some()
                && record.is_none_or(|record| record.missing_since.is_none()) =>
            {
                recorded.unknown.get_or_insert_with(|| machine.name_any());
            }
            None => {}
        }
    }
    recorded
}

/// Returns the claims of a pool, updated for the machines that refer to it.
pub fn reconcile(
    pool: &DCSIpHostnamePool,
    users: &[ClaimingMachine<'_>],
    now: Timestamp,
) -> IpClaims {
    let mut claims = from_pool(pool);
    claims.retain(|ip, claim| {
        !claim.is_released() || release_time(pool, ip, claim).is_some_and(|release| release > now)
    });
    let by_name: BTreeMap<_, _> = users
        .iter()
        .map(|user| (user.machine.name_any(), user))
        .collect();
    for claim in claims.values_mut().filter(|claim| !claim.is_released()) {
        match by_name.get(&claim.machine) {
            Some(user) => claim.update(user),
            None if claim.retained => {}
            None => claim.missing_since = claim.missing_since.or(Some(now)),
        }
    }
    // A machine that is being deleted has released its entry or is about to do so.
    for user in users.iter().filter(|user| !user.is_deleting()) {
        let record = MachineRecord::from_machine(user.machine).ok();
        let Some(ip) =
            recorded_network(user.machine, record.as_ref()).and_then(|network| network.ip)
        else {
            continue;
        };
        let is_claimed = claims.get(&ip).is_some_and(|claim| !claim.is_released());
        if !is_claimed && pool.spec.pool.iter().any(|entry| entry.ip() == ip) {
            let mut claim = IpClaim::new(&user.machine.name_any());
            claim.update(user);
            claims.insert(ip, claim);
        }
    }
    claims
}

/// Releases an entry. Its claim remains for the release delay of the pool if a VM has used the
/// address.
pub fn release(pool: &DCSIpHostnamePool, claims: &mut IpClaims, ip: &str, now: Timestamp) {
    let Some(claim) = claims.remove(ip).filter(|claim| !claim.vm.is_empty()) else {
        return;
    };
    let released_at = Timestamp::from_second(now.as_second()).ok();
    let released = IpClaim {
        released_at,
        ..IpClaim::new(&claim.machine)
    };
    if release_time(pool, ip, &released).is_some_and(|release| release > now) {
        claims.insert(ip.to_owned(), released);
    }
}

/// Returns the time at which a released entry can be claimed again; `None` if there is no delay. A
/// replacement must get persistent disks at once, and a pool that is being deleted must not wait.
fn release_time(pool: &DCSIpHostnamePool, ip: &str, claim: &IpClaim) -> Option<Timestamp> {
    if pool.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let released_at = claim.released_at?;
    let entry = pool
        .spec
        .pool
        .iter()
        .find(|entry| entry.ip() == ip && entry.persistent_disk.is_empty());
    let delay = entry.and(pool.spec.release_delay_seconds)?;
    Some(
        released_at
            .checked_add(SignedDuration::from_secs(delay))
            .unwrap_or(Timestamp::MAX),
    )
}

/// Returns the earliest time at which a released entry can be claimed again.
pub fn next_release(pool: &DCSIpHostnamePool) -> Option<Timestamp> {
    from_pool(pool)
        .iter()
        .filter_map(|(ip, claim)| release_time(pool, ip, claim))
        .min()
}

/// Returns the claims whose machines have been missing for five minutes, and the time until this
/// applies to the next claim.
pub fn find_abandoned(
    claims: &IpClaims,
    now: Timestamp,
) -> (Vec<(&String, &IpClaim)>, Option<SignedDuration>) {
    let mut next: Option<SignedDuration> = None;
    let mut abandoned = Vec::new();
    for (ip, claim) in claims {
        if claim.retained {
            continue;
        }
        let Some(since) = claim.missing_since else {
            continue;
        };
        let left = MISSING.saturating_sub(now.duration_since(since));
        if left.is_positive() {
            next = Some(next.map_or(left, |next| next.min(left)));
        } else {
            abandoned.push((ip, claim));
        }
    }
    (abandoned, next)
}

/// Returns the claims that a pool records. An annotation that cannot be parsed counts as empty; the
/// records of the machines still protect their entries.
pub fn from_pool(pool: &DCSIpHostnamePool) -> IpClaims {
    let json = pool.annotations().get(ANNOTATION);
    let mut claims: IpClaims = json
        .and_then(|json| serde_json::from_str(json).ok())
        .unwrap_or_default();
    claims.retain(|_, claim| {
        claim.namespace.is_empty() || pool.metadata.namespace.as_ref() == Some(&claim.namespace)
    });
    claims
}

/// Returns the name and value of the annotation for these claims.
pub fn to_annotation(claims: &IpClaims) -> (String, String) {
    (
        ANNOTATION.to_owned(),
        serde_json::to_string(claims).unwrap_or_default(),
    )
}

/// Result of choosing an entry for a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryChoice {
    /// The machine has already claimed this entry.
    Held(PoolEntry),
    /// The machine can claim this entry.
    Free(PoolEntry),
    /// No entry is free.
    Exhausted,
}

/// Chooses an entry for a machine of the `DCSCluster` with the name `cluster`.
///
/// `recorded` protects entries of other machines whose claims were lost. An entry is not free while
/// its disks are attached to a VM or being deleted, or belong to another cluster. Entries whose
/// disks may have data are preferred, the most recently released first, so that a replacement gets
/// the data of its predecessor.
pub fn choose_entry(
    pool: &DCSIpHostnamePool,
    machine: &str,
    cluster: &str,
    recorded: &RecordedAddresses,
) -> EntryChoice {
    let claims = from_pool(pool);
    let held_by = |entry: &PoolEntry| claims.get(entry.ip());
    let own = |entry: &&PoolEntry| held_by(entry).is_some_and(|claim| claim.is_held_by(machine));
    if let Some(entry) = pool.spec.pool.iter().find(own) {
        return EntryChoice::Held(entry.clone());
    }
    let Ok(disks) = disks::from_pool(pool) else {
        return EntryChoice::Exhausted;
    };
    let is_usable = |disk: &disks::DiskRecord| {
        disk.vm.is_none() && !disk.ending && !disk.is_of_other_than(cluster)
    };
    let free = |entry: &&PoolEntry| {
        !entry.ip().is_empty()
            && held_by(entry).is_none()
            && !recorded.addresses.contains(entry.ip())
            && disk_records_of(&disks, entry).all(is_usable)
    };
    let may_have_data = |disk: &&disks::DiskRecord| disk.used || disk.taken_over;
    let data_released_at = |entry: &PoolEntry| {
        disk_records_of(&disks, entry)
            .filter(may_have_data)
            .map(|disk| disk.freed)
            .max()
    };
    let free = pool.spec.pool.iter().filter(free);
    // `max_by_key` returns the last of equal elements. Reverse the order to get the first entry of
    // the pool.
    let chosen = free.rev().max_by_key(|entry| data_released_at(entry));
    chosen.map_or(EntryChoice::Exhausted, |entry| {
        EntryChoice::Free(entry.clone())
    })
}

fn disk_records_of<'a>(
    disks: &'a DiskRecords,
    entry: &'a PoolEntry,
) -> impl Iterator<Item = &'a disks::DiskRecord> {
    disks
        .iter()
        .filter(|(key, _)| key.ip == entry.ip())
        .map(|(_, record)| record)
}

/// Returns the claims without the entries that the user released: retained ones, and those that
/// wait for the release delay.
pub fn without_released(claims: &IpClaims, released: &BTreeSet<String>) -> IpClaims {
    let is_requested =
        |ip: &str, claim: &IpClaim| released.contains(ip) || released.contains(&claim.vm);
    let mut claims = claims.clone();
    claims.retain(|ip, claim| claim.is_held_by(&claim.machine) || !is_requested(ip, claim));
    claims
}

fn unclaimed_entries(pool: &DCSIpHostnamePool) -> impl Iterator<Item = &PoolEntry> {
    let claims = from_pool(pool);
    let entries = pool.spec.pool.iter();
    entries.filter(move |entry| !claims.contains_key(entry.ip()))
}

/// Returns the number of unclaimed entries that have the volumes of another `DCSCluster` than
/// `cluster`.
pub fn reserved_for_others(pool: &DCSIpHostnamePool, cluster: &str) -> usize {
    let disks = disks::from_pool(pool).unwrap_or_default();
    let is_reserved = |entry: &&PoolEntry| {
        disk_records_of(&disks, entry).any(|disk| disk.is_of_other_than(cluster))
    };
    unclaimed_entries(pool).filter(is_reserved).count()
}

/// Returns the address of an unclaimed entry whose disk is still attached, and the URN of that VM.
pub fn held_by_unclaimed_vm(pool: &DCSIpHostnamePool) -> Option<(&str, String)> {
    let disks = disks::from_pool(pool).ok()?;
    unclaimed_entries(pool).find_map(|entry| {
        let vm = disk_records_of(&disks, entry).find_map(|disk| disk.vm.clone())?;
        Some((entry.ip(), vm))
    })
}

/// Returns the allocations for the pool's status.
pub fn allocation_statuses(pool: &DCSIpHostnamePool) -> Vec<Allocation> {
    let claims = from_pool(pool);
    let allocation = |entry: &PoolEntry| {
        let claim = claims.get(entry.ip());
        Allocation {
            ip: entry.ip().to_owned(),
            machine_name: claim.map(|claim| claim.machine.clone()),
            release_time: claim
                .and_then(|claim| release_time(pool, entry.ip(), claim))
                .map(Time),
            state: match claim {
                None => AllocationState::Free,
                Some(claim) if claim.is_held_by(&claim.machine) => AllocationState::Claimed,
                // Older providers cannot read objects with other states.
                Some(_) => AllocationState::Retained,
            },
        }
    };
    pool.spec.pool.iter().map(allocation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::DCSIpHostnamePoolSpec;

    fn pool(ips: &[&str], claims: &[(&str, &str, bool)]) -> DCSIpHostnamePool {
        let entry = |ip: &&str| PoolEntry {
            ip: Some((*ip).to_owned()),
            ..PoolEntry::default()
        };
        let mut pool = DCSIpHostnamePool::new(
            "p",
            DCSIpHostnamePoolSpec {
                pool: ips.iter().map(entry).collect(),
                ..DCSIpHostnamePoolSpec::default()
            },
        );
        let claims: IpClaims = claims
            .iter()
            .map(|(ip, machine, retained)| {
                (
                    (*ip).to_owned(),
                    IpClaim {
                        retained: *retained,
                        ..IpClaim::new(machine)
                    },
                )
            })
            .collect();
        pool.metadata.annotations = Some([to_annotation(&claims)].into());
        pool
    }

    fn ip(choice: &EntryChoice) -> Option<(&'static str, String)> {
        match choice {
            EntryChoice::Held(entry) => Some(("held", entry.ip().to_owned())),
            EntryChoice::Free(entry) => Some(("free", entry.ip().to_owned())),
            EntryChoice::Exhausted => None,
        }
    }

    #[test]
    fn chooses_claimed_entry_or_first_free_one() {
        let all = ["a", "b", "c"];
        let none = RecordedAddresses::default();
        let recorded = RecordedAddresses {
            addresses: BTreeSet::from(["b".to_owned()]),
            unknown: None,
        };
        for (claims, recorded, expected) in [
            (&[][..], &none, Some(("free", "a"))),
            (&[("a", "other", false)][..], &none, Some(("free", "b"))),
            (&[("a", "other", false)][..], &recorded, Some(("free", "c"))),
            (
                &[("a", "other", false), ("c", "me", false)][..],
                &none,
                Some(("held", "c")),
            ),
            // A retained VM keeps its IP address. A new machine with the same name has another VM.
            (&[("a", "me", true)][..], &none, Some(("free", "b"))),
            (
                &[("a", "x", false), ("b", "y", true), ("c", "z", false)][..],
                &none,
                None,
            ),
        ] {
            let chosen = ip(&choose_entry(&pool(&all, claims), "me", "c", recorded));
            assert_eq!(
                chosen.as_ref().map(|(how, ip)| (*how, ip.as_str())),
                expected,
                "{claims:?}"
            );
        }
    }

    fn with_disks(
        mut pool: DCSIpHostnamePool,
        disks: &[(&str, disks::DiskRecord)],
    ) -> DCSIpHostnamePool {
        let disks = disks
            .iter()
            .map(|(ip, disk)| (disks::DiskKey::new(ip, 0), disk.clone()))
            .collect();
        let text = disks::to_annotation(&disks).unwrap();
        pool.metadata
            .annotations
            .get_or_insert_default()
            .insert(disks::ANNOTATION.to_owned(), text);
        pool
    }

    #[test]
    fn prefers_entry_with_most_recently_freed_disks() {
        let none = RecordedAddresses::default();
        let freed = |second: i64| disks::DiskRecord {
            volume: Some("urn:v".into()),
            used: true,
            freed: Timestamp::from_second(second).ok(),
            ..disks::DiskRecord::default()
        };
        let in_a_vm = disks::DiskRecord {
            vm: Some("urn:vm".into()),
            ..freed(9)
        };
        let deleting = disks::DiskRecord {
            ending: true,
            ..freed(9)
        };
        let of_other = disks::DiskRecord {
            cluster: "other".into(),
            ..freed(9)
        };
        let blank = disks::DiskRecord {
            used: false,
            ..freed(9)
        };
        let taken_over = disks::DiskRecord {
            taken_over: true,
            ..blank.clone()
        };
        for (disks, expected) in [
            (&[("b", freed(1)), ("c", freed(2))][..], Some(("free", "c"))),
            (&[("b", freed(1)), ("c", in_a_vm)][..], Some(("free", "b"))),
            (
                &[("b", freed(1)), ("c", deleting.clone())][..],
                Some(("free", "b")),
            ),
            (
                &[("a", of_other.clone()), ("c", of_other)][..],
                Some(("free", "b")),
            ),
            (&[("c", blank)][..], Some(("free", "a"))),
            (&[("c", taken_over)][..], Some(("free", "c"))),
            (
                &[
                    ("a", deleting.clone()),
                    ("b", deleting.clone()),
                    ("c", deleting),
                ][..],
                None,
            ),
        ] {
            let pool = with_disks(pool(&["a", "b", "c"], &[]), disks);
            let chosen = ip(&choose_entry(&pool, "me", "c", &none));
            assert_eq!(
                chosen.as_ref().map(|(how, ip)| (*how, ip.as_str())),
                expected,
                "{disks:?}"
            );
        }
    }

    #[test]
    fn releases_only_retained_entries_on_request() {
        let pool = pool(&["a", "b"], &[("a", "x", true), ("b", "y", false)]);
        let left = without_released(&from_pool(&pool), &["a".into(), "b".into()].into());
        assert_eq!(left.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn protects_recorded_addresses_when_claims_are_unreadable() {
        let mut pool = pool(&["a", "b"], &[]);
        pool.metadata.annotations = Some([(ANNOTATION.to_owned(), "{".to_owned())].into());
        let recorded = RecordedAddresses {
            addresses: BTreeSet::from(["a".to_owned()]),
            unknown: None,
        };
        assert_eq!(
            ip(&choose_entry(&pool, "me", "c", &recorded)),
            Some(("free", "b".to_owned()))
        );
    }

    const URN: &str = "urn:sites:S:vms:i-1";

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    /// Returns a machine with a VM. `record` is its annotation, `published` the IP address in its
    /// status.
    fn machine(name: &str, record: Option<&str>, published: Option<&str>) -> DCSMachine {
        let mut machine: DCSMachine = serde_json::from_value(serde_json::json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSMachine",
            "metadata": {"name": name},
            "spec": {
                "vmTemplateName": "t",
                "ipHostPoolRef": {"name": "p"},
                "vmUrn": URN,
                "providerID": "dcs://m",
            },
        }))
        .unwrap();
        if let Some(ip) = record {
            let network = Some(NetworkConfig {
                ip: Some(ip.to_owned()),
                ..NetworkConfig::default()
            });
            let mut record = MachineRecord::from_machine(&machine).unwrap();
            record.network = network;
            machine.metadata.annotations = Some(
                [(
                    machine_record::ANNOTATION.to_owned(),
                    record.to_annotation(),
                )]
                .into(),
            );
        }
        if let Some(ip) = published {
            let network_config = Some(NetworkConfig {
                ip: Some(ip.to_owned()),
                ..NetworkConfig::default()
            });
            machine.status = Some(crate::api::DCSMachineStatus {
                network_config,
                ..Default::default()
            });
        }
        machine
    }

    fn user(machine: &DCSMachine) -> ClaimingMachine<'_> {
        ClaimingMachine {
            machine,
            cluster: Some("c"),
        }
    }

    fn held(vm: &str) -> IpClaim {
        IpClaim {
            vm: vm.to_owned(),
            cluster: "c".to_owned(),
            ..IpClaim::new("m")
        }
    }

    #[test]
    fn restores_lost_claim_from_machine() {
        let lost = pool(&["a", "b"], &[]);
        for machine in [machine("m", Some("a"), None), machine("m", None, Some("a"))] {
            let claims = reconcile(&lost, &[user(&machine)], at(0));
            assert_eq!(claims, IpClaims::from([("a".to_owned(), held(URN))]));
        }
        let mut deleting = machine("m", Some("a"), None);
        deleting.metadata.deletion_timestamp = Some(Time(at(0)));
        assert!(
            reconcile(&lost, &[user(&deleting)], at(0)).is_empty(),
            "it may have released its entry"
        );
        let elsewhere = machine("m", Some("z"), None);
        assert!(
            reconcile(&lost, &[user(&elsewhere)], at(0)).is_empty(),
            "the pool has no such entry"
        );
    }

    #[test]
    fn keeps_claim_of_another_machine() {
        let taken = pool(&["a"], &[("a", "other", false)]);
        let other = machine("other", Some("a"), None);
        let machine = machine("m", Some("a"), None);
        assert_eq!(
            reconcile(&taken, &[user(&machine), user(&other)], at(0))["a"].machine,
            "other"
        );
    }

    #[test]
    fn finds_abandoned_claim_after_five_minutes() {
        let mut pool = pool(&["a"], &[("a", "m", false)]);
        let claims = reconcile(&pool, &[], at(0));
        assert_eq!(claims["a"].missing_since, Some(at(0)));
        pool.metadata.annotations = Some([to_annotation(&claims)].into());
        assert_eq!(
            reconcile(&pool, &[], at(9)),
            claims,
            "nothing changes while it is missing"
        );
        assert_eq!(
            find_abandoned(&claims, at(60)),
            (vec![], Some(SignedDuration::from_mins(4)))
        );
        assert_eq!(find_abandoned(&claims, at(300)).0.len(), 1);
        let back = machine("m", Some("a"), None);
        assert_eq!(reconcile(&pool, &[user(&back)], at(400))["a"], held(URN));
    }

    #[test]
    fn reactivates_retained_claim_of_recreated_machine() {
        let with = |claim: IpClaim| {
            let mut pool = pool(&["a"], &[]);
            pool.metadata.annotations =
                Some([to_annotation(&IpClaims::from([("a".to_owned(), claim)]))].into());
            pool
        };
        let recreated = machine("m", None, None);
        let retained = |vm: &str| {
            with(IpClaim {
                retained: true,
                ..held(vm)
            })
        };
        assert_eq!(
            reconcile(&retained(URN), &[user(&recreated)], at(0))["a"],
            held(URN)
        );
        assert!(reconcile(&retained("urn:other"), &[user(&recreated)], at(0))["a"].retained);
        assert!(
            reconcile(&retained(URN), &[], at(0))["a"]
                .missing_since
                .is_none()
        );
    }

    #[test]
    fn reports_machine_with_unknown_address() {
        let known = [machine("a", Some("1"), None), machine("b", None, Some("2"))];
        let addresses = BTreeSet::from(["1".to_owned(), "2".to_owned()]);
        assert_eq!(
            collect_recorded(&known),
            RecordedAddresses {
                addresses,
                unknown: None
            }
        );
        assert_eq!(
            collect_recorded(&[machine("c", None, None)])
                .unknown
                .as_deref(),
            Some("c")
        );
        let mut planned = machine("c", None, None);
        planned.spec.vm_urn = None;
        assert_eq!(collect_recorded(&[planned]), RecordedAddresses::default());
    }

    #[test]
    fn delays_next_claim_of_released_entry() {
        let mut pool = pool(&["a"], &[]);
        let claims_after = |pool: &DCSIpHostnamePool, vm: &str| {
            let mut claims = IpClaims::from([("a".to_owned(), held(vm))]);
            release(pool, &mut claims, "a", at(0));
            claims
        };
        assert!(
            claims_after(&pool, URN).is_empty(),
            "there is no delay by default"
        );
        pool.spec.release_delay_seconds = Some(60);
        assert!(
            claims_after(&pool, "").is_empty(),
            "no VM has used the address"
        );
        let claims = claims_after(&pool, URN);
        pool.metadata.annotations = Some([to_annotation(&claims)].into());
        assert_eq!(
            (
                choose_entry(&pool, "m", "c", &RecordedAddresses::default()),
                next_release(&pool)
            ),
            (EntryChoice::Exhausted, Some(at(60)))
        );
        let status = &allocation_statuses(&pool)[0];
        assert_eq!(
            (status.state, &status.release_time),
            (AllocationState::Retained, &Some(Time(at(60))))
        );
        let deleting = DCSMachine {
            metadata: deleted_at(0),
            ..machine("m", Some("a"), None)
        };
        assert_eq!(reconcile(&pool, &[user(&deleting)], at(59)), claims);
        assert!(
            reconcile(&pool, &[], at(60)).is_empty(),
            "the delay has ended"
        );
        assert!(
            without_released(&claims, &["a".into()].into()).is_empty(),
            "the user ends the delay"
        );
        let recorded = machine("n", Some("a"), None);
        assert_eq!(
            reconcile(&pool, &[user(&recorded)], at(1))["a"].machine,
            "n"
        );
        let mut changed = pool.clone();
        changed.spec.pool[0]
            .persistent_disk
            .push(crate::api::pool::PersistentDisk::default());
        assert!(
            reconcile(&changed, &[], at(1)).is_empty(),
            "a replacement gets the disks at once"
        );
        pool.metadata.deletion_timestamp = Some(Time(at(1)));
        assert!(
            reconcile(&pool, &[], at(1)).is_empty(),
            "the pool is being deleted"
        );
    }

    fn deleted_at(second: i64) -> kube::api::ObjectMeta {
        kube::api::ObjectMeta {
            name: Some("m".into()),
            deletion_timestamp: Some(Time(at(second))),
            ..Default::default()
        }
    }

    #[test]
    fn reads_claims_of_the_first_release() {
        let claims: IpClaims = serde_json::from_str(
            r#"{"a": {"machine": "m"}, "b": {"machine": "n", "retained": true}}"#,
        )
        .unwrap();
        let expected = [
            ("a".to_owned(), IpClaim::new("m")),
            (
                "b".to_owned(),
                IpClaim {
                    retained: true,
                    ..IpClaim::new("n")
                },
            ),
        ];
        assert_eq!(claims, expected.into());
    }
}
