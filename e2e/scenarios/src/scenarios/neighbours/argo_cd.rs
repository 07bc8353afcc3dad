//! Argo CD manages the class and `examples/basic.yaml`, with the shipped health checks.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use environment::{
    Environment,
    cluster::Shape,
    example,
    process::{self, Process},
    steps, versions, wait,
};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::{
    command::git,
    paths,
    progress::Progress,
    repository::CLASS_FILE,
    toolchain::neighbours::{self, ARGO_CD},
    unpacked,
};

use super::common::{basic, free_port, install_crds, kubectl, shipped, upgraded};
use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(240);
/// Time in which Argo CD would correct a drift several times.
const QUIET: Duration = Duration::from_secs(15);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut site = example::prerequisites(shape)?;
    site.retain(|object| object["kind"] == "Namespace" || object["kind"] == "Secret");
    steps::apply_as_user(environment, &site).await?;
    let argo = ArgoCd::start(environment, shape, progress).await?;
    let class = fs::read_to_string(environment.dir.join("releases").join(CLASS_FILE))?;
    argo.apply(environment, CLASS_FILE, &class).await?;

    for (text, version) in [
        (basic(shape)?, shape.version.clone()),
        (upgraded(shape)?, versions::patch_after(&shape.version)?),
    ] {
        let stage = progress.stage(format!("Argo CD: {version}"));
        argo.apply(environment, "cluster.yaml", &text).await?;
        let machines = steps::machines(environment, shape).await?;
        let versions: Vec<_> = machines
            .iter()
            .map(|machine| &machine.spec.version)
            .collect();
        ensure!(
            steps::are_available(&machines, shape)
                && versions.iter().all(|found| **found == version),
            "Argo CD reports health too early, at {versions:?}"
        );
        let before = status(environment).await?;
        tokio::time::sleep(QUIET).await;
        let after = status(environment).await?;
        ensure!(
            before["operationState"] == after["operationState"]
                && after["sync"]["status"] == "Synced",
            "the objects drift: {}",
            after["resources"]
        );
        stage.done("");
    }
    invariants::hold(environment, shape).await?;

    argo.apply(environment, "cluster.yaml", "").await?;
    let left = kubectl(
        environment,
        &format!(
            "get clusters,dcsiphostnamepools --output=name --namespace={}",
            shape.namespace
        ),
    )
    .await?;
    let at_site = steps::site_objects(environment, shape).await?;
    ensure!(
        left.is_empty() && at_site.is_empty(),
        "the pruning has left {left} and {at_site:?}"
    );
    Ok(())
}

struct ArgoCd {
    repository: PathBuf,
    _processes: [Process; 3],
}

impl ArgoCd {
    async fn start(environment: &Environment, shape: &Shape, progress: &Progress) -> Result<Self> {
        let dir = environment.dir.join("argo-cd");
        let repository = dir.join("repository");
        fs::create_dir_all(&repository)?;
        git(&repository, &["init"])?;
        for kind in ["application", "appproject"] {
            install_crds(
                environment,
                &ARGO_CD
                    .source_dir()?
                    .join(format!("manifests/crds/{kind}-crd.yaml")),
            )
            .await?;
        }
        let mut application = shipped("gitops/argocd-application.yaml")?;
        let spec = &mut application["spec"];
        spec["source"]["repoURL"] = json!(format!("file://{}", repository.display()));
        spec["source"]["path"] = json!(".");
        spec["destination"]["namespace"] = json!(shape.namespace);
        let objects = format!("{}---\n{application}", include_str!("argo_cd.yaml"));
        environment.management.apply(&objects).await?;
        let mut patch = environment.management.kubectl();
        patch.args([
            "patch",
            "configmap",
            "argocd-cm",
            "--namespace=argocd",
            "--type=merge",
            "--patch-file",
        ]);
        process::output(
            patch.arg(paths::workspace().join("deploy/gitops/argocd-cm.yaml")),
            None,
        )
        .await?;
        Ok(Self {
            repository,
            _processes: start_processes(environment, &dir, progress)?,
        })
    }

    /// Commits a file, and waits until the Application is synced with that commit, and healthy.
    async fn apply(&self, environment: &Environment, name: &str, text: &str) -> Result<()> {
        fs::write(self.repository.join(name), text)?;
        git(&self.repository, &["add", name])?;
        git(
            &self.repository,
            &[
                "-c",
                "user.name=test",
                "-c",
                "user.email=",
                "commit",
                "--no-gpg-sign",
                "--message",
                name,
            ],
        )?;
        let revision = git(&self.repository, &["rev-parse", "HEAD"])?;
        wait::until(TIMEOUT, async || {
            let status = status(environment).await?;
            let is_done = status["sync"]["revision"] == revision
                && status["sync"]["status"] == "Synced"
                && status["health"]["status"] == "Healthy"
                && status["operationState"]["phase"] == "Succeeded";
            Ok(wait::met(is_done, || {
                format!(
                    "the Application has {} and {}",
                    status["conditions"], status["resources"]
                )
            }))
        })
        .await
    }
}

async fn status(environment: &Environment) -> Result<Value> {
    let mut application: Value = kubectl(
        environment,
        "get application prod --namespace=argocd --output=json",
    )
    .await?
    .parse()?;
    Ok(application["status"].take())
}

fn start_processes(
    environment: &Environment,
    dir: &Path,
    progress: &Progress,
) -> Result<[Process; 3]> {
    let program = neighbours::program(&ARGO_CD, progress)?;
    let of_redis = free_port()?;
    let of_repository = free_port()?;
    let component = |name: &str, arguments: &[&str]| {
        let mut argo = Command::new(&program);
        argo.args([
            name,
            "--metrics-port=0",
            &format!("--redis=127.0.0.1:{of_redis}"),
        ])
        .args(arguments);
        argo.env("KUBECONFIG", &environment.management.kubeconfig)
            .env("HOME", dir)
            .env("TMPDIR", dir);
        argo.env(
            "ARGOCD_ASK_PASS_SOCK",
            environment.management.socket("askpass"),
        );
        argo.env("ARGOCD_FAKE_IN_CLUSTER", "true")
            .env("ARGOCD_GPG_ENABLED", "false");
        Process::start(name, &mut argo, dir)
    };
    let mut redis = Command::from(unpacked::server("usr/bin/redis-server", progress)?);
    redis
        .current_dir(dir)
        .args(["--bind", "127.0.0.1", "--port", &of_redis.to_string()]);
    Ok([
        Process::start("redis", &mut redis, dir)?,
        component(
            "argocd-repo-server",
            &[
                "--address=127.0.0.1",
                "--metrics-address=127.0.0.1",
                &format!("--port={of_repository}"),
                "--revision-cache-expiration=2s",
            ],
        )?,
        component(
            "argocd-application-controller",
            &[
                "--namespace=argocd",
                "--app-resync=4",
                "--app-resync-jitter=0",
                "--persist-resource-health",
                &format!("--repo-server=127.0.0.1:{of_repository}"),
            ],
        )?,
    ])
}
