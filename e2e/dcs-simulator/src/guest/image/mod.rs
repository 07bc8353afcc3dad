//! The command `image build`: creates the guest image of sandboxes, and container images for the
//! registry.
//!
//! ```text
//! <cache>/base-<key>/          Debian root file system; the key depends on release and packages
//! <cache>/<key>/root/          root file system of the image
//! <cache>/<key>/kubernetes/    programs of other Kubernetes versions, each above the root file system
//! <cache>/<key>/registry/      container images, see [`store`]
//! <cache>/<key>/image.json     exists if the image is complete
//! <cache>/current              link to the newest complete image
//! ```
//! A key is a digest of all inputs, so that an unchanged image is not built again.

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, bail};
use aws_lc_rs::digest;
use serde::{Deserialize, Serialize};

mod containers;
pub mod further;
mod programs;
mod root;
pub mod store;

pub use root::ensure_base;

/// Required programs of the toolchain.
const BINARIES: &[&str] = &[
    "containerd",
    "containerd-shim-runc-v2",
    "coredns",
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubeadm",
    "kubectl",
    "kubelet",
];

/// Programs that the image has if the toolchain has them. The first demo does not start them.
const OPTIONAL: &[&str] = &["ctr", "etcdctl", "flanneld"];

/// Must be increased if the build changes, but not its inputs.
const BUILD_VERSION: &str = "3";

/// Options of `image build`.
#[derive(Debug, clap::Args)]
pub struct BuildArgs {
    /// Directory with the programs for the image, such as kubelet, containerd and etcd
    #[arg(long, value_name = "DIR")]
    pub toolchain_bin: PathBuf,
    /// Directory with the programs of another Kubernetes version, for VM templates whose name ends
    /// with it. If it contains etcd, the registry has that for all tags of its minor version
    #[arg(long, alias = "previous-kubernetes", value_name = "DIR")]
    pub other_kubernetes: Option<PathBuf>,
    /// A runc that needs no libraries [default: that of Debian]
    #[arg(long, value_name = "FILE")]
    pub runc: Option<PathBuf>,
    /// Directory for built images, as for `serve --image-dir`
    #[arg(long, value_name = "DIR")]
    pub cache: PathBuf,
    /// Debian mirror [default: that of mmdebstrap]
    #[arg(long, env = "BASALT_DEBIAN_MIRROR")]
    pub mirror: Option<String>,
    /// Image registry of the guests
    #[arg(long, default_value = "http://10.77.0.1:5000")]
    pub registry: String,
}

/// Description of an image.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// Kubernetes version, such as `v1.36.3`.
    pub kubernetes_version: String,
    /// Debian release.
    pub debian: String,
}

/// The directory of a complete image.
#[derive(Clone, Debug)]
pub struct ImageDir {
    /// Path.
    pub path: PathBuf,
    /// Description.
    pub image: Image,
}

impl ImageDir {
    /// Opens the directory of an image, or the cache of `image build`.
    pub fn open(path: &Path) -> Result<Self> {
        let own = path.join("image.json");
        let dir = if own.exists() {
            path.to_owned()
        } else {
            path.join("current")
        };
        let dir = dir.canonicalize().with_context(|| {
            format!(
                "{} contains no guest image; run `basalt-dcs-simulator image build`",
                path.display()
            )
        })?;
        let text = fs::read_to_string(dir.join("image.json"))
            .with_context(|| format!("{} contains no complete guest image", dir.display()))?;
        let image =
            serde_json::from_str(&text).with_context(|| format!("{}/image.json", dir.display()))?;
        Ok(Self { path: dir, image })
    }

    /// Returns the root file system.
    pub fn root(&self) -> PathBuf {
        self.path.join("root")
    }

    /// Returns the programs above the root file system for a VM template whose name has another
    /// version.
    pub fn kubernetes(&self, template: &str) -> Option<PathBuf> {
        let (_, ending) = template.rsplit_once("-v")?;
        let version = ending.split('-').next()?;
        Some(self.path.join(format!("kubernetes/v{version}"))).filter(|dir| dir.is_dir())
    }

    /// Returns the directory with container images.
    pub fn registry(&self) -> PathBuf {
        self.path.join("registry")
    }
}

