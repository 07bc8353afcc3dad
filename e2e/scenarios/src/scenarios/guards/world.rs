//! A cluster of a team with persistent disks, its site, and what was done to both.

use std::{collections::BTreeSet, mem, slice, time::Duration};

use anyhow::{Context, Result};
use cluster_api::v1beta2::Machine;
use environment::{Environment, backup, cluster::Shape, edit, kinds, process, steps, wait};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use crate::{
    invariants,
    scenarios::{
        clusterctl::{persistent_volumes, with_persistent_disks},
        identity,
        outages::{repair_site, text},
    },
};

/// Time within which a provider reacts.
pub const REACTION: Duration = Duration::from_secs(100);
/// Name of the administrator's rule, and prefix of its VMs.
pub const FOREIGN: &str = "database";

pub struct World<'a> {
    /// The management cluster that has the cluster now.
    pub environment: &'a mut Environment,
    /// The other management cluster, after the first move.
    other: Option<Environment>,
    is_swapped: bool,
    pub shape: Shape,
    pub progress: &'a Progress,
    pub round: Round,
}

/// The state at the beginning of a round, and what may change in it.
#[derive(Default)]
pub struct Round {
    /// Machines that must remain, because their users have asked for no change.
    pub machines: BTreeSet<String>,
    /// Persistent volumes that must remain.
    pub volumes: BTreeSet<String>,
    /// Machines whose VMs were stopped, deleted or cut off.
    pub broken: BTreeSet<String>,
    pub has_moved: bool,
}

/// A Machine with its Node and VM.
pub struct Member {
    pub machine: String,
    pub is_control_plane: bool,
    pub vm: Value,
    /// Path of the VM in the APIs of the simulator.
    pub path: String,
}

impl<'a> World<'a> {
    pub async fn create(
        environment: &'a mut Environment,
        shape: Shape,
        progress: &'a Progress,
    ) -> Result<Self> {
        let mut objects = with_persistent_disks(&shape)?;
        edit::first(&mut objects, kinds::DCS_CLUSTER)?["spec"]["identityRef"] =
            json!({"name": shape.namespace});
        identity::move_to_identity(&mut objects, &shape.namespace)?;
        steps::apply_as_user(environment, &objects).await?;
        steps::available(environment, &shape, progress).await?;
        let mut world = Self {
            environment,
            other: None,
            is_swapped: false,
            shape,
            progress,
            round: Round::default(),
        };
        world.add_foreign_rule().await?;
        world.begin_round().await?;
        Ok(world)
    }

    async fn add_foreign_rule(&self) -> Result<()> {
        let mut vms = Vec::new();
        for name in [1, 2].map(|number| format!("{FOREIGN}-{number}")) {
            self.site(
                Method::POST,
                "vms/basalt-node/clone",
                json!({"name": name, "autoBoot": false}),
            )
            .await?;
            vms.push(
                self.await_at_site("vms", |vm| vm["name"] == name && vm["status"] == "stopped")
                    .await?,
            );
        }
        let cluster = text(&vms[0], "clusterUrn")?
            .rsplit(':')
            .next()
            .unwrap_or_default();
        let rule = json!([{"operationType": 2, "ruleName": FOREIGN, "ruleType": 2, "vms": vms}]);
        self.site(Method::POST, &format!("clusters/{cluster}/rules"), rule)
            .await
    }

    pub async fn begin_round(&mut self) -> Result<()> {
        self.round = Round {
            machines: self
                .machines()
                .await?
                .iter()
                .map(ResourceExt::name_any)
                .collect(),
            volumes: self.volumes().await?,
            ..Round::default()
        };
        Ok(())
    }

