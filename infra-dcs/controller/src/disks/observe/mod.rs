//! Collects the facts about a pool's disks from the caches: the machine that uses each disk, and pending deletions.

mod site;

use std::{collections::BTreeSet, sync::Arc};

use cluster_api::{
    labels, owner, paused,
    v1beta2::{Cluster, GROUP as CORE, Machine},
};
use dcs_proto::v1;
use kube::ResourceExt;
use manager::ObjectKey;

pub use site::Readings;

use super::{
    decide::DesiredAttachment,
    record::{DiskKey, DiskRecords, RECREATE},
    sequence::slot_of,
};
use crate::{
    api::{
        DCSCluster, DCSIpHostnamePool, DCSMachine, DCSMachineSpec, condition,
        pool::{PersistentDisk, PoolEntry},
    },
    caches::Caches,
    ip_claims::{self, IpClaim},
    machine::{DiskRequest, MachineRecord, types},
};

/// A persistent disk with the facts from the caches.
pub struct Disk {
    /// Identifies the disk in its pool.
    pub key: DiskKey,
    /// Name of the volume at the site.
    pub name: String,
    /// Owner mark of the volume. The caller adds the management cluster.
    pub mark: v1::Owner,
    /// Declaration in the pool's spec.
    pub declared: Option<PersistentDisk>,
    /// Current user of the disk.
    pub attachment: DesiredAttachment,
    /// Machine that has claimed the entry.
    pub holder: Option<PoolMachine>,
    /// `DCSCluster` whose site has the volume, or will have it.
    pub infra: Option<Arc<DCSCluster>>,
    /// VM and sequence number of an existing disk that becomes this one.
    pub convertible_disk: Option<(String, u32)>,
    /// Whether the volume must be deleted: the entry is not claimed, and the entry, the pool or the cluster was
    /// deleted.
    pub ending: bool,
    /// Whether the user requested an empty replacement for a lost volume.
    pub recreate: bool,
    /// Reason for which the site must not be called now.
    pub suspension: Option<Suspension>,
}

/// Reason for which the site must not be called for a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suspension {
    /// Reconciliation is paused. The end of the pause triggers a reconcile.
    Paused,
    /// A failure, described in the message.
    Failed(String),
}

/// A machine that uses the pool.
#[derive(Clone)]
pub struct PoolMachine {
    /// The `DCSMachine`.
    pub machine: Arc<DCSMachine>,
    /// Name of its Machine.
    pub name: String,
    /// UID of its Machine.
    pub uid: String,
    /// Cluster of the machine.
    pub cluster: Option<Arc<Cluster>>,
    infra: Option<Arc<DCSCluster>>,
    record: Option<MachineRecord>,
    owner: Option<Arc<Machine>>,
}

impl PoolMachine {
    /// Returns the failure domain of the owner Machine, which is the name of a compute cluster.
    pub fn failure_domain(&self) -> Option<&str> {
        self.owner.as_deref().map(|owner| owner.spec.failure_domain.as_str()).filter(|name| !name.is_empty())
    }
}

impl Caches {
    /// Returns all disks that are declared or recorded, in a stable order.
    pub fn disks(&self, pool: &DCSIpHostnamePool, recorded: &DiskRecords) -> Vec<Disk> {
        let declared = pool
            .spec
            .pool
            .iter()
            .flat_map(|entry| entry.persistent_disk.iter().map(|disk| DiskKey::new(entry.ip(), disk.slot)));
        let keys: BTreeSet<DiskKey> = declared.chain(recorded.keys().cloned()).collect();
        let (holders, claims) = (self.holders(pool), ip_claims::from_pool(pool));
        keys.into_iter().map(|key| self.disk(pool, recorded, &holders, claims.get(&key.ip), key)).collect()
    }

    /// Returns the machines that refer to a pool.
    pub fn holders(&self, pool: &DCSIpHostnamePool) -> Vec<PoolMachine> {
        let machines = self.machines_of_pool(&ObjectKey::of(pool));
        machines.into_iter().map(|machine| self.holder(machine)).collect()
    }

