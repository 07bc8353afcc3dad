//! The names that a cluster can use at a site.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The output of the adapter's command `inventory`, or the lists in the limits of an identity.
/// Nothing is known about a list that is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// VM templates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm_templates: Option<Vec<String>>,
    /// Size of the system disk of each VM template for which it is known.
    #[serde(rename = "systemDisksGB", skip_serializing_if = "Option::is_none")]
    pub system_disks_gb: Option<BTreeMap<String, i64>>,
    /// Compute clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compute_clusters: Option<Vec<String>>,
    /// Those with DRS and at least three hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drs_compute_clusters: Option<Vec<String>>,
    /// Paths of VM folders.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folders: Option<Vec<String>>,
    /// Port groups as `SWITCH/NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_groups: Option<Vec<String>>,
    /// Datastores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datastores: Option<Vec<String>>,
    /// Datastore clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datastore_clusters: Option<Vec<String>>,
}

impl Inventory {
    /// Fills what is unknown from another inventory.
    pub fn or(self, other: Self) -> Self {
        Self {
            vm_templates: self.vm_templates.or(other.vm_templates),
            system_disks_gb: self.system_disks_gb.or(other.system_disks_gb),
            compute_clusters: self.compute_clusters.or(other.compute_clusters),
            drs_compute_clusters: self.drs_compute_clusters.or(other.drs_compute_clusters),
            folders: self.folders.or(other.folders),
            port_groups: self.port_groups.or(other.port_groups),
            datastores: self.datastores.or(other.datastores),
            datastore_clusters: self.datastore_clusters.or(other.datastore_clusters),
        }
    }
}
