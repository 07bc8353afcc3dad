//! An edit of the file of a cluster, as `plans.yaml` and `drawn/edits.yaml` describe it.

use std::collections::BTreeMap;

use anyhow::Result;
use environment::{cluster::Shape, edit::find, kinds::POOL};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::state::CONTROL_PLANE;

/// Merge patches for the items of a list, by their keys. Null removes an item.
type Patches = Map<String, Value>;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Edit {
    cluster: Map<String, Value>,
    pub variables: Patches,
    workers: Patches,
    /// For the variables of each group that the file has.
    overrides: BTreeMap<String, Patches>,
    /// For the entries of each pool, by address.
    pools: BTreeMap<String, Patches>,
}

impl Edit {
    /// Returns the edited objects of a file that begins with its Cluster and a pool.
    pub fn apply(&self, objects: &[Value], shape: &Shape) -> Result<Vec<Value>> {
        let mut objects = objects.to_vec();
        json_patch::merge(&mut objects[0], &json!(self.cluster));
        let topology = &mut objects[0]["spec"]["topology"];
        merge_variables(&mut topology["variables"], &self.variables);
        let workers = &mut topology["workers"]["machineDeployments"];
        merge_items(workers, "name", &self.workers);
        for (name, patches) in &self.overrides {
            let workers = topology["workers"]["machineDeployments"].as_array_mut();
            let mut workers = workers.into_iter().flatten();
            let group = match workers.find(|group| group["name"] == *name) {
                Some(group) => group,
                None if name == CONTROL_PLANE => &mut topology["controlPlane"],
                None => continue,
            };
            merge_variables(&mut group["variables"]["overrides"], patches);
            if group["variables"]["overrides"][0].is_null() {
                json_patch::merge(group, &json!({"variables": null}));
            }
        }
        if topology["workers"]["machineDeployments"][0].is_null() {
            json_patch::merge(topology, &json!({"workers": null}));
        }
        for (group, patches) in &self.pools {
            let name = format!("{}-{group}", shape.name);
            if find(&mut objects, POOL.name, &name).is_err() {
                let mut pool = objects[1].clone();
                json_patch::merge(
                    &mut pool,
                    &json!({"metadata": {"name": name}, "spec": null}),
                );
                objects.push(pool);
            }
            let pool = find(&mut objects, POOL.name, &name)?;
            merge_items(&mut pool["spec"]["pool"], "ip", patches);
        }
        Ok(objects)
    }
}

fn merge_variables(list: &mut Value, values: &Patches) {
    let mut patches = values.clone();
    for patch in patches.values_mut().filter(|value| !value.is_null()) {
        *patch = json!({"value": patch});
    }
    merge_items(list, "name", &patches);
}

fn merge_items(list: &mut Value, key: &str, patches: &Patches) {
    let mut items = list.as_array().cloned().unwrap_or_default();
    for (name, patch) in patches {
        let position = items.iter().position(|item| item[key] == *name);
        let mut item = position.map_or_else(|| json!({key: name}), |found| items.remove(found));
        json_patch::merge(&mut item, patch);
        if !item.is_null() {
            items.insert(position.unwrap_or(items.len()), item);
        }
    }
    *list = items.into();
}
