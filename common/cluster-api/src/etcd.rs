//! Which etcd kubeadm installs, and what etcd requires before an upgrade.

use crate::version::Version;

/// The major and the minor number of a release of etcd.
pub type Minor = (u64, u64);

/// The oldest release from which etcd can be upgraded to a minor release.
pub struct Requirement {
    /// The minor release after the upgrade.
    pub target: Minor,
    /// The first minor version of Kubernetes whose kubeadm installs the target.
    pub kubernetes: u64,
    /// The oldest release before the upgrade.
    pub oldest: (u64, u64, u64),
    /// Release to recommend before the upgrade.
    pub recommended: &'static str,
    /// Whether the control plane provider refuses an older release. Otherwise it only reports it.
    pub is_enforced: bool,
}

/// The requirements, by ascending target.
pub const REQUIREMENTS: [Requirement; 2] = [
    // Older releases store the promotion of a learner where etcd 3.6 does not read it
    // (etcd-io/etcd#19557). The member may become a learner again, and then etcd does not start.
    Requirement {
        target: (3, 6),
        kubernetes: 34,
        oldest: (3, 5, 20),
        recommended: "3.5.26",
        is_enforced: true,
    },
    // etcd's upgrade guide requires this release, but kubeadm 1.36 installs an older one, so that a
    // refusal would stop every upgrade with its defaults.
    Requirement {
        target: (3, 7),
        kubernetes: 37,
        oldest: (3, 6, 11),
        recommended: "3.6.11",
        is_enforced: false,
    },
];

/// Returns the minor release that kubeadm installs with a version of Kubernetes.
pub fn installed_with(kubernetes: &Version) -> Option<Minor> {
    let mut newest_first = REQUIREMENTS.iter().rev();
    let upgraded = newest_first.find(|rule| kubernetes.is_at_least(1, rule.kubernetes));
    let first = kubernetes.is_at_least(1, 22).then_some((3, 5));
    upgraded.map(|rule| rule.target).or(first)
}

/// Returns whether a release does not start with a flag that earlier ones had.
pub fn lacks_flag(minor: Minor, flag: &str) -> bool {
    minor >= (3, 7) && flag.starts_with("experimental-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_version_of_kubernetes() {
        let versions = ["v1.21.0", "v1.33.9", "v1.34.0", "v1.36.8-1", "v1.38.0"];
        assert_eq!(
            versions.map(|version| installed_with(&version.parse().unwrap())),
            [None, Some((3, 5)), Some((3, 6)), Some((3, 6)), Some((3, 7))]
        );
    }
}