    /// Returns the Clusters that use a pool, according to its machines, its claims and its cluster label.
    pub fn clusters(&self, pool: &DCSIpHostnamePool, holders: &[PoolMachine]) -> Vec<Arc<Cluster>> {
        let claims = ip_claims::from_pool(pool).into_values().map(|claim| claim.cluster);
        let names: BTreeSet<String> = claims.chain(pool.labels().get(labels::CLUSTER_NAME).cloned()).collect();
        let named = names.into_iter().filter_map(|name| self.clusters.get(&ObjectKey::of(pool).with_name(name)));
        holders.iter().filter_map(|holder| holder.cluster.clone()).chain(named).collect()
    }

    fn holder(&self, machine: Arc<DCSMachine>) -> PoolMachine {
        let reference = owner::of_kind(&machine.metadata, CORE, "Machine");
        let owner = self.owner_of(&machine);
        let cluster = self.cluster_of_machine(&machine, owner.as_deref());
        let infra = cluster.as_ref().and_then(|cluster| self.infra_of_cluster(cluster));
        PoolMachine {
            name: reference.as_ref().map(|owner| owner.name.clone()).unwrap_or_default(),
            uid: reference.as_ref().map(|owner| owner.uid.clone()).unwrap_or_default(),
            record: MachineRecord::from_machine(&machine).ok(),
            machine,
            owner,
            cluster,
            infra,
        }
    }

    fn disk(
        &self,
        pool: &DCSIpHostnamePool,
        recorded: &DiskRecords,
        holders: &[PoolMachine],
        claim: Option<&IpClaim>,
        key: DiskKey,
    ) -> Disk {
        let pool_name = pool.name_any();
        let entry = pool.spec.pool.iter().find(|entry| entry.ip() == key.ip);
        let declared = entry.and_then(|entry| entry.persistent_disk.iter().find(|disk| disk.slot == key.slot));
        let record = recorded.get(&key);
        // Fall back to the machine's own record, because the record of the pool may have been lost.
        let holder = holders.iter().find(|holder| match claim {
            Some(claim) => claim.machine == holder.machine.name_any() && !claim.retained,
            None => holder.record.as_ref().and_then(MachineRecord::ip) == Some(key.ip.as_str()),
        });
        let attachment = match (claim, holder) {
            (None, None) => DesiredAttachment::Unclaimed,
            (_, None) => DesiredAttachment::Unchanged,
            (_, Some(holder)) => attachment(holder, key.slot),
        };
        let infra = holder.and_then(|holder| holder.infra.clone()).or_else(|| match &record?.cluster {
            // The disk was taken over. All machines of a pool belong to one cluster, unless a user shares the pool.
            name if name.is_empty() => {
                self.infra_of(pool).or_else(|| holders.iter().find_map(|holder| holder.infra.clone()))
            }
            name => self.infras.get(&ObjectKey::new(pool.namespace()?, name.clone())),
        });
        let cluster = holder.and_then(|holder| holder.cluster.clone()).or_else(|| self.cluster_of(infra.as_deref()?));
        let removed = entry.is_none() || pool.metadata.deletion_timestamp.is_some();
        let ending =
            (removed || is_ending(infra.as_deref(), cluster.as_deref())) && attachment == DesiredAttachment::Unclaimed;
        Disk {
            name: key.volume_name(&pool_name),
            mark: v1::Owner {
                resource: format!("{}/{pool_name}/{key}", pool.namespace().unwrap_or_default()),
                uid: pool.uid().unwrap_or_default(),
                cluster: cluster.as_ref().map(|cluster| cluster.name_any()).unwrap_or_default(),
                ..v1::Owner::default()
            },
            declared: declared.cloned(),
            convertible_disk: holder.filter(|_| record.is_none_or(|record| record.volume.is_none())).and_then(
                |holder| {
                    let template = holder.machine.annotations().get(labels::CLONED_FROM_NAME)?;
                    let template = self.templates.get(&ObjectKey::of(pool).with_name(template))?;
                    find_convertible_disk(&holder.machine, &template.spec.template.spec, key.slot)
                },
            ),
            ending,
            recreate: pool
                .annotations()
                .get(RECREATE)
                .is_some_and(|keys| keys.split(',').any(|requested| requested.trim() == key.to_string())),
            suspension: suspension(infra.as_deref(), cluster.as_deref(), holder, ending && removed),
            holder: holder.cloned(),
            infra,
            attachment,
            key,
        }
    }
}

