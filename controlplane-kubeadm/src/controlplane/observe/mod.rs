//! Reads the management cluster at the beginning of a reconcile: the control plane, its Cluster and
//! its Machines from the caches, infrastructure objects by reference. Together with the state of
//! the workload cluster this becomes the input of the decisions.

pub(super) mod compare;
mod compared;
mod successor;
mod taints;
mod workload;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use cluster_api::{
    conditions::{self, types::REMOTE_CONNECTION_PROBE},
    labels::{CERTIFICATES_EXPIRY, CONTROL_PLANE},
    messages::TEMPLATE_MISSING,
    owner,
    v1beta2::{Cluster, Machine},
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Node, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::ResourceExt;
use kubeadm::{api::v1beta2::KubeadmConfig, leaving};
use manager::{Informer, ObjectKey, ReconcileError};
use operations::{
    CredentialRotation, EtcdRestore, concurrency::Operation, restore::Phase, rotation::Step,
};

use super::{
    decide::upgrade::etcd_target,
    desired_state::DesiredState,
    facts::{Facts, MachineFact, NodeFact, RemediationData, Shutdown},
    health::{self, CheckedMachine},
};
use crate::{
    api::{
        names::{CLEANUP_HOOK, REMEDIATION_IN_PROGRESS, SERVED, UPGRADE_STEP},
        v1beta2::KubeadmControlPlane,
    },
    external_objects::{ExternalObjects, LookupError},
    workload::{EtcdState, NODE_ROLE, NodeIdentity, WorkloadState},
};

pub use self::{compared::ComparedConfigs, workload::WorkloadInspection};

/// Name of the index of Machines and restores by namespace and cluster.
pub const BY_CLUSTER: &str = "cluster";

/// Part of core's message for a failed probe of a cluster that it has reached before. The reason is
/// the same for a cluster that it has never reached, so only the message distinguishes the two. If
/// core changes the text, core counts as disconnected up to 30 s too early.
const WAS_CONNECTED: &str = "last succeeded";

/// Caches of the management cluster.
#[derive(Clone)]
pub struct Caches {
    /// KubeadmControlPlane objects.
    pub control_planes: Informer<KubeadmControlPlane>,
    /// Clusters.
    pub clusters: Informer<Cluster>,
    /// Machines, indexed by [`BY_CLUSTER`].
    pub machines: Informer<Machine>,
    /// KubeadmConfig objects. Those of control plane Machines are indexed by [`BY_CLUSTER`].
    pub configs: Informer<KubeadmConfig>,
    /// `EtcdRestore` objects, indexed by [`BY_CLUSTER`].
    pub restores: Informer<EtcdRestore>,
    /// `CredentialRotation` objects, which have the names of their Clusters.
    pub rotations: Informer<CredentialRotation>,
}

/// State of the management cluster at the beginning of a reconcile.
pub struct ManagementState {
    /// The control plane.
    pub control_plane: Arc<KubeadmControlPlane>,
    /// The Cluster that owns it.
    pub cluster: Arc<Cluster>,
    /// Its spec, with defaults.
    pub desired: DesiredState,
    /// Time at which the reconcile began.
    pub now: Timestamp,
    /// Machines of the control plane, sorted by name.
    pub machines: Vec<Arc<Machine>>,
    /// Control plane Machines of the cluster to adopt: they have no controller, or this control
    /// plane under an earlier UID.
    pub orphans: Vec<Arc<Machine>>,
    /// Names of all other Machines of the cluster.
    pub other_machines: Vec<String>,
    /// Its workers.
    pub workers: Vec<Arc<Machine>>,
    /// Names of Machines that are in none of these lists, because their VMs never start again.
    assumed_off: Vec<String>,
    /// Whether Machines may exist that trust the cluster's certificate authorities.
    pub certificates_in_use: bool,
    /// Set if another controller manages control plane Machines of the cluster. The control plane
    /// then changes nothing.
    pub conflict: Option<String>,
    /// KubeadmConfig objects, by Machine name.
    pub configs: BTreeMap<String, Arc<KubeadmConfig>>,
    /// Metadata of infrastructure objects, by Machine name.
    pub infrastructure: BTreeMap<String, Arc<ObjectMeta>>,
    /// Restores of the cluster that have not ended: the one that runs first, then by age.
    pub restores: Vec<Arc<EtcdRestore>>,
    /// The rotation of the cluster.
    pub rotation: Option<Arc<CredentialRotation>>,
    /// Metadata of the infrastructure template; `Err` describes what is missing.
    pub template: Result<Arc<ObjectMeta>, String>,
    /// Differences of each Machine from the spec that require a rollout, by Machine name.
    pub rollout_reasons: BTreeMap<String, Vec<String>>,
}

impl ManagementState {
    /// Reads everything in the management cluster that a control plane depends on. `compared` has
    /// the results of the last reconcile, and gets those of this one.
    pub async fn read(
        caches: &Caches,
        external_objects: &ExternalObjects,
        control_plane: Arc<KubeadmControlPlane>,
        cluster: Arc<Cluster>,
        now: Timestamp,
        compared: &mut Option<ComparedConfigs>,
    ) -> Result<Self, ReconcileError> {
        let mut desired = DesiredState::of(&control_plane, &cluster);
        let key = ObjectKey::of(&*cluster);
        let rotation = caches.rotations.get(&key);
        desired.credentials_revision = rotation
            .as_ref()
            .and_then(|rotation| rotation.status.as_ref()?.control_plane_revision);
        if desired.credentials_revision.is_some() {
            // Core loses its connection when the CA changes. A Node that it leaves would block the
            // next one of that name.
            desired
                .deletion
                .get_or_insert_default()
                .node_deletion_timeout_seconds = Some(0);
        }
        let all = caches.machines.by_index(BY_CLUSTER, &key.to_string());
        let certificates_in_use = control_plane.is_initialized()
            || control_plane.annotations().contains_key(SERVED)
            || cluster.is_control_plane_initialized()
            || all.iter().any(|machine| machine.is_control_plane())
            // A restore from a backup may create Machines last, and does not restore status.
            || !caches.configs.by_index(BY_CLUSTER, &key.to_string()).is_empty();
        let mut observed = Self {
            control_plane,
            desired,
            now,
            machines: Vec::new(),
            orphans: Vec::new(),
            other_machines: Vec::new(),
            workers: all
                .iter()
                .filter(|machine| !machine.is_control_plane() && !machine.is_assumed_off())
                .cloned()
                .collect(),
            assumed_off: Vec::new(),
            certificates_in_use,
            conflict: None,
            configs: BTreeMap::new(),
            infrastructure: BTreeMap::new(),
            restores: unfinished_restores(caches, &key),
            rotation,
            template: Err(String::new()),
            rollout_reasons: BTreeMap::new(),
            cluster,
        };
        observed.sort_machines(all);
        observed.read_template(external_objects).await?;
        for machine in observed.machines.clone() {
            observed
                .read_parts(caches, external_objects, &machine)
                .await?;
        }
        *compared = Some(observed.compare_machines(compared.as_ref()));
        Ok(observed)
    }

