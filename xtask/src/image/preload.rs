//! Container images that a node imports when containerd starts, so that it needs no registry to join.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;
use xtask::{command, paths, progress::Progress};

use super::{output::sha256, write};

/// Directory of the archives in the image.
pub const DIRECTORY: &str = "usr/share/node/images";

/// Names and sources of the container images.
#[derive(Args, Clone)]
#[group(id = "preload")]
pub struct Options {
    /// The `imageRepository` of the clusters. Nodes use preloaded images only if their names are the same
    #[arg(long, value_name = "REPOSITORY", default_value = "registry.k8s.io")]
    pub image_repository: String,
    /// Mirror to pull kubeadm's images from, such as mirror.example.com/k8s; with http:// in front if it has no TLS.
    /// Log in with `skopeo login` [default: the image repository]
    #[arg(long, value_name = "REPOSITORY")]
    pub pull_from: Option<String>,
    /// Archive of `docker save` or `ctr images export` to preload. Those of kubeadm's images that it has are not pulled.
    /// Can be repeated
    #[arg(long = "image-archive", value_name = "FILE")]
    pub archives: Vec<PathBuf>,
}

/// Puts the archives, and the settings of containerd, into the tree of an image.
pub fn install(kubeadm: &Path, version: &str, options: &Options, tree: &Path, progress: &Progress) -> Result<()> {
    let stage = progress.stage("container images");
    let repository = options.image_repository.trim_end_matches('/');
    let mut list = Command::new(kubeadm);
    list.args(["config", "images", "list", "--kubernetes-version", version, "--image-repository", repository]);
    let needed = command::output(&mut list).context("kubeadm cannot list its images; check --image-repository")?;
    let pause = needed.lines().find(|name| name.contains("/pause:")).context("kubeadm lists no image pause")?;
    let settings = fs::read_to_string(paths::workspace().join("infra-dcs/image/common/containerd.toml"))?;
    write(tree, "etc/containerd/config.toml", settings.replace("@PAUSE@", pause))?;
    write(tree, &format!("{DIRECTORY}/pause"), pause)?;

    let directory = tree.join(DIRECTORY);
    let (mut archives, mut names) = (Vec::new(), Vec::new());
    for (index, archive) in options.archives.iter().enumerate() {
        names.extend(names_in(archive)?);
        archives.push(directory.join(format!("{index}.tar")));
        fs::copy(archive, &archives[index])?;
    }
    let missing: Vec<_> = needed.lines().filter(|name| !names.iter().any(|found| found == name)).collect();
    if !missing.is_empty() {
        let layout = directory.join("layout");
        for name in &missing {
            stage.detail(*name);
            pull(name, repository, options.pull_from.as_deref(), &layout)?;
        }
        let archive = directory.join("kubeadm.tar");
        let mut tar = Command::new("tar");
        tar.args(["--create", "--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "--file"]);
        command::output(tar.arg(&archive).arg("--directory").arg(&layout).args(["oci-layout", "index.json", "blobs"]))?;
        fs::remove_dir_all(layout)?;
        archives.push(archive);
    }
    names.extend(missing.iter().map(|name| (*name).to_owned()));
    write(&directory, "names", names.iter().map(|name| format!("{name}\n")).collect::<String>())?;
    let digests = archives.iter().map(|archive| sha256(archive)).collect::<Result<Vec<_>>>()?;
    write(&directory, "checksums", digests.join("\n"))?;
    stage.done(format!("{} pulled, {} from archives", missing.len(), names.len() - missing.len()));
    Ok(())
}

/// Adds an image to an OCI layout.
fn pull(name: &str, repository: &str, mirror: Option<&str>, layout: &Path) -> Result<()> {
    let (source, has_tls) = source(name, repository, mirror);
    let mut skopeo = Command::new("skopeo");
    skopeo.args(["--command-timeout=20m", "--override-os=linux", "--override-arch=amd64", "copy", "--quiet"]);
    skopeo.args(["--remove-signatures", "--dest-oci-accept-uncompressed-layers"]);
    skopeo.args((!has_tls).then_some("--src-tls-verify=false"));
    skopeo.arg(format!("docker://{source}")).arg(format!("oci:{}:{name}", layout.display()));
    command::output(&mut skopeo).map(drop).with_context(|| {
        format!("cannot pull {source}; name a mirror with --pull-from, or an archive with {name} with --image-archive")
    })
}

/// Returns the name of an image at the registry that it is pulled from, and whether that uses TLS.
fn source(name: &str, repository: &str, mirror: Option<&str>) -> (String, bool) {
    let Some(mirror) = mirror else { return (name.to_owned(), true) };
    let prefix = mirror.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/');
    (name.replacen(repository, prefix, 1), !mirror.starts_with("http://"))
}

/// Returns the names of the images in an archive.
fn names_in(archive: &Path) -> Result<Vec<String>> {
    let shown = archive.display();
    let cure = "write it with `docker save NAME…` or `ctr images export`, without compression";
    let file = fs::File::open(archive).with_context(|| format!("--image-archive: cannot read {shown}"))?;
    let mut names = Vec::new();
    let unreadable = || format!("--image-archive: {shown} is not an archive of images; {cure}");
    for entry in tar::Archive::new(file).entries_with_seek().with_context(unreadable)? {
        // The error of a compressed archive would contain its bytes.
        let entry = entry.ok().with_context(unreadable)?;
        let path = entry.path()?.to_string_lossy().trim_start_matches("./").to_owned();
        if matches!(path.as_str(), "index.json" | "manifest.json") {
            names.extend(names_of(&serde_json::from_reader(entry).with_context(unreadable)?));
        }
    }
    names.sort();
    names.dedup();
    ensure!(!names.is_empty(), "--image-archive: {shown} has no image with a name; {cure}");
    Ok(names)
}

/// Returns the names in an OCI index, or in the manifest of `docker save`.
fn names_of(index: &Value) -> Vec<String> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let tags = list(index).into_iter().flat_map(|image| list(&image["RepoTags"]));
    let annotated = list(&index["manifests"]).into_iter().flat_map(|image| {
        ["io.containerd.image.name", "org.opencontainers.image.ref.name"].map(|key| image["annotations"][key].clone())
    });
    // An annotation can be a bare tag.
    tags.chain(annotated)
        .filter_map(|name| name.as_str().filter(|name| name.contains(':')).map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mirror_replaces_the_repository_only() {
        let source = |mirror| source("example.com/k8s/coredns/coredns:v1", "example.com/k8s", mirror);
        assert_eq!(source(None), ("example.com/k8s/coredns/coredns:v1".into(), true));
        assert_eq!(source(Some("https://mirror.example/a/")), ("mirror.example/a/coredns/coredns:v1".into(), true));
        assert_eq!(source(Some("http://127.0.0.1:5000")), ("127.0.0.1:5000/coredns/coredns:v1".into(), false));
    }

    #[test]
    fn reads_names_of_both_kinds_of_archive_and_refuses_others() {
        let dir = tempfile::tempdir().unwrap();
        let annotations =
            json!({"io.containerd.image.name": "a.example/b:1", "org.opencontainers.image.ref.name": "1"});
        write(dir.path(), "index.json", json!({"manifests": [{"annotations": annotations}]}).to_string()).unwrap();
        write(dir.path(), "manifest.json", json!([{"RepoTags": ["a.example/c:2"]}]).to_string()).unwrap();
        write(dir.path(), "other", "").unwrap();
        let names = |arguments: &[&str]| {
            command::output(Command::new("tar").current_dir(&dir).args(["-cf", "images.tar"]).args(arguments)).unwrap();
            names_in(&dir.path().join("images.tar")).map_err(|error| error.to_string())
        };
        assert_eq!(names(&["./index.json"]).unwrap(), ["a.example/b:1"]);
        assert_eq!(names(&["manifest.json"]).unwrap(), ["a.example/c:2"]);
        assert!(names(&["other"]).unwrap_err().contains("has no image with a name"));
        assert!(names(&["--gzip", "index.json"]).unwrap_err().contains("without compression"));
    }
}
