//! Builds a bundle with the command of the manual. Upstream's files are builds from source, which a
//! server on loopback offers under upstream's paths.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use axum::{
    Router,
    http::{StatusCode, Uri},
};
use crypto::pki::sha256;
use environment::{
    Environment,
    process::{self, Process, path_flag},
    versions,
};
use serde_json::json;
use tokio::{net::TcpListener, process::Command, task::JoinSet};
use xtask::{
    paths,
    progress::Progress,
    releases::Built,
    toolchain::{self, source_of, version_of},
};

use crate::scenarios::internet;

/// A release of Kubernetes, and the directory with its programs.
pub struct Kubernetes {
    pub version: String,
    pub programs: PathBuf,
}

impl Kubernetes {
    pub fn pinned(environment: &Environment) -> Result<Self> {
        Ok(Self {
            version: versions::pinned()?,
            programs: environment.toolchain.clone(),
        })
    }

    pub fn previous(progress: &Progress) -> Result<Self> {
        Ok(Self {
            version: versions::previous()?,
            programs: toolchain::previous_kubernetes(progress)?,
        })
    }

    /// By the end of this name, the site runs the VM template as a sandbox.
    pub fn vm_template(&self) -> String {
        format!("basalt-node-{}-sandbox", self.version)
    }
}

/// Returns the release of the current sources.
pub fn current_release(environment: &Environment) -> Built {
    Built {
        xtask: environment.inputs.binaries.join("xtask"),
        files: paths::test_release(),
    }
}

/// Returns the archive. The scenarios of an environment share it.
pub async fn build(
    environment: &Environment,
    command: &str,
    release: &Built,
    kubernetes: &Kubernetes,
    progress: &Progress,
) -> Result<PathBuf> {
    let origin = sha256(release.files.as_os_str().as_encoded_bytes());
    let name = format!("bundle-{}-{origin:.8}", kubernetes.version);
    let dir = environment.dir.join(name);
    let archive = dir.join("basalt-bundle.tar.gz");
    if archive.exists() {
        return Ok(archive);
    }
    let stage = progress.stage("cargo xtask bundle");
    let served = dir.join("internet");
    publish(environment, kubernetes, &served).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mirror = format!("--download-from=http://{}", listener.local_addr()?);
    let read = move |uri: Uri| {
        let file = served.join(uri.path().trim_start_matches('/'));
        async { tokio::fs::read(file).await.or(Err(StatusCode::NOT_FOUND)) }
    };
    let mut server = JoinSet::new();
    server.spawn(axum::serve(listener, Router::new().fallback(read)).into_future());
    internet::redirect_registries(
        environment.network,
        &dir,
        &[("docker.io/nginxinc/nginx-unprivileged", "web")],
    )?;

    let mut xtask = Command::new(&release.xtask);
    xtask.args(
        command
            .strip_prefix("cargo xtask")
            .context("the page begins with another command")?
            .split_whitespace(),
    );
    xtask.args([
        mirror,
        path_flag("release", &release.files),
        path_flag("node-image", node_image(&kubernetes.vm_template(), &dir)?),
        path_flag("output", &dir),
    ]);
    // skopeo finds its settings by the home directory, but so does Cargo.
    let home = std::env::home_dir().unwrap_or_default();
    for (variable, default) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
        xtask.env(
            variable,
            std::env::var_os(variable).unwrap_or(home.join(default).into()),
        );
    }
    Process::start("xtask", xtask.env("HOME", &dir), &dir)?
        .finish(Duration::from_secs(900))
        .await?;
    stage.done(format!("{} MiB", archive.metadata()?.len() >> 20));
    Ok(archive)
}

