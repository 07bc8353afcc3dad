//! Collects the facts about a pool's disks from the caches: the machine that uses each disk, and
//! pending deletions.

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

use super::decide::{ConvertibleDisk, DesiredAttachment};
use crate::{
    api::{
        DCSCluster, DCSIpHostnamePool, DCSMachine, DCSMachineSpec, PoolReason, condition,
        condition_types,
        machine::DiskSpec,
        pool::{PersistentDisk, PoolEntry},
        sequence::slot_of,
    },
    caches::Caches,
    records::{
        disks::{DiskKey, DiskRecords, second_volume_name},
        ip_claims::{self, IpClaim},
        machine::{self, DiskRequest, MachineRecord},
        management,
        requests::{self, DELETE_VOLUMES, RECREATE_VOLUMES},
    },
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
    /// Existing disk of the machine's VM that becomes this one.
    pub convertible_disk: Option<ConvertibleDisk>,
    /// Whether the volume must be deleted.
    pub ending: bool,
    /// Whether the volume is kept for its Cluster, although its entry is not claimed and it or its
    /// pool was deleted.
    pub is_kept: bool,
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
    /// Returns whether neither the Machine nor its Cluster is being deleted.
    pub fn remains(&self) -> bool {
        self.owner
            .as_ref()
            .is_some_and(|owner| !owner.is_deleting())
            && self
                .cluster
                .as_ref()
                .is_some_and(|cluster| !cluster.is_deleting())
    }

    /// Returns the failure domain of the owner Machine, which is the name of a compute cluster.
    pub fn failure_domain(&self) -> Option<&str> {
        self.owner
            .as_deref()
            .map(|owner| owner.spec.failure_domain.as_str())
            .filter(|name| !name.is_empty())
    }
}

impl Caches {
    /// Returns all disks that are declared or recorded, in a stable order.
    pub fn disks(&self, pool: &DCSIpHostnamePool, recorded: &DiskRecords) -> Vec<Disk> {
        let declared = pool.spec.pool.iter().flat_map(|entry| {
            entry
                .persistent_disk
                .iter()
                .map(|disk| DiskKey::new(entry.ip(), disk.slot))
        });
        let keys: BTreeSet<DiskKey> = declared.chain(recorded.keys().cloned()).collect();
        let holders = self.holders(pool);
        let claims = ip_claims::from_pool(pool);
        keys.into_iter()
            .map(|key| self.disk(pool, recorded, &holders, claims.get(&key.ip), key))
            .collect()
    }

    /// Returns the machines that refer to a pool, without copies of other machines.
    pub fn holders(&self, pool: &DCSIpHostnamePool) -> Vec<PoolMachine> {
        let machines = self.machines_of_pool(&ObjectKey::of(pool));
        machines
            .into_iter()
            .filter(|machine| !machine::is_copy(machine))
            .map(|machine| self.holder(machine))
            .collect()
    }

    /// Returns the Clusters that use a pool, according to its machines, its claims and its cluster
    /// label.
    pub fn clusters(&self, pool: &DCSIpHostnamePool, holders: &[PoolMachine]) -> Vec<Arc<Cluster>> {
        let claims = ip_claims::from_pool(pool)
            .into_values()
            .map(|claim| claim.cluster);
        let names: BTreeSet<String> = claims
            .chain(pool.labels().get(labels::CLUSTER_NAME).cloned())
            .collect();
        let named = names
            .into_iter()
            .filter_map(|name| self.clusters.get(&ObjectKey::of(pool).with_name(name)));
        holders
            .iter()
            .filter_map(|holder| holder.cluster.clone())
            .chain(named)
            .collect()
    }

    fn holder(&self, machine: Arc<DCSMachine>) -> PoolMachine {
        let reference = owner::of_kind(&machine.metadata, CORE, "Machine");
        let owner = self.owner_of(&machine);
        let cluster = self.cluster_of_machine(&machine, owner.as_deref());
        let infra = cluster
            .as_ref()
            .and_then(|cluster| self.infra_of_cluster(cluster));
        PoolMachine {
            name: reference
                .as_ref()
                .map(|owner| owner.name.clone())
                .unwrap_or_default(),
            uid: reference
                .as_ref()
                .map(|owner| owner.uid.clone())
                .unwrap_or_default(),
            record: MachineRecord::from_machine(&machine).ok(),
            machine,
            owner,
            cluster,
            infra,
        }
    }

