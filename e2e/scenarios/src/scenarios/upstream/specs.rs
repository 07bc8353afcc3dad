//! Runs Cluster API's end-to-end specs with the class of a release.
//! `e2e/toolchain/cluster-api-specs` calls them.

use std::{convert::Infallible, fs, time::Duration};

use anyhow::{Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit,
    process::Process,
    steps, wait,
};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use reqwest::Method;
use serde_json::json;
use tokio::process::Command;
use xtask::{providers::PROVIDERS, toolchain::cluster_api};

use super::clean_up::namespace_deleted;
use crate::scenarios::{outages::text, scenario::ScenarioContext};

/// Timeout of a spec. Each of its steps has a shorter one.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// The `ConfigMap` through which [`Spec::Remediation`] lets one machine run kubeadm.
const SIGNAL: &str = "mhc-test";
/// The health check of that spec, in Cluster API's tests.
const HEALTH_CHECK: &str =
    "e2e/data/infrastructure-docker/main/cluster-template-kcp-remediation/mhc.yaml";

#[derive(Clone, Copy, PartialEq)]
pub enum Spec {
    Adoption,
    Remediation,
    Drain,
}

impl Spec {
    /// Name of the spec and of its flavor, and prefix of its namespace.
    fn name(self) -> &'static str {
        match self {
            Self::Adoption => "kcp-infra-adoption",
            Self::Remediation => "kcp-remediation",
            Self::Drain => "node-drain",
        }
    }

    /// The spec names, creates and deletes its cluster. The shape provides addresses and the names
    /// of VMs.
    pub async fn run(self, context: ScenarioContext<'_>) -> Result<()> {
        let environment = &*context.environment;
        let shape = &context.shapes[0];
        let progress = context.progress;
        let name = self.name();
        self.write_template(environment, shape)?;
        let mut command = Command::new(cluster_api::specs(progress)?);
        command
            .args([
                "-ginkgo.v",
                "-ginkgo.no-color",
                "-ginkgo.fail-on-empty",
                "-ginkgo.focus",
                name,
                "-flavor",
                name,
            ])
            .args(["-kubernetes-version", &shape.version])
            .arg(format!(
                "-management={}",
                environment.management.kubeconfig.display()
            ))
            .arg(format!(
                "-clusterctl-config={}",
                environment.dir.join("releases/clusterctl.yaml").display()
            ))
            .arg(format!(
                "-artifacts={}",
                environment.dir.join(name).display()
            ))
            .envs(
                ["HOME", "XDG_CONFIG_HOME", "TMPDIR"].map(|variable| (variable, &environment.dir)),
            );
        let stage = progress.stage(name);
        let spec = async {
            Process::start(name, &mut command, environment.logs())?
                .finish(TIMEOUT)
                .await
        };
        if self == Self::Remediation {
            publish_address(environment).await?;
            tokio::select! {
                result = spec => result?,
                failed = obey_signals(environment, shape) => match failed? {},
            }
        } else {
            spec.await?;
        }
        stage.done("");
        namespace_deleted(environment, name).await?;
        let remaining = steps::site_objects(environment, shape).await?;
        ensure!(
            remaining.is_empty(),
            "objects remain on the site: {remaining:?}"
        );
        Ok(())
    }

    /// Adds a flavor to the release: the Secret, the class and the basic example.
    fn write_template(self, environment: &Environment, shape: &Shape) -> Result<()> {
        let [.., dcs] = &PROVIDERS;
        let release = environment
            .dir
            .join("releases/repository")
            .join(dcs.label)
            .join(dcs.version()?);
        let mut objects = shape.objects()?;
        objects.retain(|object| object["kind"] != "Namespace");
        let mut documents = Vec::new();
        if self == Self::Remediation {
            // Two health checks of one Machine would overwrite each other's result.
            edit::group(&mut objects, Role::ControlPlane)?["healthCheck"] =
                json!({"enabled": false});
            documents.push(fs::read_to_string(
                cluster_api::source()?.join(HEALTH_CHECK),
            )?);
        }
        for mut object in objects {
            let name = text(&object["metadata"], "name")?.replace(&shape.name, "${CLUSTER_NAME}");
            object["metadata"]["name"] = json!(name);
            let document = serde_saphyr::to_string(&object)?;
            if object["kind"] == "ClusterClass" {
                // clusterctl looks for a class in this file, even if the flavor contains it.
                fs::write(release.join(format!("clusterclass-{name}.yaml")), document)?;
            } else {
                documents.push(document);
            }
        }
        Ok(fs::write(
            release.join(format!("cluster-template-{}.yaml", self.name())),
            documents.join("\n---\n"),
        )?)
    }
}

/// Creates the `ConfigMap` of kubeadm from which the spec reads an address for its machines. Memory
/// guests do not call it.
async fn publish_address(environment: &Environment) -> Result<()> {
    let kubeconfig =
        json!({"clusters": [{"name": "", "cluster": {"server": "https://127.0.0.1"}}]});
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "cluster-info", "namespace": "kube-public"},
        "data": {"kubeconfig": kubeconfig.to_string()},
    });
    environment.management.apply(&map.to_string()).await
}

/// Holds each machine before kubeadm until the spec signals. Real machines would do that with a
/// script.
async fn obey_signals(environment: &Environment, shape: &Shape) -> Result<Infallible> {
    let client = &environment.management.client;
    let by_name = ListParams::default().fields(&format!("metadata.name={SIGNAL}"));
    let wait_until_held = async |expected: bool| {
        wait::until(TIMEOUT, async || {
            let consoles = steps::consoles(environment, shape, 1).await;
            Ok(wait::met(
                consoles.contains("The boot is held") == expected,
                || consoles,
            ))
        })
        .await
    };
    loop {
        environment
            .site
            .request(
                Method::PUT,
                "held-boots",
                &json!([format!("{}-*", shape.name)]),
            )
            .await?;
        let namespace = wait::until(TIMEOUT, async || {
            let maps = Api::<ConfigMap>::all(client.clone()).list(&by_name).await?;
            let passing = maps.iter().find(|map| json!(map.data)["signal"] == "pass");
            Ok(passing
                .and_then(ResourceExt::namespace)
                .ok_or_else(|| "no machine may pass".to_owned()))
        });
        let maps = Api::<ConfigMap>::namespaced(client.clone(), &namespace.await?);
        wait_until_held(true).await?;
        environment
            .site
            .request(Method::PUT, "held-boots", &json!([]))
            .await?;
        wait_until_held(false).await?;
        maps.patch(
            SIGNAL,
            &PatchParams::default(),
            &Patch::Merge(json!({"data": {"signal": "ack-pass"}})),
        )
        .await?;
    }
}
