//! Compares the CRDs with those of the pinned Cluster API release. Every difference needs a
//! documented reason.

use bootstrap_kubeadm::api::crds::definitions;
use cluster_api::crd::{compare::Allowed, upstream};

/// Intended differences with their reasons.
const ALLOWED: &[Allowed] = &[Allowed {
    place: "/files[]/defer",
    reason: "Cluster API 1.15 adds the field",
}];

#[test]
fn crds_match_upstream() {
    upstream::assert_matches(&definitions(), "tests/upstream", ALLOWED).unwrap();
}