/// Returns whether a cluster is being deleted. The deletion of the `DCSCluster` alone is not enough: its Cluster may
/// have been lost or moved without it.
fn is_ending(infra: Option<&DCSCluster>, cluster: Option<&Cluster>) -> bool {
    infra.is_some_and(|infra| infra.metadata.deletion_timestamp.is_some())
        && cluster.is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_some())
}

/// Returns the reason for which the site must not be called for a disk. `removed` is true if the entry is not claimed
/// and the entry or its pool was deleted.
fn suspension(
    infra: Option<&DCSCluster>,
    cluster: Option<&Cluster>,
    holder: Option<&PoolMachine>,
    removed: bool,
) -> Option<Suspension> {
    let Some(infra) = infra else {
        let message = "DCSClusterNotFound: the DCSCluster of the volume does not exist";
        return Some(Suspension::Failed(message.to_owned()));
    };
    if cluster.is_none() && !removed {
        let message = format!(
            "ClusterNotFound: the Cluster of DCSCluster {} does not exist, so the volume is not changed; create the \
             Cluster again, or delete the volume by removing the entry or the pool",
            infra.name_any()
        );
        return Some(Suspension::Failed(message));
    }
    let by_machine = holder.is_some_and(|holder| paused::is_paused(None, &holder.machine.metadata));
    if paused::is_paused(cluster, &infra.metadata) || by_machine {
        return Some(Suspension::Paused);
    }
    let conditions = infra.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    // The cluster controller retries the login; disks do not, so that the account is not locked.
    let refused = condition(conditions, types::CREDENTIALS).filter(|condition| condition.status == "False")?;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    Some(Suspension::Failed(format!("{}: {}", text(&refused.reason), text(&refused.message))))
}

/// Returns the request of the machine that has claimed the entry for a disk in `slot`.
fn attachment(holder: &PoolMachine, slot: i64) -> DesiredAttachment {
    let machine = &holder.machine;
    // Without the record, the state of the VM is unknown.
    let Some(record) = &holder.record else { return DesiredAttachment::Unchanged };
    match (record.disks, machine.spec.vm_urn.clone()) {
        (Some(DiskRequest::Detach), Some(vm)) => DesiredAttachment::Detach { vm },
        _ if machine.metadata.deletion_timestamp.is_some() => DesiredAttachment::Unchanged,
        // Disks that are added to the pool later are attached to the running VM.
        (request, Some(vm)) if machine.spec.provider_id.is_some() || request == Some(DiskRequest::Attach) => {
            let joined = holder.owner.as_ref().is_some_and(|owner| owner.node_name().is_some());
            let set_up = record.media.as_ref().is_some_and(|media| media.slots.contains(&slot));
            DesiredAttachment::Attach { vm, used: joined && set_up }
        }
        _ => DesiredAttachment::NotYet,
    }
}

/// Returns the number of data disks that a machine declares itself.
pub fn data_disks(spec: &DCSMachineSpec) -> u32 {
    let disks = spec.vm_config.as_ref().map(|config| config.dcs_machine_disk_spec.as_slice()).unwrap_or_default();
    let count = disks.iter().filter(|disk| disk.system_volume != Some(true)).count();
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Finds a disk of the VM that becomes the persistent disk in `slot`: the machine's template had more data disks when
/// the VM was created, and the slot now has the sequence number of a disk that was removed from it.
fn find_convertible_disk(machine: &DCSMachine, template: &DCSMachineSpec, slot: i64) -> Option<(String, u32)> {
    let vm = machine.spec.vm_urn.clone().filter(|_| machine.spec.provider_id.is_some())?;
    let (before, now) = (data_disks(&machine.spec), data_disks(template));
    // The system disk has sequence number 1; the data disks follow.
    (2..=before.saturating_add(1)).find(|sequence| slot_of(*sequence, now) == Some(slot)).map(|sequence| (vm, sequence))
}

/// Returns the persistent disks that the pool declares for an entry.
pub fn declared<'a>(pool: &'a DCSIpHostnamePool, ip: &str) -> &'a [PersistentDisk] {
    pool.spec.pool.iter().find(|entry| entry.ip() == ip).map(disks_of).unwrap_or_default()
}

