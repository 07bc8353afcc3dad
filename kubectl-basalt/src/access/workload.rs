//! Connects to a workload cluster with the kubeconfig in its Secret.

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Client,
    config::{AuthInfo, Cluster, Kubeconfig},
};

use super::client;
use crate::object::ObjectReference;

/// Returns a client with the shared login of a Cluster.
pub async fn client_of(management: &Client, cluster: &ObjectReference) -> Result<Client> {
    connect(kubeconfig_of(management, cluster).await?).await
}

/// Returns the addresses and the embedded credentials of that login.
pub async fn kubeconfig_of(management: &Client, cluster: &ObjectReference) -> Result<Kubeconfig> {
    let name = format!("{}-kubeconfig", cluster.name);
    let secret = Api::<Secret>::namespaced(management.clone(), &cluster.namespace)
        .get(&name)
        .await
        .with_context(|| format!("cannot read Secret {name}"))?;
    let parsed =
        parse(&secret).with_context(|| format!("Secret {name} has no valid kubeconfig"))?;
    Ok(self_contained(parsed))
}

/// Returns a client for the result of [`kubeconfig_of`].
pub async fn connect(kubeconfig: Kubeconfig) -> Result<Client> {
    // The errors of the parsers could quote the Secret.
    const INVALID: &str = "the kubeconfig in the Secret of the cluster is not valid";
    let config = match proxy::kubeconfig::resolve(kubeconfig).await {
        Err(proxy::kubeconfig::Error::Proxy(error)) => return Err(error.into()),
        resolved => resolved.ok().context(INVALID)?,
    };
    client::new(&config).ok().context(INVALID)
}

fn parse(secret: &Secret) -> Option<Kubeconfig> {
    Kubeconfig::from_yaml(str::from_utf8(&secret.data.as_ref()?.get("value")?.0).ok()?).ok()
}

/// Keeps only addresses and embedded credentials. A tenant who can write the Secret must not be
/// able to run programs or read files on this machine.
fn self_contained(mut kubeconfig: Kubeconfig) -> Kubeconfig {
    for user in kubeconfig
        .auth_infos
        .iter_mut()
        .filter_map(|named| named.auth_info.as_mut())
    {
        let AuthInfo {
            client_certificate_data,
            client_key_data,
            token,
            ..
        } = user.clone();
        *user = AuthInfo {
            client_certificate_data,
            client_key_data,
            token,
            ..AuthInfo::default()
        };
    }
    for cluster in kubeconfig
        .clusters
        .iter_mut()
        .filter_map(|named| named.cluster.as_mut())
    {
        let Cluster {
            server,
            proxy_url,
            certificate_authority_data,
            tls_server_name,
            ..
        } = cluster.clone();
        *cluster = Cluster {
            server,
            proxy_url,
            certificate_authority_data,
            tls_server_name,
            ..Cluster::default()
        };
    }
    kubeconfig
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_programs_and_files_of_a_kubeconfig() {
        let text = "clusters: [{name: c, cluster: {server: kept, proxy-url: kept, certificate-authority: local}}]\n\
                    users: [{name: u, user: {client-certificate-data: kept, client-key: local, tokenFile: local, \
                    exec: {command: local, apiVersion: v1}}}]";
        let kept =
            serde_json::to_string(&self_contained(Kubeconfig::from_yaml(text).unwrap())).unwrap();
        assert_eq!(
            (kept.matches("kept").count(), kept.matches("local").count()),
            (3, 0),
            "{kept}"
        );
    }
}
