//! The names that a cluster can use at a site.

use serde::{Deserialize, Serialize};

/// The output of the adapter's command `inventory`, or the lists in the limits of an identity.
/// Nothing is known about a list that is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// VM templates.
    pub vm_templates: Option<Vec<String>>,
    /// Compute clusters.
    pub compute_clusters: Option<Vec<String>>,
    /// Those with DRS and at least three hosts.
    pub drs_compute_clusters: Option<Vec<String>>,
    /// Paths of VM folders.
    pub folders: Option<Vec<String>>,
    /// Port groups as `SWITCH/NAME`.
    pub port_groups: Option<Vec<String>>,
    /// Datastores.
    pub datastores: Option<Vec<String>>,
    /// Datastore clusters.
    pub datastore_clusters: Option<Vec<String>>,
}

impl Inventory {
    /// Fills what is unknown from another inventory.
    pub fn or(self, other: Self) -> Self {
        Self {
            vm_templates: self.vm_templates.or(other.vm_templates),
            compute_clusters: self.compute_clusters.or(other.compute_clusters),
            drs_compute_clusters: self.drs_compute_clusters.or(other.drs_compute_clusters),
            folders: self.folders.or(other.folders),
            port_groups: self.port_groups.or(other.port_groups),
            datastores: self.datastores.or(other.datastores),
            datastore_clusters: self.datastore_clusters.or(other.datastore_clusters),
        }
    }
}

/// `spec.limits` of a `DCSClusterIdentity`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Limits {
    #[serde(flatten)]
    names: Inventory,
    #[serde(rename = "maxCPUs")]
    pub(crate) max_cpus: Option<i64>,
    #[serde(rename = "maxMemoryMB")]
    pub(crate) max_memory_mb: Option<i64>,
    #[serde(rename = "maxDiskGB")]
    pub(crate) max_disk_gb: Option<i64>,
    #[serde(rename = "maxPersistentDiskGB")]
    pub(crate) max_persistent_disk_gb: Option<i64>,
    pub(crate) total: Totals,
}

impl Limits {
    /// Returns the names that are allowed. An empty list limits nothing, unless the other kind of
    /// storage is limited.
    pub fn allowed(&self) -> Inventory {
        let limit = |names: &Option<Vec<String>>| names.clone().filter(|names| !names.is_empty());
        let datastores = limit(&self.names.datastores);
        let datastore_clusters = limit(&self.names.datastore_clusters);
        let no_storage = (datastores.is_some() || datastore_clusters.is_some()).then(Vec::new);
        Inventory {
            vm_templates: limit(&self.names.vm_templates),
            compute_clusters: limit(&self.names.compute_clusters),
            drs_compute_clusters: None,
            folders: limit(&self.names.folders),
            port_groups: limit(&self.names.port_groups),
            datastores: datastores.or(no_storage.clone()),
            datastore_clusters: datastore_clusters.or(no_storage),
        }
    }
}

/// Sums over all clusters of an identity.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Totals {
    pub(crate) vms: Option<i64>,
    pub(crate) cpus: Option<i64>,
    #[serde(rename = "memoryMB")]
    pub(crate) memory_mb: Option<i64>,
    #[serde(rename = "storageGB")]
    pub(crate) storage_gb: Option<i64>,
}

/// What could be read about the site of a cluster.
#[derive(Clone, Debug, Default)]
pub struct SiteFacts {
    /// What the site has.
    pub inventory: Inventory,
    /// What the cluster's identity allows.
    pub limits: Limits,
    /// What the clusters of that identity use.
    pub used: Totals,
    /// What could not be read, and why.
    pub unreadable: Vec<String>,
}

/// Returns the Kubernetes version in the name of one of Basalt's node images.
pub fn version_of(vm_template: &str) -> Option<&str> {
    let version = vm_template
        .strip_prefix("basalt-node-")?
        .split('-')
        .next()?;
    version
        .parse::<cluster_api::version::Version>()
        .is_ok()
        .then_some(version)
}
