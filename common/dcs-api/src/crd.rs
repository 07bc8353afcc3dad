//! Generates the CRDs and the RBAC roles of this provider.

use std::collections::BTreeMap;

use cluster_api::{
    crd::{self, Definition},
    ipam,
    labels::MOVE,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt;
use serde_json::{Value, json};

use super::{
    DCSCluster, DCSClusterIdentity, DCSClusterTemplate, DCSIpHostnamePool, DCSMachine,
    DCSMachineTemplate, DCSRemediation, DCSRemediationTemplate, GROUP, maximums::with_maximums,
};

/// Returns all CRDs, sorted by name.
pub fn definitions() -> Vec<Value> {
    let mut pool = unobserved(definition(&DCSIpHostnamePool::crd()));
    // Pools have no owner, but their claims and disks must be moved with the machines.
    pool["metadata"]["labels"][MOVE] = json!("");
    // Templates for remediation have no owner either.
    let mut remediation_template = definition(&DCSRemediationTemplate::crd());
    remediation_template["metadata"]["labels"][MOVE] = json!("");
    // `clusterctl move` copies identities with the Secrets that they own, and deletes neither.
    let mut identity = definition(&DCSClusterIdentity::crd());
    identity["metadata"]["labels"]["clusterctl.cluster.x-k8s.io/move-hierarchy"] = json!("");
    vec![
        identity,
        unobserved(definition(&DCSCluster::crd())),
        definition(&DCSClusterTemplate::crd()),
        pool,
        with_maximums(unobserved(definition(&DCSMachine::crd())), &["spec"]),
        with_maximums(
            definition(&DCSMachineTemplate::crd()),
            &["spec", "template", "spec"],
        ),
        definition(&DCSRemediation::crd()),
        remediation_template,
    ]
}

fn definition(derived: &CustomResourceDefinition) -> Value {
    Definition::new(derived)
        .contracts(&[("v1beta1", "v1beta1"), ("v1beta2", "v1beta1")])
        .into_value()
}

/// Gives new objects a status that shows that they are not reconciled yet. To GitOps tools, one
/// without is healthy.
fn unobserved(mut definition: Value) -> Value {
    let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    schema["properties"]["status"]["default"] = json!({"observedGeneration": -1});
    definition
}

/// Returns the rules of the manager. `kinds` are those that it reconciles.
fn own_rules(kinds: &[&str], statuses: &[String]) -> Vec<Value> {
    const ADD_ONS: &str = "addons.cluster.x-k8s.io";
    vec![
        crd::rule(&[GROUP], kinds, &["list", "patch", "watch"]),
        crd::rule(&[GROUP], &["dcsmachines"], &["get"]),
        crd::rule(
            &[GROUP],
            &["dcsclusteridentities"],
            &["get", "list", "patch", "watch"],
        ),
        crd::rule(&[GROUP], &["dcsclusteridentities/status"], &["patch"]),
        // The provider does not delete templates. API servers that enforce permissions on owner
        // references require this permission to restore the owners of templates.
        crd::rule(&[GROUP], &["dcsmachinetemplates"], &["delete"]),
        json!({"apiGroups": [GROUP], "resources": statuses, "verbs": ["patch"]}),
        crd::rule(
            &["cluster.x-k8s.io"],
            &["clusters", "machines"],
            &["list", "watch"],
        ),
        // Which templates are in use, and which new machines are replacements.
        crd::rule(
            &["cluster.x-k8s.io"],
            &["machinedeployments"],
            &["list", "watch"],
        ),
        crd::rule(
            &["controlplane.cluster.x-k8s.io"],
            &["kubeadmcontrolplanes"],
            &["list", "watch"],
        ),
        // A Cluster is read before it becomes the owner of an object.
        crd::rule(&["cluster.x-k8s.io"], &["clusters"], &["get"]),
        // A worker on a dead host leaves its MachineSet, and is deleted again after a move.
        crd::rule(&["cluster.x-k8s.io"], &["machines"], &["delete", "patch"]),
        // The condition `OwnerRemediated` requests the owner of a Machine to replace it.
        crd::rule(&["cluster.x-k8s.io"], &["machines/status"], &["patch"]),
        // An add-on that a Cluster selects for the second time is applied again.
        crd::rule(&[ADD_ONS], &["clusterresourcesets"], &["get"]),
        crd::rule(
            &[ADD_ONS],
            &["clusterresourcesetbindings"],
            &["get", "patch"],
        ),
        // Addresses of IPAM providers.
        crd::rule(
            &[ipam::GROUP],
            &["ipaddressclaims"],
            &["create", "delete", "list", "patch", "watch"],
        ),
        crd::rule(&[ipam::GROUP], &["ipaddresses"], &["list", "watch"]),
        // API servers that enforce permissions on owner references require it for
        // `blockOwnerDeletion` in claims.
        crd::rule(&[GROUP], &["dcsmachines/finalizers"], &["update"]),
        // Whether the API servers of a cluster use its encryption key.
        crd::rule(
            &["bootstrap.cluster.x-k8s.io"],
            &["kubeadmconfigs"],
            &["get"],
        ),
        // Secrets are only accessed by name: credentials, boot data, cluster CA and encryption
        // keys. `create` is needed for encryption keys, `patch` to restore their owner references
        // and to protect credentials.
        crd::rule(&[""], &["secrets"], &["create", "get", "patch"]),
        // The UID of `kube-system` is part of the owner marks at the site. Identities select
        // namespaces by their labels.
        crd::rule(&[""], &["namespaces"], &["get", "list", "watch"]),
        // Clients of the metrics and diagnostics endpoints are authenticated and authorized by the
        // API server.
        crd::rule(&["authentication.k8s.io"], &["tokenreviews"], &["create"]),
        crd::rule(
            &["authorization.k8s.io"],
            &["subjectaccessreviews"],
            &["create"],
        ),
        crd::rule(&["events.k8s.io"], &["events"], &["create"]),
    ]
}

/// Returns the `ClusterRoles` of the manager, of core Cluster API and of the kubeadm control plane
/// provider. The last two are aggregated to the roles of these components.
pub fn roles() -> Vec<Value> {
    let kinds = [
        "dcsclusters",
        "dcsiphostnamepools",
        "dcsmachines",
        "dcsmachinetemplates",
        "dcsremediations",
    ];
    let statuses = kinds.map(|kind| format!("{kind}/status"));
    let own = own_rules(&kinds, &statuses);
    let everything = [
        "create", "delete", "get", "list", "patch", "update", "watch",
    ];
    let aggregated = [
        crd::rule(&[GROUP], &kinds, &everything),
        json!({"apiGroups": [GROUP], "resources": statuses, "verbs": ["get", "patch", "update"]}),
        // Core Cluster API creates remediation requests from templates.
        crd::rule(
            &[GROUP],
            &["dcsremediationtemplates"],
            &["get", "list", "watch"],
        ),
        // Core Cluster API creates clusters from the templates of a ClusterClass.
        crd::rule(
            &[GROUP],
            &["dcsclustertemplates"],
            &["get", "list", "patch", "update", "watch"],
        ),
    ];
    let control_plane = [
        crd::rule(
            &[GROUP],
            &["dcsmachines"],
            &["create", "delete", "get", "patch"],
        ),
        crd::rule(&[GROUP], &["dcsmachinetemplates"], &["get", "patch"]),
    ];
    vec![
        crd::cluster_role("capdcs-manager-role", &BTreeMap::new(), &own),
        crd::cluster_role(
            "capdcs-aggregated-role",
            &BTreeMap::from([("cluster.x-k8s.io/aggregate-to-manager", "true")]),
            &aggregated,
        ),
        crd::cluster_role(
            "capdcs-control-plane-role",
            &BTreeMap::from([(
                "kubeadm.controlplane.cluster.x-k8s.io/aggregate-to-manager",
                "true",
            )]),
            &control_plane,
        ),
    ]
}
