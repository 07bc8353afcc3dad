//! Effects on persistent disks: calls to the site, and the records before and after them.

use dcs_proto::{MachineError, error::Reason, v1};
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::json;

use super::{
    DiskReconciler, Planned,
    decide::{Call, Plan},
    limits,
    observe::{Disk, Readings},
    outcome::{Answer, after_call},
};
use crate::{
    api::{DCSIpHostnamePool, POOL_FINALIZER, sequence::bus_of},
    records::{
        disks::{self, ANNOTATION, DiskRecords},
        recent_calls::RunningCall,
        requests::{self, RECREATE_VOLUMES, SERVED},
    },
    site::{
        Site,
        request::{provisioning, volume_placement},
    },
};

/// Names of all effects on disks, for crash tests.
pub const EFFECTS: &[&str] = &[
    "disks-record",
    "disks-create",
    "disks-adopt",
    "disks-attach",
    "disks-mark",
    "disks-grow",
    "disks-detach",
    "disks-delete",
    "disks-record-outcome",
    "disks-remove-request",
];

/// Identifies a call among the recent ones.
struct CallId {
    /// The object for which the call counts.
    object: ObjectKey,
    /// A text by which repetitions of the call are recognized.
    description: String,
}

fn describe_call(pool: &DCSIpHostnamePool, disk: &Disk, call: &Call) -> CallId {
    let changes_vm = matches!(
        call,
        Call::Attach { .. } | Call::Detach { .. } | Call::Grow { .. }
    );
    let object = match &disk.holder {
        Some(holder) if changes_vm => ObjectKey::of(&*holder.machine),
        _ => ObjectKey::of(pool).with_name(disk.key.resource(pool)),
    };
    CallId {
        object,
        description: format!("{call:?}"),
    }
}

impl DiskReconciler {
    /// Takes the call out of a plan if it must wait. A creation that is not requested is not
    /// recorded either.
    pub(super) fn delay_call(
        &self,
        pool: &DCSIpHostnamePool,
        disk: &Disk,
        records: &DiskRecords,
        plan: Plan,
    ) -> Plan {
        let Some(CallId {
            object,
            description,
        }) = plan
            .call
            .as_ref()
            .map(|call| describe_call(pool, disk, call))
        else {
            return plan;
        };
        let Some(delayed) = self
            .caches
            .recent_calls
            .delay(&object, &description, self.clock.now())
        else {
            return plan;
        };
        let record = if plan.call == Some(Call::Create) {
            records.get(&disk.key).cloned()
        } else {
            plan.record
        };
        Plan {
            record,
            call: None,
            requeue_after: Some(delayed.delay),
            ..plan
        }
    }

    /// Counts the call of a plan among the recent ones.
    pub(super) fn begin_call(
        &self,
        pool: &DCSIpHostnamePool,
        disk: &Disk,
        plan: &Plan,
    ) -> Option<RunningCall> {
        let CallId { object, .. } = describe_call(pool, disk, plan.call.as_ref()?);
        Some(self.caches.recent_calls.begin(&object, self.clock.now()))
    }

    /// Writes the records of the planned calls before they are made. The write fails if the pool
    /// has changed since it was read; the next reconcile then plans again, so that no entry is
    /// changed after another machine claimed it.
    ///
    /// Returns the updated pool and its records.
    pub(super) async fn record_calls(
        &self,
        pool: &DCSIpHostnamePool,
        before: &DiskRecords,
        planned: &[Planned],
    ) -> Result<Option<(DCSIpHostnamePool, DiskRecords)>, ReconcileError> {
        let after: DiskRecords = planned
            .iter()
            .filter_map(|planned| Some((planned.disk.key.clone(), planned.plan.record.clone()?)))
            .collect();
        // A request remains pending while the site is unavailable.
        let is_carried_out =
            |planned: &Planned| !planned.disk.recreate || planned.plan.error.is_none();
        let is_served =
            requests::has_changed(pool, RECREATE_VOLUMES) && planned.iter().all(is_carried_out);
        // Records that were taken over are not in the annotation yet.
        let is_recorded =
            after == *before && (after.is_empty() || pool.annotations().contains_key(ANNOTATION));
        if is_recorded && !is_served {
            return Ok(None);
        }
        let mut annotations = json!({ANNOTATION: disks::to_annotation(&after)});
        if is_served {
            annotations[SERVED] = requests::record(pool, RECREATE_VOLUMES);
        }
        let mut patch = json!({"metadata": {"annotations": annotations}});
        let protected = pool
            .finalizers()
            .iter()
            .any(|finalizer| finalizer == POOL_FINALIZER);
        if !after.is_empty() && !protected && pool.metadata.deletion_timestamp.is_none() {
            let mut finalizers = pool.finalizers().to_vec();
            finalizers.push(POOL_FINALIZER.to_owned());
            patch["metadata"]["finalizers"] = json!(finalizers);
        }
        let written = fault::around(
            "disks-record",
            self.pool_changes.merge(&self.writer, pool, patch),
        )
        .await?;
        if is_served && let Some(annotations) = requests::removal(&written, RECREATE_VOLUMES) {
            let patch = json!({"metadata": {"uid": pool.uid(), "annotations": annotations}});
            let key = ObjectKey::of(pool);
            let removed = self
                .writer
                .merge_unchecked::<DCSIpHostnamePool>(&key, &patch);
            fault::around("disks-remove-request", removed).await?;
        }
        Ok(Some((written, after)))
    }

