//! References to missing objects, a wrong password and a wrong version. A condition of the objects
//! that users look at must name the mistake, and the cluster must continue soon after its
//! correction.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use environment::{
    Environment,
    cluster::Shape,
    kinds::{self, CLUSTER, CONTROL_PLANE, DCS_CLUSTER, DCS_MACHINE, Kind, MACHINE},
    steps, tree, wait,
};
use kube::{
    ResourceExt,
    api::{DynamicObject, ListParams},
};
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use crate::invariants;

/// Timeout for the report of a mistake, and for the reaction to its correction.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which a wrong password must not be used again.
const PASSWORD_TIME: Duration = Duration::from_secs(15);
/// Timeout for the report of a failed boot. The provider reads the console only when a machine is
/// late.
const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
const UNSUPPORTED_VERSION: &str = "v1.99.0";

/// All objects that a control plane machine needs are missing at first, and are created one by one.
pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let manifests = Manifests {
            environment,
            shape,
            objects: shape.objects()?,
            progress,
        };
        manifests.create_credentials().await?;
        manifests.create_template_and_pool().await?;
        manifests.create_site_objects().await?;
        finish(environment, shape, progress).await?;
    }
    Ok(())
}

/// kubeadm in the machine does not support the version. After its correction, the machine is
/// replaced.
pub async fn wrong_version(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let wrong = Shape {
            version: UNSUPPORTED_VERSION.to_owned(),
            ..shape.clone()
        };
        let manifests = Manifests {
            environment,
            shape,
            objects: wrong.objects()?,
            progress,
        };
        steps::apply_as_user(environment, &manifests.objects).await?;
        let failed = "the boot failed";
        for (kind, text) in [
            (DCS_MACHINE, UNSUPPORTED_VERSION),
            (MACHINE, failed),
            (CONTROL_PLANE, failed),
        ] {
            manifests.reported(kind, text, BOOT_TIMEOUT).await?;
        }
        let names = async || -> Result<Vec<String>> {
            Ok(steps::machines(environment, shape)
                .await?
                .iter()
                .map(ResourceExt::name_any)
                .collect())
        };
        let old = names().await?;
        steps::apply_as_user(environment, &shape.objects()?).await?;
        wait::until(TIMEOUT, async || {
            let new = names().await?;
            let are_replaced = !new.is_empty() && new.iter().all(|name| !old.contains(name));
            Ok(wait::met(are_replaced, || {
                format!("the machines {new:?} are not replaced")
            }))
        })
        .await?;
        finish(environment, shape, progress).await?;
    }
    Ok(())
}

