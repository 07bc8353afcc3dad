//! Reads the facts for the decision on a disk from the sites.

use std::{
    collections::{BTreeSet, HashMap, hash_map::Entry},
    sync::Arc,
};

use dcs_proto::{MachineError, credentials::CredentialsError, error::Reason, v1};
use kube::ResourceExt;
use manager::{ErrorCategory, ReconcileError};

use super::{Disk, Suspension, data_disks};
use crate::{
    api::{DCSCluster, DCSIpHostnamePool},
    controllers::{
        decision::{MAX_READS, read},
        disks::{
            DiskReconciler,
            decide::{Decision, Fact, Facts, Holder, Plan, Reading, decide, disown},
            outcome::CREDENTIALS,
        },
    },
    records::{
        disks::DiskRecords,
        management,
        requests::{self, CONFIRM_LOST},
    },
    site::{AccessError, Purpose, Site, StepError},
};

/// Data read from the sites during one reconcile, so that each object is read once.
#[derive(Default)]
pub struct Readings {
    pub(in crate::controllers::disks) sites: HashMap<String, Result<Site, MachineError>>,
    listed: HashMap<String, Result<Arc<[v1::Volume]>, MachineError>>,
    vms: HashMap<String, Result<Option<v1::Machine>, MachineError>>,
}

impl DiskReconciler {
    /// Returns whether the site of a cluster has the VM, and that belongs to no other namespace.
    /// Fails if its absence is doubtful.
    pub async fn has_vm(
        &self,
        infra: &DCSCluster,
        urn: &str,
    ) -> Result<bool, StepError<MachineError>> {
        let site = self.site(infra).await?;
        let found = match site.find_vm(urn).await? {
            // The site may have recovered between the two answers.
            None if site.confirms_absence(urn).await? => site.find_vm(urn).await?,
            None => {
                let message = "the answers of the site about the VM are doubtful";
                return Err(MachineError::new(Reason::Busy, message).into());
            }
            found => found,
        };
        let prefix = format!("{}/", infra.namespace().unwrap_or_default());
        let is_own = |vm: v1::Machine| {
            vm.owner
                .is_none_or(|mark| mark.resource.starts_with(&prefix))
        };
        Ok(found.is_some_and(is_own))
    }

    /// Decides on the next step of a disk, and reads the facts from the site that the decision
    /// needs. `busy` contains the VMs on which this reconcile attaches or detaches another disk.
    pub(in crate::controllers::disks) async fn plan(
        &self,
        pool: &DCSIpHostnamePool,
        records: &DiskRecords,
        disk: &Disk,
        busy: &BTreeSet<String>,
        readings: &mut Readings,
    ) -> Result<Plan, ReconcileError> {
        let record = records.get(&disk.key);
        let status = pool
            .status
            .iter()
            .flat_map(|status| &status.persistent_disk_status)
            .find(|status| status.ip == disk.key.ip && status.slot == disk.key.slot);
        let management_cluster = self.management.uid().await?;
        let is_removed = disk.ending || disk.is_kept;
        let is_paused = disk.suspension == Some(Suspension::Paused);
        let is_left = disk
            .infra
            .as_deref()
            .and_then(|infra| management::left_to(infra, &management_cluster))
            .is_some();
        if !is_paused && let Some(record) = record {
            if record.is_copy(&disk.mark.resource) {
                return Ok(disown(
                    record,
                    is_removed,
                    "the record is a copy of that of another pool",
                ));
            }
            // The volume remains for the other management cluster.
            if is_left && is_removed {
                return Ok(Plan::suspended(None, None, None));
            }
        }
        let infra = match disk.infra.as_deref() {
            Some(infra) if disk.suspension.is_none() && !is_left => infra,
            _ => return Ok(Plan::suspended(disk.suspension.as_ref(), record, status)),
        };
        let name = infra.name_any();
        let mark = v1::Owner {
            management_cluster,
            ..disk.mark.clone()
        };
        let mut vms = record
            .and_then(|record| record.vm.as_ref())
            .into_iter()
            .chain(disk.attachment.vm());
        let holder = disk.holder.as_ref();
        let is_taken_over = record.is_some_and(|record| record.cluster.is_empty());
        let volume = record.and_then(|record| record.volume.as_ref());
        let mut facts = Facts {
            key: &disk.key,
            name: &disk.name,
            mark: &mark,
            declared: disk.declared.as_ref(),
            record,
            status,
            attachment: &disk.attachment,
            cluster: (holder.is_some() || is_taken_over).then_some(name.as_str()),
            holder: holder.map(|holder| Holder {
                name: &holder.name,
                uid: &holder.uid,
            }),
            data_disks: holder.map_or(0, |holder| data_disks(&holder.machine.spec)),
            convertible_disk: disk.convertible_disk.as_ref(),
            ending: disk.ending,
            is_removed,
            takeovers: self.caches.identities.takeovers(infra),
            machine: holder.map(|holder| &*holder.machine),
            is_vm_disputed: holder
                .is_some_and(|holder| self.caches.other_claim_to_vm(&holder.machine).is_some()),
            is_loss_confirmed: requests::items(pool, CONFIRM_LOST)
                .contains(volume.unwrap_or(&disk.name)),
            recreate: disk.recreate,
            busy: vms.any(|vm| busy.contains(vm)),
            listed: readings
                .listed
                .get(&name)
                .map_or(Reading::Unread, |listed| listed.clone().into()),
            volume: Reading::Unread,
            other_claim: Reading::Unread,
            finds_volumes: Reading::Unread,
            vm: Reading::Unread,
            task: Reading::Unread,
            now: self.clock.now(),
        };
        for _ in 0..MAX_READS {
            match decide(&facts) {
                Decision::Plan(plan) => return Ok(plan),
                Decision::Need(fact) => self.read(pool, infra, fact, &mut facts, readings).await?,
            }
            facts.now = self.clock.now();
        }
        Err(ReconcileError::new(
            ErrorCategory::Bug,
            "the decision on a disk requires the same fact repeatedly",
        ))
    }

