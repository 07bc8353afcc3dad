//! Decides on the next step of a `DCSMachine`.
//!
//! A decision is a pure function of [`Facts`]. It returns one [`Step`] with the conditions to
//! report, or names the fact that must be read from the site first.

mod absence;
mod address_claim;
pub mod conditions;
mod creation;
mod dead_host;
mod deletion;
mod disks;
mod network;
mod ownership;
mod plan;
mod refusal;
mod restart;
mod restoration;
mod running;
mod stopping;
mod task;

use std::time::Duration;

use cluster_api::{
    conditions::ConditionUpdate,
    ipam::{IPAddressClaim, IPAddressSpec},
    v1beta2::{Cluster, Machine},
};
use dcs_proto::{MachineError, v1};
use jiff::Timestamp;

pub use address_claim::{has_finalizer as protects_address, metadata as claim_metadata};
pub use conditions::{Blocked, blocked, blocked_by_error, duplicate_ip};
use conditions::{false_condition, refused_login};
pub use plan::{Growth, Mark, Plan, Step};
use plan::{MISSING, plan, wait};

use super::addresses::Conflict;
use crate::{
    api::{
        DCSCluster, DCSIpHostnamePool, DCSMachine, MACHINE_FINALIZER, MachineReason,
        condition_types,
    },
    caches::Claimant,
    controllers::decision,
    records::{ip_claims::RecordedAddresses, machine::MachineRecord, restart::RestartRequest},
};

/// Maximum number of VMs that are created at a site at the same time.
pub const MAX_CREATIONS: usize = 4;

/// A fact that is read from the site.
pub type Reading<T> = decision::Reading<T, ReadError>;
/// Result of a decision on a machine.
pub type Decision = decision::Decision<Fact, Plan>;

/// Reason for which a fact could not be read.
#[derive(Clone, Debug)]
pub enum ReadError {
    /// The site returned an error.
    Site(MachineError),
    /// The site cannot be called, for example without credentials. The condition explains why.
    Unavailable(ConditionUpdate),
}

impl From<MachineError> for ReadError {
    fn from(error: MachineError) -> Self {
        Self::Site(error)
    }
}

/// The answer of the queue for the creation of VMs.
#[derive(Clone, Debug)]
pub enum Permit {
    /// This reconcile has not asked for a permit yet.
    NotRequested,
    /// The machine may create its VM.
    Granted,
    /// The machine waits for its turn.
    Queued,
    /// The VM would exceed a total of the identity, as the message describes.
    Refused(String),
}

/// The facts on which a decision is based.
pub struct Facts<'a> {
    /// The `DCSMachine` that is reconciled.
    pub machine: &'a DCSMachine,
    /// Record of the machine.
    pub record: &'a MachineRecord,
    /// Machine that owns the `DCSMachine`.
    pub owner: Option<&'a Machine>,
    /// Cluster of the machine.
    pub cluster: Option<&'a Cluster>,
    /// `DCSCluster` of the machine's cluster.
    pub infra: Option<&'a DCSCluster>,
    /// Pool of the machine.
    pub pool: Option<&'a DCSIpHostnamePool>,
    /// `IPAddressClaim` with the name of the machine, if the pool belongs to an IPAM provider.
    pub address_claim: Option<&'a IPAddressClaim>,
    /// Whether the management cluster has the kinds of IPAM providers.
    pub has_ipam: bool,
    /// Addresses that the other machines of the pool use. Empty once this machine has an entry.
    pub recorded: RecordedAddresses,
    /// An address of the machine that another object holds. It is only searched before the VM is
    /// created.
    pub conflict: Option<Conflict>,
    /// UID of the management cluster.
    pub management_cluster: &'a str,
    /// UID of another management cluster that holds a VM of the same cluster.
    pub rival: Option<String>,
    /// Another `DCSMachine` with the same VM.
    pub claimant: Option<Claimant>,
    /// Whether the cluster may use the VM if it has no owner mark.
    pub may_take_over: bool,
    /// Whether the machine may create its VM now.
    pub permit: Permit,
    /// Current time.
    pub now: Timestamp,
    /// Time that a guest has to shut down before its VM is powered off.
    pub stop_timeout: Duration,
    /// The last request to restart the VM.
    pub restart_request: Option<RestartRequest>,
    /// The VM; `None` if the site has no VM with the recorded URN.
    pub vm: Reading<Option<v1::Machine>>,
    /// VMs that were created by the recorded attempt.
    pub vms_of_attempt: Reading<Vec<v1::Machine>>,
    /// VMs that use the machine's IP address. They are read before the machine's own VM is created.
    pub vms_with_address: Reading<Vec<v1::Machine>>,
    /// Whether the site finds another VM or a VM template, and does not list the missing VM.
    pub finds_vms: Reading<bool>,
    /// The recorded task.
    pub task: Reading<v1::Task>,
    /// Last lines of the VM console output.
    pub console: Reading<String>,
    /// Digest of the current boot data.
    pub boot_digest: Reading<Option<String>>,
    /// Address that the `IPAddressClaim` refers to.
    pub address: Option<&'a IPAddressSpec>,
}

