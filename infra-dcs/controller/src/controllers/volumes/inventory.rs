//! The nodes of a cluster, and its volumes at the site. A workload cluster can name only these.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use dcs_api::{DCSCluster, volumes::VolumeUsage};
use dcs_proto::v1;
use manager::ObjectKey;

use super::{
    objects::{Claim, Objects},
    work::Work,
};

/// A Node whose Machine has a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Node {
    pub name: String,
    pub vm: String,
    /// Name of its `DCSMachine`.
    pub machine: String,
    pub is_control_plane: bool,
    pub is_ready: bool,
    /// Whether its VM is being deleted. The controller of the machine then detaches all volumes.
    pub is_ending: bool,
}

#[derive(Default)]
pub(super) struct Inventory {
    /// Start of the names of all volumes.
    pub prefix: String,
    /// By their serial numbers.
    pub volumes: BTreeMap<String, v1::Volume>,
}

/// Returns the start of the names of a cluster's volumes. It is part of stored names, so it must
/// never change. The endpoint survives a move, and differs between namesakes in two management
/// clusters.
pub(super) fn prefix(infra: &DCSCluster) -> String {
    let key = ObjectKey::of(infra);
    let endpoint = &infra.spec.control_plane_load_balancer;
    let hash = digest(
        &SHA256,
        format!("{key} {}:{}", endpoint.host, endpoint.port).as_bytes(),
    );
    format!("{:.10}-{}-", key.name, hex::encode(&hash.as_ref()[..6]))
}

impl Inventory {
    /// Returns an inventory without volumes.
    pub fn new(infra: &DCSCluster) -> Self {
        Self {
            prefix: prefix(infra),
            volumes: BTreeMap::new(),
        }
    }

    pub fn name_for(&self, claim: &Claim) -> String {
        format!("{}{}", self.prefix, claim.new_volume_name())
    }

    /// The site allows two volumes with one name. The first has the lower number in its URN.
    pub fn by_name(&self) -> BTreeMap<&str, &v1::Volume> {
        let mut named = BTreeMap::new();
        for volume in self.volumes.values() {
            let first = named.entry(volume.name.as_str()).or_insert(volume);
            if (volume.urn.len(), &volume.urn) < (first.urn.len(), &first.urn) {
                *first = volume;
            }
        }
        named
    }

    /// Returns the usage after all running tasks. A volume that is busy without a known task may be
    /// growing for an earlier process.
    pub fn usage(&self, work: &Work, objects: &Objects) -> VolumeUsage {
        let mut requested = BTreeMap::<_, u64>::new();
        for claim in &objects.claims {
            if let Some(bound) = objects.volumes.get(&claim.spec.volume_name) {
                let largest = requested.entry(bound.handle()).or_default();
                *largest = claim.spec.resources.requests.gb().max(*largest);
            }
        }
        let listed = self.volumes.values().map(|volume| {
            let future = match work.tasks.get(&volume.name) {
                Some(task) => Some(task.size_gb),
                None if volume.usable => None,
                None => requested.get(volume.serial.as_str()).copied(),
            };
            volume.size_gib.max(future.unwrap_or_default())
        });
        let named = self.by_name();
        let unlisted = work
            .tasks
            .iter()
            .filter(|(name, _)| !named.contains_key(name.as_str()));
        sum(listed.chain(unlisted.map(|(_, task)| task.size_gb)))
    }

    /// Returns what the site has listed.
    pub fn listed(&self) -> VolumeUsage {
        sum(self.volumes.values().map(|volume| volume.size_gib))
    }
}

fn sum(sizes: impl Iterator<Item = u64>) -> VolumeUsage {
    sizes.fold(VolumeUsage::default(), |sum, size| VolumeUsage {
        count: sum.count + 1,
        total_gb: sum.total_gb.saturating_add(size),
    })
}
