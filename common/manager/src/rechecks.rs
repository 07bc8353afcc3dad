//! Schedules the reads of objects that are not watched, such as the Secrets of a cluster.
//!
//! They are read when their owner is first reconciled, after a pause of its Cluster, and
//! otherwise at an interval. Tools that move or restore these objects pause the Cluster.

use std::{sync::Arc, time::Duration};

use cluster_api::v1beta2::Cluster;
use kube::{Resource, ResourceExt};

use crate::{
    Informer, ObjectKey,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    clock::Clock,
    random::Random,
};

/// Interval for objects of a cluster that is not changing.
pub const HOURLY: Duration = Duration::from_secs(3600);

/// When the unwatched objects of each owner were last read; cheap to clone.
#[derive(Clone)]
pub struct Rechecks {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    sync_period: Duration,
    checks: Arc<BoundedCache<ObjectKey, Check>>,
    /// Number of pauses and resumptions of each Cluster, by UID.
    pauses: Arc<BoundedCache<String, u64>>,
}

#[derive(Clone)]
struct Check {
    at: Duration,
    /// Part of the interval after which the next check is due, in thousandths. It spreads the
    /// checks after a restart.
    share: u32,
    subject: Subject,
}

/// What a check was made for. If any of it changes, the next check is due at once.
#[derive(Clone, PartialEq)]
struct Subject {
    owner_uid: Option<String>,
    cluster_uid: String,
    cluster_pauses: u64,
}

impl Rechecks {
    /// Follows the pauses of Clusters. Create it before controllers watch them, so that a
    /// reconcile finds its check due.
    pub(crate) fn new(
        clusters: &Informer<Cluster>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
        sync_period: Duration,
    ) -> Self {
        let pauses = Arc::new(BoundedCache::new(MAX_OBJECTS));
        let counted = Arc::clone(&pauses);
        clusters.subscribe(move |change| match (&change.old, &change.new) {
            (Some(old), Some(new)) if may_have_paused(old, new) => {
                let uid = new.uid().unwrap_or_default();
                counted.insert(uid.clone(), counted.get(&uid).unwrap_or_default() + 1);
            }
            (Some(old), None) => counted.remove(&old.uid().unwrap_or_default()),
            _ => {}
        });
        Self {
            clock,
            random,
            sync_period,
            checks: Arc::new(BoundedCache::new(MAX_OBJECTS)),
            pauses,
        }
    }

    /// Returns whether the objects of an owner must be read now. If so, they count as read.
    pub fn take_due<K: Resource>(&self, owner: &K, cluster: &Cluster, interval: Duration) -> bool {
        let key = ObjectKey::of(owner);
        let uid = cluster.uid().unwrap_or_default();
        let pauses = self.pauses.get(&uid).unwrap_or_default();
        let subject = Subject {
            owner_uid: owner.meta().uid.clone(),
            cluster_uid: uid,
            cluster_pauses: pauses,
        };
        if self
            .checks
            .get(&key)
            .is_some_and(|last| last.subject == subject && !self.left(&last, interval).is_zero())
        {
            return false;
        }
        let share = 850 + u32::try_from(self.random.below(130)).unwrap_or_default();
        self.checks.insert(
            key,
            Check {
                at: self.clock.monotonic(),
                share,
                subject,
            },
        );
        true
    }

    /// Returns the time until the next check of an owner, unless a resync comes before it.
    pub fn requeue_after(&self, owner: &ObjectKey, interval: Duration) -> Option<Duration> {
        let left = self.left(&self.checks.get(owner)?, interval);
        // Resyncs are delayed by up to a tenth.
        (left <= self.sync_period * 11 / 10).then_some(left)
    }

    /// Makes the check of an owner due, because it has failed, or the owner is paused or deleted.
    pub fn forget(&self, owner: &ObjectKey) {
        self.checks.remove(owner);
    }

    fn left(&self, last: &Check, interval: Duration) -> Duration {
        (last.at + interval * last.share / 1000).saturating_sub(self.clock.monotonic())
    }
}

/// Whether a Cluster may have been paused or resumed between two of its versions. After a broken
/// watch, only the generation shows that versions are missing.
pub fn may_have_paused(old: &Cluster, new: &Cluster) -> bool {
    let generation = |cluster: &Cluster| cluster.metadata.generation.unwrap_or_default();
    old.spec.paused != new.spec.paused || generation(new) > generation(old) + 1
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::advance;

    use super::*;
    use crate::{clock::SystemClock, random::SystemRandom};

    const MINUTE: Duration = Duration::from_secs(60);

    fn cluster(uid: &str, generation: i64, spec: &Value) -> Cluster {
        let metadata =
            json!({"name": "c", "namespace": "ns", "uid": uid, "generation": generation});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn is_due_at_first_within_the_interval_and_for_a_new_object() {
        let rechecks = Rechecks::new(
            &Informer::default(),
            Arc::new(SystemClock),
            Arc::new(SystemRandom),
            10 * MINUTE,
        );
        let first = cluster("a", 1, &json!({}));
        let replaced = cluster("b", 1, &json!({}));
        let key = ObjectKey::of(&first);
        assert!(rechecks.take_due(&first, &first, HOURLY));
        assert_eq!(
            rechecks.requeue_after(&key, HOURLY),
            None,
            "it must not replace the resync"
        );
        advance(50 * MINUTE).await;
        assert!(!rechecks.take_due(&first, &first, HOURLY));
        let left = rechecks.requeue_after(&key, HOURLY).unwrap();
        assert!(left < 10 * MINUTE);
        advance(left).await;
        assert!(rechecks.take_due(&first, &first, HOURLY));
        assert!(
            rechecks.take_due(&first, &replaced, HOURLY)
                && rechecks.take_due(&replaced, &replaced, HOURLY)
        );
        rechecks.forget(&key);
        assert!(rechecks.take_due(&replaced, &replaced, HOURLY));
    }

    #[test]
    fn only_a_seen_or_a_possible_pause_makes_a_check_due() {
        let first = cluster("a", 1, &json!({}));
        let edited = json!({"controlPlaneEndpoint": {"host": "h", "port": 1}});
        let paused = cluster("a", 2, &json!({"paused": true}));
        assert!(!may_have_paused(&first, &cluster("a", 2, &edited)));
        assert!(may_have_paused(&first, &cluster("a", 3, &json!({}))));
        assert!(may_have_paused(&first, &paused));
        assert!(may_have_paused(&paused, &cluster("a", 3, &json!({}))));
    }
}
