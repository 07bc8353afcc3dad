//! What the controller of the volumes for pods has found, for the status and for the totals of
//! identities.

use std::{collections::HashMap, sync::Arc};

use cluster_api::conditions::ConditionUpdate;
use dcs_api::{DCSCluster, condition, condition_types, volumes::VolumeUsage};
use manager::ObjectKey;
use parking_lot::Mutex;

/// The part of a `DCSCluster`'s status that concerns volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeReport {
    /// The condition `VolumesReady`.
    pub condition: Option<ConditionUpdate>,
    /// `None` until the site has listed the volumes.
    pub usage: Option<VolumeUsage>,
}

/// The reports of this process. It is cheap to clone.
#[derive(Clone, Default)]
pub struct VolumeReports(Arc<Mutex<HashMap<ObjectKey, VolumeReport>>>);

impl VolumeReports {
    /// Returns the last report, or else what the status has.
    pub fn of(&self, infra: &DCSCluster) -> VolumeReport {
        if infra.spec.volumes.is_none() {
            return VolumeReport::default();
        }
        let stored = infra.status.as_ref().map(|status| VolumeReport {
            condition: condition(&status.conditions, condition_types::VOLUMES).map(Into::into),
            usage: status.volumes,
        });
        let reported = self.0.lock().get(&ObjectKey::of(infra)).cloned();
        reported.or(stored).unwrap_or_default()
    }

    /// Stores a report, and returns whether it is news.
    pub fn replace(&self, infra: &DCSCluster, report: VolumeReport) -> bool {
        let is_news = self.of(infra) != report;
        self.0.lock().insert(ObjectKey::of(infra), report);
        is_news
    }

    /// Forgets a cluster.
    pub fn remove(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}
