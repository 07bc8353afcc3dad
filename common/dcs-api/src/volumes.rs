//! The settings and the usage of the volumes for a cluster's pods.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

const DEFAULT_MAX_VOLUMES: u64 = 100;

/// Volumes selects where the volumes for pods are created, and limits them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Volumes {
    /// datastoreClusters lists the names of the datastore clusters that volumes may use. They are
    /// tried after `datastores`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub datastore_clusters: Vec<String>,
    /// datastores lists the names of the datastores that volumes may use. Unless its
    /// `StorageClass` selects one, a volume gets the first that has space and that its node reaches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub datastores: Vec<String>,
    /// maxVolumes limits the number of volumes, up to 1000. Default: 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer", extend("minimum" = 0, "maximum" = 1000))]
    pub max_volumes: Option<u64>,
    /// totalGB limits the sum of their sizes. A lower limit deletes nothing.
    #[serde(rename = "totalGB")]
    #[schemars(schema_with = "schema::integer", extend("minimum" = 0))]
    pub total_gb: u64,
}

/// `VolumeUsage` reports the volumes for pods that the site has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeUsage {
    /// count is their number.
    #[schemars(schema_with = "schema::integer")]
    pub count: u64,
    /// totalGB is the sum of their sizes.
    #[serde(rename = "totalGB")]
    #[schemars(schema_with = "schema::integer")]
    pub total_gb: u64,
}

/// Where a disk, a volume or a bootstrap ISO is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage<'a> {
    /// A datastore with this name.
    Datastore(&'a str),
    /// A datastore cluster with this name.
    DatastoreCluster(&'a str),
}

impl Volumes {
    /// Returns the places for volumes, in the order in which they are tried.
    pub fn storage(&self) -> impl Iterator<Item = Storage<'_>> {
        let datastores = self.datastores.iter().map(|name| Storage::Datastore(name));
        let clusters = self.datastore_clusters.iter();
        datastores.chain(clusters.map(|name| Storage::DatastoreCluster(name)))
    }

    /// Returns the usage after a growth, or describes the limit that forbids it.
    pub fn add(&self, used: VolumeUsage, more: VolumeUsage) -> Result<VolumeUsage, String> {
        const CURE: &str = "delete other volumes, or ask the owner of the cluster to raise";
        let max_volumes = self.max_volumes.unwrap_or(DEFAULT_MAX_VOLUMES);
        let count = used.count + more.count;
        let total_gb = used.total_gb.saturating_add(more.total_gb);
        if more.count > 0 && count > max_volumes {
            return Err(format!(
                "the cluster may have only {max_volumes} volumes; {CURE} volumes.maxVolumes"
            ));
        }
        if total_gb > self.total_gb {
            return Err(format!(
                "{} GB more would exceed the {} GB of the cluster; {CURE} volumes.totalGB",
                more.total_gb, self.total_gb
            ));
        }
        Ok(VolumeUsage { count, total_gb })
    }
}