    fn compare_machines(&mut self, earlier: Option<&ComparedConfigs>) -> ComparedConfigs {
        let compared =
            ComparedConfigs::new(&self.control_plane, &self.desired, &self.configs, earlier);
        for machine in &self.machines {
            let name = machine.name_any();
            let reasons = compare::rollout_reasons(
                &self.desired,
                machine,
                self.configs.get(&name).map(AsRef::as_ref),
                compared.differs(&name),
                self.infrastructure.get(&name).map(AsRef::as_ref),
                self.now,
            );
            self.rollout_reasons.insert(name, reasons);
        }
        compared
    }

    fn sort_machines(&mut self, all: Vec<Arc<Machine>>) {
        let ready = self.cluster.is_infrastructure_provisioned() && self.desired.endpoint.is_some();
        for machine in all {
            let controller = owner::controller_of(&machine.metadata);
            // After a restore the control plane has a different UID than the owner references of
            // its Machines.
            let has_same_name =
                controller.is_some_and(|controller| self.desired.is_referenced_by(controller));
            let is_controlled =
                controller.is_some_and(|controller| controller.uid == self.desired.uid);
            if machine.is_assumed_off() && !self.is_deleting() {
                self.assumed_off.push(machine.name_any());
            } else if is_controlled || has_same_name && self.is_deleting() {
                self.machines.push(machine);
            } else if !machine.is_control_plane() || self.is_deleting() || !ready {
                self.other_machines.push(machine.name_any());
            } else if !has_same_name && let Some(other) = controller {
                self.conflict = Some(format!(
                    "Machine {} has the label {CONTROL_PLANE}, but is controlled by {} {}: remove \
                     the label, or delete the Machine",
                    machine.name_any(),
                    other.kind,
                    other.name,
                ));
            } else {
                self.orphans.push(machine);
            }
        }
    }

