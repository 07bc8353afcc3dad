//! Decides when the objects that a control plane does not watch are read again: the Secrets of its
//! cluster, its infrastructure template and the infrastructure objects of its Machines. Reading
//! them restores lost owner references.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use cluster_api::v1beta2::{Cluster, ContractReference, Machine};
use kube::ResourceExt;
use manager::{ObjectKey, rechecks::HOURLY};

use super::{
    ControlPlaneReconciler,
    desired_state::infrastructure_template_of,
    observe::{BY_CLUSTER, ManagementState},
};
use crate::api::{names::RECORDS, v1beta2::KubeadmControlPlane};

/// Interval of the reads while a control plane has a problem, whose cure may be a change of a
/// Secret.
const WITH_PROBLEM: Duration = Duration::from_secs(60);

/// Returns a value that changes with the spec and with the annotations of users.
fn digest_of_edits(control_plane: &KubeadmControlPlane) -> u64 {
    let mut hasher = DefaultHasher::new();
    control_plane.metadata.generation.hash(&mut hasher);
    let is_record = |name: &str| RECORDS.contains(&name);
    control_plane
        .annotations()
        .iter()
        .filter(|(name, _)| !is_record(name))
        .for_each(|entry| entry.hash(&mut hasher));
    hasher.finish()
}

impl ControlPlaneReconciler {
    /// Drops the cached copies if a read is due.
    pub(super) fn expire_cached_reads(
        &self,
        control_plane: &KubeadmControlPlane,
        cluster: &Cluster,
    ) {
        let key = ObjectKey::of(control_plane);
        let now = self.clock.monotonic();
        let is_overdue = |since: &mut Duration| now.saturating_sub(*since) >= WITH_PROBLEM;
        if self
            .retained
            .lock()
            .get_mut(&key)
            .and_then(|retained| retained.problem_since.take_if(is_overdue))
            .is_some()
        {
            self.rechecks.forget(&key);
        }
        let edits = digest_of_edits(control_plane);
        let before = self
            .retained
            .lock()
            .entry(key.clone())
            .or_default()
            .edits
            .replace(edits);
        if before.is_some_and(|before| before != edits) {
            self.secrets.expire(&ObjectKey::of(cluster));
        }
        if !self.rechecks.take_due(control_plane, cluster, HOURLY) {
            return;
        }
        self.secrets.expire(&ObjectKey::of(cluster));
        self.external_objects
            .forget(&infrastructure_template_of(control_plane), &key.namespace);
        for machine in self
            .caches
            .machines
            .by_index(BY_CLUSTER, &ObjectKey::of(cluster).to_string())
        {
            self.external_objects.forget(
                &machine.spec.infrastructure_ref,
                &machine.namespace().unwrap_or_default(),
            );
        }
    }

    /// Whether a Machine waits for the bootstrap provider. With many clusters, core may take
    /// minutes to copy the name of the data from the KubeadmConfig.
    fn lacks_boot_data(&self, machine: &Machine) -> bool {
        let bootstrap = &machine.spec.bootstrap;
        let has_data = |reference: &ContractReference| {
            let config = self
                .caches
                .configs
                .get(&ObjectKey::of(machine).with_name(&reference.name));
            config.is_some_and(|config| config.is_data_secret_created())
        };
        bootstrap.data_secret_name.is_none() && !bootstrap.config_ref.as_ref().is_some_and(has_data)
    }

    /// Records whether a reconcile has found a problem. Returns the time until the next read,
    /// unless a resync comes first.
    pub(super) fn plan_next_read(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        has_problem: bool,
    ) -> Option<Duration> {
        // The bootstrap provider may be waiting for a Secret that only the cache of this process
        // still has.
        let lacks_boot_data = observed.cluster.is_control_plane_initialized()
            && observed
                .machines
                .iter()
                .chain(&observed.workers)
                .any(|machine| self.lacks_boot_data(machine));
        let mut retained = self.retained.lock();
        let since = &mut retained.entry(key.clone()).or_default().problem_since;
        *since = (has_problem || lacks_boot_data)
            .then(|| since.unwrap_or_else(|| self.clock.monotonic()));
        lacks_boot_data
            .then_some(WITH_PROBLEM)
            .or_else(|| self.rechecks.requeue_after(key, HOURLY))
    }
}