/// Builds the image if necessary. Returns its directory.
pub fn build(args: &BuildArgs) -> Result<PathBuf> {
    fs::create_dir_all(&args.cache)
        .with_context(|| format!("cannot create {}", args.cache.display()))?;
    let cache = args.cache.canonicalize()?;

    let key = key(args)?;
    let dir = cache.join(&key);
    if !dir.join("image.json").exists() {
        if !rustix::process::geteuid().is_root() {
            bail!("building a guest image requires root");
        }
        let base = ensure_base(&cache, args.mirror.as_deref())?;
        let staging = cache.join(format!("{key}.partial"));
        root::remove(&staging)?;
        fs::create_dir_all(&staging)?;
        let root = staging.join("root");
        with_progress("root file system", || root::create(&base, &root, args))?;
        let version = kubernetes_version(&args.toolchain_bin)?;
        let mut kubernetes = vec![(version.clone(), args.toolchain_bin.as_path())];
        if let Some(bin) = &args.other_kubernetes {
            let version = kubernetes_version(bin)?;
            root::install_programs(bin, "kube", &staging.join("kubernetes").join(&version))?;
            kubernetes.push((version, bin));
        }
        with_progress("container images", || {
            containers::create(
                &staging.join("registry"),
                &root,
                &args.toolchain_bin,
                &kubernetes,
            )
        })?;
        let image = Image {
            kubernetes_version: version,
            debian: root::SUITE.to_owned(),
        };
        fs::write(
            staging.join("image.json"),
            serde_json::to_vec_pretty(&image)?,
        )?;
        root::remove(&dir)?;
        fs::rename(&staging, &dir)?;
    }
    set_current(&cache, &key)?;
    remove_old(&cache, &key)?;
    Ok(dir)
}

/// Prints a message before and after a step of the build.
fn with_progress<T>(step: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    eprintln!("guest image: {step}");
    let start = Instant::now();
    let result = work()?;
    eprintln!(
        "guest image: {step} finished after {:.0} s",
        start.elapsed().as_secs_f32()
    );
    Ok(result)
}

/// Replaces the link `current` atomically.
fn set_current(cache: &Path, key: &str) -> Result<()> {
    let new = cache.join("current.new");
    root::remove(&new)?;
    std::os::unix::fs::symlink(key, &new)?;
    fs::rename(&new, cache.join("current")).context("cannot replace the link `current`")
}

/// Removes old images. Keeps the previous one, which VMs can still use.
fn remove_old(cache: &Path, key: &str) -> Result<()> {
    let mut others = Vec::new();
    for entry in fs::read_dir(cache)? {
        let entry = entry?;
        let is_link = entry.file_type()?.is_symlink();
        if !is_link
            && entry.file_name() != key
            && let Ok(metadata) = fs::metadata(entry.path().join("image.json"))
        {
            others.push((metadata.modified()?, entry.path()));
        }
    }
    others.sort();
    others.pop();
    others.iter().try_for_each(|(_, path)| root::remove(path))
}

fn key(args: &BuildArgs) -> Result<String> {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in [BUILD_VERSION, root::SUITE, root::PACKAGES, &args.registry] {
        context.update(part.as_bytes());
        context.update(b"\0");
    }
    for file in root::FILES {
        context.update(format!("{} {:o}\0{}\0", file.path, file.mode, file.content).as_bytes());
    }
    context.update(containers::scripts().as_bytes());
    let mut buffer = vec![0; 1 << 20];
    let kubernetes = BINARIES.iter().filter(|name| name.starts_with("kube"));
    let others = args.other_kubernetes.iter().flat_map(|bin| {
        kubernetes
            .clone()
            .chain(bin.join("etcd").exists().then_some(&"etcd"))
            .map(move |name| (bin, name))
    });
    let optional = OPTIONAL
        .iter()
        .filter(|name| args.toolchain_bin.join(name).exists());
    let programs = BINARIES
        .iter()
        .chain(optional)
        .map(|name| (&args.toolchain_bin, name))
        .chain(others)
        .map(|(bin, name)| bin.join(name));
    for path in programs.chain(args.runc.clone()) {
        let mut file = fs::File::open(&path)
            .with_context(|| format!("the toolchain has no {}", path.display()))?;
        context.update(path.file_name().unwrap_or_default().as_encoded_bytes());
        loop {
            let read = file.read(&mut buffer)?;
            if read == 0 {
                break;
            }
            context.update(&buffer[..read]);
        }
    }
    Ok(hex::encode(&context.finish().as_ref()[..8]))
}

fn kubernetes_version(bin: &Path) -> Result<String> {
    let version = output(Command::new(bin.join("kubeadm")).args(["version", "--output=short"]))?;
    let version = version.trim().to_owned();
    if !version.starts_with("v1.") {
        bail!(
            "{}/kubeadm reports version `{version}`, which is not a Kubernetes version",
            bin.display()
        );
    }
    Ok(version)
}

/// Runs a command and returns its standard output. Errors contain its standard error.
fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("cannot start `{program}`"))?;
    if !output.status.success() {
        bail!(
            "`{program}` failed with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
