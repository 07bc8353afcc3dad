//! Compares the settings of a new machine with those of its cluster and of the other machines,
//! before its VM is created.

use cluster_api::{labels, v1beta2::Cluster, version::is_other_release};
use kube::ResourceExt;
use manager::ObjectKey;

use crate::{
    addressing::{self, Contradiction, Kind},
    api::{DCSCluster, DCSMachine},
    caches::Caches,
    records::{ip_claims, machine::MachineRecord},
};

/// Annotation of a `DCSCluster`. With the value `true`, VMs are created although their addresses
/// contradict each other.
const ACCEPT_ADDRESSES: &str = "infrastructure.cluster.x-k8s.io/accept-addresses";

/// Returns the contradictions among the addresses of a machine and those of its cluster.
fn contradictions(
    machine: &DCSMachine,
    cluster: &Cluster,
    infra: &DCSCluster,
) -> Vec<Contradiction> {
    let record = MachineRecord::from_machine(machine).ok();
    let Some(network) = ip_claims::recorded_network(machine, record.as_ref()) else {
        return Vec::new();
    };
    let balancer = &infra.spec.control_plane_load_balancer;
    addressing::of_machine(
        &network,
        cluster,
        balancer,
        machine.labels().contains_key(labels::CONTROL_PLANE),
        &dcs_api::Paths::FIELDS,
    )
}

impl Caches {
    /// Returns a contradiction with which no VM is created.
    ///
    /// The ranges of a running cluster cannot be corrected, and its machines must remain
    /// replaceable. So a kind of contradiction that one of its VMs already has stops no machine,
    /// and none stops the machine of a restore, which has the annotation that skips remediation.
    pub(super) fn find_contradiction(
        &self,
        machine: &DCSMachine,
        infra: &DCSCluster,
    ) -> Option<Contradiction> {
        let owner = self.owner_of(machine)?;
        let is_restored =
            owner.is_control_plane() && owner.annotations().contains_key(labels::SKIP_REMEDIATION);
        if is_restored
            || infra
                .annotations()
                .get(ACCEPT_ADDRESSES)
                .is_some_and(|value| value == "true")
        {
            return None;
        }
        let cluster = self.cluster_of_machine(machine, Some(&owner))?;
        let is_new = |kind: Kind| {
            let others = self.machines_of_cluster(&ObjectKey::of(&*cluster));
            let with_vm = others.iter().filter(|other| other.spec.vm_urn.is_some());
            with_vm
                .flat_map(|other| contradictions(other, &cluster, infra))
                .all(|known| known.kind != kind)
        };
        let mut found = contradictions(machine, &cluster, infra).into_iter();
        found.find(|found| found.kind != Kind::Doubtful && is_new(found.kind))
    }

    /// Describes the settings of a machine that may keep its node from working, although its VM is
    /// created.
    pub(super) fn find_doubts(
        &self,
        machine: &DCSMachine,
        cluster: &Cluster,
        infra: &DCSCluster,
    ) -> Vec<String> {
        let found = contradictions(machine, cluster, infra);
        let mut doubts: Vec<_> = found
            .iter()
            .map(|found| found.describe(&machine.spec.ip_host_pool_ref))
            .collect();
        let machines = self.machines_of_cluster(&ObjectKey::of(cluster));
        doubts.extend(addressing::of_size(cluster, machines.len()));
        doubts.extend(
            machines
                .iter()
                .find_map(|other| self.other_version(machine, other)),
        );
        doubts
    }

    /// Reports that another VM of the same VM template runs another version than a machine needs.
    /// The site does not know what a VM template contains, and boot data can install a kubelet, so
    /// this is not a proof.
    fn other_version(&self, machine: &DCSMachine, other: &DCSMachine) -> Option<String> {
        let name = &machine.spec.vm_template_name;
        if other.spec.vm_template_name != *name {
            return None;
        }
        let its_owner = self.owner_of(other)?;
        let kubelet = &its_owner
            .status
            .as_ref()?
            .node_info
            .as_ref()?
            .kubelet_version;
        let version = self.owner_of(machine)?.spec.version.clone();
        // A VM template can be replaced by one with the same name.
        let urn = |machine: &DCSMachine| {
            Some(
                MachineRecord::from_machine(machine)
                    .ok()?
                    .placement?
                    .template,
            )
        };
        (is_other_release(&version, kubelet) && urn(machine)? == urn(other)?).then(|| {
            format!(
                "spec.version of the Machine is {version}, but Machine {} has kubelet {kubelet} \
                 from the same vmTemplateName {name}",
                its_owner.name_any()
            )
        })
    }
}
