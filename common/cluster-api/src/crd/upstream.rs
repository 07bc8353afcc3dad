//! Compares the CRDs of a kubeadm provider with those of the pinned Cluster API release, for tests.

use std::{fs, io};

use serde_json::{Value, json};

use super::compare::{Allowed, assert_allowed, differences};

/// Compares CRDs with the copies of upstream's CRDs in a folder. Fails if a copy cannot be read.
///
/// # Panics
///
/// If a difference has no reason, or a reason has no difference.
pub fn assert_matches(definitions: &[Value], folder: &str, allowed: &[Allowed]) -> io::Result<()> {
    let mut found = Vec::new();
    for generated in definitions {
        let plural = generated["spec"]["names"]["plural"]
            .as_str()
            .unwrap_or_default();
        let text = fs::read_to_string(format!("{folder}/{plural}.json"))?;
        let published: Value = serde_json::from_str(&text)?;
        let versions = published["spec"]["versions"].as_array();
        assert_eq!(versions.map(Vec::len), Some(2), "v1beta1 and v1beta2");
        found.extend(differences(generated, &published));
        assert_labels_and_conversion(generated);
    }
    assert_allowed(&found, allowed);
    Ok(())
}

/// Upstream adds labels and conversion with Kustomize patches, so the copies do not have them.
fn assert_labels_and_conversion(definition: &Value) {
    let labels = json!({
        "cluster.x-k8s.io/v1beta1": "v1beta1",
        "cluster.x-k8s.io/v1beta2": "v1beta2",
        "clusterctl.cluster.x-k8s.io": "",
    });
    assert_eq!(definition["metadata"]["labels"], labels);
    let conversion = &definition["spec"]["conversion"];
    assert_eq!(conversion["strategy"], "Webhook");
    let webhook = &conversion["webhook"];
    assert_eq!(webhook["clientConfig"]["service"]["path"], "/convert");
    assert_eq!(webhook["conversionReviewVersions"], json!(["v1"]));
}
