//! Informer caches of this provider, and lookups from one cached object to others.

mod claims;
mod groups;

use std::sync::Arc;

use cluster_api::{
    ipam::{IPAddress, IPAddressClaim},
    labels, owner,
    v1beta2::{Cluster, ContractReference, GROUP as CORE, Machine},
};
use dcs_proto::credentials::site_id;
use kube::{Resource, ResourceExt};
use manager::{Informer, Manager, ObjectKey};

pub use claims::{Claimant, VolumeClaim};
pub use groups::{AsGroup, Domains, Group};

use crate::{
    api::{
        DCSCluster, DCSClusterIdentity, DCSIpHostnamePool, DCSMachine, DCSMachineTemplate,
        DCSRemediation,
        groups::{KubeadmControlPlane, MachineDeployment},
        service_addresses,
    },
    records::{
        disks, ip_claims,
        machine::MachineRecord,
        nics::{nics, of_vms_without_machine},
        recent_calls::RecentCalls,
        restart::{RestartRequest, restart_request},
        unwritten::{IndexValues, UnwrittenRecords},
        volumes::VolumeReports,
    },
    site::Identities,
};

/// Index of `DCSMachine`s by pool; values are `namespace/name` of the pool.
const BY_POOL: &str = "pool";
/// Index of `DCSMachine`s, their templates, remediations and `DCSCluster`s by cluster; values are
/// `namespace/name` of the Cluster.
const BY_CLUSTER: &str = "cluster";
/// Index of pools by the clusters of their volumes; values are `namespace/name` of the
/// `DCSCluster`, or [`UNREADABLE`].
const BY_INFRA: &str = "infra";
const UNREADABLE: &str = "unreadable";
/// Index of `DCSCluster`s that are being deleted. All of them have the same index value.
const BY_DELETION: &str = "deletion";
/// Index of `DCSCluster`s by the name of their identity.
const BY_IDENTITY: &str = "identity";
/// Index of `DCSCluster`s that have an identity by their namespace.
const BY_NAMESPACE: &str = "namespace";
/// Index of `DCSMachine`s and pools by the IDs of the site tasks that they wait for.
const BY_TASK: &str = "task";
/// Index of `DCSMachine`s by the IP addresses of their NICs, of `DCSCluster`s by their endpoint, of
/// pools by the addresses of VMs without a machine, of `IPAddress`es by their address, and of
/// `IPAddressClaim`s by `namespace/name` of their `IPAddress`.
const BY_ADDRESS: &str = "address";
/// Index of `DCSCluster`s by each address for their Services.
const BY_SERVICE_ADDRESS: &str = "service-address";

/// Informer caches that the controllers share.
#[derive(Clone)]
pub struct Caches {
    /// `DCSMachine`s.
    pub machines: Informer<DCSMachine>,
    /// `DCSCluster`s.
    pub infras: Informer<DCSCluster>,
    /// `DCSClusterIdentity` objects, and the namespaces that they select.
    pub identities: Identities,
    /// `DCSIpHostnamePool`s.
    pub pools: Informer<DCSIpHostnamePool>,
    /// Machines of core Cluster API.
    pub owners: Informer<Machine>,
    /// Clusters of core Cluster API.
    pub clusters: Informer<Cluster>,
    /// Groups of workers.
    pub deployments: Informer<MachineDeployment>,
    /// Control planes of the kubeadm provider.
    pub control_planes: Informer<KubeadmControlPlane>,
    /// `DCSMachineTemplate`s.
    pub templates: Informer<DCSMachineTemplate>,
    /// `DCSRemediation`s. Each has the name of its Machine.
    pub remediations: Informer<DCSRemediation>,
    /// Claims to IP addresses of IPAM providers.
    pub address_claims: Informer<IPAddressClaim>,
    /// IP addresses that IPAM providers have assigned.
    pub addresses: Informer<IPAddress>,
    /// Records of `DCSMachine`s that the cache does not have yet.
    pub unwritten: UnwrittenRecords,
    /// Recent calls that change something at a site.
    pub recent_calls: RecentCalls,
    /// The state of the volumes for pods.
    pub volume_reports: VolumeReports,
}

