//! Chooses the Machine to remove when scaling down, and the failure domain of a new Machine.

use std::cmp::Reverse;

use cluster_api::labels;

use super::{
    super::facts::{Facts, InPlaceUpdate, MachineFact},
    members,
};

/// Returns the failure domain for a new Machine: the one with the fewest up-to-date Machines, then
/// with the fewest Machines. Empty if the Cluster has no failure domains.
pub fn failure_domain_for_new_machine(facts: &Facts) -> String {
    let load = |domain: &String| {
        let there = || {
            facts
                .machines
                .iter()
                .filter(|machine| &machine.failure_domain == domain)
        };
        let current = there()
            .filter(|machine| machine.is_up_to_date() && !machine.is_deleting())
            .count();
        (current, there().count())
    };
    rotated(&facts.failure_domains, facts.tie_breaker)
        .min_by_key(|domain| load(domain))
        .cloned()
        .unwrap_or_default()
}

/// Returns the Machine to remove.
pub fn machine_to_delete(facts: &Facts) -> Option<&MachineFact> {
    let mut eligible = eligible(facts);
    // Each transfer of etcd's leadership can fail writes, and an outdated member would have to hand
    // over again.
    if eligible.len() > 1
        && !facts.machines.iter().any(MachineFact::is_up_to_date)
        && let Some(view) = facts.etcd.view()
    {
        eligible.retain(|machine| {
            !machine
                .node
                .as_ref()
                .is_some_and(|node| view.is_leader(node))
        });
    }
    let domain = fullest_failure_domain(facts, &eligible);
    eligible
        .into_iter()
        .filter(|machine| machine.failure_domain == domain)
        .min_by_key(|machine| age_order(facts, machine))
}

/// Sorts the oldest machine first. `clusterctl move` creates Machines again in any order, but their
/// Nodes keep their age.
fn age_order<'a>(facts: &Facts, machine: &'a MachineFact) -> impl Ord + use<'a> {
    let node = facts.node_of(machine);
    let since = node.map_or(machine.created, |node| node.created.min(machine.created));
    (since, machine.created, &machine.name)
}

/// Returns the candidates for removal: the first of these groups that is not empty.
///
/// 1. outdated Machines that the user marked for deletion
/// 2. Machines that the user marked for deletion
/// 3. outdated Machines
/// 4. all Machines
///
/// Within the last two, Machines that never became a Node come first, then broken ones, because
/// they block every later step. Of the other outdated ones, that with an interrupted update is
/// first.
fn eligible(facts: &Facts) -> Vec<&MachineFact> {
    let marked = |machine: &MachineFact| machine.has(labels::DELETE_MACHINE);
    let outdated = |machine: &MachineFact| !machine.is_up_to_date();
    let broken = |machine: &MachineFact| machine.failures().next().is_some();
    let failed = |machine: &MachineFact| {
        members::failed_to_join(facts, machine) || members::is_unprovisioned(facts, machine)
    };
    let groups: [&dyn Fn(&MachineFact) -> bool; 9] = [
        &|machine| marked(machine) && outdated(machine),
        &marked,
        &|machine| outdated(machine) && failed(machine),
        &|machine| outdated(machine) && broken(machine),
        &|machine| machine.update() == Some(InPlaceUpdate::Interrupted),
        &outdated,
        &failed,
        &broken,
        &|_| true,
    ];
    // While a rotation is paused or blocked by a Secret, the Machines that it has yet to replace do
    // not count as outdated. The one that it has just added is no surplus.
    let is_spared = |machine: &MachineFact| {
        machine.is_ahead_in_rotation
            && members::is_new(facts, machine)
            && !marked(machine)
            && !outdated(machine)
    };
    let remaining = || {
        facts
            .machines
            .iter()
            .filter(|machine| !machine.is_deleting() && !is_spared(machine))
    };
    let members = |group: &&dyn Fn(&MachineFact) -> bool| {
        remaining()
            .filter(|machine| group(machine))
            .collect::<Vec<_>>()
    };
    groups
        .iter()
        .map(members)
        .find(|group| !group.is_empty())
        .unwrap_or_default()
}

/// Returns the failure domain to remove a Machine from: one that the Cluster does not offer any
/// more, or else the one with the most candidates, then with the most Machines.
fn fullest_failure_domain(facts: &Facts, eligible: &[&MachineFact]) -> String {
    let unknown =
        |machine: &&&MachineFact| !facts.failure_domains.contains(&machine.failure_domain);
    if let Some(misplaced) = eligible
        .iter()
        .filter(unknown)
        .min_by_key(|machine| age_order(facts, machine))
    {
        return misplaced.failure_domain.clone();
    }
    let load = |domain: &String| {
        let candidates = eligible
            .iter()
            .filter(|machine| &machine.failure_domain == domain)
            .count();
        let all = facts
            .machines
            .iter()
            .filter(|machine| &machine.failure_domain == domain)
            .count();
        Reverse((candidates, all))
    };
    rotated(&facts.failure_domains, facts.tie_breaker)
        .min_by_key(|domain| load(domain))
        .cloned()
        .unwrap_or_default()
}

/// Returns the failure domains in order, but starting at any of them, so that ties are broken at
/// random.
fn rotated(domains: &[String], tie_breaker: u64) -> impl Iterator<Item = &String> {
    let count = domains.len();
    let start = if count == 0 {
        0
    } else {
        usize::try_from(tie_breaker % count as u64).unwrap_or_default()
    };
    domains.iter().cycle().skip(start).take(count)
}
