//! Puts the files of a bundle in their places, and lists them.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use formats::bundle::{self, ProviderKind};
use serde_json::{Value, json};
use xtask::{
    command, paths,
    providers::{BACKUP, DEFAULT_REGISTRY, INSTALLER, PLUGIN, PROVIDERS, Provider, RELEASED},
    repository::CLASS_FILE,
    toolchain::{etcd, version_of},
};

use super::{images::Image, parts::NodeImage, upstream::Upstream};
use crate::{
    shipped::{Origin, Program, cyclonedx, downloads::Downloads, sha256},
    version::COMPONENTS,
};

const CLUSTER_API: &str = "kubernetes-sigs/cluster-api";
const CORE_COMPONENTS: &str = "core-components.yaml";
const README: &str = "\
# Basalt

To install a site, follow [docs/first-cluster.md](docs/first-cluster.md) from step 2. To upgrade one, follow
[Use a later bundle](docs/installer.md#use-a-later-bundle). [docs/SUMMARY.md](docs/SUMMARY.md) lists all pages of the manual.
";

/// A bundle that is being put together.
pub struct Contents {
    pub root: PathBuf,
    /// For the installer.
    providers: Vec<bundle::Provider>,
    /// For the bill of materials.
    components: Vec<Value>,
}

impl Contents {
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            providers: Vec::new(),
            components: Vec::new(),
        }
    }

    /// Adds the programs and the manifests of other projects.
    pub fn add_upstream(
        &mut self,
        upstream: &Upstream<'_>,
        kubernetes: &str,
        work: &Path,
    ) -> Result<()> {
        for name in ["kubectl", "kube-apiserver", "kube-controller-manager"] {
            self.add_download(name, kubernetes, upstream.kubernetes(kubernetes, name)?)?;
        }

        let etcd = version_of("etcd")?;
        let name = format!("etcd-{etcd}-linux-amd64");
        let archive = format!("{name}.tar.gz");
        let directory = upstream
            .github("etcd-io/etcd", &etcd, &archive, Some("SHA256SUMS"))?
            .with_file_name("");
        let program =
            Downloads::open(&directory)?.unpack(&archive, &format!("{name}/etcd"), work)?;
        self.add_download("etcd", &etcd, program)?;

        let core = version_of("cluster-api")?;
        let download = |name| upstream.github(CLUSTER_API, &core, name, None);
        self.add_download("clusterctl", &core, download("clusterctl-linux-amd64")?)?;
        for name in [CORE_COMPONENTS, "metadata.yaml"] {
            self.copy(
                &download(name)?,
                &format!("repository/cluster-api/{core}/{name}"),
            )?;
        }
        self.providers.push(bundle::Provider {
            name: "cluster-api".to_owned(),
            kind: ProviderKind::Core,
            label: "cluster-api".to_owned(),
            version: core,
            components: CORE_COMPONENTS.to_owned(),
        });

        let version = version_of("cert-manager")?;
        let manifest = upstream.github(
            "cert-manager/cert-manager",
            &version,
            "cert-manager.yaml",
            None,
        )?;
        self.copy(
            &manifest,
            &format!("cert-manager/{version}/cert-manager.yaml"),
        )
        .map(drop)
    }

    /// Adds the programs and the manifests of this project, and its manual.
    pub fn add_release(&mut self, release: &Path) -> Result<()> {
        for (directory, name) in [
            (".", INSTALLER),
            ("bin", PLUGIN),
            ("bin", BACKUP.images[0].0),
        ] {
            let program = self.copy_program(
                &release.join(format!("{name}-linux-amd64")),
                &format!("{directory}/{name}"),
            )?;
            self.components.push(cyclonedx::file(
                name,
                "Built from the crates in materials/Cargo.lock",
                &program,
            )?);
        }
        for provider in RELEASED {
            self.add_provider(release, provider)?;
        }
        self.copy(&release.join(CLASS_FILE), CLASS_FILE)?;
        self.copy(
            &paths::workspace().join("Cargo.lock"),
            "materials/Cargo.lock",
        )?;
        let mut copy = Command::new("cp");
        copy.current_dir(paths::workspace()).args([
            "--recursive",
            "--parents",
            "LICENSE",
            "deploy/autoscaler",
            "deploy/gitops",
            "deploy/monitoring",
            "deploy/teams",
            "docs",
            "examples",
        ]);
        copy.args(COMPONENTS.map(|component| format!("{}/CHANGELOG.md", component.name)));
        command::output(copy.arg(&self.root))?;
        Ok(fs::write(self.root.join("README.md"), README)?)
    }

    fn add_provider(&mut self, release: &Path, provider: &Provider) -> Result<()> {
        let version = provider.version()?;
        let package = format!("repository/{}/{version}", provider.label);
        for file in fs::read_dir(release.join(&package))
            .with_context(|| format!("the release lacks {package}"))?
        {
            let file = file?;
            self.copy(
                &file.path(),
                &format!("{package}/{}", file.file_name().display()),
            )?;
        }
        let components = self.root.join(package).join(provider.components);
        fs::write(
            &components,
            without_registry(&fs::read_to_string(&components)?, provider),
        )?;
        for image in provider.image_names() {
            let name = format!("{image}-{version}.cdx.json");
            self.copy(
                &release.join("images").join(&name),
                &format!("materials/{name}"),
            )?;
        }
        self.providers.push(bundle::Provider {
            name: provider.name.to_owned(),
            kind: serde_json::from_value(json!(provider.kind))?,
            label: provider.label.to_owned(),
            version,
            components: provider.components.to_owned(),
        });
        Ok(())
    }

    pub fn add_node_image(&mut self, image: &NodeImage) -> Result<()> {
        let NodeImage {
            directory, name, ..
        } = image;
        let files = Downloads::open(directory)?;
        for (folder, ending) in [
            ("node-image", ".ovf"),
            ("node-image", "-vda.vhd"),
            ("materials", ".cdx.json"),
        ] {
            let file = format!("{name}{ending}");
            self.copy(&files.verified(&file)?, &format!("{folder}/{file}"))?;
        }
        // Only a site that refuses the package needs it, so an image without it is accepted.
        let raw_disk = format!("{name}.qcow2");
        if directory.join(&raw_disk).exists() {
            self.copy(
                &files.verified(&raw_disk)?,
                &format!("node-image/{raw_disk}"),
            )?;
        }
        self.copy(
            &directory.join(format!("{name}.mf")),
            &format!("node-image/{name}.mf"),
        )?;
        self.components
            .push(json!({"type": "operating-system", "name": name}));
        Ok(())
    }

    /// Lists the images. The temporary cluster runs the very programs that they contain.
    pub fn add_images(&mut self, images: &[Image]) -> Result<()> {
        let own = PROVIDERS
            .iter()
            .flat_map(|provider| provider.images)
            .map(|&(name, path)| (name, path, name));
        for (name, path, program) in
            own.chain([("cluster-api-controller", "manager", "capi-manager")])
        {
            let image = images.iter().find(|image| image.short_name() == name);
            image
                .with_context(|| format!("no manifest names {name}"))?
                .extract(path, &self.root.join("bin").join(program))?;
        }
        self.add_etcd_releases(images)?;
        for image in images {
            let hashes = cyclonedx::hashes(&sha256(&image.directory.join("manifest.json"))?);
            self.components
                .push(json!({"type": "container", "name": image.name, "hashes": hashes}));
        }
        Ok(())
    }

    /// A rescue runs the add-on for backups, with the programs of its image.
    fn add_etcd_releases(&self, images: &[Image]) -> Result<()> {
        let image = images
            .iter()
            .find(|image| image.short_name() == BACKUP.images[0].0);
        let image = image.context("no manifest names the add-on for backups")?;
        image.extract_directory("etcd", &self.root)?;
        for release in etcd::ALL {
            for (name, _) in etcd::PROGRAMS {
                let path = format!("etcd/{}/{name}", etcd::minor(release)?);
                ensure!(
                    self.root.join(&path).is_file(),
                    "{} lacks /{path}; build the release again",
                    image.name
                );
            }
        }
        Ok(())
    }

    /// Writes the index for the installer, and the bill of materials.
    pub fn describe(&self, node_image: &NodeImage) -> Result<()> {
        let index = json!(bundle::Index {
            node_image: node_image.name.clone(),
            cert_manager: version_of("cert-manager")?,
            providers: self.providers.clone(),
        });
        fs::write(self.root.join(bundle::INDEX), format!("{index:#}\n"))?;
        let subject = json!({"type": "application", "name": "basalt-bundle"});
        cyclonedx::write(
            &self.root.join("materials/bundle.cdx.json"),
            &cyclonedx::document(&subject, &self.components),
        )
    }

    fn add_download(&mut self, name: &str, version: &str, download: PathBuf) -> Result<()> {
        let file = self.copy_program(&download, &format!("bin/{name}"))?;
        let program = Program {
            name: name.to_owned(),
            version: version.to_owned(),
            origin: Origin::Verified,
            file,
        };
        self.components.push(cyclonedx::program(&program)?);
        Ok(())
    }

    fn copy_program(&self, source: &Path, name: &str) -> Result<PathBuf> {
        let program = self.copy(source, name)?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        Ok(program)
    }

    fn copy(&self, source: &Path, name: &str) -> Result<PathBuf> {
        let target = self.root.join(name);
        fs::create_dir_all(target.parent().unwrap_or(&self.root))?;
        fs::copy(source, &target).with_context(|| format!("cannot copy {}", source.display()))?;
        Ok(target)
    }
}

/// Replaces the registry for which a release was built. The installer sets that of the site.
fn without_registry(manifest: &str, provider: &Provider) -> String {
    let marker = format!("/{}:", provider.images[0].0);
    let (before, _) = manifest.split_once(&marker).unwrap_or_default();
    let registry = before.rsplit(' ').next().unwrap_or_default();
    provider
        .image_names()
        .fold(manifest.to_owned(), |text, image| {
            text.replace(
                &format!(" {registry}/{image}:"),
                &format!(" {DEFAULT_REGISTRY}/{image}:"),
            )
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_a_release_for_any_registry() {
        let manifest =
            "A: REG/basalt-keepalived:v1\nimage: REG/basalt-dcs-controller:v1@sha256:0\n";
        assert_eq!(
            without_registry(
                &manifest.replace("REG", "example.com:5000/a/b"),
                &PROVIDERS[2]
            ),
            manifest.replace("REG", DEFAULT_REGISTRY)
        );
    }
}