impl Caches {
    /// Adds the caches to the manager, which starts them.
    pub fn new(manager: &mut Manager) -> Self {
        let machines = Informer::default()
            .index(BY_POOL, |machine: &DCSMachine| {
                machine
                    .spec
                    .ip_host_pool_ref
                    .own_pool()
                    .map(|pool| ObjectKey::of(machine).with_name(pool).to_string())
                    .into_iter()
                    .collect()
            })
            .index(BY_CLUSTER, labeled_cluster)
            .index(BY_TASK, |machine| task_of(machine).into_iter().collect())
            .index(BY_ADDRESS, |machine| {
                nics(machine).into_iter().map(|nic| nic.address).collect()
            })
            .index(claims::BY_CLAIM, claims::claimed_vm)
            .index(claims::BY_DISPUTE, claims::disputed_cluster);
        let pools = Informer::default()
            .index(BY_TASK, |pool| {
                disk_records(pool)
                    .filter_map(|record| record.task)
                    .map(|task| task.id)
                    .collect()
            })
            .index(BY_INFRA, infras_of_volumes)
            .index(BY_CLUSTER, clusters_of_retained_vms)
            .index(claims::BY_CLAIM, claims::claimed_volumes)
            .index(BY_ADDRESS, |pool| {
                of_vms_without_machine(pool)
                    .into_iter()
                    .map(|held| held.address)
                    .collect()
            });
        let infras = Informer::default()
            .index(BY_CLUSTER, labeled_cluster)
            .index(BY_ADDRESS, |infra: &DCSCluster| {
                vec![infra.spec.control_plane_load_balancer.host.clone()]
            })
            .index(BY_SERVICE_ADDRESS, |infra| {
                service_addresses::of_cluster(&infra.spec)
                    .iter()
                    .map(ToString::to_string)
                    .collect()
            })
            .index(BY_IDENTITY, |infra| {
                infra
                    .spec
                    .identity_name()
                    .map(str::to_owned)
                    .into_iter()
                    .collect()
            })
            .index(BY_NAMESPACE, |infra| {
                infra
                    .spec
                    .identity_name()
                    .and(infra.namespace())
                    .into_iter()
                    .collect()
            })
            .index(BY_DELETION, |infra: &DCSCluster| {
                infra
                    .metadata
                    .deletion_timestamp
                    .iter()
                    .map(|_| BY_DELETION.to_owned())
                    .collect()
            });
        let address_claims = Informer::optional().index(BY_ADDRESS, |claim: &IPAddressClaim| {
            claim
                .address()
                .map(|name| ObjectKey::of(claim).with_name(name).to_string())
                .into_iter()
                .collect()
        });
        let addresses = Informer::optional().index(BY_ADDRESS, |address: &IPAddress| {
            vec![address.spec.address.clone()]
        });
        let templates = Informer::default().index(BY_CLUSTER, clusters_of_template);
        Self {
            machines: manager.informer(machines),
            infras: manager.informer(infras),
            identities: Identities::new(manager),
            pools: manager.informer(pools),
            owners: manager.informer(Informer::default()),
            clusters: manager.informer(Informer::default()),
            deployments: manager.informer(groups::deployments()),
            control_planes: manager.informer(groups::control_planes()),
            templates: manager.informer(templates),
            remediations: manager.informer(Informer::default().index(BY_CLUSTER, labeled_cluster)),
            address_claims: manager.informer(address_claims),
            addresses: manager.informer(addresses),
            unwritten: UnwrittenRecords::default(),
            recent_calls: RecentCalls::default(),
            volume_reports: VolumeReports::default(),
        }
    }

    /// Returns the machines that refer to a pool.
    pub fn machines_of_pool(&self, pool: &ObjectKey) -> Vec<Arc<DCSMachine>> {
        self.machines.by_index(BY_POOL, &pool.to_string())
    }

