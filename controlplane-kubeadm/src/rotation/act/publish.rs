//! Gives clients the CAs of a stage: in the kubeconfig, in `cluster-info`, and in each namespace.

use crypto::pki;
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::ConfigMap};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, PostParams},
};
use kubeadm::kubeconfig;
use manager::{ReconcileError, fault, secrets::text};
use operations::rotation::{Credential, Stage};

use super::{
    super::{RotationReconciler, decide::listed, keys::Generations, observe::Observed, record::State},
    Progress,
    replace::control_plane_pods,
    waiting,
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
        if let Some(both) = state.get(Credential::ClusterCA) {
            self.publish_kubeconfig(observed, &both, stage).await?;
            let client = self.connect(observed).await?;
            // Workers that join in Switch trust only the new CA, so that Drop need not replace them.
            let for_workers = both.at(Some(if stage == Stage::Trust { stage } else { Stage::Drop }));
            publish_for_joins(client.client(), &for_workers.certificate).await?;
            let behind = namespaces_without(client.client(), &both.at(Some(stage)).certificate).await?;
            if !behind.is_empty() {
                return Ok(Some(waiting(format!(
                    "Waiting for kube-root-ca.crt in the namespaces {}",
                    listed(&behind)
                ))));
            }
        }
        if stage.replaces_workers(&state.record.credentials) {
            let pods = control_plane_pods(self.connect(observed).await?.client(), observed).await?;
            *newest_pod = pods.iter().filter_map(|pod| Some(pod.creation_timestamp()?.0)).max();
        }
        Ok(None)
    }

    /// From Trust on, the client certificate is one of the new CA, so that users fetch the kubeconfig only once.
    async fn publish_kubeconfig(
        &self,
        observed: &Observed,
        both: &Generations,
        stage: Stage,
    ) -> Result<(), ReconcileError> {
        let found = self.secret(observed, &kubeconfig::secret_name(&observed.key.name)).await?;
        let (stored, wanted) = (text(&found, "value"), both.at(Some(stage.max(Stage::Switch))));
        let authorities = kubeconfig::authorities(&stored);
        let is_old = |certificate: &String| pki::is_issued_by(certificate, &both.old.certificate);
        // Users may have pointed it at a proxy with another CA.
        let is_own = pki::is_issued_by(&authorities, &both.at(Some(Stage::Switch)).certificate);
        if !kubeconfig::client_certificates(&stored).iter().any(is_old)
            && (!is_own || authorities == wanted.certificate)
        {
            return Ok(());
        }
        let (algorithm, now) = (observed.desired.client_algorithm(), observed.facts.now);
        let renewed = self.blocking_executor.run(move || kubeconfig::renew(&stored, &wanted, algorithm, now)).await?;
        let renewed = renewed.map_err(|error| ReconcileError::transient(error.to_string()))?;
        let mut secret = (*found).clone();
        secret.data.get_or_insert_default().insert("value".to_owned(), ByteString(renewed.into_bytes()));
        fault::around("rotate-kubeconfig", self.replace(&secret)).await
    }
}

/// A join waits for a missing signature, but fails with an outdated one, so the same update removes them.
async fn publish_for_joins(client: &Client, bundle: &str) -> Result<(), ReconcileError> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-public");
    let mut map = api.get("cluster-info").await?;
    let stored = map.data.get_or_insert_default().remove("kubeconfig").unwrap_or_default();
    if kubeconfig::authorities(&stored) == bundle {
        return Ok(());
    }
    let changed = kubeconfig::with_authorities(&stored, bundle)
        .ok_or_else(|| ReconcileError::transient("ConfigMap kube-public/cluster-info has no kubeconfig"))?;
    let data = map.data.get_or_insert_default();
    data.retain(|key, _| !key.starts_with("jws-kubeconfig-"));
    data.insert("kubeconfig".to_owned(), changed);
    Ok(fault::around("publish-authorities", api.replace("cluster-info", &PostParams::default(), &map))
        .await
        .map(drop)?)
}

/// Returns the namespaces whose pods would get other CAs.
async fn namespaces_without(client: &Client, bundle: &str) -> Result<Vec<String>, ReconcileError> {
    let named = ListParams::default().fields("metadata.name=kube-root-ca.crt");
    let maps = Api::<ConfigMap>::all(client.clone()).list(&named).await?;
    let has_them = |map: &&ConfigMap| {
        map.data.iter().filter_map(|it| it.get("ca.crt")).any(|it| pki::split(it) == pki::split(bundle))
    };
    Ok(maps.iter().filter(|map| !has_them(map)).filter_map(ResourceExt::namespace).collect())
}
