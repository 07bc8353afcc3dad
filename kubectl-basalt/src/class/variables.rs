//! Which machines the variables of the class concern.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use dcs_api::class::Group;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::object::{is_empty, items};

/// What the labels in the schema of a variable say about it.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Effect {
    /// Where it can be set.
    pub scope: Scope,
    /// What its change does.
    pub replaces: Replaces,
}

/// Where a variable can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Scope {
    /// Only for the whole cluster.
    Cluster,
    /// Also in the overrides of a group.
    Group,
}

/// The machines that are replaced when a variable changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Replaces {
    /// The variable describes the cluster as a whole.
    Nothing,
    /// Only control plane machines use the variable.
    ControlPlane,
    /// Only workers use the variable.
    Workers,
    /// All machines for which its value changes.
    All,
}

/// The effects of variables, by their names.
pub type Effects = BTreeMap<String, Effect>;

/// Reads the effects from the spec of the class.
pub fn effects(class: &Value) -> Result<Effects> {
    let read = |variable: &Value| {
        let name = String::deserialize(&variable["name"])?;
        let labels = &variable["schema"]["openAPIV3Schema"]["x-metadata"]["labels"];
        let effect = Effect::deserialize(labels).with_context(|| format!("variable {name}"))?;
        Ok((name, effect))
    };
    items(&class["variables"]).iter().map(read).collect()
}

/// Returns the settings whose change replaces the machines of a group.
pub fn machine_settings(group: &Group, effects: &Effects) -> Map<String, Value> {
    let own = if group.is_control_plane() {
        Replaces::ControlPlane
    } else {
        Replaces::Workers
    };
    let mut settings = group.values.clone();
    settings.retain(|name, _| {
        let effect = effects.get(name);
        effect.is_none_or(|effect| [Replaces::All, own].contains(&effect.replaces))
    });
    settings.remove("versions");
    settings.insert("version".to_owned(), json!(group.version));
    settings.insert("vmTemplate".to_owned(), json!(group.vm_template()));
    if own == Replaces::ControlPlane {
        settings.insert("etcd".to_owned(), json!(group.etcd()));
    }
    settings.insert("failureDomain".to_owned(), json!(group.spec.failure_domain));
    settings
        .entry("pool")
        .or_insert_with(|| json!({"name": group.default_pool}));
    if own == Replaces::Workers || group.variables.disks.etcd == 0 {
        for (variable, field) in [("disks", "etcdGB"), ("placement", "etcdDatastore")] {
            if let Some(Value::Object(fields)) = settings.get_mut(variable) {
                fields.remove(field);
            }
        }
    }
    // The class renders the same for this value as for none.
    if let Some(Value::Object(fields)) = settings.get_mut("flannel") {
        fields.retain(|field, value| field != "checksumOffload" || *value != true);
    }
    remove_empty(&mut settings);
    settings
}

/// The class renders the same for an empty value as for none.
fn remove_empty(fields: &mut Map<String, Value>) {
    fields.retain(|_, value| !is_empty(value));
    fields
        .values_mut()
        .filter_map(Value::as_object_mut)
        .for_each(remove_empty);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{class, manifest};

    #[test]
    fn the_admission_policy_refuses_overrides_of_the_variables_of_the_cluster() {
        let policy = include_str!("../../../infra-dcs/config/default/class-policy.yaml");
        let policy = manifest::documents(policy).unwrap().remove(0);
        let mut variables = items(&policy["spec"]["variables"]).iter();
        let listed = variables.find(|variable| variable["name"] == "neverOverridden");
        let listed = listed.unwrap()["expression"].as_str().unwrap();
        let listed: Vec<String> = serde_saphyr::from_str(listed).unwrap();
        let mut effects = effects(&class::spec().unwrap()).unwrap();
        effects.retain(|_, effect| effect.scope == Scope::Cluster);
        assert_eq!(listed, effects.into_keys().collect::<Vec<_>>());
    }
}