    /// Returns the machines of a Cluster.
    pub fn machines_of_cluster(&self, cluster: &ObjectKey) -> Vec<Arc<DCSMachine>> {
        self.machines.by_index(BY_CLUSTER, &cluster.to_string())
    }

    /// Returns the machines that have an IP address.
    pub fn machines_with_address(&self, address: &str) -> Vec<Arc<DCSMachine>> {
        let has_address =
            |indexed: &IndexValues| indexed.addresses.iter().any(|own| own == address);
        self.unwritten
            .correct(self.machines.by_index(BY_ADDRESS, address), has_address)
    }

    /// Returns the `DCSCluster`s whose endpoint is an IP address.
    pub fn infras_with_address(&self, address: &str) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_ADDRESS, address)
    }

    /// Returns the `DCSCluster`s that have an IP address for their Services.
    pub fn infras_with_service_address(&self, address: &str) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_SERVICE_ADDRESS, address)
    }

    /// Returns the pools that keep an IP address for a VM without a machine.
    pub fn pools_retaining(&self, address: &str) -> Vec<Arc<DCSIpHostnamePool>> {
        self.pools.by_index(BY_ADDRESS, address)
    }

    /// Returns the pools that keep an entry for a retained VM of a Cluster.
    pub fn pools_retaining_vms_of(&self, cluster: &ObjectKey) -> Vec<Arc<DCSIpHostnamePool>> {
        self.pools.by_index(BY_CLUSTER, &cluster.to_string())
    }

    /// Returns the claims that refer to an `IPAddress`.
    pub fn claims_of_address(&self, address: &ObjectKey) -> Vec<Arc<IPAddressClaim>> {
        self.address_claims
            .by_index(BY_ADDRESS, &address.to_string())
    }

    /// Returns the claims to which an IP address is assigned.
    pub fn claims_with_address(&self, address: &str) -> Vec<Arc<IPAddressClaim>> {
        let assigned = self.addresses.by_index(BY_ADDRESS, address);
        assigned
            .iter()
            .flat_map(|assigned| self.claims_of_address(&ObjectKey::of(&**assigned)))
            .collect()
    }

    /// Returns the remediations of a Cluster.
    pub fn remediations_of_cluster(&self, cluster: &ObjectKey) -> Vec<Arc<DCSRemediation>> {
        self.remediations.by_index(BY_CLUSTER, &cluster.to_string())
    }

    /// Returns the machines that wait for a task of a site.
    pub fn machines_of_task(&self, task: &str) -> Vec<Arc<DCSMachine>> {
        self.unwritten
            .correct(self.machines.by_index(BY_TASK, task), |indexed| {
                indexed.task.as_deref() == Some(task)
            })
    }

    /// Returns the machine templates of a Cluster.
    pub fn templates_of_cluster(&self, cluster: &ObjectKey) -> Vec<Arc<DCSMachineTemplate>> {
        self.templates.by_index(BY_CLUSTER, &cluster.to_string())
    }

    /// Returns the `DCSCluster`s with the label of a Cluster.
    pub fn infras_labeled(&self, cluster: &ObjectKey) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_CLUSTER, &cluster.to_string())
    }

    /// Returns the `DCSCluster`s that are being deleted.
    pub fn deleting_infras(&self) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_DELETION, BY_DELETION)
    }

    /// Returns the `DCSCluster`s that name an identity.
    pub fn infras_of_identity(&self, identity: &str) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_IDENTITY, identity)
    }

    /// Returns the `DCSCluster`s of an identity if its spec has changed.
    pub fn infras_affected_by(
        &self,
        old: Option<&DCSClusterIdentity>,
        new: Option<&DCSClusterIdentity>,
    ) -> Vec<Arc<DCSCluster>> {
        let changed = new.filter(|new| old.is_none_or(|old| old.spec != new.spec));
        changed
            .map(|identity| self.infras_of_identity(&identity.name_any()))
            .unwrap_or_default()
    }

    /// Returns the `DCSCluster`s of a namespace that name any identity.
    pub fn infras_with_identity_in(&self, namespace: &str) -> Vec<Arc<DCSCluster>> {
        self.infras.by_index(BY_NAMESPACE, namespace)
    }

    /// Returns the pools that record volumes of a `DCSCluster`.
    pub fn pools_of_infra(&self, infra: &DCSCluster) -> Vec<Arc<DCSIpHostnamePool>> {
        self.pools
            .by_index(BY_INFRA, &ObjectKey::of(infra).to_string())
    }

    /// Returns the pools whose record of volumes cannot be parsed.
    pub fn unreadable_pools(&self) -> Vec<Arc<DCSIpHostnamePool>> {
        self.pools.by_index(BY_INFRA, UNREADABLE)
    }

    /// Returns the pools whose disks wait for a task of a site.
    pub fn pools_of_task(&self, task: &str) -> Vec<Arc<DCSIpHostnamePool>> {
        self.pools.by_index(BY_TASK, task)
    }

    /// Returns the Machine that owns a `DCSMachine`. A deleted one must find it without an owner
    /// reference too.
    pub fn owner_of(&self, machine: &DCSMachine) -> Option<Arc<Machine>> {
        if let Some(owner) = owner::of_kind(&machine.metadata, CORE, "Machine") {
            return self
                .owners
                .get(&ObjectKey::of(machine).with_name(&owner.name));
        }
        machine.metadata.deletion_timestamp.as_ref()?;
        self.owners
            .all()
            .into_iter()
            .find(|owner| refers_to(&**owner, Some(&owner.spec.infrastructure_ref), machine))
    }

    /// Returns the last request to restart the VM of a Machine.
    pub fn restart_request(&self, owner: &Machine) -> Option<RestartRequest> {
        let remediation = self.remediations.get(&ObjectKey::of(owner))?;
        restart_request(&remediation).ok().flatten()
    }

    /// Returns the Cluster of a `DCSCluster`, also before core Cluster API has made it the owner.
    pub fn cluster_of_infra(&self, infra: &DCSCluster) -> Option<Arc<Cluster>> {
        let refers_to_infra = |cluster: &Arc<Cluster>| {
            refers_to(&**cluster, cluster.spec.infrastructure_ref.as_ref(), infra)
        };
        self.cluster_of(infra)
            .or_else(|| self.clusters.all().into_iter().find(refers_to_infra))
    }

    /// Returns the Cluster of a `DCSMachine`, according to its owner or, without one, its label.
    pub fn cluster_of_machine(
        &self,
        machine: &DCSMachine,
        owner: Option<&Machine>,
    ) -> Option<Arc<Cluster>> {
        let name = owner
            .map(|owner| &owner.spec.cluster_name)
            .or_else(|| machine.labels().get(labels::CLUSTER_NAME))?;
        self.clusters.get(&ObjectKey::of(machine).with_name(name))
    }

    /// Returns the Cluster of an object, according to its owner reference or, without one, its
    /// label.
    pub fn cluster_of<K: Resource<DynamicType = ()>>(&self, object: &K) -> Option<Arc<Cluster>> {
        self.clusters.get(&cluster_key(object)?)
    }

    /// Returns the `DCSCluster` of a Cluster.
    pub fn infra_of_cluster(&self, cluster: &Cluster) -> Option<Arc<DCSCluster>> {
        let reference = cluster.spec.infrastructure_ref.as_ref()?;
        self.infras
            .get(&ObjectKey::of(cluster).with_name(&reference.name))
    }

    /// Returns the `DCSCluster` of an object with a cluster label.
    pub fn infra_of<K: Resource<DynamicType = ()>>(&self, object: &K) -> Option<Arc<DCSCluster>> {
        let name = object.labels().get(labels::CLUSTER_NAME)?;
        self.infra_of_cluster(&*self.clusters.get(&ObjectKey::of(object).with_name(name))?)
    }

    /// Returns the site of an object with a cluster label, as [`Caches::site_of_infra`] names it.
    pub fn site_of<K: Resource<DynamicType = ()>>(&self, object: &K) -> Option<String> {
        self.infra_of(object)
            .map(|infra| self.site_of_infra(&infra))
    }

    /// Returns a name that identifies the site of a cluster. Clusters of the same site share
    /// creation permits and workers.
    pub fn site_of_infra(&self, infra: &DCSCluster) -> String {
        let of_identity = self
            .identities
            .named_by(infra)
            .map(|identity| identity.spec.site.clone());
        let site = of_identity
            .or_else(|| infra.spec.site.clone())
            .filter(|site| !site.is_empty());
        let credentials = || {
            ObjectKey::of(infra)
                .with_name(infra.spec.secret_name().unwrap_or_default())
                .to_string()
        };
        site.map_or_else(credentials, |site| site_id(&site))
    }

    /// Returns a function for a watch that maps objects with the help of these caches.
    pub fn mapping<K>(
        &self,
        map: fn(&Self, Option<&K>, Option<&K>) -> Vec<ObjectKey>,
    ) -> impl Fn(Option<&K>, Option<&K>) -> Vec<ObjectKey> + Send + Sync + use<K> {
        let caches = self.clone();
        move |old, new| map(&caches, old, new)
    }
}

