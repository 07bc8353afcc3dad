//! CRDs and RBAC rules of the provider, from which `cargo xtask gen` generates the manifests.

use std::collections::BTreeMap;

use cluster_api::crd::{self, Definition, at, cluster_role, named, rule};
use kube::CustomResourceExt;
use kubeadm::api::v1beta1;
use serde_json::{Value, json};

use super::v1beta2::{KubeadmControlPlane, KubeadmControlPlaneTemplate};

const NAMESPACE: &str = "capi-kubeadm-control-plane-system";
const SERVICE: &str = "capi-kubeadm-control-plane-webhook-service";
const CONTRACTS: &[(&str, &str)] = &[("v1beta1", "v1beta1"), ("v1beta2", "v1beta2")];

/// Returns the CRDs of `KubeadmControlPlane` and `KubeadmControlPlaneTemplate` with both API
/// versions, and that of `EtcdRestore`.
pub fn definitions() -> Vec<Value> {
    let control_plane = Definition::new(&KubeadmControlPlane::crd())
        .contracts(CONTRACTS)
        .converted_by(NAMESPACE, SERVICE)
        .refine(|schema| refine_machines(at(schema, &["properties", "spec", "properties"])))
        .older_version("v1beta1", true, columns(), |schema| {
            let spec = at(schema, &["properties", "spec"]);
            to_v1beta1_spec(spec);
            spec["required"] = json!(["kubeadmConfigSpec", "machineTemplate", "version"]);
            to_v1beta1_status(at(schema, &["properties", "status"]));
            remove(schema, "required");
        });
    let template = Definition::new(&KubeadmControlPlaneTemplate::crd())
        .contracts(CONTRACTS)
        .converted_by(NAMESPACE, SERVICE)
        .refine(|schema| {
            remove(schema, "required");
            refine_machines(at(schema, TEMPLATE_SPEC));
        })
        .older_version(
            "v1beta1",
            true,
            json!([age("KubeadmControlPlaneTemplate")]),
            |schema| {
                let template = at(schema, &TEMPLATE_SPEC[..TEMPLATE_SPEC.len() - 3]);
                to_v1beta1_spec(&mut template["properties"]["spec"]);
                template["properties"]["spec"]["required"] = json!(["kubeadmConfigSpec"]);
                template["required"] = json!(["spec"]);
                v1beta1::relax(&mut template["properties"]["metadata"]);
                remove(template, "minProperties");
            },
        );
    vec![
        control_plane.into_value(),
        template.into_value(),
        operations::EtcdRestore::definition(),
        operations::CredentialRotation::definition(),
    ]
}

const TEMPLATE_SPEC: &[&str] = &[
    "properties",
    "spec",
    "properties",
    "template",
    "properties",
    "spec",
    "properties",
];

/// Adds limits to the fields whose types are shared with Machines, because these types have none.
fn refine_machines(spec: &mut Value) {
    let machine = at(
        spec,
        &["machineTemplate", "properties", "spec", "properties"],
    );
    if let Some(gates) = machine.get_mut("readinessGates") {
        gates["minItems"] = json!(1);
        gates["maxItems"] = json!(32);
        gates["x-kubernetes-list-type"] = json!("map");
        gates["x-kubernetes-list-map-keys"] = json!(["conditionType"]);
        let fields = at(gates, &["items", "properties"]);
        fields["conditionType"] = json!({
            "type": "string",
            "minLength": 1,
            "maxLength": 316,
            "pattern": crd::QUALIFIED_NAME,
            "description": "Type of a condition in the status of the Machine. A missing condition \
                            counts as Unknown.",
        });
        fields["polarity"] = json!({
            "type": "string",
            "enum": ["Positive", "Negative"],
            "description": "Positive if the condition must be True, Negative if it must be False. \
                            Defaults to Positive.",
        });
    }
    if let Some(taints) = machine.get_mut("taints") {
        taints["minItems"] = json!(1);
        taints["maxItems"] = json!(64);
        taints["x-kubernetes-list-type"] = json!("map");
        taints["x-kubernetes-list-map-keys"] = json!(["key", "effect"]);
        let fields = at(taints, &["items", "properties"]);
        fields["key"] = json!({
            "description": "Key of the taint, for example example.com/dedicated.",
            "type": "string",
            "minLength": 1,
            "maxLength": 317,
            "pattern": r"^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*\/)?([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]$",
        });
        fields["value"] = json!({
            "description": "Value of the taint, at most 63 characters. Empty by default.",
            "type": "string", "minLength": 1, "maxLength": 63,
            "pattern": "^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$",
        });
        fields["effect"] = json!({
            "type": "string", "enum": ["NoSchedule", "PreferNoSchedule", "NoExecute"],
            "description": "Effect on Pods that do not tolerate the taint.",
        });
        fields["propagation"] = json!({
            "type": "string",
            "enum": ["Always", "OnInitialization"],
            "description": "Always restores the taint if it is removed, OnInitialization sets it \
                            once on a new node.",
        });
    }
    if let Some(deletion) = machine.get_mut("deletion") {
        deletion["minProperties"] = json!(1);
        for limit in deletion["properties"]
            .as_object_mut()
            .into_iter()
            .flat_map(|fields| fields.values_mut())
        {
            limit["minimum"] = json!(0);
        }
    }
}

