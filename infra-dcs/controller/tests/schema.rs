//! Compares the generated CRDs with the published ones. Each difference must be listed with a
//! reason.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::{collections::BTreeMap, fs, path::Path};

use cluster_api::crd::compare::{Allowed, Difference, assert_allowed, differences};
use serde_json::{Value, json};

const fn addition(place: &'static str, reason: &'static str) -> Allowed {
    Allowed { place, reason }
}

/// Field of `DCSCluster` that is a map in the published schema, and a list for core Cluster API.
/// Its schema accepts both.
const FAILURE_DOMAINS: &str = "dcsclusters v1beta1 /status/failureDomains";

/// Field of `DCSCluster` that the published schema requires.
const SECRET_REQUIRED: &str = "dcsclusters v1beta1 /spec/credentialSecretRef required";

/// Allowed differences and their reasons. All but [`FAILURE_DOMAINS`] and [`SECRET_REQUIRED`] are
/// additions: published fields must not be missing or changed.
const ALLOWED: &[Allowed] = &[
    addition(
        " columns/",
        "columns of `kubectl get`; the published CRDs have none",
    ),
    addition(" names/shortNames", "short names for kubectl"),
    addition(
        " names/categories",
        "`kubectl get cluster-api` shows all kinds",
    ),
    addition(
        " v1beta1 /spec required",
        "the controllers cannot reconcile an object without a spec",
    ),
    addition("/status/initialization", "the v1beta2 contract reads it"),
    addition(
        "/status/conditions[]/observedGeneration",
        "the v1beta2 contract reads it",
    ),
    addition(
        "/status/conditions x-kubernetes-list-",
        "conditions merge by type in server-side apply",
    ),
    addition(
        "dcsclusters v1beta1 /spec/failureDomains",
        "selects the failure domains that the cluster offers",
    ),
    addition(
        "dcsclusters v1beta1 /spec/controlPlaneLoadBalancer/image",
        "selects the image of the static pod that serves a virtual IP address",
    ),
    addition(
        "dcsclusters v1beta1 /spec/identityRef",
        "selects a login whose password the namespace cannot read",
    ),
    addition(
        "dcsclusters v1beta1 /spec/serviceAddresses",
        "reserves the addresses of Services of type LoadBalancer",
    ),
    addition("dcsclusters v1beta1 /spec/volumes", "volumes for pods"),
    addition("dcsclusters v1beta1 /status/volumes", "volumes for pods"),
    addition(SECRET_REQUIRED, "a cluster with an identity has no Secret"),
    addition(FAILURE_DOMAINS, "the v1beta2 contract reads a list"),
    addition(
        "dcsiphostnamepools v1beta1 /status/allocations",
        "reports the machine that holds each entry",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /status/conditions",
        "conditions report what a pool waits for",
    ),
    addition(
        "dcsmachines v1beta1 /status/failureDomain",
        "Cluster API's contracts read it; `failureDomains` is never set",
    ),
    addition(
        "dcsmachines v1beta1 /status/heldUpBy",
        "names a failed host, datastore or manager",
    ),
    addition(
        " max",
        "limits the sizes, lists and texts of a machine to more than a site accepts",
    ),
    addition(
        "/bootMediaLayout",
        "selects the medium that unmodified Ignition reads",
    ),
    addition("/ipv6Gateway", "gives an IPv6 address its default route"),
    addition(
        "/stopTimeoutSeconds",
        "limits the time that a guest has to shut down",
    ),
    addition("/ipHostPoolRef/", "selects a pool of an IPAM provider"),
    addition(
        "/vmConfig/dns",
        "DNS servers for addresses of IPAM providers",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /spec/releaseDelaySeconds",
        "delays the next claim of a released entry",
    ),
    addition(
        "/provisioning",
        "selects thick, thin or lazily zeroed disks",
    ),
    addition(
        "dcsmachinetemplates v1beta1 /status/conditions",
        "reports whether a machine can be created",
    ),
    addition(
        "dcsmachinetemplates v1beta1 /status/capacity",
        "the cluster autoscaler reads it to scale up from zero",
    ),
    addition(
        "dcsmachinetemplates v1beta1 /status/nodeInfo",
        "the cluster autoscaler reads it to scale up from zero",
    ),
    addition(
        "/status/observedGeneration",
        "reports the generation for which the status was computed",
    ),
    addition(
        "/status default",
        "GitOps tools take an object without status for healthy",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /status/total",
        "column of `kubectl get`",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /status/free",
        "column of `kubectl get`",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /status/disks",
        "column of `kubectl get`",
    ),
    addition(
        "dcsiphostnamepools v1beta1 /status/diskErrors",
        "column of `kubectl get`",
    ),
];

#[test]
fn matches_published_schemas_except_allowed_additions() {
    let generated: BTreeMap<String, Value> = dcs_controller::api::crd::definitions()
        .into_iter()
        .map(|crd| {
            (
                crd["spec"]["names"]["plural"].as_str().unwrap().to_owned(),
                crd,
            )
        })
        .collect();
    let mut found = Vec::new();
    let mut count = 0;
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/published")).unwrap()
    {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let published: Value = serde_saphyr::from_str(&text).unwrap();
        let generated = &generated[published["spec"]["names"]["plural"].as_str().unwrap()];
        let mut labels = json!({
            "cluster.x-k8s.io/v1beta1": "v1beta1", "cluster.x-k8s.io/v1beta2": "v1beta1",
            "clusterctl.cluster.x-k8s.io": "",
        });
        if generated["spec"]["names"]["plural"] == "dcsiphostnamepools" {
            // Pools have no owner: so they are taken along by `clusterctl move`.
            labels["clusterctl.cluster.x-k8s.io/move"] = json!("");
        }
        assert_eq!(generated["metadata"]["labels"], labels);
        found.extend(differences(generated, &published));
        count += 1;
    }
    assert_eq!(count, 4);
    assert_allowed(&found, ALLOWED);
    let is_widened = |difference: &Difference| {
        difference.place.starts_with(FAILURE_DOMAINS) || difference.place == SECRET_REQUIRED
    };
    let narrower = found
        .iter()
        .filter(|difference| difference.published.is_some() && !is_widened(difference));
    let narrower: Vec<_> = narrower.collect();
    assert!(
        narrower.is_empty(),
        "something published is missing or other: {narrower:?}"
    );
}

#[test]
fn round_trips_generated_yaml() {
    let yaml = cluster_api::crd::to_yaml(&dcs_controller::api::crd::definitions()).unwrap();
    assert_eq!(yaml.matches("kind: CustomResourceDefinition").count(), 8);
    assert!(!yaml.contains("nullable"));
}
