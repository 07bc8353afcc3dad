//! The built-in kinds: structure of their fields, after client-go's apply configurations, and
//! behaviour of each.

use std::sync::{Arc, LazyLock};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, Value, json};

use crate::{
    apply::schema::{ListKey, Schema},
    object,
    registry::{Behaviour, Registry, Resource},
};

/// Group of `CustomResourceDefinition`.
pub const API_EXTENSIONS: &str = "apiextensions.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Kinds that are only stored: group, kind, plural, and whether they are namespaced.
const PLAIN: [(&str, &str, &str, bool); 8] = [
    ("storage.k8s.io", "CSIDriver", "csidrivers", false),
    ("storage.k8s.io", "StorageClass", "storageclasses", false),
    ("", "PersistentVolume", "persistentvolumes", false),
    ("", "PersistentVolumeClaim", "persistentvolumeclaims", true),
    ("", "Service", "services", true),
    ("", "ServiceAccount", "serviceaccounts", true),
    (
        "policy",
        "PodDisruptionBudget",
        "poddisruptionbudgets",
        true,
    ),
    (
        "storage.k8s.io",
        "VolumeAttachment",
        "volumeattachments",
        false,
    ),
];

/// The built-in resources. All servers of a process share them.
pub fn registry() -> Registry {
    static SHARED: LazyLock<Registry> = LazyLock::new(build);
    SHARED.clone()
}

fn build() -> Registry {
    let mut registry = Registry::default();
    let config_map = kind(
        "",
        "ConfigMap",
        "configmaps",
        true,
        [("data", Schema::map()), ("binaryData", Schema::map())],
    );
    let mut lease = kind("coordination.k8s.io", "Lease", "leases", true, []);
    lease.behaviour.updates_unconditionally = false;
    lease.behaviour.creates_on_update = true;
    let mut request = kind(
        "certificates.k8s.io",
        "CertificateSigningRequest",
        "certificatesigningrequests",
        false,
        [],
    );
    request.selectable = &["spec.signerName"];
    let kinds = [
        namespaces(),
        with_short_name(config_map, "cm"),
        secrets(),
        pods(),
        nodes(),
        events(),
    ];
    for resource in kinds.into_iter().chain([lease, request, definitions()]) {
        registry.install(resource);
    }
    workloads(&mut registry);
    roles(&mut registry);
    for (group, name, plural, is_namespaced) in PLAIN {
        let mut resource = kind(group, name, plural, is_namespaced, []);
        resource.behaviour.has_status = [
            "PersistentVolume",
            "PersistentVolumeClaim",
            "VolumeAttachment",
        ]
        .contains(&name);
        registry.install(resource);
    }
    registry
}

fn kind<const N: usize>(
    group: &str,
    name: &str,
    plural: &str,
    is_namespaced: bool,
    fields: [(&str, Schema); N],
) -> Resource {
    let mut schema = Schema::record(fields);
    if let Schema::Record { fields, .. } = &mut schema {
        fields.insert("metadata".into(), Arc::new(Schema::metadata()));
    }
    Resource::new(group, "v1", name, plural, is_namespaced, schema)
}

fn with_short_name(mut resource: Resource, name: &str) -> Resource {
    resource.short_names = vec![name.to_owned()];
    resource
}

fn conditions() -> (&'static str, Schema) {
    ("conditions", Schema::keyed(["type"], Schema::Plain))
}

fn namespaces() -> Resource {
    let mut namespace = kind(
        "",
        "Namespace",
        "namespaces",
        false,
        [("status", Schema::record([conditions()]))],
    );
    namespace.behaviour = Behaviour {
        has_status: true,
        updates_unconditionally: true,
        returns_deleted: true,
        ..Behaviour::default()
    };
    namespace.default = Some(|namespace| {
        let name = object::name(namespace).to_owned();
        if !name.is_empty() {
            let mut labels = namespace
                .pointer("/metadata/labels")
                .cloned()
                .unwrap_or_else(|| json!({}));
            labels["kubernetes.io/metadata.name"] = json!(name);
            object::set_meta(namespace, "labels", labels);
        }
    });
    namespace.prepare = Some(|namespace, old| {
        if old.is_none() {
            namespace["status"] = json!({"phase": "Active"});
        }
    });
    with_short_name(namespace, "ns")
}

fn secrets() -> Resource {
    let mut secret = kind(
        "",
        "Secret",
        "secrets",
        true,
        [("data", Schema::map()), ("stringData", Schema::map())],
    );
    secret.default = Some(|secret| {
        let Some(fields) = secret.as_object_mut() else {
            return;
        };
        fields.entry("type").or_insert_with(|| json!("Opaque"));
        if let Some(Value::Object(texts)) = fields.remove("stringData") {
            let data = fields
                .entry("data")
                .or_insert_with(|| Value::Object(Map::new()));
            for (key, text) in texts {
                data[key] = json!(BASE64_STANDARD.encode(text.as_str().unwrap_or_default()));
            }
        }
    });
    secret.selectable = &["type"];
    secret
}

fn container() -> Schema {
    let ports = Schema::Keyed {
        keys: vec![
            ListKey {
                name: "containerPort".into(),
                default: None,
            },
            ListKey {
                name: "protocol".into(),
                default: Some(json!("TCP")),
            },
        ],
        element: Arc::new(Schema::Plain),
    };
    Schema::record([
        ("env", Schema::keyed(["name"], Schema::Plain)),
        ("ports", ports),
        (
            "resources",
            Schema::record([("limits", Schema::map()), ("requests", Schema::map())]),
        ),
        ("volumeMounts", Schema::keyed(["mountPath"], Schema::Plain)),
    ])
}