    /// Makes the planned calls and records their results. Returns the updated records.
    pub(super) async fn make_calls(
        &self,
        pool: &DCSIpHostnamePool,
        planned: &[Planned],
        readings: &Readings,
        written: Option<(DCSIpHostnamePool, DiskRecords)>,
    ) -> Result<DiskRecords, ReconcileError> {
        let (pool, before) = match written {
            Some(written) => written,
            None => (pool.clone(), disks::from_pool(pool).unwrap_or_default()),
        };
        let mut after = before.clone();
        for Planned { disk, plan } in planned {
            let (Some(call), Some(infra), Some(recorded)) = (&plan.call, &disk.infra, &plan.record)
            else {
                continue;
            };
            let Some(Ok(site)) = readings.sites.get(&infra.name_any()) else {
                continue;
            };
            let permitted = limits::check(site, &pool, disk, call)
                .and_then(|()| limits::reserve(&self.quota, disk, call, self.clock.now()));
            let answer = match permitted {
                Ok(()) => {
                    let owner = v1::Owner {
                        management_cluster: self.management.uid().await?,
                        ..disk.mark.clone()
                    };
                    self.call(site, disk, call, owner).await
                }
                Err(refusal) => Err(refusal),
            };
            let CallId {
                object,
                description,
            } = describe_call(&pool, disk, call);
            self.caches
                .recent_calls
                .insert(&object, &description, None, self.clock.now());
            after.insert(
                disk.key.clone(),
                after_call(recorded, call, &answer, self.clock.now()),
            );
        }
        if after != before
            && let Some(records) = disks::to_annotation(&after)
        {
            // The calls were made, so other changes of the pool must not stop this write. But after
            // a timeout it can arrive late, and must then leave newer records as they are.
            let record = async |_: &DCSIpHostnamePool| {
                let written = self.writer.replace_annotation(&pool, ANNOTATION, &records);
                written.await.map(Some)
            };
            fault::around(
                "disks-record-outcome",
                self.pool_changes.write(&pool, record),
            )
            .await?;
        }
        Ok(after)
    }

