//! Two teams share a site with the role and the identities of the manual. One copies, restores and
//! deletes the objects of the other.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use cluster_api::labels::CLUSTER_NAME;
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit, manifests, process,
    providers::DCS,
    steps, wait,
};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::{paths, progress::Progress};

use super::{
    clusterctl::{persistent_volumes, resources},
    doctor,
    identity::{INFRASTRUCTURE, SECRET, delete_identity},
    manual,
    user::User,
};
use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(90);

/// A user who has only the role of a team in the namespace of a cluster. Its identity has the name
/// of that namespace.
struct Team {
    shape: Shape,
    kubectl: PathBuf,
    kubeconfig: PathBuf,
}

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let [first, second] = shapes else {
        bail!("two namespaces are required")
    };
    let mut owner = Team::new(environment, first).await?;
    let other = Team::new(
        environment,
        &Shape {
            name: first.name.clone(),
            ..second.clone()
        },
    )
    .await?;
    let mut objects = first.objects()?;
    edit::add_data_disks(&mut objects, first, Role::Worker)?;
    objects.retain(|object| object["kind"] != "Namespace");
    steps::apply_as_user(environment, &objects).await?;
    owner
        .follow(
            environment,
            &[
                "deploy/teams",
                "kind: DCSClusterIdentity",
                "create rolebinding",
            ],
            progress,
        )
        .await?;
    other
        .follow(
            environment,
            &[
                "kind: DCSClusterIdentity",
                "create rolebinding",
                "identity-blue",
                "new shop",
            ],
            progress,
        )
        .await?;
    steps::available(environment, first, progress).await?;
    steps::media_deleted(environment, first).await?;

    let before = resources(environment, first).await?;
    owner
        .follow(environment, &["identityRef"], progress)
        .await?;
    steps::available(environment, first, progress).await?;
    ensure!(
        resources(environment, first).await? == before,
        "the change to an identity has changed the site"
    );
    // The volume of the second worker is then detached.
    owner.scale(environment, 1, progress).await?;
    let volumes = persistent_volumes(environment, first).await?;

    let stage = progress.stage("the other team copies and restores");
    check_refusals(&owner, &other).await?;
    let before = resources(environment, first).await?;
    restore_copies(environment, &owner, &other).await?;
    add_rivals(&owner, &other).await?;
    let after = resources(environment, first).await?;
    ensure!(
        after == before,
        "the copies changed\n{before:#}\nto\n{after:#}"
    );
    stage.done("");
    owner.scale(environment, 2, progress).await?;
    steps::media_deleted(environment, first).await?;

    let stage = progress.stage("the other team deletes its copies");
    let before = resources(environment, first).await?;
    for kind in ["clusters", "dcsiphostnamepools"] {
        other
            .run(&["delete", kind, "--all", "--timeout=90s"], &[])
            .await?;
    }
    let after = resources(environment, first).await?;
    let kept = persistent_volumes(environment, first).await?;
    ensure!(
        after == before,
        "the deletion changed\n{before:#}\nto\n{after:#}"
    );
    ensure!(
        kept.keys().eq(volumes.keys()) && !kept.values().any(Value::is_null),
        "{volumes:?} became {kept:?}"
    );
    stage.done("");
    steps::available(environment, &owner.shape, progress).await?;
    invariants::hold(environment, &owner.shape).await?;

    withdraw_access(environment, &mut owner, progress).await?;
    steps::delete(environment, first, progress).await?;
    process::output(
        environment
            .management
            .kubectl()
            .args(["delete", "dcsclusteridentity", &second.namespace]),
        None,
    )
    .await?;
    delete_identity(environment, &first.namespace).await
}