    /// Suspends the disks of a cluster that another management cluster also manages.
    fn dispute(&self, cluster: &Cluster) -> Option<Suspension> {
        let rival = self.rival_of(&ObjectKey::of(cluster))?;
        let dispute = management::describe_dispute(&rival);
        Some(Suspension::Failed(
            PoolReason::ManagementClusterDisputed.error(dispute),
        ))
    }

    /// Returns the disk of a machine's VM that becomes the declared one.
    fn convertible_disk(
        &self,
        pool: &DCSIpHostnamePool,
        holder: &PoolMachine,
        declared: &PersistentDisk,
    ) -> Option<ConvertibleDisk> {
        let template = holder.machine.annotations().get(labels::CLONED_FROM_NAME);
        let template =
            template.and_then(|name| self.templates.get(&ObjectKey::of(pool).with_name(name)));
        find_convertible_disk(
            &holder.machine,
            template
                .as_ref()
                .map(|template| &template.spec.template.spec),
            declared,
        )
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
        let declared = entry.and_then(|entry| {
            entry
                .persistent_disk
                .iter()
                .find(|disk| disk.slot == key.slot)
        });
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
        let infra =
            holder
                .and_then(|holder| holder.infra.clone())
                .or_else(|| match &record?.cluster {
                    // The disk was taken over. All machines of a pool belong to one cluster, unless
                    // a user shares the pool.
                    name if name.is_empty() => self
                        .infra_of(pool)
                        .or_else(|| holders.iter().find_map(|holder| holder.infra.clone())),
                    name => self
                        .infras
                        .get(&ObjectKey::new(pool.namespace()?, name.clone())),
                });
        let cluster = holder
            .and_then(|holder| holder.cluster.clone())
            .or_else(|| self.cluster_of_infra(infra.as_deref()?));
        let is_unclaimed = attachment == DesiredAttachment::Unclaimed;
        let volume = record.and_then(|record| record.volume.as_ref());
        let removal = Removal {
            of_entry: entry.is_none(),
            of_pool: pool.metadata.deletion_timestamp.is_some(),
            of_infra: infra
                .as_ref()
                .is_some_and(|infra| infra.metadata.deletion_timestamp.is_some()),
            cluster: match &cluster {
                Some(cluster) if cluster.is_deleting() => ClusterState::Deleting,
                Some(_) => ClusterState::InUse,
                None => ClusterState::Missing,
            },
            is_requested: volume
                .is_some_and(|urn| requests::items(pool, DELETE_VOLUMES).contains(urn)),
        };
        let ending = is_unclaimed && removal.ends_volume();
        let recreate = requests::pending(pool, RECREATE_VOLUMES);

        // A spare entry has no cluster yet, which is not a failure.
        let is_spare = record.is_none() && holder.is_none();
        let suspension = if is_spare {
            None
        } else {
            suspension(infra.as_deref(), cluster.as_deref(), holder, ending)
                .or_else(|| self.dispute(cluster.as_deref()?))
        };
        Disk {
            name: match record {
                Some(record) if record.has_second_name => second_volume_name(&key.resource(pool)),
                _ => key.volume_name(&pool_name),
            },
            mark: v1::Owner {
                resource: key.resource(pool),
                uid: pool.uid().unwrap_or_default(),
                cluster: cluster
                    .as_ref()
                    .map(|cluster| ObjectKey::of(&**cluster).to_string())
                    .unwrap_or_default(),
                ..v1::Owner::default()
            },
            declared: declared.cloned(),
            convertible_disk: match (holder, declared) {
                (Some(holder), Some(declared)) if volume.is_none() => {
                    self.convertible_disk(pool, holder, declared)
                }
                _ => None,
            },
            ending,
            is_kept: is_unclaimed && !ending && (removal.of_entry || removal.of_pool),
            recreate: recreate.contains(&key.to_string())
                || volume.is_some_and(|urn| recreate.contains(urn)),
            suspension,
            holder: holder.cloned(),
            infra,
            attachment,
            key,
        }
    }
}

/// The state of the Cluster to which a volume belongs.
#[derive(Clone, Copy, Debug)]
enum ClusterState {
    InUse,
    Deleting,
    Missing,
}

/// What users have deleted of the objects to which a volume belongs.
#[derive(Clone, Copy, Debug)]
struct Removal {
    of_entry: bool,
    of_pool: bool,
    of_infra: bool,
    cluster: ClusterState,
    /// Whether a request names the volume.
    is_requested: bool,
}

