//! Collects the facts of a restore. While the API server does not answer, the machines are probed
//! directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use cluster_api::{conditions, labels::RETAIN_VM, v1beta2::Cluster};
use etcd::ConnectOptions;
use futures::future::join_all;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, ResourceExt};
use manager::{ObjectKey, ReconcileError, rechecks::HOURLY};
use operations::{
    EtcdRestore,
    record::Progress,
    restore::{Phase, SNAPSHOT_READY},
};

use super::{
    super::{
        ControlPlaneReconciler,
        facts::Facts,
        observe::{ManagementState, WorkloadInspection},
    },
    decide::{Probe, RestoreFacts},
    history::ProbeHistory,
};
use crate::{
    credentials::Reader,
    replacement::{stall, workers::Worker},
    workload::{self, Answer, EtcdAccess},
};

/// Time in which the kubelet of a new Machine registers its Node and its pods.
const REGISTRATION: SignedDuration = SignedDuration::from_secs(45);

impl ControlPlaneReconciler {
    /// Builds the input of the decision about each of `observed.restores`. A failed read holds only
    /// its restore.
    pub(in crate::controlplane) async fn observe_restores(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        facts: &Facts,
    ) -> Vec<RestoreFacts> {
        if observed.restores.is_empty() || facts.etcd.view().is_some() {
            self.retained.lock().entry(key.clone()).or_default().probes = ProbeHistory::default();
        }
        let mut all = Vec::new();
        for object in &observed.restores {
            let mut restore = self
                .observe_restore(key, observed, inspection, facts, object)
                .await;
            let has_nothing_to_repair =
                object.spec.is_repair() && !object.is_running() && facts.etcd.view().is_some();
            if !has_nothing_to_repair {
                restore.unread = self
                    .observe_successors(observed, inspection, &mut restore)
                    .await
                    .err()
                    .map(|error| error.to_string());
            }
            all.push(restore);
        }
        all
    }

    /// Reads what the new Machines need, in the phases that depend on it.
    async fn observe_successors(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        restore: &mut RestoreFacts,
    ) -> Result<(), ReconcileError> {
        let cluster = ObjectKey::of(&*observed.cluster);
        let phase = restore
            .progress
            .as_ref()
            .map_or(Phase::Planning, |progress| progress.phase);
        // A plan may wait in Git for days.
        let is_idle = phase == Phase::Planning
            && restore
                .shown
                .as_ref()
                .is_some_and(|plan| restore.spec.confirm.as_ref() != Some(&plan.id));
        let reader = Reader {
            cache: &self.replacer.secrets,
            cluster: &cluster,
            age: is_idle.then_some(HOURLY),
        };
        let new = restore
            .progress
            .as_ref()
            .and_then(|progress| observed.machine(progress.machine.as_ref()?));
        let is_deciding = match phase {
            Phase::Planning => !observed.restores.iter().any(|other| other.is_running()),
            Phase::Preparing => new.is_none_or(|new| new.spec.provider_id.is_empty()),
            _ => restore.is_ready_for_fencing(),
        };
        if is_deciding {
            let subject = observed
                .desired
                .subject(&observed.cluster, &observed.machines);
            restore.prerequisites = self.replacer.prerequisites(subject, reader).await?;
            restore.manages_itself = phase != Phase::Preparing
                && !restore.spec.is_repair()
                && self.manages_itself(observed, inspection).await?;
        }
        if restore.workers.iter().any(|worker| worker.is_old) {
            restore.groups = self
                .replacer
                .groups(&observed.cluster, &observed.desired.version, reader)
                .await?;
        }
        let is_overdue = |progress: &Progress| {
            !progress.api_server_is_back()
                && observed.now.duration_since(progress.since) >= REGISTRATION
        };
        if phase == Phase::Finishing
            && let Some(client) = &inspection.client
            && restore.progress.as_ref().is_some_and(is_overdue)
        {
            restore.refusal = workload::refusal_of_new_machine(client.client()).await;
        }
        Ok(())
    }

