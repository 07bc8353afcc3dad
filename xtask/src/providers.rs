//! The providers of this repository as clusterctl installs them.

use std::{path::Path, process::Command};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::command;

/// Registry in the manifests of this repository. The top-level domain `invalid` cannot be
/// registered.
pub const DEFAULT_REGISTRY: &str = "registry.invalid";

/// The plugin for kubectl, which is released as a binary.
pub const PLUGIN: &str = "kubectl-basalt";

/// The installer, which is released as a binary too, and runs only in a bundle.
pub const INSTALLER: &str = "basalt-install";

/// The program and image that mounts the volumes of pods.
pub const NODE_PLUGIN: &str = "basalt-dcs-node";

/// A provider and its place in a clusterctl repository.
#[derive(Debug, PartialEq, Eq)]
pub struct Provider {
    /// Directory in this repository.
    pub directory: &'static str,
    /// Type in clusterctl's configuration.
    pub kind: &'static str,
    /// Name in clusterctl's configuration.
    pub name: &'static str,
    /// Label of its objects, and its directory in a local clusterctl repository.
    pub label: &'static str,
    /// File with its objects in a clusterctl repository.
    pub components: &'static str,
    /// Its crate, which determines its version.
    pub package: &'static str,
    /// Binaries, each of which is an image with this name, and their paths in the images.
    pub images: &'static [(&'static str, &'static str)],
    /// The same for the plugin that mounts volumes on the nodes of workload clusters.
    pub node_plugin: Option<(&'static str, &'static str)>,
    /// Image of its internal load balancer, which runs on the nodes of workload clusters.
    pub load_balancer_image: Option<&'static str>,
}

/// Returns the names of the binaries of these providers, and that of the plugin.
pub fn programs<'a>(providers: impl IntoIterator<Item = &'a Provider>) -> Vec<&'static str> {
    let images = providers.into_iter().flat_map(|provider| provider.images);
    images.map(|(name, _)| *name).chain([PLUGIN]).collect()
}

/// All providers.
pub const PROVIDERS: [Provider; 3] = [
    Provider {
        directory: "bootstrap-kubeadm",
        kind: "BootstrapProvider",
        name: "kubeadm",
        label: "bootstrap-kubeadm",
        components: "bootstrap-components.yaml",
        package: "bootstrap-kubeadm",
        images: &[("basalt-bootstrap-kubeadm", "manager")],
        node_plugin: None,
        load_balancer_image: None,
    },
    Provider {
        directory: "controlplane-kubeadm",
        kind: "ControlPlaneProvider",
        name: "kubeadm",
        label: "control-plane-kubeadm",
        components: "control-plane-components.yaml",
        package: "controlplane-kubeadm",
        images: &[("basalt-controlplane-kubeadm", "manager")],
        node_plugin: None,
        load_balancer_image: None,
    },
    Provider {
        directory: "infra-dcs",
        kind: "InfrastructureProvider",
        name: "dcs",
        label: "infrastructure-dcs",
        components: "infrastructure-components.yaml",
        package: "dcs-controller",
        images: &[
            ("basalt-dcs-controller", "manager"),
            ("basalt-dcs-adapter", "basalt-dcs-adapter"),
        ],
        node_plugin: Some((NODE_PLUGIN, NODE_PLUGIN)),
        load_balancer_image: Some("basalt-keepalived"),
    },
];

/// The add-on for backups, without which the providers work too.
pub const BACKUP: Provider = Provider {
    directory: "backup",
    kind: "AddonProvider",
    name: "backup",
    label: "addon-backup",
    components: "addon-components.yaml",
    package: "backup",
    images: &[("basalt-backup", "manager")],
    node_plugin: None,
    load_balancer_image: None,
};

/// Everything that a release has a package of.
pub const RELEASED: [&Provider; 4] = [&PROVIDERS[0], &PROVIDERS[1], &PROVIDERS[2], &BACKUP];

impl Provider {
    /// Returns the version of the provider, that of its crate, with a leading `v`.
    pub fn version(&self) -> Result<String> {
        let packages = packages()?;
        let package = packages
            .iter()
            .find(|package| package["name"] == self.package);
        let version = package.and_then(|package| package["version"].as_str());
        version
            .map(|version| format!("v{version}"))
            .with_context(|| format!("there is no crate {}", self.package))
    }

    /// Returns all its binaries, and their paths in their images.
    pub fn binaries(&self) -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
        self.images.iter().copied().chain(self.node_plugin)
    }

    /// Returns the names of all its images.
    pub fn image_names(&self) -> impl Iterator<Item = &'static str> {
        let programs = self.binaries().map(|(name, _)| name);
        programs.chain(self.load_balancer_image)
    }

    /// Returns how a command of clusterctl names the provider, such as `--bootstrap kubeadm`.
    pub fn argument(&self) -> String {
        let kind = self.label.trim_end_matches(self.name).trim_end_matches('-');
        format!("--{kind} {}", self.name)
    }

    /// Renders the objects that clusterctl installs from a checkout, with clusterctl's variables.
    pub fn render(&self, checkout: &Path, kubectl: &Path) -> Result<String> {
        let kustomization = checkout.join(self.directory).join("config/clusterctl");
        let rendered = command::output(Command::new(kubectl).arg("kustomize").arg(&kustomization))?;
        Ok(quote_variables(&rendered))
    }
}

/// Returns the crates of this repository as `cargo metadata` describes them.
pub fn packages() -> Result<Vec<Value>> {
    let metadata =
        command::output(command::cargo().args(["metadata", "--no-deps", "--format-version=1"]))?;
    let mut metadata: Value = serde_json::from_str(&metadata)?;
    Ok(serde_json::from_value(metadata["packages"].take())?)
}

/// Quotes variables. Kustomize removes the quotes, and clusterctl's `false` would be a boolean
/// where a `ConfigMap` requires text.
fn quote_variables(yaml: &str) -> String {
    let quoted = yaml.lines().map(|line| match line.split_once(": ${") {
        Some((key, variable)) => format!("{key}: \"${{{variable}\"\n"),
        None => format!("{line}\n"),
    });
    quoted.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::paths;

    #[test]
    fn quotes_variables_only() {
        assert_eq!(
            quote_variables("data:\n  A: ${B:=false}\n  C: x\n"),
            "data:\n  A: \"${B:=false}\"\n  C: x\n"
        );
    }

    /// clusterctl replaces Cluster API's own kubeadm providers, and installs them again, only if
    /// their release series are listed here and the minor versions are close. `docs/release.md`
    /// explains the version numbers.
    #[test]
    fn kubeadm_providers_continue_release_series_of_cluster_api() {
        let module = crate::toolchain::source_of("cluster-api").unwrap();
        let upstream = fs::read_to_string(module.join("metadata.yaml"))
            .unwrap()
            .replace("\n  ", "\n");
        let (_, upstream) = upstream.split_once("releaseSeries:\n").unwrap();
        for provider in PROVIDERS
            .iter()
            .filter(|provider| provider.name == "kubeadm")
        {
            let metadata = paths::workspace()
                .join(provider.directory)
                .join("metadata.yaml");
            let metadata = fs::read_to_string(metadata).unwrap();
            assert!(
                metadata.ends_with(upstream),
                "{} does not end with\n{upstream}",
                provider.directory
            );
            let minor = provider
                .version()
                .unwrap()
                .strip_prefix("v100.")
                .unwrap()
                .to_owned();
            let (minor, _) = minor.split_once('.').unwrap();
            assert!(
                upstream.starts_with(&format!("- major: 1\n  minor: {minor}\n")),
                "{minor} is not the newest series"
            );
        }
    }
}
