//! Asks the machines of the cluster at their own addresses.

use std::{io::ErrorKind, net::IpAddr, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use backup::Objects;
use crypto::pki;
use etcd::{CLIENT_PORT, ConnectOptions, EtcdClient, EtcdTimeouts, MemberStatus};
use futures::future::{join_all, select_ok};
use jiff::Timestamp;
use kubeadm::pki::Purpose;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    folder, installation::Installation, kubeconfig, kubernetes::Kubernetes, store::Store, waiting,
};

pub const API_PORT: u16 = 6443;
const KUBELET_PORT: u16 = 10250;
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a TCP port does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Port {
    Open,
    /// It refuses connections.
    Closed,
    /// There is no route, no machine, or a firewall.
    #[default]
    Silent,
}

/// The ports of a machine, and the certificates that it presents there.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ports {
    pub api_server: Port,
    pub etcd: Port,
    pub kubelet: Port,
    /// Whether etcd completes a handshake, which it does only after it has had a quorum.
    pub has_etcd_handshake: bool,
    /// The earlier end of the certificates of the API server and of etcd.
    pub expiry: Option<Timestamp>,
}

impl Ports {
    pub fn is_any_open(&self) -> bool {
        [self.api_server, self.etcd, self.kubelet].contains(&Port::Open)
    }

    pub async fn of(address: IpAddr) -> Self {
        let ask = async |port| {
            let stream = match timeout(TIMEOUT, TcpStream::connect((address, port))).await {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                    return (Port::Closed, None);
                }
                _ => return (Port::Silent, None),
            };
            let name = address.to_string();
            let handshake = timeout(
                TIMEOUT,
                etcd::connect_unverified(stream, &name, None, &["h2"]),
            );
            let presented = handshake.await.ok().and_then(Result::ok);
            let expiry = presented.and_then(|(certificate, _)| pki::expiry(&certificate).ok());
            (Port::Open, expiry)
        };
        let ((api_server, of_api_server), (etcd, of_etcd), (kubelet, _)) =
            tokio::join!(ask(API_PORT), ask(CLIENT_PORT), ask(KUBELET_PORT));
        Self {
            api_server,
            etcd,
            kubelet,
            has_etcd_handshake: of_etcd.is_some(),
            expiry: of_api_server.into_iter().chain(of_etcd).min(),
        }
    }
}

/// Returns settings for the etcd of these objects, whose certificates may have expired.
pub fn etcd_options(objects: Objects<'_>, call: Duration) -> Result<ConnectOptions> {
    let authority = objects
        .authority(Purpose::EtcdCa)
        .context("its CA is not known without a backup")?;
    let client = etcd::issue_client(&authority, Timestamp::now())?;
    let timeouts = EtcdTimeouts {
        connect: TIMEOUT,
        call,
    };
    Ok(ConnectOptions::accepting_expired(
        &authority, &client, timeouts,
    )?)
}

pub async fn etcd(address: IpAddr, options: &ConnectOptions) -> Result<EtcdClient> {
    let stream = timeout(TIMEOUT, TcpStream::connect((address, CLIENT_PORT))).await;
    let stream = stream.map_err(|_| anyhow!("no response within {} s", TIMEOUT.as_secs()))??;
    EtcdClient::connect(stream, options, "")
        .await
        .map_err(cause)
}

pub async fn etcd_status(address: IpAddr, options: &ConnectOptions) -> Result<MemberStatus> {
    etcd(address, options).await?.status().await.map_err(cause)
}

/// The client names a member by its Node, which is not known here.
pub fn cause(error: etcd::Error) -> anyhow::Error {
    match error {
        etcd::Error::Connect { reason, .. } => anyhow!(reason),
        etcd::Error::Call { call, reason, .. } => anyhow!("{call} has failed: {reason}"),
        other => other.into(),
    }
}

/// The kubeconfigs of the folder and of the backup. Either can be outdated.
pub struct Kubeconfigs<'a> {
    installation: &'a Installation,
    kubeconfigs: Vec<Value>,
}

impl<'a> Kubeconfigs<'a> {
    pub async fn read(store: &Store<'a>) -> Self {
        let installation = store.installation;
        let of_folder = folder::read_optional(&installation.folder.kubeconfig());
        let texts = [
            of_folder.ok().flatten(),
            kubeconfig::stored(store).await.ok(),
        ];
        let mut kubeconfigs: Vec<Value> = texts
            .iter()
            .flatten()
            .filter_map(|text| serde_saphyr::from_str(text).ok())
            .filter(|config: &Value| config["clusters"][0]["cluster"].is_object())
            .collect();
        kubeconfigs.dedup();
        Self {
            installation,
            kubeconfigs,
        }
    }

    /// Returns a kubeconfig with which the API server of a machine answers.
    pub async fn at(&self, address: IpAddr) -> Result<String> {
        let attempt = async |config: &Value| {
            let mut config = config.clone();
            config["clusters"][0]["cluster"]["server"] =
                json!(format!("https://{address}:{API_PORT}"));
            let file = NamedTempFile::new_in(&self.installation.folder.private)?;
            std::fs::write(&file, config.to_string())?;
            Kubernetes::probe(self.installation, file.path().to_owned()).await?;
            anyhow::Ok(config.to_string())
        };
        let results = join_all(self.kubeconfigs.iter().map(attempt)).await;
        let best = results.into_iter().min_by_key(Result::is_err);
        best.context("neither the folder nor a backup has a kubeconfig")?
    }

    /// Connects to the first machine in the pools whose API server answers.
    pub async fn connect(&self) -> Result<Kubernetes<'a>> {
        let installation = self.installation;
        let addresses = installation.cluster.machine_addresses();
        let attempts: Vec<_> = addresses
            .map(|address| Box::pin(self.at(address.into())))
            .collect();
        ensure!(!attempts.is_empty(), "the pools have no addresses");
        let (config, _) = select_ok(attempts).await?;
        let path = installation.folder.direct_kubeconfig();
        folder::replace(&path, config)?;
        Kubernetes::probe(installation, path).await
    }
}

/// Connects to the cluster at its endpoint, or else at the address of a machine.
pub async fn connect<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    match kubeconfig::connect(store).await {
        Ok(own) => Ok(own),
        Err(error) => Kubeconfigs::read(store)
            .await
            .connect()
            .await
            .or(Err(error)),
    }
}

/// Like [`connect`], for a cluster that is known to return. While its machines start, it can stop
/// answering again.
pub async fn connect_patiently<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    waiting::retry(&store.installation.screen, async || connect(store).await).await
}