/// A fact that must be read before a decision is possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The VM with the recorded URN.
    Vm,
    /// VMs that were created by the recorded attempt.
    VmsOfAttempt,
    /// VMs that use the machine's IP address.
    VmsWithAddress,
    /// Whether the site finds another VM or a VM template, and does not list the missing VM.
    Inventory,
    /// A permit to create the VM, or a place in the queue for one.
    Permit,
    /// The recorded task.
    Task,
    /// VM console output.
    Console,
    /// Current boot data.
    BootData,
}

impl Facts<'_> {
    fn name(&self) -> &str {
        self.machine.metadata.name.as_deref().unwrap_or_default()
    }

    /// Returns whether the VM has been started for a machine that is not being deleted.
    fn is_provisioned(&self) -> bool {
        self.machine.was_provisioned() && self.machine.metadata.deletion_timestamp.is_none()
    }

    fn infra_name(&self) -> &str {
        self.infra
            .and_then(|infra| infra.metadata.name.as_deref())
            .unwrap_or_default()
    }
}

/// Decides on the next step of a machine. Whatever was read about its VM is checked before any step
/// can rest on it.
pub fn decide(facts: &Facts<'_>) -> Decision {
    let obstacle = dead_host::check(facts)
        .or_else(|| ownership::check(facts))
        .or_else(|| absence::check(facts));
    obstacle.unwrap_or_else(|| {
        ownership::with_current_mark(facts, refusal::report(facts, next_step(facts)))
    })
}

fn next_step(facts: &Facts<'_>) -> Decision {
    if facts.machine.metadata.deletion_timestamp.is_some() {
        return deletion::delete(facts);
    }
    let Some(owner) = facts.owner else {
        return wait(
            false_condition(
                condition_types::PROVISIONED,
                MachineReason::WaitingForOwner,
                "waiting for a Machine to own this DCSMachine",
            ),
            None,
        );
    };
    // A hook can delay the deletion. The control plane provider relies on this reason: such a
    // machine never adds a member to etcd.
    let spec = &facts.machine.spec;
    if owner.is_deleting() && spec.vm_urn.is_none() && spec.provider_id.is_none() {
        let message = "no VM is created, because the Machine is being deleted";
        return wait(
            false_condition(
                condition_types::PROVISIONED,
                MachineReason::CreationCancelled,
                message,
            ),
            None,
        );
    }
    if !has_finalizer(facts.machine) {
        // Add the finalizer at once if the site already has objects of this machine.
        let exists = facts.machine.spec.vm_urn.is_some() || facts.record.attempt.is_some();
        let waiting = if exists {
            None
        } else {
            check_prerequisites(facts, owner)
        };
        return waiting.unwrap_or_else(|| plan(Step::AddFinalizer));
    }
    if let Some(decision) =
        address_claim::repair(facts).or_else(|| restoration::restore_record(facts))
    {
        return decision;
    }
    if facts.machine.was_provisioned() {
        return running::decide_provisioned(facts, owner);
    }
    check_prerequisites(facts, owner)
        .or_else(|| restoration::check_before_claim(facts))
        .unwrap_or_else(|| creation::create(facts))
}

fn has_finalizer(machine: &DCSMachine) -> bool {
    machine
        .metadata
        .finalizers
        .iter()
        .flatten()
        .any(|finalizer| finalizer == MACHINE_FINALIZER)
}

/// Returns a waiting step while the prerequisites of a VM are missing.
fn check_prerequisites(facts: &Facts<'_>, owner: &Machine) -> Option<Decision> {
    let waiting = |reason: MachineReason, message: String| {
        Some(wait(
            false_condition(condition_types::PROVISIONED, reason, message),
            Some(MISSING),
        ))
    };
    let Some(cluster) = facts.cluster else {
        return waiting(
            MachineReason::ClusterNotFound,
            format!("Cluster {} does not exist", owner.spec.cluster_name),
        );
    };
    let Some(infra) = facts.infra else {
        let name = cluster
            .spec
            .infrastructure_ref
            .as_ref()
            .map(|found| found.name.clone())
            .unwrap_or_default();
        return waiting(
            MachineReason::DCSClusterNotFound,
            format!("DCSCluster {name} does not exist"),
        );
    };
    if infra.status.as_ref().and_then(|status| status.ready) != Some(true) {
        return waiting(
            MachineReason::WaitingForClusterInfrastructure,
            "waiting for the DCSCluster to become ready".to_owned(),
        );
    }
    if owner.spec.bootstrap.data_secret_name.is_none() {
        let condition = false_condition(
            condition_types::PROVISIONED,
            MachineReason::WaitingForBootstrapData,
            "waiting for the bootstrap provider to create the bootstrap data",
        );
        // The Machine is watched.
        return Some(wait(condition, None));
    }
    refused_login(infra).map(|condition| wait(condition, Some(MISSING)))
}
