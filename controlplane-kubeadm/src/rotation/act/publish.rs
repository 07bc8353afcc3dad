//! Gives clients the CAs of a stage: in the kubeconfig, in `cluster-info`, and in each namespace.

use crypto::pki;
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::ConfigMap};
use kube::{Api, Client, ResourceExt, api::ListParams};
use kubeadm::kubeconfig;
use manager::{ReconcileError, fault, secrets::text, size_limit};
use operations::rotation::{Credential, Stage};

use super::{
    super::{RotationReconciler, decide::listed, observe::Observed},
    Progress, StepResult,
    replace::control_plane_pods,
    unless_refused, waiting,
};
use crate::{
    credentials::{keys::Generations, record::State},
    workload::publish_for_joins,
};

impl RotationReconciler {
    /// `newest_pod` becomes the creation time of the last pod that may have earlier credentials.
    pub(super) async fn publish(
        &self,
        observed: &Observed,
        state: &State,
        newest_pod: &mut Option<Timestamp>,
    ) -> Progress {
        let stage = state.record.stage;
        if let Some((both, for_joins)) = state
            .get(Credential::ClusterCA)
            .zip(state.authorities_for_joins())
        {
            if let StepResult::Waiting(refusal) =
                unless_refused(self.publish_kubeconfig(observed, &both, stage).await)?
            {
                return Ok(StepResult::Waiting(refusal));
            }
            let client = self.connect(observed).await?;
            fault::around(
                "publish-authorities",
                publish_for_joins(client.client(), &for_joins),
            )
            .await?;
            let behind =
                namespaces_without(client.client(), &both.at(Some(stage)).certificate).await?;
            if !behind.is_empty() {
                return Ok(StepResult::Waiting(waiting(format!(
                    "Waiting for kube-root-ca.crt in the namespaces {}",
                    listed(&behind)
                ))));
            }
        }
        if stage.replaces_workers(&state.record.credentials) {
            let pods = control_plane_pods(self.connect(observed).await?.client(), observed).await?;
            *newest_pod = pods.iter().filter_map(|pod| pod.created_at).max();
        }
        Ok(StepResult::Done)
    }

    /// From Trust on, the client certificate is one of the new CA, so that users fetch the
    /// kubeconfig only once.
    async fn publish_kubeconfig(
        &self,
        observed: &Observed,
        both: &Generations,
        stage: Stage,
    ) -> Result<(), ReconcileError> {
        let found = self
            .secret(observed, &kubeconfig::secret_name(&observed.key.name))
            .await?;
        let stored = text(&found, "value");
        let wanted = both.at(Some(stage.max(Stage::Switch)));
        let authorities = kubeconfig::authorities(&stored);
        let is_old = |certificate: &String| pki::is_issued_by(certificate, &both.old.certificate);
        // Users may have pointed it at a proxy with another CA.
        let is_own = pki::is_issued_by(&authorities, &both.at(Some(Stage::Switch)).certificate);
        if !kubeconfig::client_certificates(&stored).iter().any(is_old)
            && (!is_own || authorities == wanted.certificate)
        {
            return Ok(());
        }
        let algorithm = observed.desired.client_algorithm();
        let now = observed.facts.now;
        let renewed = self
            .blocking_executor
            .run(move || kubeconfig::renew(&stored, &wanted, algorithm, now))
            .await?;
        let renewed = renewed.map_err(|error| ReconcileError::transient(error.to_string()))?;
        let mut secret = (*found).clone();
        secret
            .data
            .get_or_insert_default()
            .insert("value".to_owned(), ByteString(renewed.into_bytes()));
        fault::around("rotate-kubeconfig", self.replace(&secret)).await
    }
}

/// Returns the namespaces whose pods would get other CAs.
async fn namespaces_without(client: &Client, bundle: &str) -> Result<Vec<String>, ReconcileError> {
    let named = ListParams::default().fields("metadata.name=kube-root-ca.crt");
    let has_them = |map: &ConfigMap| {
        map.data
            .iter()
            .filter_map(|data| data.get("ca.crt"))
            .any(|published| pki::split(published) == pki::split(bundle))
    };
    let select = |map: ConfigMap| map.namespace().filter(|_| !has_them(&map));
    Ok(size_limit::list(&Api::all(client.clone()), named, select).await?)
}
