//! Compares the CRDs with those of the pinned Cluster API release. Every difference needs a
//! documented reason.

use cluster_api::crd::{compare::Allowed, upstream};
use serde_json::Value;

/// Intended differences, each with its reason.
const ALLOWED: &[Allowed] = &[Allowed {
    place: "/files[]/defer",
    reason: "Cluster API 1.15 adds the field",
}];

/// Returns the CRDs of the kinds that upstream has too.
pub fn definitions() -> Vec<Value> {
    controlplane_kubeadm::api::crds::definitions()
        .into_iter()
        .filter(|definition| definition["spec"]["group"] != operations::GROUP)
        .collect()
}

#[test]
fn crds_match_upstream() {
    upstream::assert_matches(&definitions(), "tests/upstream", ALLOWED).unwrap();
}
