//! etcd and the certificates of the control plane. etcd is reached through port-forwards, as by
//! control plane providers.

use std::{collections::BTreeSet, fs, sync::Arc};

use anyhow::{Context, Result, ensure};
use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use environment::process;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use serde_json::{Value, json};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    process::Command,
    task::JoinSet,
};
use tokio_rustls::TlsConnector;
use x509_parser::{extensions::GeneralName, prelude::*};

use super::cluster::{Cluster, Machine};

const ETCD: u16 = 2379;

/// Forwards a local port to etcd on a machine until the tasks are dropped.
async fn forward(cluster: &Cluster, machine: &Machine) -> Result<(u16, JoinSet<()>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "kube-system");
    let pod = format!("etcd-{}", machine.name);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        while let Ok((mut local, _)) = listener.accept().await {
            let Ok(mut forward) = pods.portforward(&pod, &[ETCD]).await else {
                return;
            };
            tokio::spawn(async move {
                if let Some(mut remote) = forward.take_stream(ETCD) {
                    // The client reports errors of its connection.
                    let _ = copy_bidirectional(&mut local, &mut remote).await;
                }
            });
        }
    });
    Ok((port, tasks))
}

/// A client certificate for etcd and its key, in PEM.
fn client_certificate(cluster: &Cluster) -> Result<KeyPair> {
    let config = CertificateConfig {
        name: "conformance",
        organisations: &[],
        dns: &[],
        addresses: &[],
        server: false,
        client: true,
    };

    let client = pki::issue(
        &cluster.etcd_authority,
        &config,
        EncryptionAlgorithm::EcdsaP256,
        Timestamp::now(),
    )?;
    Ok(client)
}

/// Members and alarms as reported by each member. All must vote and have the same leader.
pub async fn members(cluster: &Cluster) -> Result<Value> {
    let KeyPair { certificate, key } = client_certificate(cluster)?;
    let files = [
        ("cacert", &cluster.etcd_authority.certificate),
        ("cert", &certificate),
        ("key", &*key),
    ];
    let mut flags = Vec::new();
    for (flag, content) in files {
        let path = cluster.dir.join(format!("etcd-{flag}.pem"));
        fs::write(&path, content)?;
        flags.push(format!("--{flag}={}", path.display()));
    }
    let mut members = Vec::new();
    let mut leaders = Vec::new();
    for machine in &cluster.control_plane {
        let (port, _tasks) = forward(cluster, machine).await?;
        let etcdctl = async |command: [&str; 2]| -> Result<Value> {
            let mut etcdctl = Command::new(cluster.toolchain.join("etcdctl"));
            etcdctl
                .arg(format!("--endpoints=127.0.0.1:{port}"))
                .args(&flags)
                .arg("--write-out=json")
                .args(command);
            Ok(serde_json::from_str(
                &process::output(&mut etcdctl, None).await?,
            )?)
        };
        let alarms = etcdctl(["alarm", "list"]).await?;
        ensure!(
            alarms["alarms"].as_array().is_none_or(Vec::is_empty),
            "{alarms}"
        );
        let listed = etcdctl(["member", "list"]).await?["members"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        ensure!(
            listed.len() == cluster.control_plane.len(),
            "{} has the members {listed:?}",
            machine.name
        );
        ensure!(
            listed.iter().all(|member| member["isLearner"] != true),
            "a member is a learner: {listed:?}"
        );
        let status = etcdctl(["endpoint", "status"]).await?[0]["Status"].take();
        leaders.push(status["leader"].clone());
        let own = listed
            .iter()
            .find(|member| member["name"] == machine.name.as_str())
            .context("it is not a member")?;
        ensure!(
            status["header"]["member_id"] == own["ID"],
            "another member answers for {}",
            machine.name
        );
        // Sandbox guests get the pinned patch release for each tag.
        let version = status["version"].as_str().unwrap_or_default();
        let member = json!({
            "version": version.rsplit_once('.').map(|(series, _)| series),
            "peerURLs": own["peerURLs"],
            "clientURLs": own["clientURLs"],
        });
        members.push(cluster.normalize(&member));
    }
    leaders.dedup();
    members.dedup();
    ensure!(
        leaders.len() == 1 && leaders[0] != 0,
        "members have the leaders {leaders:?}"
    );
    Ok(json!(members))
}

/// Server certificates of API servers and etcd members.
pub async fn certificates(cluster: &Cluster) -> Result<Value> {
    let mut api_servers = Vec::new();
    let mut members = Vec::new();
    for machine in &cluster.control_plane {
        let tls = client_config(&cluster.authority, None)?;
        let name = ServerName::try_from(machine.address.clone())?;
        let stream = TcpStream::connect((machine.address.as_str(), 6443)).await?;
        api_servers.push(certificate(cluster, stream, tls, name).await?);

        let tls = client_config(
            &cluster.etcd_authority.certificate,
            Some(client_certificate(cluster)?),
        )?;
        let (port, _tasks) = forward(cluster, machine).await?;
        let name = ServerName::try_from(machine.name.clone())?;
        members.push(
            certificate(
                cluster,
                TcpStream::connect(("127.0.0.1", port)).await?,
                tls,
                name,
            )
            .await?,
        );
    }
    api_servers.dedup();
    members.dedup();
    Ok(json!({"kube-apiserver": api_servers, "etcd": members}))
}

fn client_config(authority: &str, client: Option<KeyPair>) -> Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes())?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots);
    Ok(Arc::new(match client {
        None => config.with_no_client_auth(),
        Some(KeyPair { certificate, key }) => {
            let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
            config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?
        }
    }))
}

/// Connects to a server and returns the names and validity of its certificate.
async fn certificate(
    cluster: &Cluster,
    stream: TcpStream,
    tls: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<Value> {
    let stream = TlsConnector::from(tls).connect(name, stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let (_, certificate) =
        X509Certificate::from_der(chain.first().context("the server has no certificate")?)?;
    let names = certificate
        .subject_alternative_name()?
        .context("the certificate has no names")?
        .value;
    let names = names.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(cluster.replace(name)),
        GeneralName::IPAddress([a, b, c, d]) => Some(cluster.replace(&format!("{a}.{b}.{c}.{d}"))),
        _ => None,
    });
    let names: BTreeSet<String> = names.collect();
    let validity = certificate.validity();
    let seconds = validity.not_after.timestamp() - validity.not_before.timestamp();
    Ok(json!({"names": names, "days": (seconds + 43_200) / 86_400}))
}
