//! Real etcd processes on loopback. `BASALT_ETCD_DIR` has a directory such as `3.6` for each
//! release to test.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc
)]

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use jiff::Timestamp;

use crate::{
    CLIENT_PORT, ConnectOptions, Error, EtcdClient, EtcdClusterView, EtcdTimeouts, PEER_PORT,
    api::MemberAddRequest, client_config, issue_client, peer,
};

/// Returns the directory of all releases.
pub fn programs() -> PathBuf {
    std::env::var_os("BASALT_ETCD_DIR")
        .expect("BASALT_ETCD_DIR")
        .into()
}

/// Returns the directory of each release.
pub fn releases() -> Vec<PathBuf> {
    let mut found: Vec<_> = fs::read_dir(programs())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert!(!found.is_empty());
    found.sort();
    found
}

/// Returns an address on loopback whose ports of etcd are free. No client takes them while a member
/// restarts.
pub fn free_address() -> Ipv4Addr {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let next = || {
        let host = (std::process::id() << 8 | NEXT.fetch_add(1, Ordering::Relaxed)) & 0x1f_ffff;
        Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 192, 0, 0)) | host)
    };
    std::iter::repeat_with(next)
        .find(|address| TcpListener::bind((*address, PEER_PORT)).is_ok())
        .unwrap()
}

/// The authority and the files of a cluster.
pub struct Fixture {
    release: PathBuf,
    folder: tempfile::TempDir,
    /// The etcd CA.
    pub ca: KeyPair,
    /// Settings with a client certificate of it.
    pub options: ConnectOptions,
}

/// A member, which is killed when it is dropped.
pub struct Member {
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: Ipv4Addr,
    command: Command,
    process: Option<Child>,
}

impl Member {
    /// Starts the process.
    pub fn start(&mut self) {
        self.process = Some(
            self.command
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
    }

    /// Ends the process as a loss of power would.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Returns its client port.
    pub fn client(&self) -> SocketAddr {
        (self.address, CLIENT_PORT).into()
    }

    /// Returns its peer port.
    pub fn peer(&self) -> SocketAddr {
        (self.address, PEER_PORT).into()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Fixture {
    /// Creates the authority of a cluster that runs a release.
    pub fn new(release: &Path) -> Self {
        let ca = pki::generate_ca(
            "etcd-ca",
            EncryptionAlgorithm::EcdsaP256,
            1,
            Timestamp::now(),
        )
        .unwrap();
        let client = issue_client(&ca, Timestamp::now()).unwrap();
        let tls = client_config(
            ca.certificate.as_bytes(),
            client.certificate.as_bytes(),
            client.key.as_bytes(),
        );
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("ca.crt"), &ca.certificate).unwrap();
        let options = ConnectOptions {
            tls: tls.unwrap(),
            timeouts: EtcdTimeouts::default(),
        };
        Self {
            release: release.to_owned(),
            folder,
            ca,
            options,
        }
    }

    /// Returns the directory with `ca.crt`, and with `NAME.crt`, `NAME.key` and `NAME.data` of each
    /// member.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a new cluster of members named `n1`, `n2` and so on, and waits until all have a
    /// leader.
    pub async fn start(&self, count: usize) -> Vec<Member> {
        let hosts: Vec<_> = (1..=count)
            .map(|number| (format!("n{number}"), free_address()))
            .collect();
        let mut members: Vec<_> = hosts
            .iter()
            .map(|host| self.member(host, &hosts, "new"))
            .collect();
        members.iter_mut().for_each(Member::start);
        for member in &members {
            self.view(member, |view| {
                view.leader != 0 && view.members.iter().all(|listed| !listed.name.is_empty())
            })
            .await;
        }
        members
    }

    /// Returns a member with the flags of kubeadm, without starting it. `hosts` are all members.
    pub fn member(
        &self,
        (name, address): &(String, Ipv4Addr),
        hosts: &[(String, Ipv4Addr)],
        state: &str,
    ) -> Member {
        let addresses = [(*address).into(), Ipv4Addr::LOCALHOST.into()];
        let leaf = CertificateConfig {
            name,
            organisations: &[],
            dns: &[],
            addresses: &addresses,
            server: true,
            client: true,
        };
        let pair = pki::issue(
            &self.ca,
            &leaf,
            EncryptionAlgorithm::EcdsaP256,
            Timestamp::now(),
        )
        .unwrap();
        fs::write(self.folder().join(format!("{name}.crt")), &pair.certificate).unwrap();
        fs::write(
            self.folder().join(format!("{name}.key")),
            pair.key.as_bytes(),
        )
        .unwrap();
        let cluster: Vec<_> = hosts
            .iter()
            .map(|(name, host)| format!("{name}=https://{host}:{PEER_PORT}"))
            .collect();
        let client = format!("https://{address}:{CLIENT_PORT}");
        let peer = format!("https://{address}:{PEER_PORT}");
        let flags = format!(
            "--name={name} --data-dir={name}.data --initial-cluster={} \
             --initial-cluster-state={state} --listen-client-urls={client} \
             --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --cert-file={name}.crt --key-file={name}.key \
             --trusted-ca-file=ca.crt --client-cert-auth --peer-cert-file={name}.crt \
             --peer-key-file={name}.key --peer-trusted-ca-file=ca.crt --peer-client-cert-auth \
             --quota-backend-bytes=4000000000",
            cluster.join(","),
        );
        let mut command = Command::new(self.release.join("etcd"));
        command.current_dir(self.folder()).args(flags.split(' '));
        Member {
            name: name.clone(),
            address: *address,
            command,
            process: None,
        }
    }

    /// Connects to a port, and expects a member with this name.
    pub async fn connect(&self, at: SocketAddr, name: &str) -> Result<EtcdClient, Error> {
        let stream = peer::dial(at, &self.options).await;
        let stream = stream.map_err(|error| Error::Connect {
            node: name.to_owned(),
            reason: error.to_string(),
        })?;
        EtcdClient::connect(stream, &self.options, name).await
    }

    /// Reads the view of a member until it meets the expectation.
    pub async fn view(
        &self,
        of: &Member,
        expected: impl Fn(&EtcdClusterView) -> bool,
    ) -> (EtcdClient, EtcdClusterView) {
        eventually(async || {
            let mut client = self
                .connect(of.client(), &of.name)
                .await
                .map_err(|error| error.to_string())?;
            match client.view().await {
                Ok(view) if expected(&view) => Ok((client, view)),
                other => Err(format!("{}: {other:?}", of.name)),
            }
        })
        .await
    }
}

/// Repeats an attempt until it succeeds.
pub async fn eventually<T, E: std::fmt::Display>(
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

impl EtcdClient {
    /// Adds a member.
    pub async fn add(&mut self, address: Ipv4Addr, is_learner: bool) -> Result<(), Error> {
        let request = MemberAddRequest {
            peer_ur_ls: vec![format!("https://{address}:{PEER_PORT}")],
            is_learner,
        };
        self.cluster
            .member_add(request)
            .await
            .map(drop)
            .map_err(|status| self.refused("MemberAdd", &status))
    }
}
