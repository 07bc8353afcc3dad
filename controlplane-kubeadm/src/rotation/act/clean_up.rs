//! Removes what still needs or trusts an old credential in the workload cluster.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use crypto::pki::{self, KeyPair};
use etcd::ConnectOptions;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, Client, ResourceExt,
    api::{ApiResource, DynamicObject, ListParams, Patch, PatchParams, PostParams},
};
use manager::{ReconcileError, fault, secrets::text, size_limit};
use operations::rotation::{Credential, Stage};
use serde_json::{Value, json};

use super::{
    super::{RotationReconciler, decide::listed, observe::Observed},
    Progress, StepResult, blocked, waiting,
};
use crate::{
    credentials::{keys, record::State},
    workload::{self, EtcdConnection, KUBE_SYSTEM},
};

/// Number of objects that one reconcile rewrites.
const BATCH: usize = 500;

/// An attempt to have an object written again.
struct Attempt {
    /// Kind, namespace and name.
    object: String,
    error: Option<ReconcileError>,
}

impl RotationReconciler {
    pub(super) async fn clean_up(&self, observed: &Observed, state: &State) -> Progress {
        let client = self.connect(observed).await?;
        let stage = state.record.stage;
        // In Drop nothing is left to encrypt, but the evidence must come from that stage.
        if stage != Stage::Trust
            && let Some(both) = state.get(Credential::EncryptionKey)
            && let StepResult::Waiting(rest) =
                self.rewrite(observed, client.client(), &both.new).await?
        {
            return Ok(StepResult::Waiting(rest));
        }
        match (stage, state.get(Credential::ServiceAccountKey)) {
            (Stage::Switch, Some(both)) => old_tokens(client.client(), &both.old).await,
            (Stage::Drop, _) => drop_authorities(client.client(), state)
                .await
                .map(|()| StepResult::Done),
            _ => Ok(StepResult::Done),
        }
    }

    /// Returns a connection to a member.
    pub(super) async fn connect_etcd(
        &self,
        observed: &Observed,
    ) -> Result<Box<dyn EtcdConnection>, ReconcileError> {
        let client = self.connect(observed).await?;
        let authority = self
            .secret(
                observed,
                &keys::secret_name(Credential::EtcdCA, &observed.key.name),
            )
            .await?;
        let authority = keys::read(Credential::EtcdCA, &authority);
        let identity = etcd::issue_client(&authority, self.clock.now())
            .map_err(|error| ReconcileError::transient(error.to_string()))?;
        let options = ConnectOptions::new(&authority, &identity, self.timeouts)
            .map_err(workload::Error::from)?;
        let servers = observed.api_servers();
        let node = servers.first().map_or("", |server| &server.node);
        Ok(self.pods.connect_etcd(&client, node, &options).await?)
    }

    /// Has the API server write the objects again whose values in etcd are not encrypted with the
    /// new key.
    async fn rewrite(&self, observed: &Observed, client: &Client, new: &KeyPair) -> Progress {
        let prefix = keys::prefix_of_values(new);
        let mut etcd = self.connect_etcd(observed).await?;
        let root = observed.etcd_prefix();
        // With a wrong prefix, no value would be found.
        let mut has_objects = false;
        etcd.scan(&format!("{root}/namespaces"), &mut |_, _| {
            has_objects = true;
        })
        .await
        .map_err(workload::Error::from)?;
        if !has_objects {
            return Ok(StepResult::Waiting(blocked(format!(
                "etcd has no objects below {root}: set etcd-prefix in extraArgs of the API server"
            ))));
        }
        let mut left = 0;
        let mut attempts = Vec::new();
        for resource in keys::encrypted_resources(new).unwrap_or_default() {
            let folder = format!("{root}/{resource}");
            let mut old = Vec::new();
            let mut visit = |key: &[u8], value: &[u8]| {
                if !value.starts_with(prefix.as_bytes()) {
                    left += 1;
                    if old.len() < BATCH {
                        old.push(String::from_utf8_lossy(&key[folder.len() + 1..]).into_owned());
                    }
                }
            };
            etcd.scan(&folder, &mut visit)
                .await
                .map_err(workload::Error::from)?;
            let kind = if resource == "secrets" {
                ApiResource::erase::<Secret>(&())
            } else {
                ApiResource::erase::<ConfigMap>(&())
            };
            for (namespace, name) in old.iter().filter_map(|key| key.split_once('/')) {
                let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &kind);
                attempts.push(Attempt {
                    object: format!("{} {namespace}/{name}", kind.kind),
                    error: rewrite_object(&api, name).await?,
                });
            }
        }
        Ok(remainder(left, &attempts))
    }
}

/// Returns the answer of the API server if it has not written an object that exists.
async fn rewrite_object(
    api: &Api<DynamicObject>,
    name: &str,
) -> Result<Option<ReconcileError>, ReconcileError> {
    let options = PatchParams::default();
    match fault::around(
        "rewrite-object",
        api.patch_metadata(name, &options, &Patch::Merge(json!({}))),
    )
    .await
    {
        // An object that has outlived its namespace gets this code too.
        Err(kube::Error::Api(status))
            if status.code == 404 && api.get_metadata_opt(name).await?.is_none() =>
        {
            Ok(None)
        }
        Err(error @ kube::Error::Api(_)) => Ok(Some(error.into())),
        written => Ok(written.map(|_| None)?),
    }
}

