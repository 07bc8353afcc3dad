//! Runs the adapter of the infrastructure provider in its Pod, which can reach the sites.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::{OptionFuture, join3};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use kube::{
    Api, Client, Error, ResourceExt,
    api::AttachParams,
    core::{Selector, params::ListParams},
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use crate::pods::is_ready;

/// Time limit for a command at one site. The adapter limits its calls per second.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// Label of everything that belongs to the provider.
pub const PROVIDER: &str = "cluster.x-k8s.io/provider=infrastructure-dcs";
/// Namespace of the provider, unless its installation has named another one.
pub const DEFAULT_NAMESPACE: &str = "capdcs-system";

const CONTAINER: &str = "adapter";
const PROGRAM: &str = "/basalt-dcs-adapter";
/// Size of the parts in which the input is sent.
const PART: usize = 64 << 10;

/// Time limit for a command that clones or imports disks.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(4 * 3600);

/// How a command has ended.
pub struct Ended {
    /// Whether its exit code is known to be 0.
    pub has_succeeded: bool,
    /// The reason if it has not succeeded.
    pub problem: String,
}

/// A running adapter.
pub struct Adapter {
    pods: Api<Pod>,
    namespace: String,
    pod: String,
}

impl Adapter {
    /// Finds the adapter's Deployment, and a ready Pod of it.
    pub async fn find(client: &Client) -> Result<Self> {
        let deployments: Api<Deployment> = Api::all(client.clone());
        let found = deployments
            .list(&ListParams::default().labels(PROVIDER))
            .await;
        let found = found.context("cannot list Deployments to find the DCS provider")?;
        let containers = |deployment: &Deployment| {
            Some(
                deployment
                    .spec
                    .as_ref()?
                    .template
                    .spec
                    .as_ref()?
                    .containers
                    .clone(),
            )
        };
        let has_adapter = |deployment: &&Deployment| {
            containers(deployment)
                .is_some_and(|all| all.iter().any(|container| container.name == CONTAINER))
        };
        let deployment = found
            .items
            .iter()
            .find(has_adapter)
            .and_then(|found| Some((found, found.spec.clone()?)));
        let Some((deployment, spec)) = deployment else {
            bail!("no Deployment with the label {PROVIDER} has the container {CONTAINER}");
        };
        let namespace = deployment.namespace().unwrap_or_default();
        let selector =
            Selector::try_from(spec.selector).context("the selector of the provider is invalid")?;
        let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
        let found = pods
            .list(&ListParams::default().labels_from(&selector))
            .await;
        let found = found.with_context(|| format!("cannot list Pods in namespace {namespace}"))?;
        match found.items.iter().find(|pod| is_ready(pod)) {
            Some(pod) => Ok(Self {
                pod: pod.name_any(),
                pods,
                namespace,
            }),
            None => bail!(
                "no Pod of Deployment {namespace}/{} is ready",
                deployment.name_any()
            ),
        }
    }

    /// Returns the namespace of the provider.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Runs a command of the adapter. Returns its output in JSON.
    pub async fn run(&self, command: &str, input: &[u8]) -> Result<String> {
        self.output(&[command, "--output", "json"], input).await
    }

    /// Runs the adapter with these arguments, and returns its output, also if it reports problems.
    pub async fn output(&self, arguments: &[&str], input: &[u8]) -> Result<String> {
        let mut output = Vec::new();
        let ended = timeout(TIMEOUT, self.execute(arguments, input, &mut output)).await;
        let ended =
            ended.with_context(|| format!("no result within {} s", TIMEOUT.as_secs()))??;
        if output.is_empty() {
            bail!("{}", ended.problem.lines().next().unwrap_or_default());
        }
        Ok(String::from_utf8(output)?)
    }

    /// Runs the adapter, and passes its output on as it arrives.
    pub async fn execute(
        &self,
        arguments: &[&str],
        input: &[u8],
        output: &mut (impl AsyncWrite + Unpin),
    ) -> Result<Ended> {
        let parameters = AttachParams::default()
            .container(CONTAINER)
            .stdin(true)
            .max_stdin_buf_size(PART);
        let mut process = match self
            .pods
            .exec(&self.pod, [&[PROGRAM], arguments].concat(), &parameters)
            .await
        {
            Err(Error::Api(status)) if status.code == 403 => {
                bail!(
                    "the rights get and create for pods/exec in namespace {} are missing",
                    self.namespace
                )
            }
            result => result.with_context(|| {
                format!(
                    "cannot execute commands in Pod {}/{}",
                    self.namespace, self.pod
                )
            })?,
        };
        let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) =
            (process.stdin(), process.stdout(), process.stderr())
        else {
            bail!("the streams of the command are not available");
        };
        let status = process.take_status();

        let mut errors = String::new();
        // The input remains open: without version 5 of the protocol, its end would close the
        // connection.
        let (_, read, _) = join3(
            stdin.write_all(input),
            tokio::io::copy(&mut stdout, output),
            stderr.read_to_string(&mut errors),
        )
        .await;
        read.context("cannot read the output")?;
        let status = OptionFuture::from(status)
            .await
            .flatten()
            .unwrap_or_default();
        let problem = Some(errors)
            .filter(|errors| !errors.is_empty())
            .or(status.message);
        Ok(Ended {
            has_succeeded: status.status.as_deref() == Some("Success"),
            problem: problem.unwrap_or_else(|| "the connection to the Pod was closed".to_owned()),
        })
    }
}
