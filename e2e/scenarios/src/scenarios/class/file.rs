//! The file of a cluster, and the commands with which its owner applies it.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, example, process, steps};
use kube::ResourceExt;
use serde_json::Value;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use xtask::progress::Progress;

use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(900);

pub struct ClusterFile<'a> {
    pub environment: &'a Environment,
    pub shape: &'a Shape,
    pub progress: &'a Progress,
    pub path: PathBuf,
    /// The login of its owner.
    pub kubeconfig: PathBuf,
}

/// The result of a command.
pub struct Ended {
    pub code: Option<i32>,
    pub output: String,
}

impl<'a> ClusterFile<'a> {
    /// Prepares the namespace, and saves the inventory, because the adapter has no Pod here.
    pub async fn new(
        environment: &'a Environment,
        shape: &'a Shape,
        progress: &'a Progress,
    ) -> Result<Self> {
        let objects = example::prerequisites(shape)?;
        steps::apply_as_user(environment, &objects).await?;
        let secret = objects
            .iter()
            .find(|object| object["kind"] == "Secret")
            .context("no Secret")?;
        let mut adapter = Command::new(environment.inputs.binaries.join("basalt-dcs-adapter"));
        adapter
            .args(["inventory", "--output=json", "--ca-file"])
            .arg(&environment.site.ca);
        let inventory = process::output(&mut adapter, Some(secret.to_string().as_bytes())).await?;
        fs::write(environment.dir.join("inventory.json"), inventory)?;
        let path = environment.dir.join(format!("{}.yaml", shape.name));
        Ok(Self {
            environment,
            shape,
            progress,
            path,
            kubeconfig: environment.management.kubeconfig.clone(),
        })
    }

    /// Runs kubectl in the namespace. `FILE` stands for the file.
    pub async fn kubectl(&self, arguments: &str) -> Result<Ended> {
        let arguments = arguments.replace("FILE", &format!("{}.yaml", self.shape.name));
        let mut kubectl = Command::new(self.environment.toolchain.join("kubectl"));
        kubectl
            .args(arguments.split(' '))
            .args(["--namespace", &self.shape.namespace])
            .current_dir(&self.environment.dir)
            .env("PATH", &self.environment.inputs.binaries)
            .env("KUBECONFIG", &self.kubeconfig)
            .kill_on_drop(true);
        let ended = timeout(TIMEOUT, kubectl.output())
            .await
            .with_context(|| arguments.clone())??;
        Ok(Ended {
            code: ended.status.code(),
            output: String::from_utf8([ended.stdout, ended.stderr].concat())?,
        })
    }

    /// Runs kubectl, which must end with this code.
    pub async fn expect(&self, arguments: &str, code: i32) -> Result<String> {
        let ended = self.kubectl(arguments).await?;
        ensure!(
            ended.code == Some(code),
            "kubectl {arguments} ends with {:?}:\n{}",
            ended.code,
            ended.output
        );
        Ok(ended.output)
    }

    /// Prints the plan, and returns it as JSON.
    pub async fn plan(&self, code: i32) -> Result<Value> {
        let plan = "basalt plan --filename FILE --inventory inventory.json";
        self.progress.line(self.expect(plan, code).await?);
        Ok(serde_json::from_str(
            &self.expect(&format!("{plan} --output json"), code).await?,
        )?)
    }

    /// Applies the file, and watches the cluster.
    pub async fn apply(&self, code: i32) -> Result<String> {
        self.expect("apply --filename FILE", 0).await?;
        self.expect(&format!("basalt why {} --watch", self.shape.name), code)
            .await
    }

    /// Applies the file, and compares all machines that come and go with its plan.
    pub async fn change(&self) -> Result<Value> {
        self.change_despite(None).await
    }

    /// Does the same with a plan that must have this text among its unknown effects.
    pub async fn change_despite(&self, unknown: Option<&str>) -> Result<Value> {
        let plan = self.plan(1).await?;
        let is_expected = match unknown {
            Some(text) => plan["unknown"].to_string().contains(text),
            None => plan["unknown"][0].is_null(),
        };
        ensure!(
            plan["blockers"][0].is_null() && is_expected,
            "the plan has doubts: {plan}"
        );
        let before = self.machines().await?;
        let mut seen = before.clone();
        let mut collect = async || -> Result<String> {
            loop {
                seen.extend(self.machines().await?);
                sleep(Duration::from_secs(1)).await;
            }
        };
        let watched = tokio::select! {
            watched = self.apply(0) => watched?,
            failed = collect() => failed?,
        };
        ensure!(watched.contains("everything is as desired"), "{watched}");
        let after = self.machines().await?;
        seen.extend(after.clone());

        let groups = plan["groups"].as_array().context("no groups")?;
        let planned_names = groups
            .iter()
            .filter_map(|planned| planned["group"].as_str());
        for group in seen.values().map(String::as_str).chain(planned_names) {
            let planned = groups
                .iter()
                .find(|planned| planned["group"] == group)
                .unwrap_or_default();
            for (verb, others) in [("create", &before), ("delete", &after)] {
                let names: Vec<_> = seen
                    .keys()
                    .filter(|name| seen[*name] == group && !others.contains_key(*name))
                    .collect();
                let expected: u64 = [verb, "replace"]
                    .iter()
                    .filter_map(|field| planned[field].as_u64())
                    .sum();
                let are_named = verb == "create"
                    || names
                        .iter()
                        .all(|name| planned["machines"].to_string().contains(*name));
                ensure!(
                    names.len() as u64 == expected && are_named,
                    "{group}: {verb}d {names:?}, but planned {planned}\n{watched}"
                );
            }
        }
        self.expect("basalt plan --filename FILE", 0).await?;
        Ok(plan)
    }

    /// Returns the group of each Machine by its name.
    async fn machines(&self) -> Result<BTreeMap<String, String>> {
        let machines = steps::machines(self.environment, self.shape).await?;
        Ok(machines
            .iter()
            .map(|machine| {
                let group = machine
                    .labels()
                    .get("topology.cluster.x-k8s.io/deployment-name");
                (
                    machine.name_any(),
                    group.map_or("control-plane", String::as_str).to_owned(),
                )
            })
            .collect())
    }
}

/// Checks the invariants, and deletes clusters at the same time.
pub async fn delete_all(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        invariants::none_was_forced_off(environment, shape).await?;
        invariants::hold(environment, shape).await?;
    }
    for shape in shapes {
        let delete = [
            "delete",
            "cluster",
            &shape.name,
            "--wait=false",
            "--namespace",
            &shape.namespace,
        ];
        process::output(environment.management.kubectl().args(delete), None).await?;
    }
    for shape in shapes {
        steps::delete(environment, shape, progress).await?;
    }
    Ok(())
}