/// Reports the `left` objects that had an old key, by the attempts to write them.
fn remainder(left: usize, attempts: &[Attempt]) -> StepResult {
    let failed = attempts
        .iter()
        .filter_map(|attempt| Some((&attempt.object, attempt.error.as_ref()?)));
    let describe = |(object, error): (&String, &ReconcileError)| format!("{object} ({error})");
    let refused: Vec<_> = failed
        .clone()
        .filter(|(_, error)| error.is_rejected())
        .map(describe)
        .collect();
    if !refused.is_empty() {
        return StepResult::Waiting(blocked(format!(
            "The API server refuses to update {}: relax the webhook, create the namespace again, \
             or delete the object",
            listed(&refused)
        )));
    }
    if left == 0 {
        return StepResult::Done;
    }
    let example = failed
        .map(describe)
        .next()
        .or_else(|| attempts.first().map(|attempt| attempt.object.clone()));
    StepResult::Waiting(waiting(format!(
        "Encrypting {left} objects with the new key, such as {}",
        example.unwrap_or_default()
    )))
}

/// Returns the ID of a public key in tokens.
pub(super) fn key_id(public: &str) -> String {
    URL_SAFE_NO_PAD.encode(pki::fingerprint(public).unwrap_or_default())
}

/// Nothing signs a token in a Secret again. Replacing it would end it at once, so users do that.
async fn old_tokens(client: &Client, old: &KeyPair) -> Progress {
    let tokens = ListParams::default().fields("type=kubernetes.io/service-account-token");
    let is_old = |secret: &Secret| {
        let header =
            URL_SAFE_NO_PAD.decode(text(secret, "token").split('.').next().unwrap_or_default());
        let header: Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
        header.is_object()
            && header["kid"]
                .as_str()
                .is_none_or(|id| id.is_empty() || id == key_id(&old.certificate))
    };
    let name = |secret: &Secret| {
        format!(
            "{}/{}",
            secret.namespace().unwrap_or_default(),
            secret.name_any()
        )
    };
    let select = |secret: Secret| is_old(&secret).then(|| name(&secret));
    let names = size_limit::list(&Api::all(client.clone()), tokens, select).await?;
    if names.is_empty() {
        return Ok(StepResult::Done);
    }
    Ok(StepResult::Waiting(blocked(format!(
        "The Secrets {} have tokens of the old key: create new ones, and delete these",
        listed(&names)
    ))))
}

/// API servers only add to the CAs that aggregated servers and other components trust.
async fn drop_authorities(client: &Client, state: &State) -> Result<(), ReconcileError> {
    const NAME: &str = "extension-apiserver-authentication";
    let entries = [
        (Credential::ClusterCA, "client-ca-file"),
        (Credential::FrontProxyCA, "requestheader-client-ca-file"),
    ];
    let dropped: Vec<_> = entries
        .iter()
        .filter_map(|(credential, key)| Some((state.get(*credential)?.old, *key)))
        .collect();
    if dropped.is_empty() {
        return Ok(());
    }
    let api = Api::<ConfigMap>::namespaced(client.clone(), KUBE_SYSTEM);
    let mut map = api.get(NAME).await?;
    for (old, key) in dropped {
        if let Some(bundle) = map.data.get_or_insert_default().get_mut(key) {
            let old = pki::split(&old.certificate);
            *bundle = pki::split(bundle)
                .into_iter()
                .filter(|block| !old.contains(block))
                .collect();
        }
    }
    Ok(fault::around(
        "drop-authorities",
        api.replace(NAME, &PostParams::default(), &map),
    )
    .await
    .map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rotation::report::{Reason, Report};

    #[tokio::test]
    async fn names_an_object_that_is_refused_and_retries_the_others() {
        for (code, expected) in [
            (404, Reason::Blocked),
            (403, Reason::Blocked),
            (429, Reason::InProgress),
            (500, Reason::InProgress),
        ] {
            let server = tower::service_fn(
                move |request: http::Request<kube::client::Body>| async move {
                    let code = if request.method() == http::Method::GET {
                        200
                    } else {
                        code
                    };
                    let body = json!({
                        "metadata": {},
                        "status": "Failure",
                        "code": code,
                        "message": "the answer",
                    });
                    http::Response::builder()
                        .status(code)
                        .body(kube::client::Body::from(body.to_string().into_bytes()))
                },
            );
            let api = Api::namespaced_with(
                Client::new(server, "n"),
                "n",
                &ApiResource::erase::<Secret>(&()),
            );
            let attempt = Attempt {
                object: "Secret n/s".into(),
                error: rewrite_object(&api, "s").await.unwrap(),
            };
            let StepResult::Waiting(Report {
                reason, message, ..
            }) = remainder(1, &[attempt])
            else {
                panic!("an object is left")
            };
            assert!(
                reason == expected
                    && message.contains("Secret n/s")
                    && message.contains("the answer"),
                "{message}"
            );
        }
    }
}
