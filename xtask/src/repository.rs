//! Manifests of a release: a clusterctl repository, its configuration, and one file with all
//! providers.
//!
//! ```text
//! basalt-v1.yaml                                        the ClusterClass and the add-ons
//! clusterctl.yaml                                       configuration that names the repository
//! install.yaml                                          all providers, for kubectl apply
//! repository/<label>/<version>/<type>-components.yaml   objects of a provider
//! repository/<label>/<version>/metadata.yaml            its release series
//! repository/<label>/<version>/cluster-template*.yaml   templates for clusterctl generate cluster
//! ```

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{
    command, paths,
    providers::{DEFAULT_REGISTRY, Provider, RELEASED},
    toolchain,
};

/// Name of the file with the ClusterClass, in the directory of releases.
pub const CLASS_FILE: &str = "basalt-v1.yaml";

/// Returns the content of that file.
pub fn class() -> Result<String> {
    let file = paths::workspace()
        .join("infra-dcs/templates")
        .join(CLASS_FILE);
    fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
}

/// A provider of Cluster API, whose release is rendered from its source.
struct UpstreamProvider {
    /// Its directory in the repository of clusterctl.
    label: &'static str,
    /// Directory of its manifests in the source.
    kustomization: &'static str,
    /// File of its manifests in the release.
    components: &'static str,
}

const UPSTREAM: [UpstreamProvider; 3] = [
    UpstreamProvider {
        label: "cluster-api",
        kustomization: "core/config/default",
        components: "core-components.yaml",
    },
    UpstreamProvider {
        label: "bootstrap-kubeadm",
        kustomization: "bootstrap/kubeadm/config/default",
        components: "bootstrap-components.yaml",
    },
    UpstreamProvider {
        label: "control-plane-kubeadm",
        kustomization: "controlplane/kubeadm/config/default",
        components: "control-plane-components.yaml",
    },
];

/// Writes manifests to the directory of releases.
pub struct Repository<'a> {
    /// The directory. Images that it contains are named by their digests.
    pub output: &'a Path,
    /// Registry and path of the images.
    pub registry: &'a str,
    /// The program that renders kustomizations.
    pub kubectl: &'a Path,
}

/// The files of one version of a provider.
pub struct Package {
    /// Where the files belong.
    pub directory: PathBuf,
    files: BTreeMap<OsString, String>,
}

impl Package {
    /// Returns whether the directory has all files with this content.
    pub fn is_written(&self) -> bool {
        self.files.iter().all(|(name, text)| {
            fs::read_to_string(self.directory.join(name)).is_ok_and(|found| found == *text)
        })
    }

    /// Replaces the directory. An interrupted run leaves no incomplete version behind.
    pub fn write(&self) -> Result<()> {
        let partial = self.directory.with_file_name("partial");
        for directory in [&partial, &self.directory] {
            paths::remove_directory(directory)?;
        }
        fs::create_dir_all(&partial)
            .with_context(|| format!("cannot create {}", partial.display()))?;
        for (name, text) in &self.files {
            fs::write(partial.join(name), text)?;
        }
        Ok(fs::rename(partial, &self.directory)?)
    }
}