/// Returns the key of an object's Cluster, according to its owner reference or, without one, its
/// label.
pub fn cluster_key<K: Resource<DynamicType = ()>>(object: &K) -> Option<ObjectKey> {
    let owner = owner::of_kind(object.meta(), CORE, "Cluster").map(|owner| &owner.name);
    Some(
        ObjectKey::of(object)
            .with_name(owner.or_else(|| object.labels().get(labels::CLUSTER_NAME))?),
    )
}

/// Each Cluster that uses a template is one of its owners.
fn clusters_of_template(template: &DCSMachineTemplate) -> Vec<String> {
    let owners = template
        .owner_references()
        .iter()
        .filter(|owner| owner.kind == "Cluster");
    let mut clusters = labeled_cluster(template);
    clusters.extend(owners.map(|owner| ObjectKey::of(template).with_name(&owner.name).to_string()));
    clusters.sort();
    clusters.dedup();
    clusters
}

fn labeled_cluster<K: Resource<DynamicType = ()>>(object: &K) -> Vec<String> {
    let name = object.labels().get(labels::CLUSTER_NAME);
    name.map(|name| ObjectKey::of(object).with_name(name).to_string())
        .into_iter()
        .collect()
}

fn disk_records(pool: &DCSIpHostnamePool) -> impl Iterator<Item = disks::DiskRecord> {
    disks::from_pool(pool).unwrap_or_default().into_values()
}

fn infras_of_volumes(pool: &DCSIpHostnamePool) -> Vec<String> {
    let Ok(records) = disks::from_pool(pool) else {
        return vec![UNREADABLE.to_owned()];
    };
    records
        .into_values()
        .map(|record| ObjectKey::of(pool).with_name(record.cluster).to_string())
        .collect()
}

fn clusters_of_retained_vms(pool: &DCSIpHostnamePool) -> Vec<String> {
    ip_claims::from_pool(pool)
        .into_values()
        .filter(|claim| claim.retained)
        .map(|claim| ObjectKey::of(pool).with_name(claim.cluster).to_string())
        .collect()
}

fn task_of(machine: &DCSMachine) -> Option<String> {
    Some(MachineRecord::from_machine(machine).ok()?.task?.id)
}

/// Returns whether a reference of `owner` refers to an object.
fn refers_to<K: Resource<DynamicType = ()>>(
    owner: &impl Resource,
    reference: Option<&ContractReference>,
    object: &K,
) -> bool {
    owner.meta().namespace == object.meta().namespace
        && reference.is_some_and(|to| {
            to.kind == K::kind(&()) && Some(&to.name) == object.meta().name.as_ref()
        })
}