fn to_v1beta1_spec(spec: &mut Value) {
    remove(spec, "minProperties");
    let fields = at(spec, &["properties"]);
    let mut config = fields["kubeadmConfigSpec"].take();
    v1beta1::spec_schema(&mut config);
    // Readiness gates and taints have list types in both versions, because they were added after
    // v1beta2.
    let mut machine = fields["machineTemplate"]["properties"]["spec"]["properties"].take();
    if let Some(gates) = machine.get_mut("readinessGates") {
        remove(gates, "minItems");
    }
    v1beta1::relax(fields);
    fields["kubeadmConfigSpec"] = config;
    let text = json!({"type": "string"});
    let mut template =
        json!({"metadata": fields["machineTemplate"]["properties"]["metadata"].take()});
    for (limit, description) in [
        (
            "nodeDrainTimeout",
            "Maximum time to drain the node, for example 5m0s. 0s, the default, means no limit.",
        ),
        (
            "nodeVolumeDetachTimeout",
            "Maximum time to wait until all volumes are detached. 0s, the default, means no limit.",
        ),
        (
            "nodeDeletionTimeout",
            "Maximum time to retry the deletion of the Node. 0s means no limit. Defaults to 10s.",
        ),
    ] {
        template[limit] = json!({"type": "string", "description": description});
    }
    for same in ["readinessGates", "taints"] {
        if let Some(schema) = machine.get(same) {
            template[same] = schema.clone();
        }
    }
    if machine.get("infrastructureRef").is_some() {
        let names = [
            "apiVersion",
            "fieldPath",
            "kind",
            "name",
            "namespace",
            "resourceVersion",
            "uid",
        ];
        let reference: serde_json::Map<String, Value> = names
            .iter()
            .map(|name| ((*name).to_owned(), text.clone()))
            .collect();
        template["infrastructureRef"] = json!({
            "type": "object",
            "properties": reference,
            "x-kubernetes-map-type": "atomic",
            "description": "Template of the infrastructure provider from which the machines are \
                            created.",
        });
        fields["machineTemplate"] = json!({
            "type": "object",
            "required": ["infrastructureRef"],
            "properties": template,
            "description": "Metadata, infrastructure and deletion settings of the control plane \
                            Machines.",
        });
    } else {
        fields["machineTemplate"] = json!({
            "type": "object", "properties": template,
            "description": "Metadata and deletion settings of the control plane Machines.",
        });
    }
    let mut rollout = fields["rollout"]["properties"].take();
    remove(
        &mut rollout["before"]["properties"]["certificatesExpiryDays"],
        "minimum",
    );
    let mut strategy = rollout["strategy"].take();
    remove(&mut strategy, "required");
    strategy["default"] = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    fields["rolloutBefore"] = rollout["before"].take();
    fields["rolloutAfter"] = rollout["after"].take();
    fields["rolloutStrategy"] = strategy;
    fields["remediationStrategy"] = remediation_strategy_schema();
    fields["machineNamingStrategy"] = fields["machineNaming"].take();
    for newer in ["rollout", "remediation", "machineNaming"] {
        remove(fields, newer);
    }
}

