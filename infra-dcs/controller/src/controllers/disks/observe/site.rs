//! Reads the facts for the decision on a disk from the sites.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use dcs_proto::{MachineError, credentials::CredentialsError, error::Reason, v1};
use kube::ResourceExt;
use manager::{ErrorCategory, ReconcileError};

use super::{Disk, data_disks};
use crate::{
    api::{DCSCluster, DCSIpHostnamePool},
    controllers::{
        decision::{MAX_READS, read},
        disks::{
            DiskReconciler,
            decide::{Decision, Fact, Facts, Plan, Reading, decide},
            outcome::CREDENTIALS,
        },
    },
    records::disks::DiskRecords,
    site::{AccessError, Purpose, Site},
};

/// Data read from the sites during one reconcile, so that each object is read once.
#[derive(Default)]
pub struct Readings {
    pub(in crate::controllers::disks) sites: HashMap<String, Result<Site, MachineError>>,
    listed: HashMap<String, Result<Arc<[v1::Volume]>, MachineError>>,
    vms: HashMap<String, Result<Option<v1::Machine>, MachineError>>,
}

impl DiskReconciler {
    /// Returns whether the site of a cluster has the VM.
    pub async fn has_vm(&self, infra: &DCSCluster, urn: &str) -> Result<Result<bool, MachineError>, ReconcileError> {
        let site = self.site(infra, &mut Readings::default()).await?;
        Ok(read(&site, async |site| site.find_vm(urn).await).await.map(|found| found.is_some()))
    }

    /// Decides on the next step of a disk, and reads the facts from the site that the decision needs. `busy` contains
    /// the VMs on which this reconcile attaches or detaches another disk.
    pub(in crate::controllers::disks) async fn plan(
        &self,
        pool: &DCSIpHostnamePool,
        records: &DiskRecords,
        disk: &Disk,
        busy: &BTreeSet<String>,
        readings: &mut Readings,
    ) -> Result<Plan, ReconcileError> {
        let record = records.get(&disk.key);
        let statuses = pool.status.iter().flat_map(|status| &status.persistent_disk_status);
        let status = { statuses }.find(|status| status.ip == disk.key.ip && status.slot == disk.key.slot);
        let Some(infra) = disk.infra.as_deref().filter(|_| disk.suspension.is_none()) else {
            return Ok(Plan::suspended(disk.suspension.as_ref(), record, status));
        };
        let name = infra.name_any();
        let mark = v1::Owner { management_cluster: self.management.uid().await?, ..disk.mark.clone() };
        let vms = record.and_then(|record| record.vm.as_ref()).into_iter().chain(disk.attachment.vm());
        let mut facts = Facts {
            key: &disk.key,
            name: &disk.name,
            mark: &mark,
            declared: disk.declared.as_ref(),
            record,
            status,
            attachment: &disk.attachment,
            cluster: { disk.holder.is_some() || record.is_some_and(|record| record.cluster.is_empty()) }
                .then_some(name.as_str()),
            holder: disk.holder.as_ref().map(|holder| (holder.name.as_str(), holder.uid.as_str())),
            data_disks: disk.holder.as_ref().map_or(0, |holder| data_disks(&holder.machine.spec)),
            convertible_disk: disk.convertible_disk.as_ref(),
            ending: disk.ending,
            recreate: disk.recreate,
            busy: { vms }.any(|vm| busy.contains(vm)),
            listed: readings.listed.get(&name).map_or(Reading::Unread, |listed| listed.clone().into()),
            volume: Reading::Unread,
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
        Err(ReconcileError::new(ErrorCategory::Bug, "the decision on a disk requires the same fact repeatedly"))
    }

    async fn read(
        &self,
        pool: &DCSIpHostnamePool,
        infra: &DCSCluster,
        fact: Fact,
        facts: &mut Facts<'_>,
        readings: &mut Readings,
    ) -> Result<(), ReconcileError> {
        let site = self.site(infra, readings).await?;
        match fact {
            Fact::Volumes => {
                let name_prefix = format!("{}-", pool.name_any());
                let query = v1::FindVolumesRequest { name_prefix, ..v1::FindVolumesRequest::default() };
                let listed = read(&site, async |site| site.find_volumes(query).await).await.map(Arc::from);
                readings.listed.insert(infra.name_any(), listed.clone());
                facts.listed = listed.into();
            }
            Fact::Volume(urn) => {
                let query = v1::FindVolumesRequest { urn, ..v1::FindVolumesRequest::default() };
                let found = read(&site, async |site| site.find_volumes(query).await).await;
                facts.volume = found.map(|found| found.into_iter().next()).into();
            }
            Fact::Vm(urn) => {
                if !readings.vms.contains_key(&urn) {
                    let found = read(&site, async |site| site.find_vm(&urn).await).await;
                    readings.vms.insert(urn.clone(), found);
                }
                facts.vm = readings.vms.get(&urn).map_or(Reading::Unread, |found| found.clone().into());
            }
            Fact::Task => {
                let id = facts.record.and_then(|record| record.task.as_ref()).map(|task| task.id.as_str());
                facts.task = read(&site, async |site| site.task(id.unwrap_or_default()).await).await.into();
            }
        }
        Ok(())
    }

    /// Returns the site of a cluster. The credentials are read once per reconcile.
    async fn site(
        &self,
        infra: &DCSCluster,
        readings: &mut Readings,
    ) -> Result<Result<Site, MachineError>, ReconcileError> {
        let name = infra.name_any();
        if let Some(known) = readings.sites.get(&name) {
            return Ok(known.clone());
        }
        let site = self.sites.of_cluster(infra, &self.secrets, Purpose::Read).await?.map_err(|error| {
            let refused = MachineError::new(Reason::Credentials, error.to_string());
            match error {
                AccessError::Credentials(CredentialsError::NotFound(secret)) => refused.about(CREDENTIALS, secret),
                _ => refused,
            }
        });
        readings.sites.insert(name, site.clone());
        Ok(site)
    }
}