impl Removal {
    /// Returns whether the volume of an unclaimed entry is deleted.
    fn ends_volume(self) -> bool {
        let is_removed = self.of_entry || self.of_pool;
        match self.cluster {
            _ if is_removed && self.is_requested => true,
            ClusterState::InUse => false,
            ClusterState::Deleting => is_removed || self.of_infra,
            // The Cluster may have been lost, or moved without the other objects, or may not be
            // restored yet.
            ClusterState::Missing => self.of_pool || (self.of_entry && self.of_infra),
        }
    }
}

/// Returns the reason for which the site must not be called for a disk. `ending` is whether its
/// volume is to be deleted.
fn suspension(
    infra: Option<&DCSCluster>,
    cluster: Option<&Cluster>,
    holder: Option<&PoolMachine>,
    ending: bool,
) -> Option<Suspension> {
    let Some(infra) = infra else {
        let message = "the DCSCluster of the volume does not exist";
        return Some(Suspension::Failed(
            PoolReason::DCSClusterNotFound.error(message),
        ));
    };
    if cluster.is_none() && !ending {
        let message = format!(
            "the Cluster of DCSCluster {} does not exist, so the volume is not \
             changed; create the Cluster again, or delete the volume by deleting the pool",
            infra.name_any()
        );
        return Some(Suspension::Failed(
            PoolReason::ClusterNotFound.error(message),
        ));
    }
    let by_machine = holder.is_some_and(|holder| paused::is_paused(None, &holder.machine.metadata));
    if paused::is_paused(cluster, &infra.metadata) || by_machine {
        return Some(Suspension::Paused);
    }
    let conditions = infra
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    // The cluster controller retries the login; disks do not, so that the account is not locked.
    let refused = condition(conditions, condition_types::CREDENTIALS)
        .filter(|condition| condition.status == "False")?;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    Some(Suspension::Failed(format!(
        "{}: {}",
        text(&refused.reason),
        text(&refused.message)
    )))
}

/// Returns the request of the machine that has claimed the entry for a disk in `slot`.
fn attachment(holder: &PoolMachine, slot: i64) -> DesiredAttachment {
    let machine = &holder.machine;
    // Without the record, the state of the VM is unknown.
    let Some(record) = &holder.record else {
        return DesiredAttachment::Unchanged;
    };
    match (record.disks, machine.spec.vm_urn.clone()) {
        (Some(DiskRequest::Detach), Some(vm)) => DesiredAttachment::Detach { vm },
        _ if machine.metadata.deletion_timestamp.is_some() => DesiredAttachment::Unchanged,
        // Disks that are added to the pool later are attached to the running VM.
        (request, Some(vm))
            if machine.was_provisioned() || request == Some(DiskRequest::Attach) =>
        {
            let joined = holder
                .owner
                .as_ref()
                .is_some_and(|owner| owner.node_name().is_some());
            let set_up = record
                .media
                .as_ref()
                .is_some_and(|media| media.slots.contains(&slot));
            DesiredAttachment::Attach {
                vm,
                used: joined && set_up,
            }
        }
        _ => DesiredAttachment::NotYet,
    }
}

/// Returns the number of data disks that a machine declares itself.
pub fn data_disks(spec: &DCSMachineSpec) -> u32 {
    u32::try_from(data_disk_specs(spec).count()).unwrap_or(u32::MAX)
}

fn data_disk_specs(spec: &DCSMachineSpec) -> impl Iterator<Item = &DiskSpec> {
    let disks = spec
        .vm_config
        .iter()
        .flat_map(|config| &config.dcs_machine_disk_spec);
    disks.filter(|disk| disk.system_volume != Some(true))
}

/// Finds the disk of a VM that becomes a persistent disk: the one with its mount point. Without
/// such a disk, it is the one with its sequence number, if that was removed from the machine's
/// template.
fn find_convertible_disk(
    machine: &DCSMachine,
    template: Option<&DCSMachineSpec>,
    declared: &PersistentDisk,
) -> Option<ConvertibleDisk> {
    if !machine.was_provisioned() {
        return None;
    }
    let vm = machine.spec.vm_urn.clone()?;
    // The system disk has sequence number 1; the data disks follow.
    let disks = || data_disk_specs(&machine.spec).zip(2..);
    let by_sequence = || {
        let template = template?;
        let is_removed = |disk: &DiskSpec| {
            disk.path.is_none() || data_disk_specs(template).all(|spec| spec.path != disk.path)
        };
        disks().find(|(disk, sequence)| {
            slot_of(*sequence, data_disks(template)) == Some(declared.slot) && is_removed(disk)
        })
    };
    let by_path = disks().find(|(disk, _)| disk.path.is_some() && disk.path == declared.path);
    let (disk, sequence) = by_path.or_else(by_sequence)?;
    Some(ConvertibleDisk {
        vm,
        sequence,
        path: disk.path.clone(),
    })
}

