//! Access to the temporary cluster or to the new one.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, core::DynamicObject};
use kubectl_basalt::access::{
    outage,
    read::{self, Connection, Kind},
};
use local_cluster::{
    clusterctl,
    process::{self, Process},
};
use tokio::process::Command;

use crate::installation::Installation;

const CLUSTERCTL_TIMEOUT: Duration = Duration::from_secs(1200);
/// Maximum time without data. The adapter's commands in its Pod can be silent for long.
const SILENCE: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub struct Kubernetes<'a> {
    pub installation: &'a Installation,
    pub kubeconfig: PathBuf,
    pub client: Client,
}

impl<'a> Kubernetes<'a> {
    /// Connects to the new cluster.
    pub async fn own(installation: &'a Installation) -> Result<Self> {
        let kubeconfig = installation.folder.kubeconfig();
        let connection = Connection {
            kubeconfig: Some(kubeconfig.clone()),
            ..Connection::default()
        };
        let client = read::connect(&connection, SILENCE).await?.client;
        if let Err(error) = client.apiserver_version().await {
            let error = outage::explain(error.into(), &connection).await;
            return Err(error.context(format!(
                "cannot use {}, which you must replace if its credentials have changed",
                kubeconfig.display()
            )));
        }
        Ok(Self {
            installation,
            kubeconfig,
            client,
        })
    }

    /// Returns the objects of a kind in the namespace of the Cluster.
    pub fn api(&self, kind: &Kind) -> Api<DynamicObject> {
        Api::namespaced_with(
            self.client.clone(),
            &self.installation.cluster.namespace,
            &kind.resource(kind.version),
        )
    }

    /// Lists a kind in all namespaces. One that is not served has no objects.
    pub async fn list(&self, kind: Kind) -> Result<Vec<DynamicObject>> {
        read::optional(&self.client, None, &[kind]).await.complete()
    }

    pub async fn cluster(&self) -> Result<Option<DynamicObject>> {
        Ok(self
            .api(&read::CLUSTER)
            .get_opt(&self.installation.cluster.name)
            .await?)
    }

    pub fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.installation.cluster.namespace)
    }

    /// Returns kubectl or the plugin for the namespace of the Cluster, in the user's folder.
    pub fn command(&self, program: &str) -> Command {
        let Installation {
            bundle,
            folder,
            cluster,
            ..
        } = self.installation;
        let mut command = bundle.programs().command(program);
        command
            .current_dir(&folder.path)
            .env("HOME", &folder.private);
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(["--namespace", &cluster.namespace]);
        command
    }

    pub async fn kubectl(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<()> {
        let output = process::output(self.command("kubectl").args(arguments), input).await?;
        self.installation.screen.log(output.trim_end());
        Ok(())
    }

    /// Runs clusterctl with its own log. It retries for minutes, and only that log has the cause.
    pub async fn clusterctl(
        &self,
        command: &str,
        configuration: &Path,
        arguments: impl IntoIterator<Item = String>,
    ) -> Result<()> {
        let Installation {
            bundle,
            folder,
            screen,
            ..
        } = self.installation;
        let mut clusterctl = clusterctl::command(&bundle.programs(), &folder.private);
        clusterctl.args([command, "--v=5"]).args(arguments);
        clusterctl
            .arg("--config")
            .arg(configuration)
            .arg("--kubeconfig")
            .arg(&self.kubeconfig);
        Process::start("clusterctl", &mut clusterctl, &folder.logs())?
            .follow(CLUSTERCTL_TIMEOUT, |line| {
                screen.detail(&format!("clusterctl: {line}"));
            })
            .await
    }
}
