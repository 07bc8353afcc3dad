//! `DCSClusterIdentity`: a login at a site that namespaces may use without its password.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::schema;

/// `DCSClusterIdentitySpec` defines a login at a DCS site, the namespaces that may use it, and what
/// they may create with it.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSClusterIdentity",
    doc = "`DCSClusterIdentity` lets the clusters of selected namespaces use a DCS site without \
           access to its password.",
    plural = "dcsclusteridentities",
    shortname = "dcsid",
    status = "DCSClusterIdentityStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"Site","type":"string","jsonPath":".spec.site"}"#,
    printcolumn = r#"{"name":"Secret","type":"string","jsonPath":".spec.secretName"}"#,
    printcolumn = r#"{"name":"VMs","type":"integer","jsonPath":".status.used.vms"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct DCSClusterIdentitySpec {
    /// allowTakeover lets clusters take over VMs and volumes that have no owner mark, such as those
    /// of another provider. Any VM at the site can then be claimed, so set it only for the time of
    /// a takeover. Defaults to false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_takeover: Option<bool>,
    /// allowTakeoverOf lists the URNs of single VMs and volumes without an owner mark that clusters
    /// may take over, such as a volume that was restored from a backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(regex(pattern = r"^urn:.+$")))]
    pub allow_takeover_of: Vec<String>,
    /// allowedNamespaces selects the namespaces whose clusters may use the identity. Without it,
    /// none may. The VMs of a namespace that loses its access keep running, and are neither changed
    /// nor deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_namespaces: Option<AllowedNamespaces>,
    /// limits restricts the placement and the size of new VMs and volumes. Existing ones are not
    /// changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// secretName names the Secret with the login, in the namespace of the provider. It has the
    /// same keys as that of `credentialSecretRef` of a `DCSCluster`. The name cannot be changed; to
    /// rotate the password, change the Secret.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9][a-z0-9.-]*$"))]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self == oldSelf",
        "message": "cannot be changed; change the Secret, or create another identity"
    }]))]
    pub secret_name: String,
    /// site is the ID of the DCS site, such as `5A1C0D3E`. Clusters cannot use the login for
    /// another site of the same endpoint. It cannot be changed.
    #[schemars(length(min = 1, max = 256))]
    #[schemars(extend("x-kubernetes-validations" = [{
        "rule": "self == oldSelf",
        "message": "cannot be changed; create another identity"
    }]))]
    pub site: String,
}

/// `AllowedNamespaces` selects the namespaces that may use an identity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AllowedNamespaces {
    /// selector selects namespaces by their labels. Each namespace has its name in the label
    /// `kubernetes.io/metadata.name`. An empty selector selects all namespaces.
    #[schemars(schema_with = "schema::label_selector")]
    pub selector: LabelSelector,
}

/// `Limits` restricts new VMs and volumes. A field that is not set restricts nothing. Specs must
/// refer to an object as it is listed here: a URN in a spec is allowed only if the list has that
/// URN.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// computeClusters lists the names or URNs of the compute clusters in which VMs may run. It
    /// also applies to failure domains, and to the compute cluster of the VM template if a machine
    /// selects none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1))]
    pub compute_clusters: Vec<String>,
    /// datastoreClusters lists the names of the datastore clusters that disks and boot media may
    /// use. If it is set, single datastores must be in `datastores`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1))]
    pub datastore_clusters: Vec<String>,
    /// datastores lists the names or URNs of the datastores that disks and boot media may use. If
    /// it is set, datastore clusters must be in `datastoreClusters`. With either list, machines
    /// must declare their system disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1))]
    pub datastores: Vec<String>,
    /// folders lists the paths or URNs of the VM folders in which VMs may be created, such as
    /// `teams/blue`. Subfolders are not included. If it is set, machines must select a folder.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1))]
    pub folders: Vec<String>,
    /// maxCPUs is the highest number of virtual CPUs of a VM.
    #[serde(default, rename = "maxCPUs", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_1")]
    pub max_cpus: Option<i64>,
    /// maxDiskGB is the highest total size in GB of the disks that are created with a VM, including
    /// its system disk.
    #[serde(default, rename = "maxDiskGB", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_1")]
    pub max_disk_gb: Option<i64>,
    /// maxMemoryMB is the highest memory of a VM in MB.
    #[serde(
        default,
        rename = "maxMemoryMB",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(schema_with = "schema::integer_from_1")]
    pub max_memory_mb: Option<i64>,
    /// maxPersistentDiskGB is the highest total size in GB of the persistent disks of a pool entry.
    /// 0 allows none.
    #[serde(
        default,
        rename = "maxPersistentDiskGB",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub max_persistent_disk_gb: Option<i64>,
    /// portGroups lists the port groups to which NICs may be connected, as `SWITCH/NAME` or by URN.
    /// If it is set, each NIC must get its port group from the machine or its pool entry, not from
    /// the VM template.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1), inner(regex(pattern = r"^(urn:.+|.+/.+)$")))]
    pub port_groups: Vec<String>,
    /// total limits the sum over all clusters of the identity. Replacements of machines may exceed
    /// it, and a lower limit stops nothing that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total: Option<TotalLimits>,
    /// vmTemplates lists the names of the VM templates that may be cloned. A clone has all data of
    /// its VM template.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1))]
    pub vm_templates: Vec<String>,
}

/// `TotalLimits` limits what all clusters of an identity use together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TotalLimits {
    /// cpus is the highest total number of virtual CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub cpus: Option<i64>,
    /// memoryMB is the highest total memory in MB.
    #[serde(default, rename = "memoryMB", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub memory_mb: Option<i64>,
    /// storageGB is the highest total size of all disks and persistent volumes in GB.
    #[serde(default, rename = "storageGB", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub storage_gb: Option<i64>,
    /// vms is the highest total number of VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer_from_0")]
    pub vms: Option<i64>,
}

/// `Amounts` is what VMs and volumes take at a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Amounts {
    /// cpus is the number of virtual CPUs.
    #[serde(default)]
    pub cpus: i64,
    /// memoryMB is the memory in MB.
    #[serde(default, rename = "memoryMB")]
    pub memory_mb: i64,
    /// storageGB is the size of all disks and persistent volumes in GB.
    #[serde(default, rename = "storageGB")]
    pub storage_gb: i64,
    /// vms is the number of VMs.
    #[serde(default)]
    pub vms: i64,
}

impl Amounts {
    /// Returns the amounts of a volume.
    pub fn storage(storage_gb: i64) -> Self {
        Self {
            storage_gb,
            ..Self::default()
        }
    }

    /// Returns the sum. Negative amounts, which only an edited record has, count as 0.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            cpus: self.cpus.saturating_add(other.cpus.max(0)),
            memory_mb: self.memory_mb.saturating_add(other.memory_mb.max(0)),
            storage_gb: self.storage_gb.saturating_add(other.storage_gb.max(0)),
            vms: self.vms.saturating_add(other.vms.max(0)),
        }
    }
}

/// `DCSClusterIdentityStatus` reports what the clusters of an identity use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DCSClusterIdentityStatus {
    /// grantedMachines has the number of machines that each control plane and `MachineDeployment`
    /// has reached. Up to that number, its machines are replaced whatever `limits.total` allows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub granted_machines: BTreeMap<String, i64>,
    /// used is the sum over all VMs and persistent volumes, including retained ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<Amounts>,
}

/// `IdentityReference` refers to a `DCSClusterIdentity`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct IdentityReference {
    /// name is the name of the `DCSClusterIdentity`. If it is empty, the cluster has no identity.
    #[serde(default)]
    pub name: String,
}