    async fn read_template(
        &mut self,
        external_objects: &ExternalObjects,
    ) -> Result<(), ReconcileError> {
        let reference = &self.desired.infrastructure;
        let found = external_objects
            .metadata(reference, &self.desired.namespace)
            .await;
        self.template = match found {
            Ok(Some(template)) => Ok(template),
            Ok(None) => Err(format!(
                "{} {} {TEMPLATE_MISSING}",
                reference.kind, reference.name
            )),
            // The infrastructure provider is not installed yet. The conditions report that.
            Err(LookupError::NotInstalled(message)) => Err(message),
            Err(LookupError::Api(error)) => return Err(error),
        };
        Ok(())
    }

    async fn read_parts(
        &mut self,
        caches: &Caches,
        external_objects: &ExternalObjects,
        machine: &Machine,
    ) -> Result<(), ReconcileError> {
        let name = machine.name_any();
        let namespace = self.desired.namespace.clone();
        let config = machine.spec.bootstrap.config_ref.as_ref();
        let config = config.and_then(|config| {
            caches
                .configs
                .get(&ObjectKey::new(&namespace, &config.name))
        });
        let infrastructure = match external_objects
            .metadata(&machine.spec.infrastructure_ref, &namespace)
            .await
        {
            Ok(found) => found,
            Err(LookupError::NotInstalled(_)) => None,
            Err(LookupError::Api(error)) => return Err(error),
        };

        self.configs
            .extend(config.map(|config| (name.clone(), config)));
        self.infrastructure
            .extend(infrastructure.map(|metadata| (name, metadata)));
        Ok(())
    }

    /// Whether the control plane is being deleted.
    pub fn is_deleting(&self) -> bool {
        self.control_plane.metadata.deletion_timestamp.is_some()
    }

    /// Returns an annotation of the control plane.
    pub fn annotation(&self, name: &str) -> Option<&String> {
        self.control_plane.annotations().get(name)
    }

    /// Returns one of the control plane's Machines.
    pub fn machine(&self, name: &str) -> Option<&Arc<Machine>> {
        self.machines
            .iter()
            .find(|machine| machine.name_any() == name)
    }

    /// Whether the hook of this provider keeps the Machine after its deletion.
    fn keeps(&self, machine: &Machine) -> bool {
        !self.is_deleting() && machine.annotations().contains_key(CLEANUP_HOOK)
    }

    /// Whether this provider has ever read the certificate of the Machine's API server.
    fn has_served(&self, machine: &Machine) -> bool {
        self.configs
            .get(&machine.name_any())
            .is_some_and(|config| has_expiry(config))
    }

    /// Whether the Machine would be kept after its deletion, because it has the data of etcd.
    fn keeps_with_data(&self, machine: &Machine) -> bool {
        self.desired.has_managed_etcd() && self.keeps(machine) && self.has_served(machine)
    }

    /// Returns the Machines through which etcd is reached: those with a healthy member first, and
    /// deleted ones that the hook still keeps last.
    pub fn node_identities(&self) -> Vec<NodeIdentity> {
        let mut remaining: Vec<_> = self
            .machines
            .iter()
            .filter(|machine| !machine.is_deleting() || self.keeps(machine))
            .collect();
        let healthy = |machine: &Machine| {
            conditions::is_true(
                machine.conditions(),
                crate::api::names::machine::ETCD_MEMBER,
            )
        };
        remaining.sort_by_key(|machine| (machine.is_deleting(), !healthy(machine)));
        remaining
            .into_iter()
            .map(|machine| node_identity(machine))
            .collect()
    }

