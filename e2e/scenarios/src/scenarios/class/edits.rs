//! Creates a cluster of real nodes, and changes it only by the edits that the manual shows.

use std::{fs, slice, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment, cluster::Shape, example, kubectl::Kubectl, mirror::Mirror, process, steps,
    versions, wait,
};
use tokio::process::Command;
use xtask::{progress::Progress, toolchain};

use super::file::{self, ClusterFile};
use crate::scenarios::manual;

const WORKLOAD: &str = include_str!("../first_workload.yaml");
const TIMEOUT: Duration = Duration::from_secs(180);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let file = ClusterFile::new(environment, shape, progress).await?;
    fs::write(
        &file.path,
        example::read("basic", shape)?.replace("10.244.", "10.210."),
    )?;
    file.change().await?;
    for page in ["storage", "load-balancers", "add-ons"] {
        edit(&file, page, "").await?;
        file.change().await?;
    }
    let workload = WORKLOAD
        .replace("replicas: 2", "replicas: 1")
        .replace("minAvailable", "maxUnavailable");
    Kubectl::new(environment, shape)
        .await?
        .run(&["apply", "--filename=-"], Some(workload.as_bytes()))
        .await?;
    let data = response(shape).await?;

    let mirror = Mirror::start(shape.network).await?;
    edit(&file, "clusters", "name: registry").await?;
    let registry = format!("{}\n        ca: {:?}", mirror.host(), mirror.certificate);
    fs::write(
        &file.path,
        fs::read_to_string(&file.path)?.replace("registry.example.com/kubernetes", &registry),
    )?;
    file.change().await?;
    let node = format!("{}-data-1", shape.name);
    let hosts = steps::run_on(
        environment,
        shape,
        &node,
        "cat /etc/containerd/certs.d/_default/hosts.toml",
    )
    .await?;
    ensure!(
        hosts.contains(&mirror.url),
        "{node} pulls images with {hosts}"
    );

    upgrade(&file).await?;
    ensure!(
        response(shape).await? == data,
        "the volume has lost its data"
    );
    let described = file.expect("basalt describe", 0).await?;
    ensure!(
        described.contains("kube-network-policies is installed"),
        "{described}"
    );
    file::delete_all(environment, slice::from_ref(shape), progress).await
}

/// Gives etcd the release that its upgrade needs, and then Kubernetes the pinned version.
async fn upgrade(file: &ClusterFile<'_>) -> Result<()> {
    const CURE: &str = "set `etcd` in the item of `versions`";
    let diagnose = async || anyhow::Ok(file.kubectl("basalt doctor --network").await?.output);
    let diagnosis = diagnose().await?;
    ensure!(diagnosis.contains(CURE), "{diagnosis}");
    edit(file, "clusters", "+        etcd:").await?;
    file.change().await?;
    let diagnosis = diagnose().await?;
    ensure!(!diagnosis.contains(CURE), "{diagnosis}");
    ensure_etcd(file, "etcd-3.6").await?;

    let next = versions::pinned()?;
    edit(file, "clusters", &format!("version: {next}")).await?;
    file.change().await?;
    let kubelets = file
        .expect("get machines --output jsonpath={..kubeletVersion}", 0)
        .await?;
    ensure!(
        kubelets.split(' ').all(|version| version == next),
        "the kubelets are {kubelets}"
    );
    ensure_etcd(file, "etcd").await
}

/// Fails unless the only member runs the program of this directory of the toolchain.
async fn ensure_etcd(file: &ClusterFile<'_>, folder: &str) -> Result<()> {
    let kubectl = Kubectl::new(file.environment, file.shape).await?;
    // The Pod of the replaced member can still be listed.
    let node = kubectl
        .line("get nodes --selector=node-role.kubernetes.io/control-plane --output=name")
        .await?;
    let pod = node.replace("node/", "etcd-");
    let printed = kubectl
        .line(&format!(
            "exec --namespace=kube-system {pod} -- etcd --version"
        ))
        .await?;
    let expected = toolchain::version_of(folder)?.replace('v', "etcd Version: ");
    ensure!(printed.contains(&expected), "{pod} runs {printed}");
    Ok(())
}

/// Makes the first edit of a page that contains a text.
async fn edit(file: &ClusterFile<'_>, page: &str, text: &str) -> Result<()> {
    let mut bash = Command::new("bash");
    bash.args(["-c", &command(file.shape, page, text)?])
        .current_dir(&file.environment.dir);
    process::output(&mut bash, None).await.map(drop)
}

/// Returns the command for that edit, in the directory of the file.
pub fn command(shape: &Shape, page: &str, text: &str) -> Result<String> {
    let page = manual::read(&format!("docs/{page}.md"))?;
    let diff = page
        .split("```")
        .filter_map(|block| block.strip_prefix("diff\n"))
        .find(|diff| diff.contains(text));
    let diff = example::localize(
        diff.with_context(|| format!("no edit contains {text}"))?,
        shape,
    );
    Ok(xtask::manual::edit(&diff, &format!("{}.yaml", shape.name)))
}

/// Calls the workload from outside, at the first of the addresses for Services.
async fn response(shape: &Shape) -> Result<String> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .timeout(Duration::from_secs(2))
        .build()?;
    let url = example::localize("http://10.0.1.36", shape);
    let call = async || client.get(&url).send().await?.text().await;
    wait::until(TIMEOUT, async || {
        Ok(call().await.map_err(|error| error.to_string()))
    })
    .await
}
