//! The table in the form in which `cargo xtask test` selects from it.

use xtask::scenarios::Listed;

use super::{options::tier_of, scenario::Scenario, table::SCENARIOS};

/// Returns each scenario with each type of guests.
pub fn list() -> Vec<Listed> {
    let of_scenario = |scenario: &'static Scenario| {
        scenario.variants.iter().map(|variant| Listed {
            tier: tier_of(variant.guests),
            name: scenario.name.to_owned(),
            when: variant.when,
            needs: variant.needs.to_vec(),
        })
    };
    SCENARIOS.iter().flat_map(of_scenario).collect()
}

/// Returns the scenario of an item of the list.
pub fn scenario(listed: &Listed) -> Option<&'static Scenario> {
    SCENARIOS
        .iter()
        .find(|scenario| scenario.name == listed.name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use xtask::{needs::Need, tier::Tier};

    use super::*;
    use crate::scenarios::scenario::Kubernetes;

    #[test]
    fn clusters_of_one_environment_have_different_indexes() {
        let mut used = BTreeSet::new();
        for listed in list() {
            for cluster in scenario(&listed).unwrap().clusters {
                assert!(
                    used.insert((listed.tier, cluster.index)),
                    "{} is used twice",
                    cluster.index
                );
            }
        }
    }

    /// Without the need, the nodes would silently have the pinned version.
    #[test]
    fn real_nodes_of_the_previous_kubernetes_get_its_programs() {
        for listed in list().iter().filter(|listed| listed.tier == Tier::Node) {
            let mut clusters = scenario(listed).unwrap().clusters.iter();
            let is_previous = clusters.any(|cluster| cluster.kubernetes == Kubernetes::Previous);
            let has_programs = listed.needs.contains(&Need::PreviousKubernetes);
            assert!(has_programs || !is_previous, "{}", listed.name);
        }
    }
}
