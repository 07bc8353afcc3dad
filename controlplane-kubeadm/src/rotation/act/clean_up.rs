//! Removes what still needs or trusts an old credential in the workload cluster.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use crypto::pki::{self, KeyPair};
use etcd::ConnectOptions;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams},
};
use manager::{ReconcileError, fault, secrets::text};
use operations::rotation::{Credential, Stage};
use serde_json::{Value, json};

use super::{
    super::{RotationReconciler, decide::listed, keys, observe::Observed, preflight, record::State},
    Progress, blocked, waiting,
};
use crate::workload::{self, KUBE_SYSTEM};

/// Number of objects that one reconcile rewrites.
const BATCH: usize = 500;

impl RotationReconciler {
    pub(super) async fn clean_up(&self, observed: &Observed, state: &State) -> Progress {
        let client = self.connect(observed).await?;
        match state.record.stage {
            Stage::Trust => {}
            Stage::Switch => {
                if let Some(both) = state.get(Credential::EncryptionKey)
                    && let Some(rest) = self.rewrite(observed, &both.new).await?
                {
                    return Ok(Some(rest));
                }
                if let Some(both) = state.get(Credential::ServiceAccountKey) {
                    return old_tokens(client.client(), &both.old).await;
                }
            }
            Stage::Drop => drop_authorities(client.client(), state).await?,
        }
        Ok(None)
    }

    /// Has the API server write the objects again whose values in etcd are not encrypted with the new key.
    async fn rewrite(&self, observed: &Observed, new: &KeyPair) -> Progress {
        let (client, prefix) = (self.connect(observed).await?, keys::prefix_of_values(new));
        let authority = self.secret(observed, &keys::secret_name(Credential::EtcdCA, &observed.key.name)).await?;
        let authority = keys::read(Credential::EtcdCA, &authority);
        let identity = etcd::issue_client(&authority, self.clock.now())
            .map_err(|error| ReconcileError::transient(error.to_string()))?;
        let options = ConnectOptions::new(&authority, &identity, self.timeouts).map_err(workload::Error::from)?;
        let node = observed.control_plane().first().map(|(node, _)| *node).unwrap_or_default();
        let mut etcd = self.pods.connect_etcd(&client, node, &options).await?;
        let root = preflight::flags(&observed.desired.config).find(|flag| flag.name == "etcd-prefix");
        let root = format!("/{}", root.map_or("registry", |flag| flag.value.trim_matches('/')));
        // With a wrong prefix, no value would be found.
        let mut has_objects = false;
        etcd.scan(&format!("{root}/namespaces"), &mut |_, _| has_objects = true)
            .await
            .map_err(workload::Error::from)?;
        if !has_objects {
            return Ok(Some(blocked(format!(
                "etcd has no objects below {root}: set etcd-prefix in extraArgs of the API server"
            ))));
        }
        let (mut left, mut refused) = (0, Vec::new());
        for resource in keys::encrypted_resources(new).unwrap_or_default() {
            let (folder, mut old) = (format!("{root}/{resource}"), Vec::new());
            let mut visit = |key: &[u8], value: &[u8]| {
                if !value.starts_with(prefix.as_bytes()) {
                    left += 1;
                    old.extend(
                        (old.len() < BATCH).then(|| String::from_utf8_lossy(&key[folder.len() + 1..]).into_owned()),
                    );
                }
            };
            etcd.scan(&folder, &mut visit).await.map_err(workload::Error::from)?;
            let kind = if resource == "secrets" {
                ApiResource::erase::<Secret>(&())
            } else {
                ApiResource::erase::<ConfigMap>(&())
            };
            for (namespace, name) in old.iter().filter_map(|key| key.split_once('/')) {
                let api = Api::<DynamicObject>::namespaced_with(client.client().clone(), namespace, &kind);
                let (options, nothing) = (PatchParams::default(), Patch::Merge(json!({})));
                match fault::around("rewrite-object", api.patch_metadata(name, &options, &nothing)).await {
                    Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
                    Err(kube::Error::Api(_)) => refused.push(format!("{} {namespace}/{name}", kind.kind)),
                    written => drop(written?),
                }
            }
        }
        if !refused.is_empty() {
            let message =
                format!("The API server refuses to update {}: check its webhooks, or delete them", listed(&refused));
            return Ok(Some(blocked(message)));
        }
        Ok((left > 0).then(|| waiting(format!("Encrypting {left} objects with the new key"))))
    }
}

/// Returns the ID of a public key in tokens.
pub(super) fn key_id(public: &str) -> String {
    URL_SAFE_NO_PAD.encode(pki::fingerprint(public).unwrap_or_default())
}

/// Nothing signs a token in a Secret again. Replacing it would end it at once, so users do that.
async fn old_tokens(client: &Client, old: &KeyPair) -> Progress {
    let tokens = ListParams::default().fields("type=kubernetes.io/service-account-token");
    let is_old = |secret: &&Secret| {
        let header = URL_SAFE_NO_PAD.decode(text(secret, "token").split('.').next().unwrap_or_default());
        let header: Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
        header.is_object() && header["kid"].as_str().is_none_or(|id| id.is_empty() || id == key_id(&old.certificate))
    };
    let secrets = Api::<Secret>::all(client.clone()).list(&tokens).await?;
    let name = |secret: &Secret| format!("{}/{}", secret.namespace().unwrap_or_default(), secret.name_any());
    let names: Vec<_> = secrets.iter().filter(is_old).map(name).collect();
    Ok((!names.is_empty()).then(|| {
        blocked(format!("The Secrets {} have tokens of the old key: create new ones, and delete these", listed(&names)))
    }))
}

/// API servers only add to the CAs that aggregated servers and other components trust.
async fn drop_authorities(client: &Client, state: &State) -> Result<(), ReconcileError> {
    const NAME: &str = "extension-apiserver-authentication";
    let entries =
        [(Credential::ClusterCA, "client-ca-file"), (Credential::FrontProxyCA, "requestheader-client-ca-file")];
    let dropped: Vec<_> =
        entries.iter().filter_map(|(credential, key)| Some((state.get(*credential)?.old, *key))).collect();
    if dropped.is_empty() {
        return Ok(());
    }
    let api = Api::<ConfigMap>::namespaced(client.clone(), KUBE_SYSTEM);
    let mut map = api.get(NAME).await?;
    for (old, key) in dropped {
        if let Some(bundle) = map.data.get_or_insert_default().get_mut(key) {
            let old = pki::split(&old.certificate);
            *bundle = pki::split(bundle).into_iter().filter(|block| !old.contains(block)).collect();
        }
    }
    Ok(fault::around("drop-authorities", api.replace(NAME, &PostParams::default(), &map)).await.map(drop)?)
}
