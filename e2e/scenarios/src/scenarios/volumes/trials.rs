//! Volumes at a site that does not detach them, in a cluster whose users store large claims.

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit,
    kubectl::Kubectl,
    steps, wait,
};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::{
    TIMEOUT, create, finish,
    life::set_hot_unplug,
    objects::{DRIVER, attachment, claim},
    release_all, switch_on,
};
use crate::scenarios::outages::{in_portal, repair_site, why};

struct Trials<'a> {
    environment: &'a Environment,
    shape: &'a Shape,
    kubectl: Kubectl<'a>,
    progress: &'a Progress,
}

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut objects = shape.objects()?;
    let mut disk = edit::data_disk();
    disk["slot"] = json!(19);
    edit::pool(&mut objects, shape, Role::Worker)?["spec"]["pool"][0]["persistentDisk"] =
        json!([disk]);
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    switch_on(environment, shape, &[]).await?;
    let trials = Trials {
        environment,
        shape,
        kubectl: Kubectl::new(environment, shape).await?,
        progress,
    };
    let result = trials.run().await;
    repair_site(environment).await?;
    set_hot_unplug(environment, true).await?;
    result?;
    steps::available(environment, shape, progress).await?;
    finish(environment, shape, progress).await
}

impl Trials<'_> {
    async fn run(&self) -> Result<()> {
        let first = &self.shape.first_worker_node();
        let second = &format!("{}-worker-2", self.shape.name);
        let files = format!("vms/{first}/files");
        let files = self.environment.site.control(&files).await?;
        let slots = files["/etc/volume-slots"].to_string();
        ensure!(slots.contains(r#""2\n""#), "the node has the slots {slots}");

        self.store_large_claims().await?;
        create(&self.kubectl, &[claim("data", "dcs", first)]).await?;
        let list = "get persistentvolumes --output=jsonpath={.items[*].metadata.name}";
        let volume = &self
            .kubectl
            .printed(TIMEOUT, list, |names| !names.is_empty())
            .await?;
        create(&self.kubectl, &[attachment(first, volume, first)]).await?;
        self.wait_until_attached(first).await?;

        self.leave_hanging_node(volume, first, second).await?;
        self.leave_deleted_machine(volume, second).await?;
        self.claim_with_wrong_classes(first).await?;
        release_all(&self.kubectl).await
    }

    async fn wait_until_attached(&self, node: &str) -> Result<()> {
        let get = format!("get volumeattachment {node} --output=jsonpath={{.status.attached}}");
        let attached = self
            .kubectl
            .printed(TIMEOUT, &get, |status| status == "true")
            .await;
        attached.map(drop)
    }

    async fn is_told(&self, text: &str) -> Result<()> {
        let has_text = |output: &str| output.contains(text);
        let told = why(self.environment, self.shape, self.progress, has_text).await;
        told.map(drop)
    }

    async fn inject(&self, fault: &Value) -> Result<()> {
        let site = &self.environment.site;
        site.request(Method::POST, "faults", fault).await
    }

    async fn store_large_claims(&self) -> Result<()> {
        let large = |number| {
            let mut claim = claim(&format!("large-{number}"), "other", "");
            claim["metadata"]["annotations"] = json!({"large": "x".repeat(250_000)});
            claim
        };
        create(&self.kubectl, &(0..140).map(large).collect::<Vec<_>>()).await
    }

    /// The last report of the kubelet has the volume in use.
    async fn leave_hanging_node(&self, volume: &str, node: &str, other: &str) -> Result<()> {
        let run = async |command: String| self.kubectl.line(&command).await;
        let handle = run(format!(
            "get persistentvolume {volume} --output=jsonpath={{..volumeHandle}}"
        ))
        .await?;
        let in_use = format!("kubernetes.io/csi/{DRIVER}^{handle}");
        let report = json!({"status": {"volumesInUse": [in_use]}});
        run(format!(
            "patch node {node} --subresource=status --type=merge --patch={report}"
        ))
        .await?;
        set_hot_unplug(self.environment, false).await?;
        run(format!("delete volumeattachment {node} --timeout=2m")).await?;
        create(&self.kubectl, &[attachment(other, volume, other)]).await?;
        self.is_told("power its VM off").await?;
        in_portal(self.environment, "power-off", &[node]).await?;
        self.wait_until_attached(other).await?;
        set_hot_unplug(self.environment, true).await?;
        in_portal(self.environment, "power-on", &[node]).await
    }

    /// The site answers with an unknown error number, even when the VM has stopped.
    async fn leave_deleted_machine(&self, volume: &str, node: &str) -> Result<()> {
        let refusal = json!({"refuse": {"status": 400, "code": 19_999_999}});
        self.inject(&json!({"path": "*/detachvol", "fault": refusal}))
            .await?;
        let machines = steps::machines(self.environment, self.shape).await?;
        let machine = machines
            .iter()
            .find(|found| found.node_name() == Some(node));
        let name = machine.context("the Node has no Machine")?.name_any();
        let mut delete = self.environment.management.kubectl();
        delete.args(["delete", "machine", &name, "--wait=false"]);
        delete.args(["--namespace", &self.shape.namespace]);
        environment::process::output(&mut delete, None).await?;
        let end = format!("delete volumeattachment {node} --timeout=2m");
        self.kubectl.line(&end).await?;
        let successor = &self.shape.first_control_plane_node();
        create(&self.kubectl, &[attachment(successor, volume, successor)]).await?;
        self.is_told("the stopped VM is kept").await?;
        repair_site(self.environment).await?;
        self.wait_until_attached(successor).await
    }

    /// Neither claim leaves a volume.
    async fn claim_with_wrong_classes(&self, node: &str) -> Result<()> {
        let class = |name: &str, provisioner: &str| {
            let api = "storage.k8s.io/v1";
            json!({"apiVersion": api, "kind": "StorageClass", "metadata": {"name": name}, "provisioner": provisioner})
        };
        let foreign = [
            class("local", "kubernetes.io/no-provisioner"),
            claim("copied", "local", node),
        ];
        create(&self.kubectl, &foreign).await?;
        self.is_told("its provisioner is not").await?;

        let slow = json!({"delay": {"ms": 8000}});
        self.inject(&json!({"method": "POST", "path": "*/volumes", "times": 1, "fault": slow}))
            .await?;
        let chart = [class("chart", DRIVER), claim("chart", "chart", node)];
        create(&self.kubectl, &chart).await?;
        wait::until_ok(TIMEOUT, async || {
            let faults = self.environment.site.control("faults").await?;
            let is_used = faults
                .as_array()
                .is_some_and(|all| all.iter().all(|rule| rule["times"] == 0));
            ensure!(is_used, "the volume is not being created: {faults}");
            Ok(())
        })
        .await?;
        let uninstall = "delete storageclass/chart persistentvolumeclaim/chart --timeout=2m";
        self.kubectl.line(uninstall).await?;
        let volumes = self.environment.site.control("volumes").await?.to_string();
        let count = volumes.matches("-pvc-").count();
        ensure!(count == 1, "the site has {count} volumes for pods");
        Ok(())
    }
}
