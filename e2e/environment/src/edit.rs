//! Edits of the objects of a cluster, before they are applied.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{
    cluster::{Role, Shape, Source},
    kinds::{CLUSTER, CLUSTER_RESOURCE_SET, CONTROL_PLANE, Kind, MACHINE_DEPLOYMENT, POOL},
};

/// Mount point of a [`data_disk`].
pub const DATA_PATH: &str = "/var/data";

/// Returns the first object of a kind.
pub fn first(objects: &mut [Value], kind: Kind) -> Result<&mut Value> {
    let found = objects
        .iter_mut()
        .find(|object| object["kind"] == kind.name);
    found.with_context(|| format!("there is no {}", kind.name))
}

/// Returns an object.
pub fn find<'a>(objects: &'a mut [Value], kind: &str, name: &str) -> Result<&'a mut Value> {
    let found = objects
        .iter_mut()
        .find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.with_context(|| format!("there is no {kind} {name}"))
}

/// Returns the pool of the machines of a role.
pub fn pool<'a>(objects: &'a mut [Value], shape: &Shape, role: Role) -> Result<&'a mut Value> {
    find(objects, POOL.name, &shape.pool_name(role))
}

/// Returns the entries of a pool, and nothing for other objects.
pub fn entries(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    let entries = object
        .pointer_mut("/spec/pool")
        .and_then(Value::as_array_mut);
    entries.into_iter().flatten()
}

/// Returns the kubeadm configurations in the objects of a cluster, for changes.
pub fn kubeadm_configs(objects: &mut [Value]) -> impl Iterator<Item = &mut Value> {
    objects.iter_mut().filter_map(|object| {
        let pointer = match object["kind"].as_str()? {
            kind if kind == CONTROL_PLANE.name => "/spec/kubeadmConfigSpec",
            "KubeadmControlPlaneTemplate" => "/spec/template/spec/kubeadmConfigSpec",
            "KubeadmConfigTemplate" => "/spec/template/spec",
            _ => return None,
        };
        object.pointer_mut(pointer)
    })
}

/// Returns the part of the Cluster's topology for the machines of a role.
pub fn group(objects: &mut [Value], role: Role) -> Result<&mut Value> {
    let group = first(objects, CLUSTER)?.pointer_mut(group_pointer(role));
    group.context("the cluster has no class")
}

/// Returns the JSON pointer to that part.
pub fn group_pointer(role: Role) -> &'static str {
    match role {
        Role::ControlPlane => "/spec/topology/controlPlane",
        Role::Worker => "/spec/topology/workers/machineDeployments/0",
    }
}

/// Returns a JSON patch that sets the number of machines in a Cluster with a class.
pub fn replicas_patch(role: Role, replicas: u32) -> Value {
    let path = format!("{}/replicas", group_pointer(role));
    json!([{"op": "replace", "path": path, "value": replicas}])
}

/// Sets a variable of the class.
pub fn set_variable(objects: &mut [Value], name: &str, value: Value) -> Result<()> {
    set(
        &mut first(objects, CLUSTER)?["spec"]["topology"]["variables"],
        name,
        value,
    );
    Ok(())
}

/// Sets a variable of the class for the machines of a role.
pub fn override_variable(
    objects: &mut [Value],
    role: Role,
    name: &str,
    value: Value,
) -> Result<()> {
    set(
        &mut group(objects, role)?["variables"]["overrides"],
        name,
        value,
    );
    Ok(())
}

fn set(variables: &mut Value, name: &str, value: Value) {
    let mut variable = json!({"name": name});
    variable["value"] = value;
    let others = variables.as_array().into_iter().flatten();
    let others = others.filter(|other| other["name"] != name).cloned();
    *variables = others.chain([variable]).collect();
}

/// Returns the labels that select an add-on of the class, such as `metallb`.
pub fn add_on_labels(objects: &[Value], name: &str) -> Result<Value> {
    // The newest version comes last.
    let set = objects.iter().rfind(|object| {
        object["kind"] == CLUSTER_RESOURCE_SET.name
            && object["metadata"]["labels"]["infrastructure.cluster.x-k8s.io/add-on"] == name
    });
    let set = set.with_context(|| format!("the class has no add-on {name}"))?;
    Ok(set["spec"]["clusterSelector"]["matchLabels"].clone())
}

/// Gives each machine of a role a [`data_disk`], which a rollout passes on.
pub fn add_data_disks(objects: &mut [Value], shape: &Shape, role: Role) -> Result<()> {
    for entry in entries(pool(objects, shape, role)?) {
        entry["persistentDisk"] = json!([data_disk()]);
    }
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    match (shape.source, role) {
        (Source::Class, Role::ControlPlane) => {
            set_variable(objects, "controlPlaneMaxSurge", json!(0))?;
        }
        (Source::Class, Role::Worker) => group(objects, role)?["rollout"]["strategy"] = strategy,
        (Source::Plain, Role::Worker) => {
            first(objects, MACHINE_DEPLOYMENT)?["spec"]["rollout"]["strategy"] = strategy;
        }
        // These already delete a machine before they create its successor.
        (Source::Plain, Role::ControlPlane) | (Source::Published, _) => {}
    }
    Ok(())
}

/// Returns a persistent disk of a pool entry that is mounted at [`DATA_PATH`].
pub fn data_disk() -> Value {
    json!({
        "slot": 0,
        "quantityGB": 10,
        "datastoreClusterName": "dsc-kubernetes",
        "path": DATA_PATH,
    })
}
