//! Reads the pools of a namespace, and which of their entries are in use.

use anyhow::{Context, Result};
use dcs_api::{
    DCSIpHostnamePool,
    class::Group,
    pool::{Allocation, AllocationState, PoolEntry},
};
use kube::{ResourceExt, core::DynamicObject};

use crate::object::{ObjectReference, Objects};

/// The pools of the namespace after the change.
pub(super) struct Pools(pub Vec<DCSIpHostnamePool>);

impl Pools {
    pub fn of(objects: &Objects) -> Result<Self> {
        let pools = objects.of_kind("DCSIpHostnamePool").map(parse);
        pools.collect::<Result<_>>().map(Self)
    }

    pub fn of_group(&self, group: &Group) -> Option<&DCSIpHostnamePool> {
        let name = group.pool()?;
        self.0.iter().find(|pool| pool.name_any() == name)
    }

    /// Returns the most persistent storage that a machine of a group gets, in GB.
    pub fn persistent_gb(&self, group: &Group) -> i64 {
        let entries = self
            .of_group(group)
            .into_iter()
            .flat_map(|pool| &pool.spec.pool);
        let size = |entry: &PoolEntry| {
            entry
                .persistent_disk
                .iter()
                .map(|disk| disk.quantity_gb)
                .sum()
        };
        entries.map(size).max().unwrap_or_default()
    }
}

pub(super) fn parse(pool: &DynamicObject) -> Result<DCSIpHostnamePool> {
    serde_json::from_value(serde_json::to_value(pool)?).with_context(|| {
        let name = ObjectReference::of(pool);
        format!("cannot read {name}; use the plugin of the provider's release")
    })
}

pub(super) fn entry<'a>(pool: &'a DCSIpHostnamePool, ip: &str) -> Option<&'a PoolEntry> {
    pool.spec.pool.iter().find(|entry| entry.ip() == ip)
}

pub(super) fn allocations(pool: &DCSIpHostnamePool) -> impl Iterator<Item = &Allocation> {
    pool.status.iter().flat_map(|status| &status.allocations)
}

/// Returns the allocations that keep an entry from new machines.
pub(super) fn in_use(pool: &DCSIpHostnamePool) -> impl Iterator<Item = &Allocation> {
    allocations(pool).filter(|held| {
        held.state != AllocationState::Free
            && held.release_time.is_none()
            && entry(pool, &held.ip).is_some()
    })
}