fn pod_spec() -> Schema {
    Schema::record([
        ("containers", Schema::keyed(["name"], container())),
        ("initContainers", Schema::keyed(["name"], container())),
        ("imagePullSecrets", Schema::keyed(["name"], Schema::Plain)),
        ("nodeSelector", Schema::Leaf),
        ("volumes", Schema::keyed(["name"], Schema::Plain)),
    ])
}

fn pods() -> Resource {
    let status = Schema::record([
        conditions(),
        ("podIPs", Schema::keyed(["ip"], Schema::Plain)),
    ]);
    let mut pod = kind(
        "",
        "Pod",
        "pods",
        true,
        [("spec", pod_spec()), ("status", status)],
    );
    pod.behaviour = Behaviour {
        has_generation: true,
        has_status: true,
        updates_unconditionally: true,
        returns_deleted: true,
        grace: Some(pod_grace),
        ..Behaviour::default()
    };
    pod.prepare = Some(|pod, old| {
        if old.is_none() {
            pod["status"] = json!({"phase": "Pending"});
        }
    });
    pod.immutable = &["/spec/nodeName"];
    pod.selectable = &["spec.hostNetwork", "spec.nodeName", "status.phase"];
    with_short_name(pod, "po")
}

/// Grace period of a deletion. A pod that is not running is deleted at once.
fn pod_grace(pod: &Value) -> i64 {
    let text = |path: &str| {
        pod.pointer(path)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    if text("/spec/nodeName").is_empty() || ["Failed", "Succeeded"].contains(&text("/status/phase"))
    {
        return 0;
    }
    pod.pointer("/spec/terminationGracePeriodSeconds")
        .and_then(Value::as_i64)
        .unwrap_or(30)
}

fn nodes() -> Resource {
    let status = Schema::record([
        ("addresses", Schema::keyed(["type"], Schema::Plain)),
        ("allocatable", Schema::map()),
        ("capacity", Schema::map()),
        conditions(),
    ]);
    let spec = Schema::record([("podCIDRs", Schema::Set)]);
    let mut node = kind(
        "",
        "Node",
        "nodes",
        false,
        [("spec", spec), ("status", status)],
    );
    node.behaviour = Behaviour {
        has_status: true,
        creates_status: true,
        updates_unconditionally: true,
        ..Behaviour::default()
    };
    node.immutable = &["/spec/podCIDRs", "/spec/providerID"];
    with_short_name(node, "no")
}

/// Events are selected by their object: `kubectl describe` shows them.
fn events() -> Resource {
    let mut event = kind(
        "",
        "Event",
        "events",
        true,
        [("involvedObject", Schema::Leaf), ("related", Schema::Leaf)],
    );
    event.selectable = &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "type",
    ];
    event.behaviour.creates_on_update = true;
    with_short_name(event, "ev")
}

/// Kinds with a pod template. `kubectl describe` needs the number of replicas.
fn workloads(registry: &mut Registry) {
    for (name, plural, short_name) in [
        ("Deployment", "deployments", "deploy"),
        ("DaemonSet", "daemonsets", "ds"),
        ("ReplicaSet", "replicasets", "rs"),
    ] {
        let template = Schema::record([("metadata", Schema::metadata()), ("spec", pod_spec())]);
        let spec = Schema::record([("selector", Schema::Leaf), ("template", template)]);
        let status = Schema::record([conditions()]);
        let mut workload = kind(
            "apps",
            name,
            plural,
            true,
            [("spec", spec), ("status", status)],
        );
        workload.behaviour = Behaviour {
            has_generation: true,
            has_status: true,
            updates_unconditionally: true,
            ..Behaviour::default()
        };
        workload.immutable = &["/spec/selector"];
        if name != "DaemonSet" {
            workload.default = Some(|workload| {
                if let Some(spec) = workload.get_mut("spec").and_then(Value::as_object_mut) {
                    spec.entry("replicas").or_insert_with(|| json!(1));
                }
            });
        }
        registry.install(with_short_name(workload, short_name));
    }
}

fn roles(registry: &mut Registry) {
    for (name, plural, is_namespaced) in [
        ("ClusterRole", "clusterroles", false),
        ("ClusterRoleBinding", "clusterrolebindings", false),
        ("Role", "roles", true),
        ("RoleBinding", "rolebindings", true),
    ] {
        let mut kind = kind(
            RBAC,
            name,
            plural,
            is_namespaced,
            [("roleRef", Schema::Leaf)],
        );
        kind.behaviour.has_path_names = true;
        kind.immutable = &["/roleRef"];
        registry.install(kind);
    }
}

fn definitions() -> Resource {
    let names = Schema::record([("shortNames", Schema::Leaf), ("categories", Schema::Leaf)]);
    let spec = Schema::record([("names", names), ("versions", Schema::Leaf)]);
    let fields = [("spec", spec), ("status", Schema::record([conditions()]))];
    let mut definition = kind(
        API_EXTENSIONS,
        "CustomResourceDefinition",
        "customresourcedefinitions",
        false,
        fields,
    );
    definition.behaviour = Behaviour {
        has_generation: true,
        has_status: true,
        ..Behaviour::default()
    };
    with_short_name(definition, "crd")
}
