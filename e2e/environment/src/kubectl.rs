//! kubectl for workload clusters.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use kube::{
    Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use tokio::process::Command;

use crate::{cluster::Shape, environment::Environment, process, steps, wait};

/// Prints the name and node of each pod.
pub const POD_AND_NODE: &str =
    r#"--output=jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName}{"\n"}{end}"#;

/// kubectl for a workload cluster.
pub struct Kubectl<'a> {
    environment: &'a Environment,
    kubeconfig: PathBuf,
}

impl<'a> Kubectl<'a> {
    /// Reads the current kubeconfig of a cluster.
    pub async fn new(environment: &'a Environment, shape: &Shape) -> Result<Self> {
        let kubeconfig = steps::kubeconfig(environment, shape).await?;
        Ok(Self::with_kubeconfig(environment, kubeconfig))
    }

    /// Uses a file, for a cluster that the environment does not manage.
    pub fn with_kubeconfig(environment: &'a Environment, kubeconfig: PathBuf) -> Self {
        Self {
            environment,
            kubeconfig,
        }
    }

    /// Runs kubectl with arguments that white space separates.
    pub async fn line(&self, arguments: &str) -> Result<String> {
        let arguments: Vec<_> = arguments.split_whitespace().collect();
        self.run(&arguments, None).await
    }

    /// Repeats a [line](Self::line) until its output is as expected, and returns that.
    pub async fn printed(
        &self,
        timeout: Duration,
        command: &str,
        is_expected: impl Fn(&str) -> bool,
    ) -> Result<String> {
        wait::until_ok(timeout, async || {
            let output = self.line(command).await?;
            ensure!(
                is_expected(&output),
                "kubectl {command} prints {output:.2000}"
            );
            Ok(output)
        })
        .await
    }

    /// Runs kubectl with this standard input, and returns its output.
    pub async fn run(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<String> {
        run(self.environment, &self.kubeconfig, arguments, input).await
    }

    /// Returns the name of a static pod whose node exists. The mirror pod of a deleted machine
    /// remains for a moment.
    pub async fn static_pod(&self, component: &str) -> Result<String> {
        let nodes = self
            .run(
                &[
                    "get",
                    "nodes",
                    "--output=jsonpath={.items[*].metadata.name}",
                ],
                None,
            )
            .await?;
        let selector = format!("--selector=component={component}");
        let pods = self
            .run(
                &[
                    "get",
                    "pods",
                    "--namespace=kube-system",
                    &selector,
                    POD_AND_NODE,
                ],
                None,
            )
            .await?;
        let mut pods = pods.lines().filter_map(|line| line.split_once(' '));
        let found = pods.find(|(_, node)| nodes.split(' ').any(|name| name == *node));
        found
            .map(|(pod, _)| pod.to_owned())
            .with_context(|| format!("no {component} pod runs on the nodes {nodes}"))
    }

    /// Runs a command of etcdctl in a pod of etcd. Its default timeouts of 2 and 5 s are too short
    /// for a host whose two cores run a whole cluster.
    pub async fn etcdctl(&self, command: &str) -> Result<String> {
        let pod = self.static_pod("etcd").await?;
        let etcdctl = "etcdctl --endpoints=https://127.0.0.1:2379 \
                       --cacert=/etc/kubernetes/pki/etcd/ca.crt \
                       --cert=/etc/kubernetes/pki/etcd/server.crt \
                       --key=/etc/kubernetes/pki/etcd/server.key \
                       --dial-timeout=20s --command-timeout=20s";
        let mut arguments = vec!["exec", "--namespace=kube-system", &pod, "--"];
        arguments.extend(etcdctl.split_whitespace().chain(command.split_whitespace()));
        self.run(&arguments, None).await
    }
}

/// Runs kubectl with the kubeconfig of a workload cluster.
pub async fn run(
    environment: &Environment,
    kubeconfig: &Path,
    arguments: &[&str],
    input: Option<&[u8]>,
) -> Result<String> {
    let mut kubectl = Command::new(environment.toolchain.join("kubectl"));
    kubectl.arg("--kubeconfig").arg(kubeconfig).args(arguments);
    process::output(&mut kubectl, input).await
}

/// Reads a kubeconfig, for a test that sends too many requests to start kubectl for each.
pub async fn client_config(kubeconfig: &Path) -> Result<Config> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    Ok(Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?)
}