    /// Whether the cluster is the management cluster. Its Nodes show that also while its load
    /// balancer fails.
    async fn manages_itself(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
    ) -> Result<bool, ReconcileError> {
        let nodes = Api::<Node>::all(self.actor.writer.client().clone());
        for machine in &observed.machines {
            let Some(name) = machine.node_name() else {
                continue;
            };
            let node = match nodes.get_opt(name).await {
                Err(kube::Error::Api(status)) if status.code == 403 => break,
                node => node?,
            };
            if node.and_then(|node| node.spec?.provider_id).as_ref()
                == Some(&machine.spec.provider_id)
            {
                return Ok(true);
            }
        }
        // Just after a move, Machines do not name their Nodes. An installation with its own roles
        // may not read them.
        let (Some(client), Ok(_)) = (&inspection.client, &inspection.workload) else {
            return Ok(false);
        };
        let clusters =
            Api::<Cluster>::namespaced(client.client().clone(), &observed.desired.namespace);
        Ok(clusters
            .get_metadata(&observed.desired.cluster)
            .await
            .is_ok_and(|found| found.uid() == observed.cluster.uid()))
    }

    async fn observe_restore(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        facts: &Facts,
        restore: &EtcdRestore,
    ) -> RestoreFacts {
        let progress = restore.progress();
        let mut addresses = progress
            .as_ref()
            .map(|progress| progress.addresses.clone())
            .unwrap_or_default();
        if progress.is_none() {
            addresses.extend(
                observed
                    .machines
                    .iter()
                    .map(|machine| (machine.name_any(), machine.ip_addresses())),
            );
        }
        let probed = machines_to_probe(observed, facts, restore, progress.as_ref());
        let mut probes = BTreeMap::new();
        if let EtcdAccess::Managed(options) = &inspection.access {
            let each = probed.into_iter().map(async |name| {
                let node = observed
                    .machine(&name)
                    .and_then(|machine| machine.node_name());
                let probe = self
                    .probe(
                        addresses.get(&name).map_or(&[][..], Vec::as_slice),
                        node,
                        options,
                    )
                    .await;
                (name, probe)
            });
            probes.extend(join_all(each).await);
            if progress.is_none() && restore.spec.is_repair() {
                self.read_logs(&mut probes, options).await;
            }
        }
        let unclear_since = if probes.is_empty() {
            BTreeMap::new()
        } else {
            let mut retained = self.retained.lock();
            let history = &mut retained.entry(key.clone()).or_default().probes;
            history.add(&mut probes, observed.now)
        };
        let receiver = progress
            .as_ref()
            .and_then(|progress| observed.machine(progress.machine.as_ref()?));
        let old = progress.as_ref().map_or_else(
            || restore.source().map(|source| source.new_workers),
            |progress| progress.workers.clone(),
        );
        let is_old = |name: String| old.as_ref().is_some_and(|old| old.contains(&name));
        RestoreFacts {
            name: restore.name_any(),
            created: restore
                .creation_timestamp()
                .map_or(observed.now, |time| time.0),
            unreadable_record: restore.unreadable_record(),
            has_topology: observed.cluster.spec.topology.is_some(),
            workers: observed
                .workers
                .iter()
                .map(|worker| Worker::of(worker, is_old(worker.name_any())))
                .collect(),
            stall: progress
                .as_ref()
                .and_then(|progress| stall_of(observed, progress)),
            uid: restore.uid().unwrap_or_default(),
            spec: restore.spec.clone(),
            is_deleted: restore.metadata.deletion_timestamp.is_some(),
            shown: restore
                .status
                .as_ref()
                .and_then(|status| status.plan.clone()),
            source: restore.source(),
            source_state: conditions::get(restore.conditions(), SNAPSHOT_READY).cloned(),
            version: observed
                .desired
                .parsed_version()
                .map(|version| version.minor()),
            retained: facts
                .machines
                .iter()
                .map(|machine| &machine.name)
                .filter(|name| is_retained(observed, name))
                .cloned()
                .collect(),
            receiver: receiver.and_then(|machine| machine.uid()),
            progress,
            addresses,
            probes,
            unclear_since,
            ..RestoreFacts::default()
        }
    }

