//! Effects on the Secrets with the certificates of a cluster.

use std::sync::Arc;

use cluster_api::owner;
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::ResourceExt;
use kubeadm::{
    api::{
        spec::KubeadmConfigSpec,
        v1beta2::{GROUP, KubeadmConfig},
    },
    pki::Purpose,
    rotation::{self, REVISION},
};
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::json;

use super::{
    super::{
        certificates::{self, Certificates, CertificatesError, MachineRole},
        observe::Facts,
    },
    Actor,
};

impl Actor {
    /// Returns the certificates for boot data, and the spec with the files that they need. If they
    /// have been rotated, their revision is recorded. A rotation writes the cluster CA last, so the
    /// others are at least as new as that revision.
    pub(super) async fn current_certificates(
        &self,
        facts: &Facts,
        role: MachineRole,
    ) -> Result<(Certificates, KubeadmConfigSpec), CertificatesError> {
        let key = certificates::secret_key(facts, Purpose::ClusterCa);
        let mut spec = facts.config.spec.0.clone();
        let revision_of =
            |secret: Option<Arc<Secret>>| secret.map_or(0, |secret| rotation::revision(&*secret));
        let revision = match role {
            // A pool generates its data again and again, and cannot be rotated.
            _ if facts.owner.is_pool => 0,
            // A worker that misses the start of the first rotation has no revision, so that
            // rotation replaces it.
            MachineRole::JoinWorker if revision_of(self.secrets.get(&key).await?) == 0 => 0,
            _ => revision_of(self.secrets.get_live(&key).await?),
        };
        if revision == 0 {
            return Ok((
                certificates::find_certificates(facts, role, &self.secrets).await?,
                spec,
            ));
        }
        for purpose in role
            .purposes(facts)
            .into_iter()
            .filter(|purpose| *purpose != Purpose::ClusterCa)
        {
            self.secrets
                .get_live(&certificates::secret_key(facts, purpose))
                .await?;
        }
        let found = certificates::find_certificates(facts, role, &self.secrets).await?;
        if role != MachineRole::JoinWorker
            && let Some((_, authority)) = found.first()
        {
            let endpoint = if role == MachineRole::JoinControlPlane {
                facts.endpoint()
            } else {
                None
            };
            rotation::add_files(&mut spec, authority, endpoint.as_deref(), self.clock.now())
                .map_err(|error| CertificatesError::NotGenerated {
                    secret: key.name,
                    reason: error.to_string(),
                })?;
        }
        // An earlier attempt may have stored data, which the machine may have read.
        if !facts.config.annotations().contains_key(REVISION) {
            let key = ObjectKey::of(&*facts.config);
            let uid = facts.config.uid();
            let patch =
                json!({"metadata": {"uid": uid, "annotations": {REVISION: revision.to_string()}}});
            fault::around(
                "record-revision",
                self.writer.merge_unchecked::<KubeadmConfig>(&key, &patch),
            )
            .await?;
        }
        Ok((found, spec))
    }

    /// Reads the certificates of the cluster, and creates missing ones. Certificates for external
    /// etcd are never created: users must provide them.
    ///
    /// Secrets are read from the API server. They are owned by the Cluster: if a `KubeadmConfig`
    /// owned them, they would be deleted together with its machine.
    pub(super) async fn find_or_create_certificates(
        &self,
        facts: &Facts,
    ) -> Result<Certificates, CertificatesError> {
        for purpose in MachineRole::Init.purposes(facts) {
            let key = certificates::secret_key(facts, purpose);
            let is_provided = facts.has_external_etcd()
                && matches!(purpose, Purpose::EtcdCa | Purpose::ApiServerEtcdClient);
            if is_provided {
                continue;
            }
            if let Some(secret) = self.secrets.get_live(&key).await? {
                self.set_cluster_as_owner(facts, &secret).await?;
                continue;
            }
            let settings = facts.cluster_configuration();
            let algorithm = settings.encryption_algorithm.unwrap_or_default();
            let days = settings.ca_certificate_validity_period_days;
            let now = self.clock.now();
            // Generating an RSA key is slow.
            let generated = self
                .blocking_executor
                .run(move || purpose.generate(algorithm, days, now))
                .await?;
            let pair = generated.map_err(|error| CertificatesError::NotGenerated {
                secret: key.name,
                reason: error.to_string(),
            })?;
            let secret = certificates::new_secret(facts, purpose, &pair);
            // If the Secret was created in the meantime, the existing one is used.
            fault::around("create-certificates", self.writer.create(&secret)).await?;
        }
        certificates::find_certificates(facts, MachineRole::Init, &self.secrets).await
    }

    /// Sets the Cluster as owner of its certificates. With Cluster API's own provider, the
    /// `KubeadmConfig` of the first machine owns them.
    pub(super) async fn adopt_certificates(&self, facts: &Facts) -> Result<(), ReconcileError> {
        for purpose in Purpose::STACKED {
            if let Some(secret) = self
                .secrets
                .get_live(&certificates::secret_key(facts, purpose))
                .await?
            {
                self.set_cluster_as_owner(facts, &secret).await?;
            }
        }
        Ok(())
    }

    /// Replaces a `KubeadmConfig` as owner of a Secret by the Cluster.
    async fn set_cluster_as_owner(
        &self,
        facts: &Facts,
        secret: &Secret,
    ) -> Result<(), ReconcileError> {
        let is_config = |owner: &OwnerReference| {
            owner.kind == "KubeadmConfig" && owner::group_of(&owner.api_version) == GROUP
        };
        if owner::controller_of(&secret.metadata).is_some_and(is_config) {
            let patch = json!({
                "metadata": {"ownerReferences": [owner::reference(facts.cluster.as_ref())]},
            });
            fault::around("take-over-certificates", self.writer.merge(secret, patch)).await?;
        }
        Ok(())
    }
}