async fn finish(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::available(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

struct Manifests<'a> {
    environment: &'a Environment,
    shape: &'a Shape,
    objects: Vec<Value>,
    progress: &'a Progress,
}

impl Manifests<'_> {
    /// The Secret is missing, then has a wrong password, then the right one.
    async fn create_credentials(&self) -> Result<()> {
        let secret = format!("{}-credentials", self.shape.name);
        // The cluster has no workers, so their MachineDeployment stays missing.
        let missing = [
            "Secret",
            "DCSMachineTemplate",
            "DCSIpHostnamePool",
            "MachineDeployment",
        ];
        let mut objects = self.objects.clone();
        objects.retain(|object| !missing.iter().any(|kind| object["kind"] == *kind));
        steps::apply_as_user(self.environment, &objects).await?;
        self.reported(DCS_CLUSTER, &secret, TIMEOUT).await?;
        self.reported(CLUSTER, &secret, TIMEOUT).await?;

        self.environment
            .site
            .request(Method::POST, "counters/reset", &json!({}))
            .await?;
        let right = self.object("Secret", &secret)?;
        let mut wrong = right.clone();
        wrong["stringData"]["authKey"] = json!("not-the-password");
        steps::apply_as_user(self.environment, &[wrong]).await?;
        self.reported(DCS_CLUSTER, "password", TIMEOUT).await?;
        tokio::time::sleep(PASSWORD_TIME).await;
        let counters = self.environment.site.control("counters").await?;
        if counters["failedLogins"] != 1 {
            bail!("a wrong password must be used once, but the site counts {counters}");
        }
        steps::apply_as_user(self.environment, &[right]).await?;
        self.wait(DCS_CLUSTER, "Ready", TIMEOUT, |object| {
            tree::is_true(object, "Ready")
        })
        .await
    }

    /// The machine template is missing, then its pool.
    async fn create_template_and_pool(&self) -> Result<()> {
        let template = format!("{}-cp-template", self.shape.name);
        let pool = format!("{}-cp-pool", self.shape.name);
        self.reported(CONTROL_PLANE, &template, TIMEOUT).await?;
        let mut template = self.object("DCSMachineTemplate", &template)?;
        let spec = &mut template["spec"]["template"]["spec"];
        spec["location"]["name"] = json!("new-folder");
        spec["vmConfig"]["portGroupName"] = json!("new-port-group");
        spec["vmConfig"]["cdRomDatastoreName"] = json!("new-datastore");
        self.environment.site.delete_vm("basalt-node").await?;
        steps::apply_as_user(self.environment, &[template]).await?;
        self.reported(DCS_MACHINE, &pool, TIMEOUT).await?;
        self.reported(MACHINE, &pool, TIMEOUT).await?;
        steps::apply_as_user(
            self.environment,
            &[self.object("DCSIpHostnamePool", &pool)?],
        )
        .await
    }

    /// Objects of the site to which the machine template refers are missing.
    async fn create_site_objects(&self) -> Result<()> {
        let template = json!({
            "name": "basalt-node",
            "datastore": "ds-san-1",
            "disksGb": [40],
            "nics": ["dvs-kubernetes/pg-nodes"],
        });
        let port_group = json!({"switch": "dvs-kubernetes", "name": "new-port-group", "vlan": 100});
        for (name, collection, object) in [
            ("basalt-node", "templates", template),
            ("new-folder", "folders", json!({"path": "new-folder"})),
            ("new-port-group", "port-groups", port_group),
            (
                "new-datastore",
                "datastores",
                json!({"name": "new-datastore", "capacityGb": 1000}),
            ),
        ] {
            self.reported(DCS_MACHINE, name, TIMEOUT).await?;
            self.environment
                .site
                .request(Method::POST, collection, &object)
                .await?;
        }
        Ok(())
    }

    fn object(&self, kind: &str, name: &str) -> Result<Value> {
        let found = self
            .objects
            .iter()
            .find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
        found
            .cloned()
            .with_context(|| format!("the manifests contain no {kind} {name}"))
    }

    /// Waits until the message of a condition contains a text.
    async fn reported(&self, kind: Kind, text: &str, timeout: Duration) -> Result<()> {
        let contains = |object: &DynamicObject| {
            let conditions = object
                .data
                .pointer("/status/conditions")
                .and_then(Value::as_array);
            let mut messages = conditions
                .into_iter()
                .flatten()
                .filter_map(|condition| condition["message"].as_str());
            messages.any(|message| message.contains(text))
        };
        self.wait(kind, &format!("reports {text:?}"), timeout, contains)
            .await
    }

    /// Waits until an object of the cluster meets a condition.
    async fn wait(
        &self,
        kind: Kind,
        what: &str,
        timeout: Duration,
        is_met: impl Fn(&DynamicObject) -> bool,
    ) -> Result<()> {
        let stage = self.progress.stage(format!("{} {what}", kind.name));
        let api = kinds::api(
            &self.environment.management.client,
            &self.shape.namespace,
            kind,
        );
        wait::until(timeout, async || {
            let mut objects = api.list(&ListParams::default()).await?.items;
            objects.retain(|object| object.name_any().starts_with(&self.shape.name));
            Ok(wait::met(objects.iter().any(&is_met), || {
                let conditions = objects
                    .iter()
                    .map(|object| &object.data["status"]["conditions"]);
                format!(
                    "{} {what}: not with the conditions {:#?}",
                    kind.name,
                    conditions.collect::<Vec<_>>()
                )
            }))
        })
        .await?;
        stage.done("");
        Ok(())
    }
}