    /// Returns the Machines as input of the health checks.
    pub fn checked_machines(&self, workload: Option<&WorkloadState>) -> Vec<CheckedMachine> {
        let checked = |machine: &Arc<Machine>| CheckedMachine {
            name: machine.name_any(),
            deleting: machine.is_deleting(),
            node: node_of(machine, workload),
            provider_id: machine.spec.provider_id.clone(),
            infrastructure_kind: machine.spec.infrastructure_ref.kind.clone(),
            expects_taint: self.expects_taint(machine),
        };
        self.machines.iter().map(checked).collect()
    }

    fn expects_taint(&self, machine: &Machine) -> bool {
        let is_control_plane_taint =
            |key: &str, effect: &str| key == NODE_ROLE && effect == "NoSchedule";
        if machine
            .spec
            .taints
            .iter()
            .any(|taint| is_control_plane_taint(&taint.key, &taint.effect))
        {
            return true;
        }
        let Some(config) = self
            .configs
            .get(&machine.name_any())
            .map(|config| &config.spec.0)
        else {
            return false;
        };
        let join = config
            .join_configuration
            .as_ref()
            .and_then(|join| join.node_registration.as_ref());
        let init = config
            .init_configuration
            .as_ref()
            .and_then(|init| init.node_registration.as_ref());
        let node = if compare::is_join(config) { join } else { init };
        match node.and_then(|node| node.taints.as_ref()) {
            None => true,
            Some(taints) => taints
                .iter()
                .any(|taint| is_control_plane_taint(&taint.key, &taint.effect)),
        }
    }

    /// Returns KubeadmConfig and Node of each Machine whose certificate expiry is not recorded yet.
    pub fn without_expiry(&self, workload: &WorkloadState) -> Vec<(Arc<KubeadmConfig>, String)> {
        let remaining = self
            .machines
            .iter()
            .filter(|machine| !machine.is_deleting());
        remaining
            .filter_map(|machine| {
                let config = self.configs.get(&machine.name_any())?;
                (!has_expiry(config))
                    .then(|| Some((Arc::clone(config), node_of(machine, Some(workload))?)))?
            })
            .collect()
    }

    /// Returns the version that the topology has yet to set in the spec. Machines are not changed
    /// before that.
    fn pending_version(&self) -> Option<String> {
        let topology = self.cluster.spec.topology.as_ref()?;
        let step = self.cluster.annotations().get(UPGRADE_STEP);
        let pending = step
            .filter(|step| !step.is_empty())
            .unwrap_or(&topology.version);
        let is_propagated =
            topology.version == self.desired.version || step == Some(&self.desired.version);
        (!is_propagated && !topology.version.is_empty()).then(|| pending.clone())
    }

    /// Whether all Machines have the same credentials, or the statuses show which have old ones.
    fn are_revisions_known(&self) -> bool {
        let Some(rotation) = &self.rotation else {
            return true;
        };
        let is_known = |machine: &Arc<Machine>| {
            let config = self.configs.get(&machine.name_any());
            machine.spec.bootstrap.data_secret_name.is_none()
                || config.is_none_or(|config| compare::boot_revision(config).is_some())
        };
        let revisions: BTreeSet<_> = self
            .configs
            .values()
            .map(|config| kubeadm::rotation::revision(&**config))
            .collect();
        // During the pause of a move, the rotation gets a status without its progress.
        let step = rotation.status.as_ref().and_then(|status| status.step);
        revisions.len() <= 1 || step.is_some() && self.machines.iter().all(is_known)
    }

    fn is_ahead_in_rotation(&self, machine: &Machine) -> bool {
        let revision =
            |machine: &Machine| compare::boot_revision(self.configs.get(&machine.name_any())?);
        let step = || self.rotation.as_ref()?.status.as_ref()?.step;
        let mut revisions = self.machines.iter().filter_map(|other| revision(other));
        step() == Some(Step::ReplaceControlPlane)
            && revision(machine).is_some_and(|own| revisions.any(|other| other < own))
    }