    /// Deletes everything. After a failure, also what the providers have left at the site.
    pub async fn finish(mut self, name: &str, mut result: Result<()>) -> Result<()> {
        if result.is_ok() {
            result = invariants::hold(self.environment, &self.shape).await;
        }
        if result.is_err() {
            steps::dump(self.environment, name, slice::from_ref(&self.shape)).await;
            self.repair().await?;
            self.change_identity(json!({"allowTakeover": true})).await?;
        }
        let deleted = steps::delete(self.environment, &self.shape, self.progress).await;
        for vm in self.list("vms").await? {
            let name = text(&vm, "name")?;
            if name.starts_with(FOREIGN) || name.starts_with(&format!("{}-", self.shape.name)) {
                self.environment.site.delete_vm(name).await?;
            }
        }
        let hosts = self.list("hosts").await?;
        for rule in self
            .list("rules")
            .await?
            .iter()
            .filter(|rule| rule["name"] == FOREIGN)
        {
            let host = hosts
                .iter()
                .find(|host| host["clusterName"] == rule["cluster"])
                .context("the rule has no hosts")?;
            let cluster = text(host, "clusterUrn")?
                .rsplit(':')
                .next()
                .unwrap_or_default();
            self.site(
                Method::POST,
                &format!("clusters/{cluster}/rules"),
                json!([{"operationType": 0, "ruleIndex": rule["index"]}]),
            )
            .await?;
        }
        if let Some(mut other) = self.other.take() {
            if self.is_swapped {
                mem::swap(self.environment, &mut other);
            }
            other.stop().await;
        }
        identity::delete_identity(self.environment, &self.shape.namespace).await?;
        result.and(deleted)
    }

    /// Ends the faults of the site. What people have done remains.
    pub async fn repair(&self) -> Result<()> {
        repair_site(self.environment).await?;
        for vm in self
            .list("vms")
            .await?
            .iter()
            .filter(|vm| vm["status"] == "unknown")
        {
            let id = text(vm, "id")?;
            self.site(
                Method::PUT,
                &format!("vms/{id}/guest"),
                json!({"partitioned": false}),
            )
            .await?;
            self.site(
                Method::PUT,
                &format!("vms/{id}/status"),
                json!({"status": "running"}),
            )
            .await?;
        }
        Ok(())
    }

    /// Moves the cluster to the other management cluster, unless clusterctl refuses to begin.
    pub async fn move_cluster(&mut self) -> Result<()> {
        self.await_standstill().await?;
        let target = match &mut self.other {
            Some(other) => other,
            None => self
                .other
                .insert(backup::start_move_target(self.environment, self.progress).await?),
        };
        let source = &*self.environment;
        let mut command = source.clusterctl.command(
            &source.management,
            &["move", "--namespace", &self.shape.namespace],
        );
        match process::output(
            command
                .arg("--to-kubeconfig")
                .arg(&target.management.kubeconfig),
            None,
        )
        .await
        {
            Err(error)
                if error
                    .to_string()
                    .contains("cannot start the move operation") =>
            {
                self.progress.line("    clusterctl refuses the move");
                return Ok(());
            }
            moved => moved?,
        };
        mem::swap(self.environment, target);
        self.is_swapped = !self.is_swapped;
        self.round.has_moved = true;
        Ok(())
    }

    /// clusterctl stops halfway if an object disappears, so the manual asks for this wait. A
    /// deletion that a fault holds up is moved.
    async fn await_standstill(&self) -> Result<()> {
        let state = async || {
            Ok::<Vec<_>, anyhow::Error>(
                self.machines()
                    .await?
                    .iter()
                    .map(|machine| {
                        (
                            machine.name_any(),
                            machine.is_deleting(),
                            steps::is_available(machine),
                        )
                    })
                    .collect(),
            )
        };
        wait::until(REACTION * 4, async || {
            let before = state().await?;
            tokio::time::sleep(Duration::from_secs(25)).await;
            Ok(wait::met(state().await? == before, || {
                "the Machines keep changing".to_owned()
            }))
        })
        .await
    }

    pub fn has_ever_moved(&self) -> bool {
        self.other.is_some()
    }