/// Tries what the role, the policy and the webhooks refuse.
async fn check_refusals(owner: &Team, other: &Team) -> Result<()> {
    other
        .is_refused(
            &["get", "secret", SECRET, "--namespace", DCS.namespace],
            &[],
            "Forbidden",
        )
        .await?;
    other
        .is_refused(
            &["label", "namespace", &other.shape.namespace, "team-"],
            &[],
            "Forbidden",
        )
        .await?;
    let create = ["create", "--dry-run=server", "--filename=-"];
    let mut infra = owner.export("dcsclusters").await?;
    other
        .is_refused(&create, &infra, "spec.identityRef.name: namespace")
        .await?;
    infra[0]["spec"]["identityRef"] = Value::Null;
    other
        .is_refused(
            &create,
            &infra,
            "spec.identityRef.name: is required in this namespace",
        )
        .await?;
    let template = format!("dcsmachinetemplate/{}-worker-template", owner.shape.name);
    let patch = json!({
        "spec": {"template": {"spec": {"vmConfig": {"dcsMachineCpuSpec": {"quantity": 17}}}}},
    });
    let enlarge = [
        "patch",
        &template,
        "--type=merge",
        "--patch",
        &patch.to_string(),
    ];
    owner
        .is_refused(
            &enlarge,
            &[],
            "dcsMachineCpuSpec.quantity: 17 CPUs exceed limits.maxCPUs",
        )
        .await
}

/// Creates the cluster of the owner in the other namespace. One VM has no mark, and both teams may
/// take such VMs over.
async fn restore_copies(environment: &Environment, owner: &Team, other: &Team) -> Result<()> {
    let allow = [
        "patch",
        "dcsclusteridentities",
        "--type=merge",
        r#"--patch={"spec": {"allowTakeover": true}}"#,
    ];
    let identities = [&owner.shape.namespace, &other.shape.namespace];
    process::output(
        environment
            .management
            .kubectl()
            .args(allow)
            .args(identities),
        None,
    )
    .await?;
    let vms = steps::vms(environment, &owner.shape).await?;
    let worker = vms
        .iter()
        .filter_map(|vm| vm["name"].as_str())
        .find(|name| name.contains("-worker-"));
    let mark = format!("vms/{}/description", worker.context("there is no worker")?);

    let mut objects = owner
        .export("clusters,dcsclusters,dcsiphostnamepools")
        .await?;
    objects[0]["spec"]["controlPlaneRef"] = Value::Null;
    objects[1]["spec"]["identityRef"]["name"] = json!(other.shape.namespace);
    objects.push(
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "boot"},
        "stringData": {"value": "#cloud-config\n{}\n", "format": "cloud-config"}}),
    );
    other.restore(objects).await?;
    other.reports("dcsclusters", 1, &["Accepted"]).await?;

    // Their owners do not exist there, so that the garbage collector deletes these copies.
    let machines = owner.export("dcsmachines").await?;
    environment
        .site
        .request(Method::PUT, &mark, &json!(""))
        .await?;
    other.run(&["create", "--filename=-"], &machines).await?;
    other
        .run(
            &["wait", "--for=delete", "--timeout=90s", "--filename=-"],
            &machines,
        )
        .await?;

    environment
        .site
        .request(Method::PUT, &mark, &json!(""))
        .await?;
    let owners: Vec<_> = machines
        .iter()
        .map(|machine| other.machine_for(machine))
        .collect();
    other.restore([machines, owners].concat()).await?;
    other
        .reports("dcsmachines", 2, &["VMOfAnother", "VMClaimDisputed"])
        .await
}

