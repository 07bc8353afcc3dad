//! The flags of etcd, kube-apiserver and kube-controller-manager.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde_json::{Value, json};

use crate::{
    pki::Pki,
    ports::Ports,
    process::{Process, Programs, path_flag},
};

/// Controllers that Cluster API needs. Core gets its permissions for the kinds of providers by
/// aggregation of roles.
const CONTROLLERS: &str = "garbage-collector-controller,namespace-controller,\
                           serviceaccount-controller,clusterrole-aggregation-controller,\
                           root-ca-certificate-publisher-controller";

/// Where and how a management cluster runs.
pub struct Settings {
    /// etcd, kube-apiserver, kube-controller-manager and kubectl.
    pub programs: Programs,
    /// Directory for data and keys. The caller decides who may read it.
    pub dir: PathBuf,
    /// Directory for logs.
    pub logs: PathBuf,
    /// Ports, which may differ from those of an earlier start.
    pub ports: Ports,
    /// Further arguments of etcd.
    pub etcd_arguments: Vec<String>,
    /// Further arguments of the API server.
    pub api_server_arguments: Vec<String>,
}

impl Settings {
    pub(crate) fn write_kubeconfig(&self, pki: &Pki, user: &str) -> Result<PathBuf> {
        let path = self.dir.join(format!("{user}.kubeconfig"));
        fs::write(
            &path,
            pki.client_kubeconfig(&self.ports.api_server_url(), user),
        )?;
        Ok(path)
    }

    pub(crate) fn start_etcd(&self, pki: &Pki) -> Result<Process> {
        let clients = self.ports.etcd_url();
        let peers = self.ports.etcd_peer_url();
        let mut etcd = self.programs.command("etcd");
        etcd.args(["--name=management", "--log-level=warn"]).args([
            path_flag("data-dir", self.dir.join("etcd")),
            format!("--listen-client-urls={clients}"),
            format!("--advertise-client-urls={clients}"),
            format!("--listen-peer-urls={peers}"),
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster=management={peers}"),
        ]);
        // Other users of this computer can connect to both ports.
        for prefix in ["", "peer-"] {
            etcd.args([
                format!("--{prefix}client-cert-auth"),
                path_flag(&format!("{prefix}cert-file"), pki.certificate("etcd")),
                path_flag(&format!("{prefix}key-file"), pki.key("etcd")),
                path_flag(&format!("{prefix}trusted-ca-file"), pki.ca()),
            ]);
        }
        Process::start("etcd", etcd.args(&self.etcd_arguments), &self.logs)
    }

    /// Starts the API server, which connects to Services through a socket.
    pub(crate) fn start_api_server(&self, pki: &Pki, socket: &Path) -> Result<Process> {
        let egress = self.dir.join("egress.json");
        fs::write(&egress, egress_through(socket).to_string())?;
        let mut server = self.programs.command("kube-apiserver");
        server.args([
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--authorization-mode=Node,RBAC",
            "--allow-privileged=true",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--service-account-issuer=https://kubernetes.default.svc",
        ]);
        server.args([
            format!("--secure-port={}", self.ports.api_server()),
            format!("--etcd-servers={}", self.ports.etcd_url()),
            path_flag("etcd-cafile", pki.ca()),
            path_flag("etcd-certfile", pki.certificate("etcd-client")),
            path_flag("etcd-keyfile", pki.key("etcd-client")),
            path_flag("tls-cert-file", pki.certificate("apiserver")),
            path_flag("tls-private-key-file", pki.key("apiserver")),
            path_flag("client-ca-file", pki.ca()),
            path_flag("service-account-key-file", pki.service_account_public()),
            path_flag(
                "service-account-signing-key-file",
                pki.service_account_private(),
            ),
            path_flag("egress-selector-config-file", egress),
        ]);
        // Webhooks have certificates of the same authority, and names that no proxy knows.
        server.env("SSL_CERT_FILE", pki.ca()).env("NO_PROXY", "*");
        Process::start(
            "kube-apiserver",
            server.args(&self.api_server_arguments),
            &self.logs,
        )
    }

    pub(crate) fn start_controllers(&self, pki: &Pki) -> Result<Process> {
        let mut controllers = self.programs.command("kube-controller-manager");
        controllers.args([
            "--secure-port=0",
            "--leader-elect=false",
            "--use-service-account-credentials=true",
        ]);
        controllers.args([
            path_flag(
                "kubeconfig",
                self.write_kubeconfig(pki, "controller-manager")?,
            ),
            path_flag(
                "service-account-private-key-file",
                pki.service_account_private(),
            ),
            path_flag("root-ca-file", pki.ca()),
            format!("--controllers={CONTROLLERS}"),
        ]);
        Process::start("kube-controller-manager", &mut controllers, &self.logs)
    }
}

fn egress_through(socket: &Path) -> Value {
    let connection =
        json!({"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": socket}}});
    json!({
        "apiVersion": "apiserver.k8s.io/v1beta1",
        "kind": "EgressSelectorConfiguration",
        "egressSelections": [{"name": "cluster", "connection": connection}],
    })
}
