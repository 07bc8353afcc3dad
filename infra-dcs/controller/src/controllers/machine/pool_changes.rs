//! Lets the machines of a pool change its claims one after another.
//!
//! Machines that are created together claim entries of the same pool. If they wrote at the same time, all but one of the
//! writes would fail on a conflict, and each of them costs the API server as much as a successful one.

use std::{collections::HashMap, sync::Arc};

use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, informer::version_number};
use parking_lot::Mutex;

use crate::api::DCSIpHostnamePool;

/// The last written version of a pool, which the cache may not have yet.
type LastWritten = Arc<tokio::sync::Mutex<Option<DCSIpHostnamePool>>>;

/// The pools whose claims are being changed.
#[derive(Default)]
pub(super) struct PoolChanges {
    pools: Mutex<HashMap<ObjectKey, LastWritten>>,
}

impl PoolChanges {
    /// Waits until no other machine changes the claims of the pool, and calls `write` with its newest version. `pool` is
    /// the version in the cache. `write` returns the pool that it has written.
    pub(super) async fn write(
        &self,
        pool: &DCSIpHostnamePool,
        write: impl AsyncFnOnce(&DCSIpHostnamePool) -> Result<DCSIpHostnamePool, ReconcileError>,
    ) -> Result<(), ReconcileError> {
        let key = ObjectKey::of(pool);
        let last_written = Arc::clone(self.pools.lock().entry(key.clone()).or_default());
        let mut written = last_written.lock().await;
        let newest = written.take().filter(|written| version(written) > version(pool));
        let result = write(newest.as_ref().unwrap_or(pool)).await.map(|changed| *written = Some(changed));
        drop(written);
        let mut pools = self.pools.lock();
        // The map and this call hold it, but no other machine waits.
        if Arc::strong_count(&last_written) == 2 {
            pools.remove(&key);
        }
        result
    }
}

fn version(pool: &DCSIpHostnamePool) -> u64 {
    version_number(pool.resource_version().as_deref())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn pool(version: u64) -> DCSIpHostnamePool {
        let mut pool = DCSIpHostnamePool::new("p", Default::default());
        pool.metadata.resource_version = Some(version.to_string());
        pool
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_changes_see_each_other() {
        let (changes, cached) = (PoolChanges::default(), pool(7));
        let change = || {
            changes.write(&cached, async |read| {
                tokio::time::sleep(Duration::from_millis(10)).await;
                Ok(pool(version(read) + 1))
            })
        };
        let check = changes.write(&cached, async |read| {
            assert_eq!(version(read), 9);
            Err(ReconcileError::transient("refused"))
        });
        let (first, second, third) = tokio::join!(change(), change(), check);
        assert!(first.is_ok() && second.is_ok() && third.is_err());
        assert!(changes.pools.lock().is_empty(), "nothing is kept when no machine waits");
    }
}
