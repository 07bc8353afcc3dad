//! Effects of the pool controller: writes to the pool.

use cluster_api::{
    conditions::{ConditionUpdate, types as common},
    paused,
};
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::json;

use super::{PoolReconciler, decide};
use crate::{
    api::{
        self, DCSIpHostnamePool, DCSIpHostnamePoolStatus, POOL_FINALIZER, condition_types,
        pool::DiskPhase, settle_conditions,
    },
    controllers::disks::{PoolDisksStatus, PoolMachine},
    records::{
        ip_claims::{self, IpClaim, IpClaims},
        requests::{self, RELEASE_ENTRIES, SERVED},
    },
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "pool-release-retained",
    "pool-remove-request",
    "pool-record-claims",
    "pool-drop-claims",
    "pool-remove-finalizer",
    "pool-status",
];

manager::event_reasons! {
    /// A persistent disk has an error, which the note and `status.persistentDiskStatus` contain.
    DISK_ERROR = "DiskError";
    /// Machines are waiting, but all entries of the pool are in use.
    IP_POOL_EXHAUSTED = "IPPoolExhausted";
    /// An entry remains in use, because its machine disappeared without deleting its VM.
    VM_WITHOUT_MACHINE = "VMWithoutMachine";
}

impl PoolReconciler {
    /// Writes the claims, and adds the finalizer if the pool is in use.
    pub(super) async fn write_claims(
        &self,
        effect: &'static str,
        pool: &DCSIpHostnamePool,
        claims: &IpClaims,
    ) -> Result<(), ReconcileError> {
        let (name, value) = ip_claims::to_annotation(claims);
        let mut patch = json!({"metadata": {"annotations": {name: value}}});
        if decide::lacks_finalizer(pool, claims) {
            let finalizers = pool
                .finalizers()
                .iter()
                .map(String::as_str)
                .chain([POOL_FINALIZER]);
            patch["metadata"]["finalizers"] = finalizers.collect();
        }
        fault::around(effect, self.changes.merge(&self.writer, pool, patch))
            .await
            .map(drop)
    }

    /// Writes the claims that remain after a request to release entries, and records that it was
    /// served.
    pub(super) async fn serve_release(
        &self,
        pool: &DCSIpHostnamePool,
        claims: &IpClaims,
    ) -> Result<(), ReconcileError> {
        let (name, value) = ip_claims::to_annotation(claims);
        let patch = json!({
            "metadata": {
                "annotations": {name: value, SERVED: requests::record(pool, RELEASE_ENTRIES)},
            },
        });
        let written =
            fault::around("pool-release-retained", self.writer.merge(pool, patch)).await?;
        let Some(annotations) = requests::removal(&written, RELEASE_ENTRIES) else {
            return Ok(());
        };
        let patch = json!({"metadata": {"uid": pool.uid(), "annotations": annotations}});
        let key = ObjectKey::of(pool);
        let removed = self
            .writer
            .merge_unchecked::<DCSIpHostnamePool>(&key, &patch);
        fault::around("pool-remove-request", removed)
            .await
            .map(drop)
    }

    pub(super) async fn remove_finalizer(
        &self,
        pool: &DCSIpHostnamePool,
    ) -> Result<(), ReconcileError> {
        let finalizer = api::provider_finalizer(&pool.metadata).unwrap_or(POOL_FINALIZER);
        fault::around(
            "pool-remove-finalizer",
            self.writer.remove_finalizer(pool, finalizer),
        )
        .await
    }

    /// Reports an entry that remains in use although its machine was deleted.
    pub(super) async fn report_retained(
        &self,
        pool: &DCSIpHostnamePool,
        ip: &str,
        claim: &IpClaim,
    ) {
        let note = format!(
            "entry {ip} remains in use: DCSMachine {} was deleted, but its VM {} may still be \
             running; delete the VM, then set annotation {RELEASE_ENTRIES} of the pool to {}",
            claim.machine,
            claim.vm,
            claim.release_request(ip)
        );
        self.events
            .warning(pool, "Releasing", VM_WITHOUT_MACHINE, &note)
            .await;
    }

    /// Emits Events for problems that the user must solve.
    pub(super) async fn emit_warnings(
        &self,
        pool: &DCSIpHostnamePool,
        holders: &[PoolMachine],
        disks: &PoolDisksStatus,
    ) {
        if decide::is_exhausted(pool, holders) {
            let note = "machines are waiting, but all entries of the pool are in use; add entries";
            self.events
                .warning(pool, "Claiming", IP_POOL_EXHAUSTED, note)
                .await;
        }
        for disk in disks
            .statuses
            .iter()
            .filter(|disk| disk.phase == Some(DiskPhase::Error))
        {
            let note = format!(
                "disk {}/{}: {}",
                disk.ip,
                disk.slot,
                disk.last_error.as_deref().unwrap_or_default()
            );
            self.events
                .warning(pool, "KeepingDisks", DISK_ERROR, &note)
                .await;
        }
    }

    /// Reports that the pool is paused, and keeps the rest of its status.
    pub(super) async fn update_paused_status(
        &self,
        pool: &DCSIpHostnamePool,
    ) -> Result<(), ReconcileError> {
        let before = pool.status.clone().unwrap_or_default();
        let others = before
            .conditions
            .iter()
            .map(ConditionUpdate::from)
            .filter(|condition| condition.type_ != common::PAUSED);
        let conditions = others
            .chain([paused::condition(None, &pool.metadata)])
            .collect();
        let conditions = settle_conditions(
            &before.conditions,
            conditions,
            pool.metadata.generation,
            self.clock.now(),
        );
        let observed_generation = pool.metadata.generation;
        self.write_status(
            pool,
            &DCSIpHostnamePoolStatus {
                conditions,
                observed_generation,
                ..before
            },
        )
        .await
    }

    pub(super) async fn write_status(
        &self,
        pool: &DCSIpHostnamePool,
        status: &DCSIpHostnamePoolStatus,
    ) -> Result<(), ReconcileError> {
        let write = async |_: &DCSIpHostnamePool| {
            self.writer
                .with_status(pool, status, condition_types::OPTIONAL)
                .await
        };
        fault::around("pool-status", self.changes.write(pool, write))
            .await
            .map(drop)
    }
}
