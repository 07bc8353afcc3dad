//! Workers of a `MachinePool` join with the one Secret of their pool, also after its token was
//! deleted. This scenario is their infrastructure provider: it boots VMs with that Secret, as a
//! scaling group does.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_api::labels::CLUSTER_NAME;
use environment::{
    Environment,
    cluster::Shape,
    kinds::{self, Kind},
    kubectl, process, steps, wait,
};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, ResourceExt,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use xtask::progress::Progress;

use crate::invariants;

const TIMEOUT: Duration = Duration::from_secs(240);
const GROUP: &str = "infrastructure.cluster.x-k8s.io";
const POOL: Kind = Kind::new("cluster.x-k8s.io", "v1beta2", "MachinePool");
const SCALING_GROUP: Kind = Kind::new(GROUP, "v1beta2", "TestMachinePool");

/// Creates a cluster with a pool, scales that, and deletes the cluster.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    install(environment).await?;
    let mut objects = shape.objects()?;
    let name = format!("{}-pool", shape.name);
    let template = |suffix: &str| {
        let found = objects
            .iter()
            .find(|object| object["metadata"]["name"] == format!("{}-{suffix}", shape.name));
        found
            .map(|found| found["spec"]["template"]["spec"].clone())
            .with_context(|| format!("there is no {suffix}"))
    };
    let config = template("workers")?;
    let vm = template("worker-template")?;
    objects.retain(|object| {
        object["kind"] != "MachineDeployment" && object["kind"] != "KubeadmConfigTemplate"
    });
    let machine = json!({
        "clusterName": shape.name,
        "version": shape.version,
        "bootstrap": {
            "configRef": {
                "apiGroup": "bootstrap.cluster.x-k8s.io",
                "kind": "KubeadmConfig",
                "name": name,
            },
        },
        "infrastructureRef": {"apiGroup": GROUP, "kind": SCALING_GROUP.name, "name": name},
    });
    objects.extend([
        object(shape, kinds::KUBEADM_CONFIG, &name, config),
        object(shape, SCALING_GROUP, &name, json!({})),
        object(
            shape,
            POOL,
            &name,
            json!({"clusterName": shape.name, "replicas": 1, "template": {"spec": machine}}),
        ),
    ]);
    steps::apply_as_user(environment, &objects).await?;
    let first = boot_data(environment, shape, &name, None).await?;
    add_machine(environment, shape, &name, &vm, 1, progress).await?;

    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    let tokens = [
        "delete",
        "secrets",
        "--namespace=kube-system",
        "--field-selector=type=bootstrap.kubernetes.io/token",
    ];
    kubectl::run(environment, &kubeconfig, &tokens, None).await?;
    let pools = kinds::api(&environment.management.client, &shape.namespace, POOL);
    pools
        .patch(
            &name,
            &PatchParams::default(),
            &Patch::Merge(json!({"spec": {"replicas": 2}})),
        )
        .await?;
    boot_data(environment, shape, &name, Some(&first)).await?;
    add_machine(environment, shape, &name, &vm, 2, progress).await?;
    steps::nodes_ready(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

fn object(shape: &Shape, kind: Kind, name: &str, spec: Value) -> Value {
    let metadata =
        json!({"name": name, "namespace": shape.namespace, "labels": {CLUSTER_NAME: shape.name}});
    json!({
        "apiVersion": format!("{}/{}", kind.group, kind.version),
        "kind": kind.name,
        "metadata": metadata,
        "spec": spec,
    })
}

async fn install(environment: &Environment) -> Result<()> {
    let name = format!("testmachinepools.{GROUP}");
    let schema = json!({
        "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": name, "labels": {"cluster.x-k8s.io/v1beta2": "v1beta2"}},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"kind": SCALING_GROUP.name, "plural": "testmachinepools"},
            "versions": [{"name": "v1beta2", "served": true, "storage": true, "schema": schema}],
        },
    });
    steps::apply_as_user(environment, &[definition]).await?;
    let established = [
        "wait",
        "--for=condition=Established",
        "customresourcedefinition",
        &name,
    ];
    process::output(environment.management.kubectl().args(established), None)
        .await
        .map(drop)
}

/// Waits until the pool has boot data that differs from `earlier`. Returns the resource version of
/// its Secret.
async fn boot_data(
    environment: &mut Environment,
    shape: &Shape,
    pool: &str,
    earlier: Option<&str>,
) -> Result<String> {
    let secrets: Api<Secret> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let version = secrets
            .get_opt(pool)
            .await?
            .and_then(|secret| secret.resource_version());
        Ok(version
            .filter(|version| Some(version.as_str()) != earlier)
            .ok_or("the pool has no new boot data".to_owned()))
    })
    .await
}

/// Boots a further VM, reports it, and waits until core Cluster API has found its Node.
async fn add_machine(
    environment: &mut Environment,
    shape: &Shape,
    pool: &str,
    vm: &Value,
    workers: u32,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("worker {workers} of the pool"));
    let name = format!("{pool}-{workers}");
    let machine = json!({
        "clusterName": shape.name, "version": shape.version, "bootstrap": {"dataSecretName": pool},
        "infrastructureRef": {"apiGroup": GROUP, "kind": kinds::DCS_MACHINE.name, "name": name},
    });
    let objects = [
        object(shape, kinds::DCS_MACHINE, &name, vm.clone()),
        object(shape, kinds::MACHINE, &name, machine),
    ];
    steps::apply_as_user(environment, &objects).await?;
    let client = environment.management.client.clone();
    let groups = kinds::api(&client, &shape.namespace, SCALING_GROUP);
    let pools = kinds::api(&client, &shape.namespace, POOL);
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, shape).await?;
        let joined = machines
            .iter()
            .filter(|machine| !machine.is_control_plane() && machine.node_name().is_some());
        let ids: Vec<_> = joined.map(|machine| &machine.spec.provider_id).collect();
        let status =
            json!({"replicas": ids.len(), "ready": true, "initialization": {"provisioned": true}});
        let report = Patch::Merge(json!({"spec": {"providerIDList": ids}, "status": status}));
        groups.patch(pool, &PatchParams::default(), &report).await?;
        let nodes = pools.get(pool).await?.data["status"]["nodeRefs"]
            .as_array()
            .map_or(0, Vec::len);
        Ok(wait::met(u32::try_from(nodes) == Ok(workers), || {
            format!("the pool has {nodes} Nodes")
        }))
    })
    .await?;
    stage.done("");
    Ok(())
}