    async fn call(&self, site: &Site, disk: &Disk, call: &Call, owner: v1::Owner) -> Answer {
        match call {
            Call::Create => self.create(site, disk, owner).await,
            Call::Adopt(urn) => {
                let desired = v1::AdoptVolumeRequest {
                    urn: urn.clone(),
                    name: disk.name.clone(),
                    owner: Some(owner),
                    ..v1::AdoptVolumeRequest::default()
                };
                let adopted = site.call(|mut client, session| {
                    let request = v1::AdoptVolumeRequest {
                        session,
                        ..desired.clone()
                    };
                    async move { client.adopt_volume(request).await }
                });
                fault::around("disks-adopt", adopted)
                    .await
                    .map(|_| v1::Task::default())
            }
            Call::Attach {
                volume,
                vm,
                sequence,
                bus,
            } => {
                let desired = v1::AttachVolumeRequest {
                    machine_urn: vm.clone(),
                    volume_urn: volume.clone(),
                    owner: Some(owner),
                    sequence: *sequence,
                    bus: bus.clone(),
                    ..v1::AttachVolumeRequest::default()
                };
                let attached = site.call(|mut client, session| {
                    let request = v1::AttachVolumeRequest {
                        session,
                        ..desired.clone()
                    };
                    async move { client.attach_volume(request).await }
                });
                fault::around("disks-attach", attached).await
            }
            Call::Mark {
                volume, take_over, ..
            } => mark(site, &owner, volume, *take_over).await,
            Call::Grow { volume, vm, gib } => grow(site, &owner, volume, vm, *gib).await,
            Call::Detach { volume, vm } => {
                let desired = v1::DetachVolumeRequest {
                    machine_urn: vm.clone(),
                    volume_urn: volume.clone(),
                    owner: Some(owner),
                    ..v1::DetachVolumeRequest::default()
                };
                let detached = site.call(|mut client, session| {
                    let request = v1::DetachVolumeRequest {
                        session,
                        ..desired.clone()
                    };
                    async move { client.detach_volume(request).await }
                });
                fault::around("disks-detach", detached).await
            }
            Call::Delete(urn) => {
                let desired = v1::DeleteVolumeRequest {
                    urn: urn.clone(),
                    name: disk.name.clone(),
                    owner: Some(owner),
                    ..v1::DeleteVolumeRequest::default()
                };
                let deleted = site.call(|mut client, session| {
                    let request = v1::DeleteVolumeRequest {
                        session,
                        ..desired.clone()
                    };
                    async move { client.delete_volume(request).await }
                });
                fault::around("disks-delete", deleted).await
            }
        }
    }

    /// Creates a volume on a datastore that is visible to the VM of the machine.
    async fn create(&self, site: &Site, disk: &Disk, owner: v1::Owner) -> Answer {
        let (Some(declared), Some(holder)) = (&disk.declared, &disk.holder) else {
            return Err(MachineError::new(
                Reason::Invalid,
                "the disk is not declared, or no machine has claimed its pool entry",
            ));
        };
        let size_gib = declared.size_gib();
        let text = |name: &Option<String>| name.clone().unwrap_or_default();
        let store = v1::DatastoreReference {
            name: text(&declared.datastore_name),
            cluster_name: text(&declared.datastore_cluster_name),
            urn: String::new(),
            needed_gib: size_gib,
            provisioning: provisioning(declared.provisioning).into(),
        };
        let names = volume_placement(&holder.machine.spec, holder.failure_domain(), store);
        let placement = site.resolve_placement(names).await?;
        if let Some(missing) = placement.unresolved.first() {
            let message = format!("{} {}: {}", missing.kind, missing.name, missing.message);
            return Err(MachineError::new(missing.reason(), message));
        }
        let desired = v1::CreateVolumeRequest {
            owner: Some(owner),
            name: disk.name.clone(),
            size_gib,
            datastore_urn: placement
                .datastore_urns
                .first()
                .cloned()
                .unwrap_or_default(),
            thin: declared.is_thin,
            provisioning: provisioning(declared.provisioning).into(),
            bus: bus_of(declared).to_owned(),
            ..v1::CreateVolumeRequest::default()
        };
        let created = site.call(|mut client, session| {
            let request = v1::CreateVolumeRequest {
                session,
                ..desired.clone()
            };
            async move { client.create_volume(request).await }
        });
        fault::around("disks-create", created).await
    }
}

async fn mark(site: &Site, owner: &v1::Owner, volume: &str, take_over: bool) -> Answer {
    let marked = site.call(|mut client, session| {
        let request = v1::MarkVolumeRequest {
            session,
            urn: volume.to_owned(),
            owner: Some(owner.clone()),
            take_over,
        };
        async move { client.mark_volume(request).await }
    });
    fault::around("disks-mark", marked).await
}

async fn grow(site: &Site, owner: &v1::Owner, volume: &str, vm: &str, size_gib: u64) -> Answer {
    let grown = site.call(|mut client, session| {
        let request = v1::GrowDiskRequest {
            session,
            machine_urn: vm.to_owned(),
            volume_urn: volume.to_owned(),
            owner: Some(owner.clone()),
            attempt: String::new(),
            size_gib,
        };
        async move { client.grow_disk(request).await }
    });
    fault::around("disks-grow", grown).await
}