/// Adds a worker that prefers the detached volume of the owner, and four with the address of its
/// control plane.
async fn add_rivals(owner: &Team, other: &Team) -> Result<()> {
    let name = &owner.shape.name;
    let template = owner
        .export(&format!("dcsmachinetemplate/{name}-worker-template"))
        .await?
        .remove(0);
    let worker = |name: &str, pool: &str| {
        let mut machine = json!({
            "apiVersion": INFRASTRUCTURE,
            "kind": "DCSMachine",
            "metadata": {"name": name},
            "spec": template["spec"]["template"]["spec"],
        });
        machine["spec"]["ipHostPoolRef"]["name"] = json!(pool);
        [other.machine_for(&machine), machine]
    };
    let mut objects = worker("reader", &format!("{name}-worker-pool")).to_vec();
    let gateway = owner.shape.network.address(0, 1);
    let entry =
        json!({"ip": owner.shape.control_plane_addresses()[0], "mask": "16", "gateway": gateway});
    for name in (1..=4).map(|number| format!("rival-{number}")) {
        objects.push(json!({
            "apiVersion": INFRASTRUCTURE,
            "kind": "DCSIpHostnamePool",
            "metadata": {"name": name},
            "spec": {"pool": [entry]},
        }));
        objects.extend(worker(&name, &name));
    }
    other.restore(objects).await?;
    other.reports("dcsmachines", 4, &["IPConflict"]).await?;
    other
        .reports("dcsiphostnamepools", 1, &["VolumeOfAnother"])
        .await
}

/// A worker that is deleted without access keeps its VM until the access returns.
async fn withdraw_access(
    environment: &mut Environment,
    owner: &mut Team,
    progress: &Progress,
) -> Result<()> {
    let before = resources(environment, &owner.shape).await?;
    owner
        .follow(environment, &["namespace blue team-"], progress)
        .await?;
    owner
        .reports("dcsclusters", 1, &["NamespaceNotAllowed"])
        .await?;
    owner.set_workers(1).await?;
    owner
        .reports("dcsmachines", 1, &["NamespaceNotAllowed"])
        .await?;
    for command in ["why", "doctor"] {
        let output =
            doctor::plugin(environment, &owner.kubeconfig, &owner.shape, &[command]).await?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(
            text.contains("may not use DCSClusterIdentity"),
            "{command} does not name the identity:\n{text}"
        );
    }
    let after = resources(environment, &owner.shape).await?;
    ensure!(
        after == before,
        "without access, the site changed from\n{before:#}\nto\n{after:#}"
    );
    let namespace = &owner.shape.namespace;
    let label = [
        "label",
        "namespace",
        namespace,
        &format!("team={namespace}"),
    ];
    process::output(environment.management.kubectl().args(label), None).await?;
    steps::available(environment, &owner.shape, progress)
        .await
        .map(drop)
}

