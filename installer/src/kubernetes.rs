//! Access to the temporary cluster or to the new one.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, anyhow};
use backup::{
    text,
    transfer::{self, PAUSED_BY_RESTORE},
};
use dcs_proto::MANAGEMENT_ID_LABEL;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams},
    core::DynamicObject,
};
use kubectl_basalt::access::{
    outage,
    read::{self, Connection, Kind},
};
use local_cluster::{
    clusterctl,
    process::{self, Process},
};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use crate::installation::Installation;

const CLUSTERCTL_TIMEOUT: Duration = Duration::from_secs(1200);
/// Time for reconciles that have begun before a pause.
pub const SETTLING: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time without data. The adapter's commands in its Pod can be silent for long.
const SILENCE: Duration = Duration::from_secs(120);

/// Returns whether a Cluster has `spec.paused`, which also pauses its other objects.
pub fn is_paused(cluster: &DynamicObject) -> bool {
    cluster.data["spec"]["paused"] == true
}

/// Returns the namespace and the name of an object, as marks have them.
pub fn key(object: &Value) -> String {
    format!(
        "{}/{}",
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name")
    )
}

/// Returns the value of [`PAUSED_BY_RESTORE`], unless a person has resumed the Cluster.
pub fn pause_of(cluster: &DynamicObject) -> Option<&str> {
    let value = cluster.annotations().get(PAUSED_BY_RESTORE);
    value.map(String::as_str).filter(|_| is_paused(cluster))
}

fn connection(kubeconfig: &Path) -> Connection {
    Connection {
        kubeconfig: Some(kubeconfig.to_owned()),
        ..Connection::default()
    }
}

/// Adds the likely causes to an error of [`Kubernetes::probe`].
pub async fn explain(error: anyhow::Error, kubeconfig: &Path) -> anyhow::Error {
    let explained = outage::explain(error, &connection(kubeconfig)).await;
    explained.context(format!(
        "cannot use {} (`basalt-install rescue` finds out why)",
        kubeconfig.display()
    ))
}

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
        match Self::probe(installation, kubeconfig.clone()).await {
            Ok(own) => Ok(own),
            Err(error) => Err(explain(error, &kubeconfig).await),
        }
    }

    /// Fails unless the cluster accepts the login, and its etcd has a quorum.
    pub async fn probe(installation: &'a Installation, kubeconfig: PathBuf) -> Result<Self> {
        let client = read::connect(&connection(&kubeconfig), SILENCE)
            .await?
            .client;
        let answer = timeout(PROBE_TIMEOUT, read::management_cluster(&client)).await;
        let seconds = PROBE_TIMEOUT.as_secs();
        answer.map_err(|_| anyhow!("no response within {seconds} s"))??;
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

    /// Returns the ID with which the DCS provider of this cluster marks VMs.
    pub async fn management_id(&self) -> Result<String> {
        let system = read::management_cluster(&self.client).await?;
        let label = system
            .labels()
            .get(MANAGEMENT_ID_LABEL)
            .filter(|id| !id.is_empty());
        label
            .cloned()
            .or(system.uid())
            .context("kube-system has no UID")
    }

    /// Returns the objects of the Cluster, as a backup has them.
    pub async fn objects(&self) -> Result<Vec<Value>> {
        let cluster = &self.installation.cluster;
        Ok(backup::collect_cluster(&self.client, &cluster.namespace, &cluster.name).await?)
    }

    /// Returns the objects of any of its Clusters.
    pub async fn objects_of(&self, cluster: &DynamicObject) -> Result<Vec<Value>> {
        let namespace = cluster.namespace().unwrap_or_default();
        Ok(backup::collect_cluster(&self.client, &namespace, &cluster.name_any()).await?)
    }

    /// Applies an object server-side.
    pub async fn apply(&self, object: &Value) -> Result<()> {
        let name = text(object, "/metadata/name");
        let parameters = PatchParams::apply("basalt-install").force();
        transfer::api(&self.client, object)?
            .patch(name, &parameters, &Patch::Apply(object))
            .await
            .with_context(|| format!("cannot apply {} {name}", text(object, "/kind")))?;
        Ok(())
    }

    /// Applies a Secret in the namespace of the Cluster.
    pub async fn apply_secret(&self, mut secret: Secret) -> Result<()> {
        secret.metadata.namespace = Some(self.installation.cluster.namespace.clone());
        self.apply(&json!(secret)).await
    }

    /// Creates a namespace if necessary, and sets the installer's one label of it.
    pub async fn label_namespace(&self, name: &str, label: &str, value: &str) -> Result<()> {
        let metadata = json!({"name": name, "labels": {label: value}});
        self.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
            .await
    }

    /// Returns kubectl or the plugin for the namespace of the Cluster, in the user's folder.
    pub fn command(&self, program: &str) -> Command {
        self.command_in(&self.installation.cluster.namespace, program)
    }

    /// Like [`Self::command`], for any namespace.
    pub fn command_in(&self, namespace: &str, program: &str) -> Command {
        let Installation { bundle, folder, .. } = self.installation;
        let mut command = bundle.programs().command(program);
        command
            .current_dir(&folder.path)
            .env("HOME", &folder.private);
        command
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(["--namespace", namespace]);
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
        clusterctl.arg(command).args(arguments).arg("--v=5");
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
