//! Managers of installed providers. There are no pods: they run as processes as their Deployments
//! describe them.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{ConfigMap, Container},
};
use kube::{Api, api::ListParams};

use crate::{
    management::Management,
    process::{Process, Programs},
    providers::Provider,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The manager of an installed provider.
pub struct Installed {
    /// The image in its Deployment.
    pub image: Image,
    /// The directory with the program of that image. At first, it is that of the API server.
    pub programs: Programs,
    /// Its environment variables.
    pub variables: BTreeMap<String, String>,
    provider: Provider,
    /// First of three ports: webhooks, health, diagnostics.
    port: u16,
    kubeconfig: PathBuf,
    arguments: Vec<String>,
    extra: Vec<String>,
    webhook_certificates: PathBuf,
    logs: PathBuf,
}

/// The image of a container.
pub struct Image {
    /// The last element of its path.
    pub name: String,
    /// Its tag.
    pub tag: String,
}

impl Image {
    /// Returns the image of a container.
    pub fn of(container: &Container) -> Self {
        let image = container.image.as_deref().unwrap_or_default();
        let mut parts = image
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .split([':', '@']);
        Self {
            name: parts.next().unwrap_or_default().to_owned(),
            tag: parts.next().unwrap_or_default().to_owned(),
        }
    }

    /// Returns the name of its program if it is an image of Cluster API. The programs of this
    /// project have the names of their images.
    pub fn upstream_program(&self) -> Option<&'static str> {
        match self.name.as_str() {
            "cluster-api-controller" => Some("capi-manager"),
            "kubeadm-bootstrap-controller" => Some("capi-kubeadm-bootstrap-manager"),
            "kubeadm-control-plane-controller" => Some("capi-kubeadm-control-plane-manager"),
            _ => None,
        }
    }
}

/// Reads a container from the Deployment of a provider.
pub async fn container(
    management: &Management,
    provider: Provider,
    name: &str,
) -> Result<Container> {
    let namespace = provider.namespace;
    let deployments = Api::<Deployment>::namespaced(management.client.clone(), namespace);
    let deployment = deployments.list(&ListParams::default()).await?.items.pop();
    let pod = deployment.and_then(|deployment| deployment.spec?.template.spec);
    let mut containers = pod.into_iter().flat_map(|pod| pod.containers);
    containers
        .find(|container| container.name == name)
        .with_context(|| format!("{namespace} has no Deployment with a container {name}"))
}

fn loopback_client() -> Result<reqwest::Client> {
    // Without a list of authorities, the client fails on a computer that has none.
    let builder = reqwest::Client::builder().tls_certs_only([]);
    Ok(builder.no_proxy().timeout(REQUEST_TIMEOUT).build()?)
}

/// Name of a flag.
fn flag(argument: &str) -> &str {
    argument.split('=').next().unwrap_or_default()
}

impl Installed {
    /// Reads the image, arguments and settings of a manager from its Deployment.
    pub async fn read(management: &Management, provider: Provider) -> Result<Self> {
        let namespace = provider.namespace;
        let container = container(management, provider, "manager").await?;
        let settings = Api::<ConfigMap>::namespaced(management.client.clone(), namespace);
        let mut variables = BTreeMap::new();
        let sources = container.env_from.iter().flatten();
        for source in sources.filter_map(|source| source.config_map_ref.as_ref()) {
            let map = settings.get_opt(&source.name).await?;
            variables.extend(map.and_then(|map| map.data).into_iter().flatten());
        }
        Ok(Self {
            image: Image::of(&container),
            programs: management.settings.programs.clone(),
            variables,
            provider,
            port: management.settings.ports.webhook(namespace)?,
            kubeconfig: management
                .service_account_kubeconfig(namespace, provider.service_account)
                .await?,
            arguments: container.args.unwrap_or_default(),
            extra: Vec::new(),
            webhook_certificates: management.pki.webhook_dir(),
            logs: management.settings.logs.clone(),
        })
    }

    /// Port of the metrics.
    pub fn diagnostics_port(&self) -> u16 {
        self.port + 2
    }

    /// Adds arguments for later starts.
    pub fn add_arguments(&mut self, arguments: Vec<String>) {
        self.extra.extend(arguments);
    }

    /// Starts the manager.
    pub fn start(self) -> Result<Manager> {
        let process = self.spawn()?;
        Ok(Manager {
            installed: self,
            process,
        })
    }

    fn spawn(&self) -> Result<Process> {
        let port = self.port;
        let own = [
            format!("--kubeconfig={}", self.kubeconfig.display()),
            format!("--webhook-port={port}"),
            format!("--webhook-cert-dir={}", self.webhook_certificates.display()),
            format!("--health-addr=127.0.0.1:{}", port + 1),
            format!(
                "--diagnostics-address=127.0.0.1:{}",
                self.diagnostics_port()
            ),
            "--insecure-diagnostics=true".to_owned(),
            // After a restart, a manager would wait until its own lease expires.
            "--leader-elect=false".to_owned(),
        ];
        // Each flag may be set once. Added ones have precedence over these, and these over the
        // Deployment's.
        let mut arguments: Vec<&String> = Vec::new();
        for argument in self.extra.iter().rev().chain(&own).chain(&self.arguments) {
            if !arguments.iter().any(|set| flag(set) == flag(argument)) {
                arguments.push(argument);
            }
        }
        let program = self.image.upstream_program().unwrap_or(&self.image.name);
        let mut manager = self.programs.command(program);
        manager
            .args(arguments)
            .envs(&self.variables)
            .env("WEBHOOK_BIND_ADDRESS", "127.0.0.1")
            .env("POD_NAMESPACE", self.provider.namespace);
        Process::start(self.provider.name, &mut manager, &self.logs)
    }

    /// Returns the manager's metrics.
    pub async fn metrics(&self) -> Result<String> {
        let url = format!("http://127.0.0.1:{}/metrics", self.diagnostics_port());
        let client = loopback_client()?;
        let read = async || {
            client
                .get(&url)
                .send()
                .await?
                .error_for_status()?
                .text()
                .await
        };
        read()
            .await
            .with_context(|| format!("metrics of {}", self.provider.name))
    }
}

/// A manager that was started.
pub struct Manager {
    /// How the manager is started.
    pub installed: Installed,
    /// Its latest process, which may have ended.
    pub process: Process,
}

impl Manager {
    /// The provider.
    pub fn provider(&self) -> Provider {
        self.installed.provider
    }

    /// Starts a new process after the last one has ended.
    pub fn start_again(&mut self) -> Result<()> {
        self.process = self.installed.spawn()?;
        Ok(())
    }

    /// Waits until the manager is ready.
    pub async fn wait_ready(&mut self) -> Result<()> {
        let url = format!("http://127.0.0.1:{}/readyz", self.installed.port + 1);
        let client = loopback_client()?;
        let is_ready = async move || {
            let response = client.get(&url).send().await;
            response.is_ok_and(|response| response.status().is_success())
        };
        self.process
            .wait_until("ready", Duration::from_secs(60), is_ready)
            .await
    }
}