fn remediation_strategy_schema() -> Value {
    json!({
        "type": "object",
        "description": "How often, and after which time, the replacement of an unhealthy Machine \
                        is repeated.",
        "properties": {
            "maxRetry": {
                "type": "integer", "format": "int32",
                "description": "Maximum number of times that the replacement of an unhealthy \
                                Machine is itself replaced. Unlimited by default.",
            },
            "retryPeriod": {
                "type": "string",
                "description": "Minimum time between a replacement and a retry, for example 10m0s. \
                                Defaults to 0s.",
            },
            "minHealthyPeriod": {
                "type": "string",
                "description": "Time after which another failure does not count as a retry. \
                                Defaults to 1h0m0s.",
            },
        },
    })
}

fn to_v1beta1_status(status: &mut Value) {
    remove(status, "minProperties");
    let fields = at(status, &["properties"]);
    let mut newer = serde_json::Map::new();
    for moved in [
        "conditions",
        "readyReplicas",
        "availableReplicas",
        "upToDateReplicas",
    ] {
        newer.insert(moved.to_owned(), fields[moved].take());
    }
    let legacy = fields["deprecated"]["properties"]["v1beta1"]["properties"].take();
    for removed in [
        "initialization",
        "deprecated",
        "availableReplicas",
        "upToDateReplicas",
    ] {
        remove(fields, removed);
    }
    for (name, schema) in legacy.as_object().into_iter().flatten() {
        fields[name] = schema.clone();
    }
    for (flag, description) in [
        ("initialized", "Whether kubeadm init has completed."),
        ("ready", "Whether the API server accepts requests."),
    ] {
        fields[flag] = json!({"type": "boolean", "description": description});
    }
    remove(&mut fields["observedGeneration"], "minimum");
    remove(
        &mut fields["lastRemediation"]["properties"]["retryCount"],
        "minimum",
    );
    let time = fields["lastRemediation"]["properties"]["time"].take();
    remove(&mut fields["lastRemediation"]["properties"], "time");
    fields["lastRemediation"]["properties"]["timestamp"] = time;
    fields["lastRemediation"]["required"] = json!(["machine", "retryCount", "timestamp"]);
    fields["v1beta2"] = json!({
        "type": "object", "properties": newer,
        "description": "Conditions and counters in the form of the API version v1beta2.",
    });
}

fn remove(fields: &mut Value, name: &str) {
    if let Some(fields) = fields.as_object_mut() {
        fields.remove(name);
    }
}

fn age(kind: &str) -> Value {
    json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp",
           "description": format!("Time since the creation of the {kind}")})
}

fn column(name: &str, kind: &str, path: &str, description: &str) -> Value {
    json!({"name": name, "type": kind, "jsonPath": path, "description": description})
}

fn columns() -> Value {
    let mut desired = column(
        "Desired",
        "integer",
        ".spec.replicas",
        "Desired number of Machines",
    );
    desired["priority"] = json!(10);
    let cluster = r".metadata.labels['cluster\.x-k8s\.io/cluster-name']";
    json!([
        column("Cluster", "string", cluster, "Name of the Cluster"),
        column(
            "Initialized",
            "boolean",
            ".status.initialized",
            "Whether kubeadm init has completed"
        ),
        column(
            "API Server Available",
            "boolean",
            ".status.ready",
            "Whether the API server accepts requests"
        ),
        desired,
        column(
            "Replicas",
            "integer",
            ".status.replicas",
            "Number of existing Machines"
        ),
        column(
            "Ready",
            "integer",
            ".status.readyReplicas",
            "Number of Machines with a ready node"
        ),
        column(
            "Updated",
            "integer",
            ".status.updatedReplicas",
            "Number of Machines that match the spec"
        ),
        column(
            "Unavailable",
            "integer",
            ".status.unavailableReplicas",
            "Number of Machines without a ready node"
        ),
        age("KubeadmControlPlane"),
        column(
            "Version",
            "string",
            ".spec.version",
            "Desired Kubernetes version"
        ),
    ])
}

/// Names of the CRDs that have several versions.
pub const CRDS: &[&str] = &[
    "kubeadmcontrolplanes.controlplane.cluster.x-k8s.io",
    "kubeadmcontrolplanetemplates.controlplane.cluster.x-k8s.io",
];

