//! The file of a cluster, and the commands with which its owner applies it.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, example, process, steps};
use futures::future::join_all;
use kube::ResourceExt;
use serde_json::Value;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use xtask::progress::Progress;

use super::state::{self, CONTROL_PLANE, GROUP_LABEL, State};
use crate::invariants;

pub const PLAN: &str = "basalt plan --filename FILE --inventory inventory.json";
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
        Ok(Self::of(environment, shape, progress))
    }

    /// Returns the file for a namespace that is prepared.
    pub fn of(environment: &'a Environment, shape: &'a Shape, progress: &'a Progress) -> Self {
        Self {
            environment,
            shape,
            progress,
            path: environment.dir.join(format!("{}.yaml", shape.name)),
            kubeconfig: environment.management.kubeconfig.clone(),
        }
    }

    /// Writes one document for each object. For a `List`, kubectl would load all schemas.
    pub fn write(&self, objects: &[Value]) -> Result<()> {
        let documents: Vec<_> = objects
            .iter()
            .map(|object| format!("---\n{object}\n"))
            .collect();
        Ok(fs::write(&self.path, documents.concat())?)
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
        self.progress.line(self.expect(PLAN, code).await?);
        Ok(serde_json::from_str(
            &self.expect(&format!("{PLAN} --output json"), code).await?,
        )?)
    }

    /// Applies the file, and watches the cluster.
    pub async fn apply(&self, code: i32) -> Result<String> {
        self.expect("apply --filename FILE", 0).await?;
        let watched = self.watch().await?;
        ensure!(
            watched.code == Some(code),
            "why ends with {:?}:\n{}",
            watched.code,
            watched.output
        );
        Ok(watched.output)
    }

    pub async fn watch(&self) -> Result<Ended> {
        self.kubectl(&format!("basalt why {} --watch", self.shape.name))
            .await
    }

    pub(super) async fn state(&self) -> Result<State> {
        State::read(self.environment, self.shape).await
    }

    /// Applies the file, and compares all machines and disks that come and go with its plan.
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
        let before = self.state().await?;
        let mut seen = BTreeMap::new();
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
        ensure!(watched.contains("as desired"), "{watched}");
        has_applied_add_ons(&watched)?;
        let completed = self.state().await?.completes(&plan, &before);
        completed.with_context(|| format!("the plan is {plan}\n{watched}"))?;
        // No machine is replaced twice.
        seen.retain(|name, _| !before.machines.contains_key(name));
        for group in seen.values() {
            let created = seen.values().filter(|other| *other == group).count();
            ensure!(
                created <= state::planned(&plan, group, "create"),
                "{group}: created {seen:?}, but the plan is {plan}\n{watched}"
            );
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
                let group = machine.labels().get(GROUP_LABEL);
                (
                    machine.name_any(),
                    group.map_or(CONTROL_PLANE, String::as_str).to_owned(),
                )
            })
            .collect())
    }
}

/// Runs work at the same time, and reports all its failures.
pub async fn all<T>(work: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for result in join_all(work).await {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(values)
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

/// Fails if the plugin reports an add-on that is missing, or has another version than the file.
pub fn has_applied_add_ons(watched: &str) -> Result<()> {
    ensure!(!watched.contains("and set it again"), "{watched}");
    Ok(())
}