    /// Returns the most that any address of a Machine shows.
    async fn probe(
        &self,
        addresses: &[IpAddr],
        node: Option<&str>,
        options: &ConnectOptions,
    ) -> Probe {
        let answers = join_all(
            addresses
                .iter()
                .map(|address| self.machine_connector.probe(*address, options)),
        )
        .await;
        let mut probe = if addresses.is_empty() {
            Probe::NoAddress
        } else {
            Probe::Silent
        };
        for (address, answer) in addresses.iter().zip(answers) {
            probe = match (answer, probe) {
                (Answer::Members(members), _) => {
                    return Probe::of_member(*address, addresses, node, members);
                }
                (Answer::Unusable(reason), _) => Probe::Unusable(reason),
                (Answer::Kubelet, Probe::Silent) => Probe::OnlyKubelet(self.clock.now()),
                (_, before) => before,
            };
        }
        probe
    }

    /// Reads the logs of the voters that answer, if they are too few for a quorum.
    async fn read_logs(&self, probes: &mut BTreeMap<String, Probe>, options: &ConnectOptions) {
        let answering: Vec<_> = probes
            .values()
            .filter_map(Probe::voter)
            .map(|voter| voter.id)
            .collect();
        for probe in probes.values_mut() {
            let Probe::Member(member) = probe else {
                continue;
            };
            let Some(lost) = member.voters.iter().find(|id| !answering.contains(id)) else {
                continue;
            };
            if !member.has_quorum(&answering) && answering.contains(&member.id) {
                match self
                    .machine_connector
                    .log_position(member.address, member.id, *lost, options)
                    .await
                {
                    Ok(position) => member.log = position,
                    Err(error) => *probe = Probe::Unusable(error.to_string()),
                }
            }
        }
    }
}

/// Returns the Machines on whose answers the next decision depends.
fn machines_to_probe(
    observed: &ManagementState,
    facts: &Facts,
    restore: &EtcdRestore,
    progress: Option<&Progress>,
) -> BTreeSet<String> {
    let Some(progress) = progress else {
        let is_other_running = observed.restores.iter().any(|other| other.is_running());
        if is_other_running || facts.etcd.view().is_some() {
            return BTreeSet::new();
        }
        return observed
            .machines
            .iter()
            .map(|machine| machine.name_any())
            .collect();
    };
    let old = &progress.plan.delete;
    let has_left =
        |name: &String| observed.machine(name).is_none() || restore.spec.assume_off.contains(name);
    let lacks_vm = |name: &&String| {
        let vm = observed
            .machine(name)
            .and_then(|machine| conditions::get(machine.conditions(), "InfrastructureReady"));
        vm.is_some_and(|vm| vm.status != "True")
    };
    let new = progress
        .machine
        .as_ref()
        .and_then(|name| observed.machine(name));
    let may_need_address = new.is_some_and(|new| new.spec.provider_id.is_empty());
    match progress.phase {
        Phase::Fencing if old.iter().all(has_left) => old.iter().cloned().collect(),
        Phase::Preparing if may_need_address => old.iter().filter(lacks_vm).cloned().collect(),
        _ => BTreeSet::new(),
    }
}

/// Whether the VM of a Machine remains when the Machine is deleted.
fn is_retained(observed: &ManagementState, name: &str) -> bool {
    let of_machine = observed.machine(name).map(|machine| machine.annotations());
    let of_infrastructure = observed
        .infrastructure
        .get(name)
        .and_then(|metadata| metadata.annotations.as_ref());
    of_machine
        .into_iter()
        .chain(of_infrastructure)
        .filter_map(|annotations| annotations.get(RETAIN_VM))
        .any(|value| value == "true")
}

fn stall_of(observed: &ManagementState, progress: &Progress) -> Option<String> {
    let awaited: Vec<_> = match progress.phase {
        _ if progress.api_server_is_back() => observed.workers.iter().map(AsRef::as_ref).collect(),
        Phase::Preparing => progress
            .machine
            .iter()
            .filter_map(|name| observed.machine(name))
            .map(AsRef::as_ref)
            .collect(),
        _ => Vec::new(),
    };
    stall::cause(
        &awaited,
        progress
            .since
            .max(stall::resumed_at(&observed.control_plane)),
        observed.now,
    )
}
