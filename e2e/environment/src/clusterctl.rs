//! clusterctl with a repository of the releases of this project and of upstream.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::Result;
use tokio::process::Command;
use xtask::{
    fleet::Managers,
    paths,
    providers::{DEFAULT_REGISTRY, PROVIDERS},
    releases::Release,
    repository::{self, Repository},
    toolchain,
};

use crate::{inputs::Inputs, management::Management, process};

/// Returns a clusterctl command without the configuration of this machine's user.
pub fn command(toolchain: &Path, home: &Path) -> Command {
    local_cluster::clusterctl::command(&process::Programs::new(toolchain), home)
}

/// clusterctl and its repository.
pub struct Clusterctl {
    toolchain: PathBuf,
    dir: PathBuf,
}

impl Clusterctl {
    /// Writes a new repository with the providers of the workspace, or only those of a release.
    pub fn create(inputs: &Inputs, dir: PathBuf, release: Option<&Release>) -> Result<Self> {
        paths::remove_directory(&dir)?;
        fs::create_dir_all(&dir)?;
        if let Some(given) = &inputs.repository {
            symlink(given, dir.join("repository"))?;
        } else {
            let repository = Repository {
                output: &dir,
                registry: DEFAULT_REGISTRY,
                kubectl: &inputs.toolchain.join("kubectl"),
            };
            repository.write_upstream()?;
            match release {
                Some(release) => {
                    for (provider, version) in release.providers() {
                        repository
                            .package(&release.source(), provider, &version)?
                            .write()?;
                    }
                }
                None => repository.write_workspace()?,
            }
        }
        repository::write_configuration(&dir)?;
        let clusterctl = Self {
            toolchain: inputs.toolchain.clone(),
            dir,
        };
        clusterctl.add_core()?;
        Ok(clusterctl)
    }

    /// Adds core Cluster API to a new configuration. Otherwise clusterctl would ask GitHub.
    pub fn add_core(&self) -> Result<()> {
        let configuration = self.dir.join("clusterctl.yaml");
        let core = self
            .dir
            .join("repository/cluster-api/latest/core-components.yaml");
        let core = format!(
            "- name: cluster-api\n  type: CoreProvider\n  url: {}\n",
            core.display()
        );
        Ok(fs::write(
            &configuration,
            fs::read_to_string(&configuration)? + &core,
        )?)
    }

    /// Installs all providers, as the manual does. Those of this project have the highest versions
    /// in the repository.
    pub async fn init(&self, management: &Management, kubeadm: Managers) -> Result<()> {
        let core = format!(
            "--core=cluster-api:{}",
            toolchain::version_of("cluster-api")?
        );
        let mut clusterctl = self.command(management, &["init", &core, "--infrastructure=dcs"]);
        match kubeadm {
            Managers::Basalt => clusterctl.args(["--bootstrap=kubeadm", "--control-plane=kubeadm"]),
            Managers::Upstream => clusterctl.args(kubeadm_providers(kubeadm)?),
        };
        process::output(&mut clusterctl, None).await.map(drop)
    }

    /// Replaces the kubeadm providers.
    pub async fn upgrade(&self, management: &Management, kubeadm: Managers) -> Result<()> {
        let mut clusterctl = self.command(management, &["upgrade", "apply"]);
        process::output(clusterctl.args(kubeadm_providers(kubeadm)?), None)
            .await
            .map(drop)
    }

    /// Returns a command for a management cluster.
    pub fn command(&self, management: &Management, arguments: &[&str]) -> Command {
        let mut clusterctl = command(&self.toolchain, &self.dir);
        clusterctl
            .args(arguments)
            .arg("--config")
            .arg(self.dir.join("clusterctl.yaml"));
        clusterctl.arg("--kubeconfig").arg(&management.kubeconfig);
        // The published manifests need this feature, which upstream's kubeadm providers disable by
        // default.
        clusterctl.env("EXP_KUBEADM_BOOTSTRAP_FORMAT_IGNITION", "true");

        clusterctl
    }
}

/// Returns the arguments that name both kubeadm providers with their versions.
fn kubeadm_providers(kubeadm: Managers) -> Result<Vec<String>> {
    let mut arguments = Vec::new();
    for provider in PROVIDERS
        .iter()
        .filter(|provider| provider.name == "kubeadm")
    {
        let version = match kubeadm {
            Managers::Basalt => provider.version()?,
            Managers::Upstream => toolchain::version_of("cluster-api")?,
        };
        arguments.push(format!(
            "{}:{version}",
            provider.argument().replace(' ', "=")
        ));
    }
    Ok(arguments)
}