    /// Runs kubectl in the namespace of the cluster. `NAME` stands for the name of the cluster.
    pub async fn kubectl(&self, arguments: &str) -> Result<String> {
        let mut kubectl = self.environment.management.kubectl();
        kubectl
            .args(["--namespace", &self.shape.namespace])
            .args(arguments.replace("NAME", &self.shape.name).split(' '));
        process::output(&mut kubectl, None).await
    }

    pub async fn get(&self, object: &str) -> Result<Value> {
        Ok(self
            .kubectl(&format!("get {object} --output=json"))
            .await?
            .parse()?)
    }

    /// Merges a patch without spaces into the spec of an object.
    pub async fn change(&self, object: &str, spec: Value) -> Result<()> {
        let patch = json!({"spec": spec});
        self.kubectl(&format!("patch {object} --type=merge --patch={patch}"))
            .await
            .map(drop)
    }

    pub async fn change_identity(&self, spec: Value) -> Result<()> {
        self.change(
            &format!("dcsclusteridentity/{}", self.shape.namespace),
            spec,
        )
        .await
    }

    pub async fn scale_workers(&mut self, workers: u32) -> Result<()> {
        if workers < self.shape.workers {
            self.expect_change("workers");
        }
        self.shape.workers = workers;
        self.change(
            "machinedeployment/NAME-workers",
            json!({"replicas": workers}),
        )
        .await
    }

    /// Replaces the Machines of the `control-plane` or the `workers`.
    pub async fn roll_out(&mut self, group: &str) -> Result<()> {
        self.expect_change(group);
        let now = jiff::Timestamp::now().strftime("%FT%TZ").to_string();
        let kind = if group == "workers" {
            "machinedeployment"
        } else {
            "kubeadmcontrolplane"
        };
        self.change(
            &format!("{kind}/NAME-{group}"),
            json!({"rollout": {"after": now}}),
        )
        .await
    }

    pub async fn delete_machine(&mut self, name: &str) -> Result<()> {
        self.round.machines.remove(name);
        self.kubectl(&format!(
            "delete machine/{name} --wait=false --ignore-not-found"
        ))
        .await
        .map(drop)
    }

    pub fn expect_change(&mut self, group: &str) {
        self.round.machines.retain(|name| !name.contains(group));
    }

    pub async fn machines(&self) -> Result<Vec<Machine>> {
        steps::machines(self.environment, &self.shape).await
    }

    /// Returns the Machines that have joined and are not being deleted, the control plane first.
    pub async fn members(&self) -> Result<Vec<Member>> {
        let machines = self.machines().await?;
        let vms = self.list("vms").await?;
        let mut members: Vec<_> = machines
            .iter()
            .filter(|machine| !machine.is_deleting())
            .filter_map(|machine| {
                let vm = vms
                    .iter()
                    .find(|vm| vm["name"].as_str() == machine.node_name())?;
                Some(Member {
                    machine: machine.name_any(),
                    is_control_plane: machine.is_control_plane(),
                    path: format!("vms/{}", vm["id"].as_str()?),
                    vm: vm.clone(),
                })
            })
            .collect();
        members.sort_by_key(|member| member.vm["name"].to_string());
        Ok(members)
    }

    pub async fn volumes(&self) -> Result<BTreeSet<String>> {
        Ok(persistent_volumes(self.environment, &self.shape)
            .await?
            .into_keys()
            .collect())
    }

    pub async fn site(&self, method: Method, path: &str, body: Value) -> Result<()> {
        self.environment.site.request(method, path, &body).await
    }

    pub async fn list(&self, what: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(
            self.environment.site.control(what).await?,
        )?)
    }

    pub async fn await_at_site(&self, what: &str, fits: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until(REACTION, async || {
            Ok(self
                .list(what)
                .await?
                .into_iter()
                .find(&fits)
                .ok_or_else(|| format!("none of the {what} is as expected")))
        })
        .await
    }
}
