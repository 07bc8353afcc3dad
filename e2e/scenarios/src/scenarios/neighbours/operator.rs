//! The Cluster API Operator installs the packages of a release, and their managers create a
//! cluster.

use std::{fs, io::Read, slice, time::Duration};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::STANDARD};
use environment::{
    Environment,
    cluster::Shape,
    manifests,
    process::{self, Process, path_flag},
    providers::{ALL, Provider},
    wait,
};
use flate2::{Compression, read::GzEncoder};
use serde_json::json;
use tokio::process::Command;
use xtask::{
    fleet::Managers,
    paths,
    progress::Progress,
    providers::PROVIDERS,
    toolchain::{
        self,
        neighbours::{self, OPERATOR},
    },
};

use super::common::{basic, free_port, install_crds, kubectl};
use crate::scenarios::class::file::{self, ClusterFile};

const TIMEOUT: Duration = Duration::from_secs(180);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut other = environment
        .start_another("operator", Managers::Basalt, progress)
        .await?;
    let result = install_and_use(&mut other, shape, progress).await;
    other.stop().await;
    result
}

async fn install_and_use(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    for provider in ALL {
        environment.stop_manager(provider).await;
    }
    process::output(
        &mut environment
            .clusterctl
            .command(&environment.management, &["delete", "--all"]),
        None,
    )
    .await?;
    // With `--include-crd`, clusterctl can try to list a kind that it has just deleted.
    kubectl(
        environment,
        "delete crd --selector=cluster.x-k8s.io/provider",
    )
    .await?;
    install_crds(
        environment,
        &OPERATOR.source_dir()?.join("config/crd/bases"),
    )
    .await?;
    store_packages(environment).await?;

    let stage = progress.stage("Cluster API Operator");
    let management = &environment.management;
    let mut operator = Command::new(neighbours::program(&OPERATOR, progress)?);
    operator
        .env("KUBECONFIG", &management.kubeconfig)
        .env("HOME", &environment.dir);
    operator.args([
        "--health-addr=0",
        "--diagnostics-address=0",
        "--insecure-diagnostics",
    ]);
    operator.args([
        format!("--webhook-port={}", free_port()?),
        path_flag("webhook-cert-dir", management.pki.webhook_dir()),
    ]);
    let mut operator = Process::start("operator", &mut operator, &environment.dir)?;
    management
        .apply(&fs::read_to_string(
            paths::workspace().join("deploy/gitops/operator.yaml"),
        )?)
        .await?;
    for provider in ALL {
        report_available(environment, provider).await?;
    }
    let kinds = "coreproviders,bootstrapproviders,controlplaneproviders,infrastructureproviders";
    kubectl(
        environment,
        &format!("wait {kinds} --all --all-namespaces --timeout=2m --for=condition=Ready"),
    )
    .await?;
    // It would direct the webhooks back to their Services.
    operator.stop().await;
    // The managers get the arguments that the Operator has written.
    environment.restart_managers(&ALL, &[]).await?;
    stage.done("");

    let file = ClusterFile::new(environment, shape, progress).await?;
    fs::write(&file.path, basic(shape)?)?;
    file.apply(0).await?;
    file::delete_all(environment, slice::from_ref(shape), progress).await
}

async fn store_packages(environment: &Environment) -> Result<()> {
    let mut packages = vec![(
        "cluster-api",
        toolchain::version_of("cluster-api")?,
        "core-components.yaml",
    )];
    for provider in &PROVIDERS {
        packages.push((provider.label, provider.version()?, provider.components));
    }
    let mut maps = Vec::new();
    for (provider, (label, version, components)) in ALL.iter().zip(packages) {
        let directory = environment
            .dir
            .join(format!("releases/repository/{label}/{version}"));
        let mut compressed = Vec::new();
        GzEncoder::new(
            fs::File::open(directory.join(components))?,
            Compression::fast(),
        )
        .read_to_end(&mut compressed)?;
        maps.push(json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": version,
                "namespace": provider.namespace,
                "labels": {"provider-components": label},
                "annotations": {"provider.cluster.x-k8s.io/compressed": "true"},
            },
            "data": {"metadata": fs::read_to_string(directory.join("metadata.yaml"))?},
            "binaryData": {"components": STANDARD.encode(compressed)},
        }));
    }
    environment.management.apply(&manifests::list(&maps)).await
}

/// Writes the status of a provider's Deployment as soon as it exists. There are no pods here.
async fn report_available(environment: &Environment, provider: Provider) -> Result<()> {
    let Provider { namespace, .. } = provider;
    let name = wait::until(TIMEOUT, async || {
        let name = kubectl(
            environment,
            &format!("get deployments --output=name --namespace={namespace}"),
        )
        .await?;
        Ok(name
            .lines()
            .next()
            .map(str::to_owned)
            .ok_or(format!("{namespace} has no Deployment")))
    })
    .await?;
    let available = json!({"type": "Available", "status": "True", "reason": "Running"});
    let patch = json!({"status": {"conditions": [available]}});
    kubectl(
        environment,
        &format!("patch {name} --namespace={namespace} --subresource=status --patch={patch}"),
    )
    .await
    .map(drop)
}
