//! The container images of a bundle. The plugin finds and saves them.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use xtask::{
    command,
    progress::Stage,
    providers::{DEFAULT_REGISTRY, PLUGIN},
    repository::CLASS_FILE,
};

/// A cluster of 1.36 needs this etcd before its upgrade to 1.37, but no kubeadm names it.
const ETCD_BEFORE_1_37: &str = "registry.k8s.io/etcd:3.6.16-0";

/// What the images are for, besides the manifests in the bundle.
pub struct Request<'a> {
    pub release: &'a Path,
    pub kubernetes: &'a str,
    pub kubeadm: &'a Path,
    pub further: &'a [String],
}

/// A saved image.
pub struct Image {
    /// Its path and tag in a registry.
    pub name: String,
    pub directory: PathBuf,
}

/// Writes the directory `images` of a bundle that has the plugin and the manifests.
pub fn save(request: &Request<'_>, root: &Path, work: &Path, stage: &Stage) -> Result<Vec<Image>> {
    let mut further: Vec<_> = request.further.iter().map(String::as_str).collect();
    if request.kubernetes.starts_with("v1.37.") {
        further.push(ETCD_BEFORE_1_37);
    }
    let containers: Vec<_> = further
        .iter()
        .map(|image| json!({"image": image}))
        .collect();
    let wanted = json!({"items": [
        {"kind": "KubeadmControlPlane", "spec": {"version": request.kubernetes}},
        {"kind": "Pod", "spec": {"containers": containers}},
    ]});
    fs::write(work.join("wanted.json"), wanted.to_string())?;
    // With this link, the bundle looks like a release.
    let directory = root.join("images");
    symlink(request.release.join("images"), &directory)?;
    let archive = work.join("images.tar");
    let mut plugin = Command::new(root.join("bin").join(PLUGIN));
    plugin.current_dir(root).args([
        "images",
        "save",
        "--release=.",
        "--registry",
        DEFAULT_REGISTRY,
    ]);
    plugin
        .arg("--kubeadm")
        .arg(request.kubeadm)
        .arg("--archive")
        .arg(&archive);
    command::run(plugin.arg(CLASS_FILE).arg(work.join("wanted.json")), stage)?;
    fs::remove_file(&directory)?;
    tar::Archive::new(fs::File::open(&archive)?).unpack(&directory)?;
    fs::remove_file(archive)?;

    let index = read(&directory.join("images.json"))?;
    let listed = index["images"].as_array().into_iter().flatten().enumerate();
    let images: Vec<_> = listed
        .map(|(number, image)| Image {
            name: image["target"]
                .as_str()
                .unwrap_or_default()
                .replace(&format!("{DEFAULT_REGISTRY}/"), ""),
            directory: directory.join(number.to_string()),
        })
        .collect();
    Ok(images)
}

impl Image {
    /// Returns the last element of the path.
    pub fn short_name(&self) -> &str {
        let path = self.name.split([':', '@']).next().unwrap_or_default();
        path.rsplit('/').next().unwrap_or_default()
    }

    /// Copies a program for x86-64 out of the last layer that has it.
    pub fn extract(&self, path: &str, target: &Path) -> Result<()> {
        for layer in self.layers()? {
            let mut tar = Command::new("tar");
            tar.args(["--extract", "--to-stdout", "--file"])
                .arg(layer)
                .arg(path);
            if tar
                .stdout(fs::File::create(target)?)
                .output()?
                .status
                .success()
            {
                return Ok(fs::set_permissions(target, Permissions::from_mode(0o755))?);
            }
        }
        bail!("{} has no program /{path}", self.name)
    }

    /// Copies a directory of the last layer to the same path below `root`.
    pub fn extract_directory(&self, path: &str, root: &Path) -> Result<()> {
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--no-same-owner", "--file"])
            .args(self.layers()?.first())
            .arg(path);
        command::output(tar.current_dir(root))
            .with_context(|| format!("{} has no directory /{path}", self.name))?;
        Ok(())
    }

    /// Returns the files with the layers for x86-64, the last one first.
    fn layers(&self) -> Result<Vec<PathBuf>> {
        let file = |descriptor: &Value| {
            self.directory.join(
                descriptor["digest"]
                    .as_str()
                    .unwrap_or_default()
                    .trim_start_matches("sha256:"),
            )
        };
        let mut manifest = read(&self.directory.join("manifest.json"))?;
        if let Some(platforms) = manifest["manifests"].as_array() {
            let native = platforms
                .iter()
                .find(|found| found["platform"]["architecture"] == "amd64");
            manifest = read(
                &file(native.with_context(|| format!("{} lacks amd64", self.name))?)
                    .with_extension("manifest.json"),
            )?;
        }
        let layers = manifest["layers"].as_array().into_iter().flatten();
        Ok(layers.rev().map(file).collect())
    }
}

fn read(file: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}
