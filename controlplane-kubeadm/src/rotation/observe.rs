//! Reads the objects of a cluster that its rotation depends on.

use std::sync::Arc;

use cluster_api::{
    conditions,
    v1beta2::{Cluster, Machine},
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kubeadm::{api::v1beta2::KubeadmConfig, pki::Purpose, rotation::revision};
use manager::{ObjectKey, ReconcileError};
use operations::{
    CredentialRotation,
    restore::Phase,
    rotation::{Stage, Step},
};

use super::{
    RotationReconciler,
    decide::{Facts, MachineFact, Secrets},
    keys,
    record::State,
};
use crate::{
    api::{names::condition, v1beta2::KubeadmControlPlane},
    controlplane::{BY_CLUSTER, DesiredState, boot_revision},
};

/// The objects of one reconcile.
pub struct Observed {
    /// Key of the rotation and of its Cluster.
    pub key: ObjectKey,
    pub cluster: Arc<Cluster>,
    pub desired: DesiredState,
    pub machines: Vec<(Arc<Machine>, Option<Arc<KubeadmConfig>>)>,
    /// The Secret with the state.
    pub secret: Option<Arc<Secret>>,
    pub facts: Facts,
}

impl Observed {
    /// Returns the Node and the port of each API server.
    pub fn control_plane(&self) -> Vec<(&str, u16)> {
        let machines = self.machines.iter().filter(|(machine, _)| machine.is_control_plane());
        machines
            .filter_map(|(machine, config)| Some((machine.node_name()?, config.as_ref()?.spec.0.bind_port())))
            .collect()
    }
}

impl RotationReconciler {
    pub(super) async fn observe(
        &self,
        rotation: &CredentialRotation,
        (cluster, control_plane): (Arc<Cluster>, &KubeadmControlPlane),
        secret: Option<Arc<Secret>>,
        state: Option<&State>,
    ) -> Result<Observed, ReconcileError> {
        let (key, caches) = (ObjectKey::of(rotation), &self.caches);
        let config = |machine: &Machine| {
            let reference = machine.spec.bootstrap.config_ref.as_ref().filter(|it| it.kind == "KubeadmConfig")?;
            caches.configs.get(&key.with_name(&reference.name))
        };
        let mut machines = caches.machines.by_index(BY_CLUSTER, &key.to_string());
        machines.sort_by_key(|machine| machine.name_any());
        let machines: Vec<_> = machines.into_iter().map(|machine| (Arc::clone(&machine), config(&machine))).collect();
        let fact = |(machine, config): &(Arc<Machine>, Option<Arc<KubeadmConfig>>)| MachineFact {
            name: machine.name_any(),
            is_control_plane: machine.is_control_plane(),
            revision: config.as_deref().and_then(boot_revision),
            has_joined: machine.node_name().is_some() || machine.is_deleting(),
        };
        let restores = caches.restores.by_index(BY_CLUSTER, &key.to_string());
        let completed = restores.iter().filter_map(|it| it.progress()).filter(|it| it.phase == Phase::Completed);
        let mut secrets = Secrets::Current;
        if let Some(state) = state.filter(|state| state.record.step != Step::Done) {
            // The cache must neither hide an edit before the next stage is written, nor invent one.
            let may_advance = [Step::Check, Step::TakeSnapshot].contains(&state.record.step);
            if may_advance || self.compare(&key, state, false).await? != Secrets::Current {
                secrets = self.compare(&key, state, true).await?;
            }
        }
        let facts = Facts {
            now: self.clock.now(),
            spec: rotation.spec.clone(),
            record: state.map(|state| state.record.clone()),
            secrets,
            machines: machines.iter().map(fact).collect(),
            is_settled: is_settled(control_plane, machines.iter().map(|(machine, _)| &**machine)),
            restoring: restores.iter().find(|restore| restore.is_running()).map(|restore| restore.name_any()),
            restored: completed.map(|progress| progress.since).max(),
        };
        Ok(Observed { desired: DesiredState::of(control_plane, &cluster), key, cluster, machines, secret, facts })
    }

    async fn compare(&self, cluster: &ObjectKey, state: &State, is_live: bool) -> Result<Secrets, ReconcileError> {
        let get = async |name: &str| {
            let key = cluster.with_name(name);
            if is_live { self.secrets.get_live(&key).await } else { self.secrets.get(&key).await }
        };
        let name = Purpose::ClusterCa.secret_name(&cluster.name);
        let Some(authority) = get(&name).await? else { return Ok(Secrets::Edited(name)) };
        let is_written = revision(&*authority) == state.record.revision;
        for both in state.all() {
            let name = keys::secret_name(both.credential, &cluster.name);
            let Some(found) = get(&name).await? else { return Ok(Secrets::Edited(name)) };
            let found = keys::read(both.credential, &found);
            let mut stages = Stage::ALL.map(Some).into_iter().chain([None]);
            if !stages.any(|stage| (!is_written || stage == state.record.written()) && both.is_at(stage, &found)) {
                return Ok(Secrets::Edited(name));
            }
        }
        Ok(if is_written { Secrets::Current } else { Secrets::Outdated })
    }
}

/// The status may be older than the Machines, so both must agree.
fn is_settled<'a>(control_plane: &KubeadmControlPlane, machines: impl Iterator<Item = &'a Machine>) -> bool {
    let own: Vec<_> = machines.filter(|machine| machine.is_control_plane()).collect();
    let is_ready = |machine: &&Machine| !machine.is_deleting() && machine.node_name().is_some();
    conditions::is_true(control_plane.conditions(), condition::AVAILABLE)
        && conditions::get(control_plane.conditions(), condition::RECONCILING).is_none()
        && control_plane.spec.replicas == own.len().try_into().ok()
        && own.iter().all(is_ready)
}