    async fn read(
        &self,
        pool: &DCSIpHostnamePool,
        infra: &DCSCluster,
        fact: Fact,
        facts: &mut Facts<'_>,
        readings: &mut Readings,
    ) -> Result<(), ReconcileError> {
        // The credentials are read once per reconcile.
        let site = match readings.sites.entry(infra.name_any()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(match self.site(infra).await {
                Ok(site) => Ok(site),
                Err(StepError::Blocked(error)) => Err(error),
                Err(StepError::Failed(error)) => return Err(error),
            }),
        };
        match fact {
            Fact::Volumes => {
                let name_prefix = format!("{}-", pool.name_any());
                let query = v1::FindVolumesRequest {
                    name_prefix,
                    ..v1::FindVolumesRequest::default()
                };
                let listed = read(site, async |site| site.find_volumes(query).await)
                    .await
                    .map(Arc::from);
                readings.listed.insert(infra.name_any(), listed.clone());
                facts.listed = listed.into();
            }
            Fact::Volume(urn) => {
                let query = v1::FindVolumesRequest {
                    urn,
                    ..v1::FindVolumesRequest::default()
                };
                let found = read(site, async |site| site.find_volumes(query).await).await;
                facts.volume = found.map(|found| found.into_iter().next()).into();
            }
            Fact::OtherClaim(urn) => {
                facts.other_claim = Reading::Known(self.caches.other_claim_to_volume(pool, &urn));
            }
            Fact::Inventory => {
                let finds = read(site, async |site| {
                    site.finds_any(v1::InventoryKind::Volumes).await
                })
                .await;
                // The site may have recovered between the two answers, so ask for the volume again.
                if matches!(finds, Ok(true)) {
                    facts.listed = Reading::Unread;
                    facts.volume = Reading::Unread;
                }
                facts.finds_volumes = finds.into();
            }
            Fact::Vm(urn) => {
                if !readings.vms.contains_key(&urn) {
                    let found = read(site, async |site| site.find_vm(&urn).await).await;
                    readings.vms.insert(urn.clone(), found);
                }
                facts.vm = readings
                    .vms
                    .get(&urn)
                    .map_or(Reading::Unread, |found| found.clone().into());
            }
            Fact::Task => {
                let id = facts
                    .record
                    .and_then(|record| record.task.as_ref())
                    .map(|task| task.id.as_str());
                facts.task = read(site, async |site| site.task(id.unwrap_or_default()).await)
                    .await
                    .into();
            }
        }
        Ok(())
    }

    /// Returns the site of a cluster.
    async fn site(&self, infra: &DCSCluster) -> Result<Site, StepError<MachineError>> {
        let refusal = |error: AccessError| {
            let refused = MachineError::new(Reason::Credentials, error.to_string());
            match error {
                AccessError::Credentials(CredentialsError::NotFound(secret)) => {
                    refused.about(CREDENTIALS, secret)
                }
                _ => refused,
            }
        };
        self.sites
            .of_cluster(infra, &self.secrets, Purpose::Read)
            .await
            .map_err(|error| error.map_blocked(refusal))
    }
}
