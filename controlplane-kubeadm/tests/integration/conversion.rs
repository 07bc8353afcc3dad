//! Tests that conversions between API versions lose no data: documents generated from the schemas
//! are converted to the other version and back.

use std::sync::LazyLock;

use cluster_api::crd::samples::objects_of;
use controlplane_kubeadm::api::conversion::convert;
use kubeadm::api::conversion::{
    round_trip::{self, RoundTrip},
    samples::{field_strategy, normalized_v1beta1},
};
use proptest::prelude::*;
use serde_json::{Value, json};

static ROUND_TRIP: LazyLock<RoundTrip> = LazyLock::new(|| RoundTrip {
    group: "controlplane.cluster.x-k8s.io",
    definitions: super::schema::definitions(),
    convert: |document, version| convert(document, version, None),
    normalized_v1beta1: comparable,
});

/// Generates references in a known group. Only group, kind and name survive a conversion; the rest
/// is derived again.
fn known_here(name: &str) -> Option<BoxedStrategy<Value>> {
    let group = "infrastructure.cluster.x-k8s.io";
    let reference = move |name: String| {
        json!({
            "apiGroup": group, "apiVersion": format!("{group}/v1beta1"), "namespace": "ns",
            "kind": "DCSMachineTemplate", "name": name,
        })
    };
    match name {
        "infrastructureRef" => Some("[a-z]{1,8}".prop_map(reference).boxed()),
        _ => field_strategy(name),
    }
}

/// Removes the fields of a reference that the given version does not have.
fn shape_reference(document: &mut Value, at: &str) {
    let gone: &[&str] = if at == "v1beta1" {
        &["apiGroup"]
    } else {
        &["apiVersion", "namespace"]
    };
    for place in [
        "/spec/machineTemplate/infrastructureRef",
        "/spec/machineTemplate/spec/infrastructureRef",
    ] {
        if let Some(reference) = document.pointer_mut(place).and_then(Value::as_object_mut) {
            reference.retain(|name, _| !gone.contains(&name.as_str()));
        }
    }
}

/// Normalizes a document of v1beta1, and removes the values that it derives: `ready`, which follows
/// from a counter, and the only supported strategy.
fn comparable(document: Value) -> Value {
    let mut document = normalized_v1beta1(document);
    if let Some(status) = document["status"].as_object_mut() {
        status.remove("ready");
    }
    for place in ["/spec", "/spec/template/spec"] {
        if let Some(strategy) = document
            .pointer_mut(place)
            .and_then(|spec| spec.get_mut("rolloutStrategy"))
        {
            strategy["type"] = json!("RollingUpdate");
        }
    }
    kubeadm::api::conversion::remove_empty(&mut document);
    document
}

/// Generates documents of all kinds in the given version.
fn any_document(at: &'static str) -> BoxedStrategy<Value> {
    objects_of(&ROUND_TRIP.definitions, at, known_here)
        .prop_map(move |mut document| {
            shape_reference(&mut document, at);
            document
        })
        .boxed()
}

proptest! {
    #![proptest_config(round_trip::config())]

    #[test]
    fn preserves_v1beta2_documents_through_v1beta1(document in any_document("v1beta2")) {
        ROUND_TRIP.check_v1beta2(document)?;
    }

    #[test]
    fn preserves_v1beta1_documents_through_v1beta2(document in any_document("v1beta1")) {
        let before = comparable(document.clone());
        // Only the schema of v1beta1 allows a control plane without a spec.
        prop_assume!(
            before["kind"] == "KubeadmControlPlaneTemplate" || before.get("spec").is_some()
        );
        ROUND_TRIP.check_v1beta1(document)?;
    }
}