/// Returns the persistent disks that the pool declares for an entry.
pub fn declared<'a>(pool: &'a DCSIpHostnamePool, ip: &str) -> &'a [PersistentDisk] {
    pool.spec
        .pool
        .iter()
        .find(|entry| entry.ip() == ip)
        .map(disks_of)
        .unwrap_or_default()
}

fn disks_of(entry: &PoolEntry) -> &[PersistentDisk] {
    &entry.persistent_disk
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    /// Cases: whether entry, pool and `DCSCluster` were deleted, and the Cluster, which may be
    /// missing.
    #[rstest]
    #[case::cluster_deleted([false, false, true], ClusterState::Deleting, true)]
    #[case::all_deleted([false, true, false], ClusterState::Deleting, true)]
    #[case::infra_alone([false, false, true], ClusterState::InUse, false)]
    #[case::pool_alone([false, true, false], ClusterState::InUse, false)]
    #[case::entry_alone([true, false, false], ClusterState::InUse, false)]
    #[case::all_but_the_cluster([true, true, true], ClusterState::InUse, false)]
    #[case::cluster_missing([false, false, true], ClusterState::Missing, false)]
    #[case::cluster_not_restored_yet([true, false, false], ClusterState::Missing, false)]
    #[case::pool_of_lost_cluster([false, true, false], ClusterState::Missing, true)]
    fn deletes_volume_only_with_its_cluster_or_on_request(
        #[case] deleted: [bool; 3],
        #[case] cluster: ClusterState,
        #[case] expected: bool,
    ) {
        let [of_entry, of_pool, of_infra] = deleted;
        let removal = Removal {
            of_entry,
            of_pool,
            of_infra,
            cluster,
            is_requested: false,
        };
        assert_eq!(removal.ends_volume(), expected);
        assert_eq!(
            Removal {
                is_requested: true,
                ..removal
            }
            .ends_volume(),
            expected || of_entry || of_pool
        );
    }

    /// Returns a spec with a data disk for each letter, which is its mount point.
    fn spec(paths: &str) -> DCSMachineSpec {
        let data = paths
            .chars()
            .map(|path| json!({"quantity": 10, "path": format!("/{path}")}));
        let disks: Vec<_> = [json!({"quantity": 0, "systemVolume": true})]
            .into_iter()
            .chain(data)
            .collect();
        serde_json::from_value(json!({
            "vmTemplateName": "t",
            "ipHostPoolRef": {"name": "p"},
            "vmConfig": {
                "dcsMachineCpuSpec": {"quantity": 4},
                "dcsMachineMemorySpec": {"quantity": 8192},
                "dcsMachineDiskSpec": disks,
            },
        }))
        .unwrap()
    }

    #[rstest]
    #[case::last("abcd", "ab", 1, "/d", Some((5, "/d")))]
    #[case::first("ab", "b", 0, "/a", Some((2, "/a")))]
    #[case::pool_changed_before_template("ab", "ab", 0, "/a", Some((2, "/a")))]
    #[case::typo_in_path("ab", "a", 0, "/x", Some((3, "/b")))]
    #[case::disk_remains_in_template("ab", "b", 0, "/x", None)]
    #[case::beyond_the_old_disks("abcd", "ab", 2, "/x", None)]
    #[case::new_disk("ab", "ab", 0, "/x", None)]
    fn converts_disk_with_the_same_mount_point(
        #[case] before: &str,
        #[case] now: &str,
        #[case] slot: i64,
        #[case] path: &str,
        #[case] expected: Option<(u32, &str)>,
    ) {
        let declared = PersistentDisk {
            slot,
            path: Some(path.to_owned()),
            ..PersistentDisk::default()
        };
        let mut machine = DCSMachine::new("m", spec(before));
        machine.spec.vm_urn = Some("urn:vm".into());
        assert_eq!(
            find_convertible_disk(&machine, Some(&spec(now)), &declared),
            None,
            "not before it runs"
        );
        machine.spec.provider_id = Some("dcs://m".into());
        let found = find_convertible_disk(&machine, Some(&spec(now)), &declared);
        assert_eq!(
            found
                .as_ref()
                .map(|disk| (disk.sequence, disk.path.as_deref().unwrap())),
            expected
        );
    }
}