impl Repository<'_> {
    /// Renders the package of a provider from a checkout.
    pub fn package(&self, checkout: &Path, provider: &Provider, version: &str) -> Result<Package> {
        let source = checkout.join(provider.directory);
        let components = self.name_images(&provider.render(checkout, self.kubectl)?)?;
        let metadata = fs::read_to_string(source.join("metadata.yaml"))?;
        let mut files = BTreeMap::from([
            (provider.components.into(), components),
            ("metadata.yaml".into(), metadata),
        ]);
        for template in fs::read_dir(source.join("templates")).into_iter().flatten() {
            let template = template?;
            if template.file_type()?.is_file() {
                files.insert(template.file_name(), fs::read_to_string(template.path())?);
            }
        }
        Ok(Package {
            directory: self.directory(provider.label, version),
            files,
        })
    }

    /// Writes the packages of all providers of the workspace, and the configuration.
    pub fn write_workspace(&self) -> Result<()> {
        for provider in RELEASED {
            self.package(&paths::workspace(), provider, &provider.version()?)?
                .write()?;
        }
        write_configuration(self.output)
    }

    /// Writes the packages of the pinned Cluster API, for environments without internet access.
    pub fn write_upstream(&self) -> Result<()> {
        let source = toolchain::source_of("cluster-api")?;
        let version = toolchain::version_of("cluster-api")?;
        let metadata = fs::read_to_string(source.join("metadata.yaml"))?;
        for provider in UPSTREAM {
            // As in upstream's releases.
            let components = self
                .kustomize(&source.join(provider.kustomization))?
                .replace("imagePullPolicy: Always", "imagePullPolicy: IfNotPresent");
            let package = Package {
                directory: self.directory(provider.label, &version),
                files: BTreeMap::from([
                    (provider.components.into(), components),
                    ("metadata.yaml".into(), metadata.clone()),
                ]),
            };
            package.write()?;
        }
        Ok(())
    }

    /// Writes `install.yaml`.
    pub fn write_installation(&self) -> Result<()> {
        let all = self.kustomize(&paths::workspace().join("deploy/cert-manager"))?;
        Ok(fs::write(
            self.output.join("install.yaml"),
            self.name_images(&all)?,
        )?)
    }

    /// Returns the directory of a package.
    pub fn directory(&self, label: &str, version: &str) -> PathBuf {
        self.output.join("repository").join(label).join(version)
    }

    fn kustomize(&self, directory: &Path) -> Result<String> {
        command::output(Command::new(self.kubectl).arg("kustomize").arg(directory))
    }

    /// Sets the registry and the digest of each image. The tag remains, to show the version.
    fn name_images(&self, yaml: &str) -> Result<String> {
        let mut named = String::new();
        for line in yaml.lines() {
            match line.split_once(&format!(": {DEFAULT_REGISTRY}/")) {
                Some((key, image)) => {
                    named.push_str(&format!("{key}: {}/{image}", self.registry));
                    let layout = self.output.join("images").join(image.replace(':', "-"));
                    if layout.is_dir() {
                        let digest = oci_image::digest_of_layout(&layout).with_context(|| {
                            format!("{} is incomplete; delete it", layout.display())
                        })?;
                        named.push_str(&format!("@{digest}"));
                    }
                }
                None => named.push_str(line),
            }
            named.push('\n');
        }
        Ok(named)
    }
}

/// Writes `clusterctl.yaml` with the providers of this project that the repository has, and the
/// class.
pub fn write_configuration(output: &Path) -> Result<()> {
    let mut configuration = String::from(
        "# Configuration of clusterctl, for --config or ~/.config/cluster-api/clusterctl.yaml.\n\
         CLUSTER_TOPOLOGY: \"true\"\n\
         providers:\n",
    );
    for provider in RELEASED {
        let directory = output.join("repository").join(provider.label);
        if directory.is_dir() {
            configuration.push_str(&format!(
                "- name: {}\n  type: {}\n  url: {}/latest/{}\n",
                provider.name,
                provider.kind,
                directory.display(),
                provider.components
            ));
        }
    }
    fs::write(output.join(CLASS_FILE), class()?)?;
    Ok(fs::write(output.join("clusterctl.yaml"), configuration)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_digests_of_images_that_were_built() {
        let output = tempfile::tempdir().unwrap();
        let layout = output.path().join("images/built-v1");
        oci_image::write_layout(&layout, "v1", Vec::new()).unwrap();
        let digest = oci_image::digest_of_layout(&layout).unwrap();
        assert!(
            layout
                .join("blobs")
                .join(digest.replace(':', "/"))
                .is_file()
        );
        let repository = Repository {
            output: output.path(),
            registry: "a.example:1/b",
            kubectl: Path::new("unused"),
        };
        let yaml = "image: registry.invalid/built:v1\nB: registry.invalid/built:v2\nc: d\n";
        assert_eq!(
            repository.name_images(yaml).unwrap(),
            format!("image: a.example:1/b/built:v1@{digest}\nB: a.example:1/b/built:v2\nc: d\n")
        );
        fs::remove_file(layout.join("index.json")).unwrap();
        assert!(repository.name_images(yaml).is_err());
    }
}