    /// Core disconnects after five failed probes, which take up to 75 s. It reports a failure after
    /// 50 s at the earliest.
    fn is_core_connected(&self) -> bool {
        let Some(probe) = conditions::get(self.cluster.conditions(), REMOTE_CONNECTION_PROBE)
        else {
            return false;
        };
        let is_recent = self
            .now
            .duration_since(probe.last_transition_time.0)
            .as_secs()
            < 30;
        probe.status == "True" || (is_recent && probe.message.contains(WAS_CONNECTED))
    }

    /// Builds the input of the decisions. While the workload cluster cannot be read, `workload` is
    /// the reason.
    pub fn facts(
        &self,
        workload: Result<&WorkloadState, &str>,
        state: ClusterReadiness,
        tie_breaker: u64,
    ) -> Facts {
        let managed = self.desired.has_managed_etcd();
        let etcd = match workload {
            Ok(workload) => workload.etcd.clone(),
            Err(reason) if managed => EtcdState::Unknown(reason.to_owned()),
            Err(_) => EtcdState::External,
        };
        let nodes = match workload {
            Ok(workload) => workload
                .nodes
                .as_ref()
                .map(|nodes| nodes.values().map(node_fact).collect())
                .map_err(Clone::clone),
            Err(reason) => Err(reason.to_owned()),
        };
        let domains = self
            .cluster
            .status
            .as_ref()
            .map(|status| status.failure_domains.as_slice())
            .unwrap_or_default();
        let domains = domains
            .iter()
            .filter(|domain| domain.control_plane == Some(true));
        let stage = self
            .rotation
            .as_deref()
            .and_then(CredentialRotation::running_stage)
            .map(Operation::from);
        let preparing = self
            .restores
            .iter()
            .filter_map(|restore| restore.progress())
            .find(|progress| progress.phase < Phase::Fencing);
        Facts {
            assumed_off: self.assumed_off.clone(),
            running: self
                .restores
                .iter()
                .filter_map(|restore| restore.running_operation())
                .chain(stage)
                .collect(),
            receiver: preparing.and_then(|progress| progress.machine),
            successor_obstacle: None,
            full_pool: None,
            now: self.now,
            replicas: usize::try_from(self.desired.replicas.unwrap_or(1)).unwrap_or(0),
            max_surge: self.desired.max_surge,
            updates_in_place: false,
            local_kubelet_mode: self
                .desired
                .parsed_version()
                .is_none_or(|version| version.is_at_least(1, 31)),
            etcd_target: etcd_target(&self.desired),
            initialized: state.initialized,
            has_served: self.annotation(SERVED).is_some()
                || self
                    .workers
                    .iter()
                    .any(|worker| worker.node_name().is_some())
                || self.cluster.is_control_plane_initialized(),
            is_core_connected: self.is_core_connected(),
            certificates_available: state.certificates_available,
            are_revisions_known: self.are_revisions_known(),
            pending_version: self.pending_version(),
            failure_domains: domains.map(|domain| domain.name.clone()).collect(),
            machines: self
                .machines
                .iter()
                .map(|machine| self.machine_fact(machine, workload.ok()))
                .collect(),
            etcd,
            nodes,
            remediation: self
                .annotation(REMEDIATION_IN_PROGRESS)
                .and_then(|text| RemediationData::parse(text)),
            remediation_limits: self.desired.remediation_limits,
            tie_breaker,
        }
    }