/// Returns the `ClusterRole` of the manager, and that for machines and templates of infrastructure
/// providers. Both are aggregated. An infrastructure provider outside the group
/// `infrastructure.cluster.x-k8s.io` adds a `ClusterRole` with the same label.
pub fn roles() -> Vec<Value> {
    let rules = manager_rules();
    let label = BTreeMap::from([(
        "kubeadm.controlplane.cluster.x-k8s.io/aggregate-to-manager",
        "true",
    )]);
    let infrastructure = rule(
        &["infrastructure.cluster.x-k8s.io"],
        &["*"],
        &["create", "delete", "get", "list", "patch", "watch"],
    );
    vec![
        cluster_role("capi-kubeadm-control-plane-manager-role", &label, &rules),
        cluster_role(
            "capi-kubeadm-control-plane-infrastructure-role",
            &label,
            &[infrastructure],
        ),
    ]
}

fn manager_rules() -> Vec<Value> {
    vec![
        rule(&[""], &["secrets"], &["create", "get", "patch", "update"]),
        rule(&["events.k8s.io"], &["events"], &["create"]),
        rule(
            &["apiextensions.k8s.io"],
            &["customresourcedefinitions"],
            &["get"],
        ),
        // Objects are migrated to the storage version of their CRD.
        named(
            rule(
                &["apiextensions.k8s.io"],
                &["customresourcedefinitions/status"],
                &["patch"],
            ),
            CRDS,
        ),
        rule(
            &["controlplane.cluster.x-k8s.io"],
            &["kubeadmcontrolplanetemplates"],
            &["list", "patch"],
        ),
        rule(&["authentication.k8s.io"], &["tokenreviews"], &["create"]),
        rule(
            &["authorization.k8s.io"],
            &["subjectaccessreviews"],
            &["create"],
        ),
        rule(
            &["controlplane.cluster.x-k8s.io"],
            &["kubeadmcontrolplanes"],
            &["get", "list", "patch", "watch"],
        ),
        rule(
            &["controlplane.cluster.x-k8s.io"],
            &["kubeadmcontrolplanes/status"],
            &["patch"],
        ),
        // Required for owner references with `blockOwnerDeletion` if
        // OwnerReferencesPermissionEnforcement is enabled.
        rule(
            &["controlplane.cluster.x-k8s.io"],
            &["kubeadmcontrolplanes/finalizers"],
            &["update"],
        ),
        rule(
            &["bootstrap.cluster.x-k8s.io"],
            &["kubeadmconfigs"],
            &["create", "delete", "get", "list", "patch", "watch"],
        ),
        rule(
            &["cluster.x-k8s.io"],
            &["clusters"],
            &["get", "list", "watch"],
        ),
        rule(&["cluster.x-k8s.io"], &["machinepools"], &["list"]),
        rule(
            &["cluster.x-k8s.io"],
            &["machines"],
            &["create", "delete", "get", "list", "patch", "watch"],
        ),
        rule(&["cluster.x-k8s.io"], &["machines/status"], &["patch"]),
        rule(
            &[operations::GROUP],
            &["credentialrotations", "etcdrestores"],
            &["list", "patch", "watch"],
        ),
        rule(
            &[operations::GROUP],
            &["credentialrotations/status", "etcdrestores/status"],
            &["patch"],
        ),
        // In-place updates call the runtime extensions that select the namespace.
        rule(
            &["runtime.cluster.x-k8s.io"],
            &["extensionconfigs"],
            &["list"],
        ),
        rule(&[""], &["namespaces"], &["get"]),
        // A restore refuses the cluster whose Nodes are those of the management cluster.
        rule(&[""], &["nodes"], &["get"]),
        // It has the add-ons applied again that its snapshot lacks.
        rule(
            &["addons.cluster.x-k8s.io"],
            &["clusterresourcesetbindings"],
            &["get", "patch"],
        ),
        // A rotation requests snapshots, and checks and requests rollouts of workers.
        rule(&[operations::GROUP], &["etcdbackups"], &["list", "patch"]),
        rule(
            &["cluster.x-k8s.io"],
            &["machinedeployments"],
            &["list", "patch"],
        ),
        rule(
            &["bootstrap.cluster.x-k8s.io"],
            &["kubeadmconfigtemplates"],
            &["get"],
        ),
    ]
}