impl Team {
    async fn new(environment: &Environment, shape: &Shape) -> Result<Self> {
        let name = &shape.namespace;
        let objects = [
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}),
            json!({
                "apiVersion": "v1",
                "kind": "ServiceAccount",
                "metadata": {"name": name, "namespace": name},
            }),
        ];
        steps::apply_as_user(environment, &objects).await?;
        let kubeconfig = environment
            .management
            .service_account_kubeconfig(name, name)
            .await?;
        Ok(Self {
            shape: shape.clone(),
            kubectl: environment.toolchain.join("kubectl"),
            kubeconfig,
        })
    }

    /// Runs blocks of the manual for this team. Only the commands for its own objects use its
    /// kubeconfig.
    async fn follow(
        &self,
        environment: &mut Environment,
        blocks: &[&str],
        progress: &Progress,
    ) -> Result<()> {
        let mut user = User::new(environment, &self.shape, progress)?;
        let as_team =
            |verb: &str| format!("kubectl --kubeconfig {} {verb}", self.kubeconfig.display());
        user.timeout = TIMEOUT;
        user.values.extend([
            (
                "blue-members",
                format!("system:serviceaccounts:{}", self.shape.namespace),
            ),
            ("blue", self.shape.namespace.clone()),
            (manual::vm_template()?.leak(), "basalt-node".to_owned()),
            (
                "dcs-credentials",
                format!("{}-credentials", self.shape.name),
            ),
            (
                "deploy/teams",
                paths::workspace()
                    .join("deploy/teams")
                    .display()
                    .to_string(),
            ),
            ("kubectl patch", as_team("patch")),
            ("kubectl delete", as_team("delete")),
            (
                "kubectl basalt",
                format!("KUBECONFIG={} kubectl basalt", self.kubeconfig.display()),
            ),
        ]);
        for block in blocks {
            user.follow(environment, block).await?;
        }
        Ok(())
    }

    /// Runs kubectl with objects as its input.
    async fn run(&self, arguments: &[&str], objects: &[Value]) -> Result<String> {
        let mut kubectl = Command::new(&self.kubectl);
        kubectl
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(arguments);
        let input = (!objects.is_empty()).then(|| manifests::list(objects));
        process::output(&mut kubectl, input.as_deref().map(str::as_bytes)).await
    }

    async fn is_refused(
        &self,
        arguments: &[&str],
        objects: &[Value],
        expected: &str,
    ) -> Result<()> {
        match self.run(arguments, objects).await {
            Err(error) if error.to_string().contains(expected) => Ok(()),
            other => bail!("kubectl {arguments:?} is not refused with {expected:?}: {other:?}"),
        }
    }

    async fn get(&self, what: &str) -> Result<Vec<Value>> {
        let found: Value =
            serde_json::from_str(&self.run(&["get", what, "--output=json"], &[]).await?)?;
        Ok(found["items"]
            .as_array()
            .cloned()
            .unwrap_or_else(|| vec![found]))
    }

    /// Returns objects without status, UID and namespace.
    async fn export(&self, what: &str) -> Result<Vec<Value>> {
        let mut objects = self.get(what).await?;
        for object in &mut objects {
            object
                .as_object_mut()
                .and_then(|fields| fields.remove("status"));
            for field in ["namespace", "resourceVersion", "uid"] {
                object["metadata"][field] = Value::Null;
            }
        }
        Ok(objects)
    }

    /// Creates objects without their owners, as a restore does.
    async fn restore(&self, mut objects: Vec<Value>) -> Result<()> {
        for object in &mut objects {
            object["metadata"]["ownerReferences"] = Value::Null;
        }
        self.run(&["create", "--filename=-"], &objects)
            .await
            .map(drop)
    }

    fn machine_for(&self, machine: &Value) -> Value {
        let name = &machine["metadata"]["name"];
        let cluster = &self.shape.name;
        let reference = json!({
            "apiGroup": "infrastructure.cluster.x-k8s.io",
            "kind": "DCSMachine",
            "name": name,
        });
        json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Machine",
            "metadata": {"name": name, "labels": {CLUSTER_NAME: cluster}},
            "spec": {
                "clusterName": cluster,
                "bootstrap": {"dataSecretName": "boot"},
                "infrastructureRef": reference,
            },
        })
    }

    /// Waits until at least `count` objects of a kind have one of the reasons in their status.
    async fn reports(&self, kind: &str, count: usize, reasons: &[&str]) -> Result<()> {
        wait::until(TIMEOUT, async || {
            let statuses: Vec<_> = self
                .get(kind)
                .await?
                .iter()
                .map(|object| object["status"].to_string())
                .collect();
            let found = statuses
                .iter()
                .filter(|status| reasons.iter().any(|reason| status.contains(reason)))
                .count();
            Ok(wait::met(found >= count, || {
                format!(
                    "not {count} {kind} report {reasons:?}:\n{}",
                    statuses.join("\n")
                )
            }))
        })
        .await
    }

    async fn set_workers(&mut self, workers: u32) -> Result<()> {
        self.shape.workers = workers;
        let deployment = format!("machinedeployment/{}-workers", self.shape.name);
        self.run(
            &["scale", &deployment, &format!("--replicas={workers}")],
            &[],
        )
        .await
        .map(drop)
    }

    async fn scale(
        &mut self,
        environment: &mut Environment,
        workers: u32,
        progress: &Progress,
    ) -> Result<()> {
        self.set_workers(workers).await?;
        steps::available(environment, &self.shape, progress)
            .await
            .map(drop)
    }
}
