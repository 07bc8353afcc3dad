//! The kinds of a simulated management cluster. Their definitions are read once for all worlds.

use std::sync::{Arc, LazyLock};

use cluster_api::{
    ipam,
    v1beta2::{Cluster, Machine, MachinePool},
};
use kube::CustomResourceExt;
use kube_model::{NumberedSources, Options, Registry, Server};
use serde_json::{Value, json};

use crate::store::Kind;

const CORE: &str = "cluster.x-k8s.io";
const INFRASTRUCTURE: &str = "infrastructure.cluster.x-k8s.io";
const BOOTSTRAP: &str = "bootstrap.cluster.x-k8s.io";
const CONTROL_PLANE: &str = "controlplane.cluster.x-k8s.io";

const fn kind(
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
) -> Kind {
    Kind {
        group,
        version,
        kind,
        plural,
    }
}

pub const NAMESPACE: Kind = kind("", "v1", "Namespace", "namespaces");
pub const SECRET: Kind = kind("", "v1", "Secret", "secrets");
pub const CONFIG_MAP: Kind = kind("", "v1", "ConfigMap", "configmaps");
pub const LEASE: Kind = kind("coordination.k8s.io", "v1", "Lease", "leases");
pub const NODE: Kind = kind("", "v1", "Node", "nodes");
pub const POD: Kind = kind("", "v1", "Pod", "pods");
pub const CLAIM: Kind = kind("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims");
pub const VOLUME: Kind = kind("", "v1", "PersistentVolume", "persistentvolumes");
pub const ATTACHMENT: Kind = kind(
    "storage.k8s.io",
    "v1",
    "VolumeAttachment",
    "volumeattachments",
);
pub const SIGNING_REQUEST: Kind = kind(
    "certificates.k8s.io",
    "v1",
    "CertificateSigningRequest",
    "certificatesigningrequests",
);
const EVENT: Kind = kind("events.k8s.io", "v1", "Event", "events");
pub const DEFINITION: Kind = kind(
    "apiextensions.k8s.io",
    "v1",
    "CustomResourceDefinition",
    "customresourcedefinitions",
);

pub const CLUSTER: Kind = kind(CORE, "v1beta2", "Cluster", "clusters");
pub const MACHINE: Kind = kind(CORE, "v1beta2", "Machine", "machines");
pub const KUBEADM_CONFIG: Kind = kind(BOOTSTRAP, "v1beta2", "KubeadmConfig", "kubeadmconfigs");
pub const KUBEADM_CONTROL_PLANE: Kind = kind(
    CONTROL_PLANE,
    "v1beta2",
    "KubeadmControlPlane",
    "kubeadmcontrolplanes",
);
pub const RESTORE: Kind = kind(operations::GROUP, "v1alpha1", "EtcdRestore", "etcdrestores");
pub const ROTATION: Kind = kind(
    operations::GROUP,
    "v1alpha1",
    "CredentialRotation",
    "credentialrotations",
);
pub const DCS_CLUSTER: Kind = kind(INFRASTRUCTURE, "v1beta1", "DCSCluster", "dcsclusters");
pub const DCS_IDENTITY: Kind = kind(
    INFRASTRUCTURE,
    "v1beta1",
    "DCSClusterIdentity",
    "dcsclusteridentities",
);
pub const DCS_MACHINE: Kind = kind(INFRASTRUCTURE, "v1beta1", "DCSMachine", "dcsmachines");
pub const DCS_POOL: Kind = kind(
    INFRASTRUCTURE,
    "v1beta1",
    "DCSIpHostnamePool",
    "dcsiphostnamepools",
);
pub const DCS_REMEDIATION: Kind = kind(
    INFRASTRUCTURE,
    "v1beta1",
    "DCSRemediation",
    "dcsremediations",
);

/// Kinds of IPAM providers. A management cluster has them only if its scenario installs them.
pub const ADDRESS_CLAIM: Kind = kind(ipam::GROUP, "v1beta2", "IPAddressClaim", "ipaddressclaims");
pub const ADDRESS: Kind = kind(ipam::GROUP, "v1beta2", "IPAddress", "ipaddresses");

/// Kinds that only restores and rotations need. Their scenarios install them.
pub const DEPLOYMENT: Kind = kind(CORE, "v1beta2", "MachineDeployment", "machinedeployments");
pub const BACKUP: Kind = kind(operations::GROUP, "v1alpha1", "EtcdBackup", "etcdbackups");
pub const CONFIG_TEMPLATE: Kind = kind(
    BOOTSTRAP,
    "v1beta2",
    "KubeadmConfigTemplate",
    "kubeadmconfigtemplates",
);

/// Kinds of the model infrastructure provider.
pub const SIM_CLUSTER: Kind = kind(INFRASTRUCTURE, "v1beta1", "SimCluster", "simclusters");
pub const SIM_MACHINE: Kind = kind(INFRASTRUCTURE, "v1beta1", "SimMachine", "simmachines");
pub const SIM_TEMPLATE: Kind = kind(
    INFRASTRUCTURE,
    "v1beta1",
    "SimMachineTemplate",
    "simmachinetemplates",
);

/// Returns the kind of a reference of Cluster API.
pub fn of_reference(reference: &Value) -> Option<Kind> {
    const REFERENCED: [Kind; 7] = [
        KUBEADM_CONFIG,
        KUBEADM_CONTROL_PLANE,
        DCS_CLUSTER,
        DCS_MACHINE,
        SIM_CLUSTER,
        SIM_MACHINE,
        SIM_TEMPLATE,
    ];
    let name = reference.get("kind").and_then(Value::as_str)?;
    REFERENCED.into_iter().find(|kind| kind.kind == name)
}

/// Returns all kinds that a simulated management cluster serves.
pub fn registry() -> Registry {
    static SHARED: LazyLock<Registry> = LazyLock::new(|| {
        let server = Server::new(Arc::new(NumberedSources::default()), Options::default());
        let core = [Cluster::crd(), Machine::crd(), MachinePool::crd()];
        let core = core.iter().map(|definition| json!(definition));
        let providers = bootstrap_kubeadm::api::crds::definitions()
            .into_iter()
            .chain(controlplane_kubeadm::api::crds::definitions())
            .chain(dcs_controller::api::crd::definitions())
            .chain(
                [SIM_CLUSTER, SIM_MACHINE, SIM_TEMPLATE, EVENT]
                    .iter()
                    .map(definition),
            );
        for definition in core.chain(providers) {
            // Objects are stored and read in the newest version only, so that no conversion is
            // necessary.
            server.install_definition(&definition);
        }
        server.registry()
    });
    SHARED.clone()
}

/// Returns the definition of `KubeadmConfig`.
pub fn kubeadm_config() -> Value {
    static SHARED: LazyLock<Value> = LazyLock::new(|| {
        bootstrap_kubeadm::api::crds::definitions()
            .into_iter()
            .next()
            .unwrap_or_default()
    });
    SHARED.clone()
}

/// Returns the definition of a kind of the model infrastructure provider.
pub fn definition(kind: &Kind) -> Value {
    json!({
        "metadata": {
            "name": format!("{}.{}", kind.plural, kind.group),
            "labels": {"cluster.x-k8s.io/v1beta2": kind.version},
        },
        "spec": {
            "group": kind.group,
            "scope": "Namespaced",
            "names": {"kind": kind.kind, "plural": kind.plural},
            "versions": [{
                "name": kind.version,
                "served": true,
                "storage": true,
                "subresources": {"status": {}},
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "x-kubernetes-preserve-unknown-fields": true,
                    },
                },
            }],
        },
    })
}
