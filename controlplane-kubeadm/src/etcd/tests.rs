//! Tests against a real etcd. `BASALT_TOOLCHAIN_BIN` is the directory of its binary.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use jiff::Timestamp;
use kubeadm::pki::Purpose;
use tokio::net::TcpStream;

use super::{api::MemberAddRequest, *};

struct EtcdProcess {
    process: Child,
    client: SocketAddr,
    peer: String,
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct EtcdFixture {
    etcd: PathBuf,
    folder: tempfile::TempDir,
    ca: KeyPair,
    tls: Arc<rustls::ClientConfig>,
}

fn issue(ca: &KeyPair, name: &str, dns: &[&str], server: bool) -> KeyPair {
    let leaf = CertificateConfig {
        name,
        organisations: &[],
        dns,
        addresses: &[Ipv4Addr::LOCALHOST.into()],
        server,
        client: true,
    };
    pki::issue(ca, &leaf, EncryptionAlgorithm::EcdsaP256, Timestamp::now()).unwrap()
}

fn free_port() -> u16 {
    std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port()
}

impl EtcdFixture {
    fn new() -> Self {
        let etcd = PathBuf::from(std::env::var_os("BASALT_TOOLCHAIN_BIN").expect("BASALT_TOOLCHAIN_BIN")).join("etcd");
        let ca = Purpose::EtcdCa.generate(EncryptionAlgorithm::EcdsaP256, None, Timestamp::now()).unwrap();
        let client = issue(&ca, "cluster-api.x-k8s.io", &[], false);
        let tls =
            client_config(ca.certificate.as_bytes(), client.certificate.as_bytes(), client.key.as_bytes()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.crt"), &ca.certificate).unwrap();
        Self { etcd, folder, ca, tls }
    }

    /// Starts a member. `others` are the existing members, as `name=peer URL`.
    fn start(&self, name: &str, peer: u16, others: &[String]) -> EtcdProcess {
        let folder = self.folder.path();
        let pair = issue(&self.ca, name, &[name, "localhost"], true);
        let path = |file: &str| folder.join(format!("{name}.{file}"));
        std::fs::write(path("crt"), &pair.certificate).unwrap();
        std::fs::write(path("key"), pair.key.as_bytes()).unwrap();
        let client: SocketAddr = (Ipv4Addr::LOCALHOST, free_port()).into();
        let (client_url, peer_url) = (format!("https://{client}"), format!("http://127.0.0.1:{peer}"));
        let members = others.iter().cloned().chain([format!("{name}={peer_url}")]).collect::<Vec<_>>().join(",");
        let state = if others.is_empty() { "new" } else { "existing" };
        let flag = |name: &str, value: &str| format!("--{name}={value}");
        let file = |path: &Path| path.to_string_lossy().into_owned();
        let process = Command::new(&self.etcd)
            .args([
                flag("name", name),
                flag("data-dir", &file(&path("data"))),
                flag("listen-client-urls", &client_url),
                flag("advertise-client-urls", &client_url),
                flag("listen-peer-urls", &peer_url),
                flag("initial-advertise-peer-urls", &peer_url),
                flag("initial-cluster", &members),
                flag("initial-cluster-state", state),
                flag("cert-file", &file(&path("crt"))),
                flag("key-file", &file(&path("key"))),
                flag("trusted-ca-file", &file(&folder.join("ca.crt"))),
                flag("client-cert-auth", "true"),
                flag("log-level", "error"),
            ])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        EtcdProcess { process, client, peer: peer_url }
    }

    async fn connect(&self, at: SocketAddr, name: &str) -> Result<EtcdClient, Error> {
        let stream = TcpStream::connect(at)
            .await
            .map_err(|error| Error::Connect { node: name.to_owned(), reason: error.to_string() })?;
        let options = ConnectOptions { tls: Arc::clone(&self.tls), timeouts: EtcdTimeouts::default() };
        EtcdClient::connect(stream, &options, name).await
    }

    /// Reads the view until it meets the expectation.
    async fn view(
        &self,
        node: &EtcdProcess,
        name: &str,
        expected: impl Fn(&EtcdClusterView) -> bool,
    ) -> (EtcdClient, EtcdClusterView) {
        let mut last = String::new();
        for _ in 0..100 {
            match self.connect(node.client, name).await {
                Ok(mut client) => match client.view().await {
                    Ok(view) if expected(&view) => return (client, view),
                    other => last = format!("{other:?}"),
                },
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("{name} never answered as expected: {last}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd; the api tier runs it"]
async fn reads_members_and_transfers_leadership_of_a_real_etcd() {
    let site = EtcdFixture::new();
    let first = site.start("n1", free_port(), &[]);
    let (mut client, view) = site.view(&first, "n1", |view| view.leader != 0).await;
    assert!(view.is_leader("n1") && !view.members[0].learner && view.members[0].alarms.is_empty());
    let alone = view.members[0].id;
    assert!(matches!(client.remove(alone, "n1").await, Err(Error::OnlyMember(id)) if id == alone));

    // The certificate need not have the name of the Node, but the member must.
    let other = site.connect(first.client, "n9").await.unwrap().view().await;
    assert!(matches!(other, Err(Error::Connect { .. })));

    // A learner that never started has no name. It can be removed, and a second removal succeeds too.
    let add = MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()], is_learner: true };
    client.cluster.member_add(add).await.unwrap();
    let view = client.view().await.unwrap();
    let learner = view.members.iter().find(|member| member.learner).unwrap().clone();
    assert!(learner.name.is_empty() && view.members.len() == 2);
    client.remove(learner.id, "").await.unwrap();
    client.remove(learner.id, "").await.unwrap();
    assert_eq!(client.view().await.unwrap().members.len(), 1);

    // A second voter becomes the leader, and the first is removed.
    let peer = free_port();
    let add = MemberAddRequest { peer_ur_ls: vec![format!("http://127.0.0.1:{peer}")], is_learner: false };
    client.cluster.member_add(add).await.unwrap();
    let second = site.start("n2", peer, &[format!("n1={}", first.peer)]);
    let (mut through_second, view) =
        site.view(&second, "n2", |view| view.member("n2").is_some() && view.is_leader("n1")).await;
    let (old, new) = (view.member("n1").unwrap().id, view.member("n2").unwrap().id);
    let mut moved = client.move_leader(new).await;
    for _ in 0..50 {
        if moved.is_ok() {
            break;
        }
        // A member that has just started cannot become the leader yet.
        tokio::time::sleep(Duration::from_millis(100)).await;
        moved = client.move_leader(new).await;
    }
    moved.unwrap();
    assert!(through_second.view().await.unwrap().is_leader("n2"));
    // etcd refuses to remove a member until all members have been connected for some seconds.
    let mut removed = through_second.remove(old, "n1").await;
    for _ in 0..100 {
        if removed.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        removed = through_second.remove(old, "n1").await;
    }
    removed.unwrap();
    let left = through_second.view().await.unwrap();
    assert_eq!(left.members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>(), ["n2"]);
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn refuses_a_server_certificate_of_another_ca() {
    let site = EtcdFixture::new();
    let node = site.start("n1", free_port(), &[]);
    let _ = site.view(&node, "n1", |view| view.leader != 0).await;
    let stranger = EtcdFixture::new();
    assert!(matches!(stranger.connect(node.client, "n1").await, Err(Error::Connect { .. })));
}
