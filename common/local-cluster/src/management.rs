//! The management cluster: etcd, kube-apiserver and kube-controller-manager on loopback.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use kube::{Client, Config, config::Kubeconfig};
use tempfile::TempDir;
use tokio::{net::UnixListener, process::Command, task::JoinSet};

pub use crate::components::Settings;
use crate::{
    pki::Pki,
    process::{self, Process},
    services,
};

/// Objects with which clusterctl takes cert-manager for installed.
pub const CERT_MANAGER: &str = include_str!("cert-manager.yaml");

/// Validity of the tokens of managers. Each start issues new ones.
const TOKEN_VALIDITY: &str = "--duration=720h";

/// A running management cluster.
pub struct Management {
    /// Certificates of the cluster and of webhooks.
    pub pki: Pki,
    /// Kubeconfig of an administrator.
    pub kubeconfig: PathBuf,
    /// Client of an administrator.
    pub client: Client,
    /// Processes, which must not end.
    pub processes: Vec<Process>,
    pub(crate) settings: Settings,
    /// The path of a socket has at most 107 bytes, which the user's directory may exceed.
    sockets: TempDir,
    /// Ends when the cluster is dropped.
    _services: JoinSet<()>,
}

impl Management {
    /// Starts the cluster with the data that its directory has, and returns when the API server is
    /// ready.
    pub async fn start(settings: Settings) -> Result<Self> {
        let pki = Pki::open(&settings.dir.join("pki"))?;
        let kubeconfig = settings.write_kubeconfig(&pki, "admin")?;
        let etcd = settings.start_etcd(&pki)?;
        let client = client(&kubeconfig).await?;
        let sockets = tempfile::Builder::new()
            .prefix("basalt-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        let socket = sockets.path().join("services.sock");
        let mut services = JoinSet::new();
        services.spawn(services::serve(
            UnixListener::bind(&socket)?,
            client.clone(),
            settings.ports,
        ));
        let mut api_server = settings.start_api_server(&pki, &socket)?;
        let ready = client.clone();
        api_server
            .wait_until(
                "ready",
                Duration::from_secs(90),
                async move || match http::Request::get("/readyz").body(Vec::new()) {
                    Ok(request) => ready.request_text(request).await.is_ok(),
                    Err(_) => false,
                },
            )
            .await?;
        let controllers = settings.start_controllers(&pki)?;
        let processes = vec![etcd, api_server, controllers];
        let management = Self {
            pki,
            kubeconfig,
            client,
            processes,
            settings,
            sockets,
            _services: services,
        };
        management.apply(CERT_MANAGER).await?;
        Ok(management)
    }

    /// Returns a short path for a Unix socket, which only this user can open.
    pub fn socket(&self, name: &str) -> PathBuf {
        self.sockets.path().join(name)
    }

    /// Returns a kubectl command for this cluster.
    pub fn kubectl(&self) -> Command {
        let mut kubectl = self.settings.programs.command("kubectl");
        kubectl
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .env("HOME", &self.settings.dir);
        kubectl
    }

    /// Applies objects (JSON or YAML) on the server side.
    pub async fn apply(&self, objects: &str) -> Result<()> {
        let mut kubectl = self.kubectl();
        kubectl.args([
            "apply",
            "--server-side",
            "--force-conflicts",
            "--filename",
            "-",
        ]);
        process::output(&mut kubectl, Some(objects.as_bytes()))
            .await
            .map(drop)
    }

    /// Creates a kubeconfig with a token of a service account, so that its RBAC is enforced.
    pub async fn service_account_kubeconfig(
        &self,
        namespace: &str,
        account: &str,
    ) -> Result<PathBuf> {
        let mut kubectl = self.kubectl();
        kubectl.args([
            "create",
            "token",
            account,
            "--namespace",
            namespace,
            TOKEN_VALIDITY,
        ]);
        let token = process::output(&mut kubectl, None).await?;
        let path = self.settings.dir.join(format!("{account}.kubeconfig"));
        fs::write(
            &path,
            self.pki.token_kubeconfig(
                &self.settings.ports.api_server_url(),
                token.trim(),
                namespace,
            ),
        )?;
        Ok(path)
    }

    /// Makes the garbage collector find new CRDs now, instead of within 30 s. Until it has, the
    /// objects of a class keep a deleted owner, and `clusterctl move` leaves them behind.
    pub async fn discover_kinds(&mut self) -> Result<()> {
        if let Some(mut controllers) = self.processes.pop() {
            controllers.stop().await;
        }
        let controllers = self.settings.start_controllers(&self.pki)?;
        self.processes.push(controllers);
        Ok(())
    }

    /// Stops the cluster, and deletes its data.
    pub async fn erase(&mut self) -> Result<()> {
        self.stop().await;

        Ok(fs::remove_dir_all(self.settings.dir.join("etcd"))?)
    }

    /// Stops all processes, the API server before etcd.
    pub async fn stop(&mut self) {
        for process in self.processes.iter_mut().rev() {
            process.stop().await;
        }
    }
}

/// Creates a client from a kubeconfig file.
pub async fn client(kubeconfig: &Path) -> Result<Client> {
    let config = Kubeconfig::read_from(kubeconfig)?;
    let mut config =
        Config::from_custom_kubeconfig(config, &kube::config::KubeConfigOptions::default()).await?;
    // kube takes a proxy from the variables, even for loopback.
    config.proxy_url = None;
    config.read_timeout = Some(Duration::from_secs(30));
    // Otherwise the time that a connection was idle counts for its next request.
    config.reset_reader_on_write = true;
    Client::try_from(config).context("cannot create a client")
}
