//! Writes the Secret with the state, and the Secrets from which machines get their credentials.

use std::sync::Arc;

use cluster_api::{labels::SECRET_TYPE, owner};
use crypto::pki::CA_DAYS;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kubeadm::{
    api::v1beta2::KubeadmConfigTemplate,
    kubeconfig,
    pki::Purpose,
    rotation::{REVISION, revision},
};
use manager::{ErrorCategory, ObjectKey, ReconcileError, fault};
use operations::rotation::Credential;

use super::{
    super::{
        RotationReconciler,
        keys::{self, Generations},
        observe::Observed,
        preflight,
        record::{Record, State},
        state_key,
    },
    Progress, blocked,
};
use crate::external_objects::{machine_pools, of_cluster};

fn conflict(key: &ObjectKey) -> ReconcileError {
    ReconcileError::new(ErrorCategory::Conflict, format!("Secret {} has changed", key.name))
}

impl RotationReconciler {
    pub(super) async fn secret(&self, observed: &Observed, name: &str) -> Result<Arc<Secret>, ReconcileError> {
        let found = self.secrets.get_live(&observed.key.with_name(name)).await?;
        found.ok_or_else(|| ReconcileError::transient(format!("Secret {name} does not exist")))
    }

    /// Replaces a Secret, also in the cache that the control plane reads.
    pub(super) async fn replace(&self, secret: &Secret) -> Result<(), ReconcileError> {
        let written = self.writer.replace_secret(secret).await;
        self.secrets.get_live(&ObjectKey::of(secret)).await?;
        written
    }

    /// Generates the keys and stores them with the first record, unless the cluster cannot be rotated.
    pub(super) async fn start(&self, observed: &Observed) -> Progress {
        let (cluster, spec, now) = (&observed.key, &observed.facts.spec, observed.facts.now);
        let mut present = Vec::new();
        for &credential in &spec.credentials {
            let name = keys::secret_name(credential, &cluster.name);
            let secret = self.secrets.get_live(&cluster.with_name(&name)).await?;
            let checked = preflight::of_spec(credential, &observed.desired.config)
                .and_then(|()| preflight::of_secret(credential, &name, secret.as_deref(), now));
            match checked {
                Ok(pair) => present.push((credential, pair)),
                Err(refusal) => return Ok(Some(blocked(refusal))),
            }
        }
        let admin = self.secrets.get_live(&cluster.with_name(kubeconfig::secret_name(&cluster.name))).await?;
        let unknown = observed.machines.iter().filter(|(_, config)| {
            config.as_ref().is_none_or(|it| {
                it.spec.0.join_configuration.iter().flat_map(|it| &it.discovery).any(|it| it.file.is_some())
            })
        });
        let unknown: Vec<_> = unknown.map(|(machine, _)| machine.name_any()).collect();
        let pools = machine_pools(self.writer.client(), cluster).await?;
        if let Err(refusal) = preflight::of_cluster(&spec.credentials, admin.as_deref(), &unknown, &pools) {
            return Ok(Some(blocked(refusal)));
        }
        if spec.credentials.contains(&Credential::ClusterCA) {
            let templates = self.worker_templates(cluster).await?;
            if let Err(refusal) = templates.iter().try_for_each(preflight::of_template) {
                return Ok(Some(blocked(refusal)));
            }
        }
        let days = observed.desired.cluster_configuration().and_then(|it| it.ca_certificate_validity_period_days);
        let generate = move |(credential, old)| Generations::new(credential, old, days.unwrap_or(CA_DAYS), now);
        let keys =
            self.blocking_executor.run(move || present.into_iter().map(generate).collect::<Result<_, _>>()).await?;
        let keys = keys.map_err(|error| ReconcileError::transient(error.to_string()))?;
        let authority = self.secret(observed, &Purpose::ClusterCa.secret_name(&cluster.name)).await?;
        let state = State { record: Record::new(spec, revision(&*authority), now), keys };
        fault::around("start-rotation", self.store(observed, &state)).await.map(|()| None)
    }

    /// Returns the templates from which the `MachineDeployments` of a cluster create workers.
    async fn worker_templates(&self, cluster: &ObjectKey) -> Result<Vec<KubeadmConfigTemplate>, ReconcileError> {
        let (api, mut templates) = (self.writer.api::<KubeadmConfigTemplate>(&cluster.namespace), Vec::new());
        for deployment in of_cluster(self.writer.client(), "MachineDeployment", cluster).await? {
            let reference = &deployment.data["spec"]["template"]["spec"]["bootstrap"]["configRef"];
            if let Some(name) = reference["name"].as_str().filter(|_| reference["kind"] == "KubeadmConfigTemplate") {
                templates.extend(api.get_opt(name).await?);
            }
        }
        Ok(templates)
    }

    pub(super) async fn record(
        &self,
        observed: &Observed,
        state: &State,
        record: Record,
    ) -> Result<(), ReconcileError> {
        tracing::info!(stage = ?record.stage, step = ?record.step, record.aborted, "Continuing a rotation.");
        fault::around("record-rotation", self.store(observed, &State { record, keys: state.keys.clone() })).await
    }

    /// Fails if the state has changed since it was read. The Secret has no label of its cluster, because core expects such
    /// Secrets to belong to the control plane.
    async fn store(&self, observed: &Observed, state: &State) -> Result<(), ReconcileError> {
        let (key, mut secret) = (state_key(&observed.key), observed.secret.as_deref().cloned().unwrap_or_default());
        state.write(&mut secret);
        (secret.metadata.namespace, secret.metadata.name) = (Some(key.namespace.clone()), Some(key.name.clone()));
        let owners = vec![owner::reference(&*observed.cluster)];
        self.writer.confirm_owners(&secret.metadata, &owners).await?;
        secret.metadata.owner_references = Some(owners);
        if observed.secret.is_some() {
            return self.writer.replace_secret(&secret).await;
        }
        secret.type_ = Some(SECRET_TYPE.to_owned());
        self.writer.create(&secret).await?.map(drop).ok_or_else(|| conflict(&key))
    }

    /// Gives the Secrets the values of the record. That of the cluster CA is the last, and gets the revision.
    pub(super) async fn write_secrets(&self, observed: &Observed, state: &State) -> Result<(), ReconcileError> {
        let others = state.record.credentials.iter().copied().filter(|it| *it != Credential::ClusterCA);
        for credential in others.chain([Credential::ClusterCA]) {
            let found = self.secret(observed, &keys::secret_name(credential, &observed.key.name)).await?;
            let mut secret = (*found).clone();
            if let Some(both) = state.get(credential) {
                keys::write(credential, &mut secret, &both.at(state.record.written()));
            }
            if credential == Credential::ClusterCA {
                secret.annotations_mut().insert(REVISION.to_owned(), state.record.revision.to_string());
            }
            if secret != *found {
                fault::around("rotate-secret", self.replace(&secret)).await?;
            }
        }
        Ok(())
    }
}