fn disks_of(entry: &PoolEntry) -> &[PersistentDisk] {
    &entry.persistent_disk
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    fn object<K: serde::de::DeserializeOwned>(kind: &str, deleting: bool, spec: &Value) -> K {
        let mut metadata = json!({"name": "c", "namespace": "ns", "labels": {labels::CLUSTER_NAME: "c"}});
        if deleting {
            metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        serde_json::from_value(json!({"kind": kind, "metadata": metadata, "spec": spec,
            "apiVersion": if kind == "Cluster" { "cluster.x-k8s.io/v1beta2" } else { "infrastructure.cluster.x-k8s.io/v1beta1" }}))
        .unwrap()
    }

    /// Cases are the state of the Cluster while its `DCSCluster` is being deleted. Expected: whether an unused volume
    /// is deleted, and whether the site must not be called.
    #[rstest]
    #[case::cluster_deleted(Some(true), (true, false))]
    #[case::cluster_exists(Some(false), (false, false))]
    #[case::cluster_missing(None, (false, true))]
    fn deletes_volume_only_with_its_cluster(#[case] cluster: Option<bool>, #[case] expected: (bool, bool)) {
        let infra: DCSCluster = object(
            "DCSCluster",
            true,
            &json!({"networkType": "kube-ovn",
            "controlPlaneLoadBalancer": {"type": "external", "host": "h", "port": 6443},
            "credentialSecretRef": {"name": "login"}}),
        );
        let cluster: Option<Cluster> = cluster.map(|deleting| object("Cluster", deleting, &json!({})));
        let (infra, cluster) = (Some(&infra), cluster.as_ref());
        assert_eq!((is_ending(infra, cluster), suspension(infra, cluster, None, false).is_some()), expected);
        assert_eq!(suspension(infra, cluster, None, true), None, "its entry or pool was deleted");
    }

    fn spec(data_disks: usize) -> DCSMachineSpec {
        let mut disks = vec![json!({"quantity": 0, "systemVolume": true})];
        disks.resize(data_disks + 1, json!({"quantity": 10}));
        serde_json::from_value(json!({"vmTemplateName": "t", "ipHostPoolRef": {"name": "p"}, "vmConfig": {
            "dcsMachineCpuSpec": {"quantity": 4}, "dcsMachineMemorySpec": {"quantity": 8192}, "dcsMachineDiskSpec": disks}}))
        .unwrap()
    }

    /// Example of the documented migration: the VM has system, kubelet, etcd, containerd and cpaas disks, and the new
    /// template keeps two data disks.
    #[rstest]
    #[case::cpaas(4, 2, 1, Some(5))]
    #[case::containerd(4, 2, 0, Some(4))]
    #[case::beyond_the_old_disks(4, 2, 2, None)]
    #[case::template_unchanged(4, 4, 0, None)]
    #[case::template_grew(2, 4, 0, None)]
    #[case::all_given_up(2, 0, 0, Some(2))]
    fn finds_disk_removed_from_template(
        #[case] before: usize,
        #[case] now: usize,
        #[case] slot: i64,
        #[case] expected: Option<u32>,
    ) {
        let mut machine = DCSMachine::new("m", spec(before));
        machine.spec.vm_urn = Some("urn:vm".into());
        assert_eq!(find_convertible_disk(&machine, &spec(now), slot), None, "not before it runs");
        machine.spec.provider_id = Some("dcs://m".into());
        let found = find_convertible_disk(&machine, &spec(now), slot);
        assert_eq!(found.map(|(_, sequence)| sequence), expected);
    }
}