async fn publish(environment: &Environment, kubernetes: &Kubernetes, root: &Path) -> Result<()> {
    let program = |name: &str| environment.toolchain.join(name);
    let write = |path: String, content: &[u8]| {
        fs::create_dir_all(root.join(&path).with_file_name(""))?;
        fs::write(root.join(path), content)
    };
    for name in [
        "kubeadm",
        "kubectl",
        "kube-apiserver",
        "kube-controller-manager",
    ] {
        let path = format!(
            "dl.k8s.io/release/{}/bin/linux/amd64/{name}",
            kubernetes.version
        );
        let file = kubernetes.programs.join(name);
        write(
            format!("{path}.sha256"),
            sha256(&fs::read(&file)?).as_bytes(),
        )?;
        symlink(file, root.join(path))?;
    }

    // An earlier release of Basalt asks for the etcd of the previous Kubernetes.
    for server in BTreeSet::from([program("etcd"), kubernetes.programs.join("etcd")]) {
        let script = r#"version=v$("$0" --version | sed -n 's/^etcd Version: //p')
            name=etcd-$version-linux-amd64
            mkdir -p $version/$name; cd $version; cp "$0" $name
            tar -czf $name.tar.gz $name; sha256sum *.gz > SHA256SUMS"#;
        let directory = root.join("github.com/etcd-io/etcd/releases/download");
        fs::create_dir_all(&directory)?;
        let mut pack = Command::new("sh");
        pack.args(["-ec", script]).arg(server);
        process::output(pack.current_dir(directory), None).await?;
    }

    let on_github = |owner: &str, project: &str, files: &[(&str, Vec<u8>)]| -> Result<()> {
        let version = version_of(project)?;
        let mut assets = Vec::new();
        for (name, content) in files {
            write(
                format!("github.com/{owner}/{project}/releases/download/{version}/{name}"),
                content,
            )?;
            assets.push(json!({"name": name, "digest": format!("sha256:{}", sha256(content))}));
        }
        let release = json!({"assets": assets}).to_string();
        Ok(write(
            format!("api.github.com/repos/{owner}/{project}/releases/tags/{version}"),
            release.as_bytes(),
        )?)
    };
    let of_core =
        |name| internet::file_of_core(environment, name).map(|text| (name, text.into_bytes()));
    let clusterctl = ("clusterctl-linux-amd64", fs::read(program("clusterctl"))?);
    on_github(
        "kubernetes-sigs",
        "cluster-api",
        &[
            clusterctl,
            of_core("core-components.yaml")?,
            of_core("metadata.yaml")?,
        ],
    )?;
    on_github(
        "cert-manager",
        "cert-manager",
        &[("cert-manager.yaml", cert_manager().await?.into_bytes())],
    )
}

/// Renders the chart of cert-manager as its release does.
async fn cert_manager() -> Result<String> {
    let source = source_of("cert-manager")?;
    let mut helm = Command::new("helm");
    helm.args(["template", "cert-manager", "--namespace=cert-manager"])
        .arg(source.join("deploy/charts/cert-manager"))
        .arg(format!("--kube-version={}", versions::pinned()?))
        .arg("--set=crds.enabled=true,creator=static,startupapicheck.enabled=false");
    let rendered = process::output(&mut helm, None).await?;
    let namespace = fs::read_to_string(source.join("deploy/manifests/namespace.yaml"))?;
    Ok(namespace + &rendered.replace("v0.0.0", &version_of("cert-manager")?))
}

/// Writes a package with an empty disk.
fn node_image(name: &str, dir: &Path) -> Result<PathBuf> {
    let mut footer = [0; 512];
    footer[..8].copy_from_slice(b"conectix");
    footer[63] = 2; // A disk of fixed size.
    let descriptor = fs::read_to_string(paths::workspace().join("infra-dcs/image/template.ovf"))?
        .replace("@NAME@", name)
        .replace("@FILE@", &format!("{name}-vda.vhd"))
        .replace("@FILE_BYTES@", "512")
        .replace("@DISK_GIB@", "20");
    let manifest = format!("SHA256({name}-vda.vhd)= {}\n", sha256(&footer));
    let mut sums = String::new();
    for (ending, content) in [
        ("-vda.vhd", &footer[..]),
        (".ovf", descriptor.as_bytes()),
        (".mf", manifest.as_bytes()),
        (".qcow2", b"QFI"),
        (".cdx.json", b"{}"),
    ] {
        fs::write(dir.join(format!("{name}{ending}")), content)?;
        sums += &format!("{}  {name}{ending}\n", sha256(content));
    }
    fs::write(dir.join(format!("{name}.sha256")), sums)?;
    Ok(dir.join(format!("{name}.ovf")))
}