    fn machine_fact(&self, machine: &Machine, workload: Option<&WorkloadState>) -> MachineFact {
        let name = machine.name_any();
        let node = node_of(machine, workload);
        let pods = workload.and_then(|workload| workload.pods.as_ref().ok());
        MachineFact {
            has_etcd_pod: pods
                .zip(node.as_deref())
                .is_some_and(|(pods, node)| pods.contains_key(&format!("etcd-{node}"))),
            has_ready_etcd_pod: workload
                .zip(node.as_deref())
                .is_some_and(|(workload, node)| health::has_ready_etcd_pod(workload, node)),
            has_ready_api_server: workload
                .zip(node.as_deref())
                .is_some_and(|(workload, node)| health::has_ready_api_server(workload, node)),
            shutdown: shutdown(
                self.configs
                    .get(&name)
                    .and_then(|config| leaving::delay(&config.spec.0)),
                workload.and_then(|workload| workload.nodes.as_ref().ok()?.get(node.as_ref()?)),
            ),
            created: machine
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or(self.now, |time| time.0),
            deleting: machine
                .metadata
                .deletion_timestamp
                .as_ref()
                .map(|time| time.0),
            node,
            provider_id: machine.spec.provider_id.clone(),
            failure_domain: machine.spec.failure_domain.clone(),
            annotations: machine.annotations().clone(),
            conditions: machine.conditions().to_vec(),
            has_served: self.has_served(machine),
            needs_replacement: compare::needs_replacement(
                &self.desired,
                machine,
                self.configs.get(&name).map(AsRef::as_ref),
                self.now,
            ),
            is_ahead_in_rotation: self.is_ahead_in_rotation(machine),
            rollout_reasons: self.rollout_reasons.get(&name).cloned().unwrap_or_default(),
            name,
        }
    }
}

/// Returns the key of the Cluster of a restore.
pub fn cluster_of(restore: &EtcdRestore) -> ObjectKey {
    ObjectKey::of(restore).with_name(&restore.spec.cluster_name)
}

/// Returns the restores of a cluster that have not ended: the one that runs first, then by age.
fn unfinished_restores(caches: &Caches, cluster: &ObjectKey) -> Vec<Arc<EtcdRestore>> {
    let mut restores = caches.restores.by_index(BY_CLUSTER, &cluster.to_string());
    restores.retain(|restore| {
        restore.is_running()
            || !restore.phase().is_final() && restore.metadata.deletion_timestamp.is_none()
    });
    restores.sort_by_key(|restore| {
        (
            !restore.is_running(),
            restore.metadata.creation_timestamp.clone(),
        )
    });
    restores
}

/// Returns the control plane of a Cluster, if it is a KubeadmControlPlane.
pub fn control_plane_of_cluster(cluster: &Cluster) -> Option<ObjectKey> {
    let reference = cluster
        .spec
        .control_plane_ref
        .as_ref()
        .filter(|reference| reference.kind == "KubeadmControlPlane")?;
    Some(ObjectKey::of(cluster).with_name(&reference.name))
}

fn shutdown(delay: Option<Duration>, node: Option<&Node>) -> Shutdown {
    /// Time for the machine to notice the request, and for the last requests to its API server.
    const MARGIN: Duration = Duration::from_secs(5);
    let Some((delay, node)) = delay.zip(node) else {
        return Shutdown::Abrupt;
    };
    let asked = node
        .annotations()
        .get(leaving::ANNOTATION)
        .and_then(|text| text.parse::<Timestamp>().ok());
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    match asked.and_then(|time| time.checked_add(delay + MARGIN).ok()) {
        Some(end) => Shutdown::EndsAt(end),
        None if conditions
            .any(|condition| condition.type_ == "Ready" && condition.status == "True") =>
        {
            Shutdown::Possible
        }
        None => Shutdown::Abrupt,
    }
}

fn has_expiry(config: &KubeadmConfig) -> bool {
    config.annotations().contains_key(CERTIFICATES_EXPIRY)
}

fn node_identity(machine: &Machine) -> NodeIdentity {
    NodeIdentity {
        node: machine.node_name().map(str::to_owned),
        provider_id: machine.spec.provider_id.clone(),
    }
}

fn node_of(machine: &Machine, workload: Option<&WorkloadState>) -> Option<String> {
    let node_identity = node_identity(machine);
    workload.map_or_else(
        || node_identity.node.clone(),
        |workload| workload.node_of(&node_identity),
    )
}

/// State that is determined after [`ManagementState`] was read and before the decision.
#[derive(Clone, Copy, Debug)]
pub struct ClusterReadiness {
    /// Whether `kubeadm init` has completed.
    pub initialized: bool,
    /// Whether every certificate Secret exists.
    pub certificates_available: bool,
}

fn node_fact(node: &Node) -> NodeFact {
    NodeFact {
        name: node.name_any(),
        provider_id: node
            .spec
            .as_ref()
            .and_then(|spec| spec.provider_id.clone())
            .unwrap_or_default(),
        created: node
            .metadata
            .creation_timestamp
            .as_ref()
            .map_or(Timestamp::MAX, |time| time.0),
    }
}
