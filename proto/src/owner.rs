//! The kinds of owners. A mark stores only the resource, whose form shows the kind.

use crate::v1::Owner;

/// No pool has this name, because it has capital letters.
const CLUSTER_KIND: &str = "DCSCluster";

/// What an [`Owner`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind<'a> {
    /// A whole object, such as a `DCSMachine`.
    Object,
    /// A persistent disk of a pool.
    PoolDisk,
    /// The volumes for the pods of a cluster.
    PodVolumes {
        /// Namespace of its `DCSCluster`.
        namespace: &'a str,
        /// Name of its `DCSCluster`.
        name: &'a str,
    },
}

/// Returns the resource in the marks of the volumes for the pods of a `DCSCluster`.
pub fn pod_volumes(namespace: &str, name: &str) -> String {
    format!("{namespace}/{CLUSTER_KIND}/{name}")
}

impl Owner {
    /// Returns what the owner stands for.
    pub fn kind(&self) -> OwnerKind<'_> {
        match self.resource.split('/').collect::<Vec<_>>()[..] {
            [namespace, CLUSTER_KIND, name] => OwnerKind::PodVolumes { namespace, name },
            [_, _, _, ..] => OwnerKind::PoolDisk,
            _ => OwnerKind::Object,
        }
    }
}
