//! Collects the facts of a restore. While the API server does not answer, the machines are probed directly.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use cluster_api::{conditions, labels::RETAIN_VM};
use etcd::ConnectOptions;
use futures::future::join_all;
use kube::ResourceExt;
use manager::ObjectKey;
use operations::{
    EtcdRestore,
    restore::{Phase, SNAPSHOT_READY},
};

use super::{
    super::{
        ControlPlaneReconciler,
        decide::restore::{Probe, RestoreFacts},
        facts::Facts,
    },
    BY_CLUSTER, Caches, ManagementState, WorkloadInspection,
};
use crate::workload::{Answer, EtcdAccess};

/// Returns the key of the Cluster of a restore.
pub fn cluster_of(restore: &EtcdRestore) -> ObjectKey {
    ObjectKey::of(restore).with_name(&restore.spec.cluster_name)
}

/// Returns the restores of a cluster that have not ended: the one that runs first, then by age.
pub(super) fn unfinished(caches: &Caches, cluster: &ObjectKey) -> Vec<Arc<EtcdRestore>> {
    let mut restores = caches.restores.by_index(BY_CLUSTER, &cluster.to_string());
    restores.retain(|it| it.is_running() || !it.phase().is_final() && it.metadata.deletion_timestamp.is_none());
    restores.sort_by_key(|restore| (!restore.is_running(), restore.metadata.creation_timestamp.clone()));
    restores
}

impl ControlPlaneReconciler {
    /// Builds the input of the decision about a restore. `running` is the name of another one that runs.
    pub(in crate::controlplane) async fn observe_restore(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        facts: &Facts,
        restore: &EtcdRestore,
        running: Option<String>,
    ) -> RestoreFacts {
        let progress = restore.progress();
        let mut addresses = progress.as_ref().map(|progress| progress.addresses.clone()).unwrap_or_default();
        if progress.is_none() {
            addresses.extend(observed.machines.iter().map(|machine| (machine.name_any(), machine.ip_addresses())));
        }
        let probed = match &progress {
            None if running.is_none() && facts.etcd.view().is_none() => addresses.keys().cloned().collect(),
            Some(progress) if progress.phase == Phase::Fencing => {
                let is_left =
                    |name: &String| observed.machine(name).is_none() || restore.spec.assume_off.contains(name);
                if progress.plan.delete.iter().all(is_left) { progress.plan.delete.clone() } else { Vec::new() }
            }
            _ => Vec::new(),
        };
        let mut probes = BTreeMap::new();
        if let EtcdAccess::Managed(options) = &inspection.access {
            let each = probed.into_iter().map(async |name| {
                let node = observed.machine(&name).and_then(|machine| machine.node_name());
                let probe = self.probe(addresses.get(&name).map_or(&[][..], Vec::as_slice), node, options).await;
                (name, probe)
            });
            probes.extend(join_all(each).await);
            if progress.is_none() && restore.spec.snapshot.is_none() {
                self.read_logs(&mut probes, options).await;
            }
        }
        if !probes.is_empty() {
            self.date_probes(key, observed, &mut probes);
        }
        let is_retained = |name: &&String| {
            let infrastructure = observed.infrastructure.get(*name).and_then(|it| it.annotations.as_ref());
            let all = observed.machine(name).map(|machine| machine.annotations()).into_iter().chain(infrastructure);
            all.into_iter().any(|annotations| annotations.get(RETAIN_VM).is_some_and(|value| value == "true"))
        };
        let receiver = progress.as_ref().and_then(|progress| observed.machine(progress.machine.as_ref()?));
        RestoreFacts {
            uid: restore.uid().unwrap_or_default(),
            spec: restore.spec.clone(),
            is_deleted: restore.metadata.deletion_timestamp.is_some(),
            shown: restore.status.as_ref().and_then(|status| status.plan.clone()),
            source: restore.source(),
            source_state: conditions::get(restore.conditions(), SNAPSHOT_READY).cloned(),
            running,
            version: observed.desired.parsed_version().map(|version| version.minor()),
            retained: facts.machines.iter().map(|machine| &machine.name).filter(is_retained).cloned().collect(),
            receiver: receiver.and_then(|machine| machine.uid()),
            progress,
            addresses,
            probes,
        }
    }

    /// Returns the most that any address of a Machine shows.
    async fn probe(&self, addresses: &[IpAddr], node: Option<&str>, options: &ConnectOptions) -> Probe {
        let answers = join_all(addresses.iter().map(|address| self.machine_connector.probe(*address, options))).await;
        let mut probe = if addresses.is_empty() { Probe::NoAddress } else { Probe::Silent };
        for (address, answer) in addresses.iter().zip(answers) {
            probe = match (answer, probe) {
                (Answer::Members(members), _) => return Probe::of_member(*address, addresses, node, members),
                (Answer::Unusable(reason), _) => Probe::Unusable(reason),
                (Answer::Kubelet, Probe::Silent) => Probe::OnlyKubelet(self.clock.now()),
                (_, before) => before,
            };
        }
        probe
    }

    /// Reads the logs of the voters that answer, if they are too few for a quorum.
    async fn read_logs(&self, probes: &mut BTreeMap<String, Probe>, options: &ConnectOptions) {
        let answering: Vec<_> = probes.values().filter_map(Probe::voter).map(|voter| voter.id).collect();
        for probe in probes.values_mut() {
            let Probe::Member(member) = probe else { continue };
            let lost = member.voters.iter().find(|id| !answering.contains(id));
            let Some(lost) = lost.filter(|_| !member.has_quorum(&answering)) else { continue };
            if answering.contains(&member.id) {
                match self.machine_connector.log_position(member.address, member.id, *lost, options).await {
                    Ok(position) => member.log = position,
                    Err(error) => *probe = Probe::Unusable(error.to_string()),
                }
            }
        }
    }

    /// Gives the probes at which only a kubelet answers the time of the first such probe.
    fn date_probes(&self, key: &ObjectKey, observed: &ManagementState, probes: &mut BTreeMap<String, Probe>) {
        let mut retained = self.retained.lock();
        let first = &mut retained.entry(key.clone()).or_default().without_etcd;
        first.retain(|name, _| matches!(probes.get(name), Some(Probe::OnlyKubelet(_))));
        for (name, probe) in probes {
            if let Probe::OnlyKubelet(since) = probe {
                *since = *first.entry(name.clone()).or_insert(observed.now);
            }
        }
    }
}
