//! Tests that conversions are lossless: documents generated from the schemas are converted there
//! and back.

use std::sync::LazyLock;

use cluster_api::crd::samples::objects_of;
use kubeadm::api::conversion::{
    convert,
    round_trip::{self, RoundTrip},
    samples::{field_strategy, normalized_v1beta1},
};
use proptest::prelude::*;
use serde_json::Value;

static ROUND_TRIP: LazyLock<RoundTrip> = LazyLock::new(|| RoundTrip {
    group: "bootstrap.cluster.x-k8s.io",
    definitions: bootstrap_kubeadm::api::crds::definitions(),
    convert,
    normalized_v1beta1,
});

/// Generates documents of any kind in a version.
fn any_document(at: &'static str) -> BoxedStrategy<Value> {
    objects_of(&ROUND_TRIP.definitions, at, field_strategy)
}

proptest! {
    #![proptest_config(round_trip::config())]

    #[test]
    fn preserves_v1beta2_documents_through_v1beta1(document in any_document("v1beta2")) {
        ROUND_TRIP.check_v1beta2(document)?;
    }

    #[test]
    fn preserves_v1beta1_documents_through_v1beta2(document in any_document("v1beta1")) {
        ROUND_TRIP.check_v1beta1(document)?;
    }
}
