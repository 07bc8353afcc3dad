//! Finds machines that differ from their template. Cluster API replaces machines only when their
//! owner names another template, and does not notice an edit.

use std::{collections::BTreeSet, fmt};

use cluster_api::labels::CLONED_FROM_NAME;
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;
use serde_json::Value;

use crate::{
    cluster::{ClusterView, Group},
    object::{ObjectReference, Objects, deleted, kind},
};

/// Fields that providers set for each machine, or that can be changed without a new machine.
const OWN_FIELDS: [&str; 4] = ["discovery", "providerID", "stopTimeoutSeconds", "vmUrn"];
/// Defaults that some releases of the webhooks write.
const DEFAULTS: [(&str, &str); 2] = [
    ("format", "cloud-config"),
    ("imagePullPolicy", "IfNotPresent"),
];

/// The machines of one group that are older than an edit of their templates.
#[derive(Clone, Debug, Serialize)]
pub struct Outdated {
    /// Names of the Machines.
    pub machines: BTreeSet<String>,
    /// The edited templates.
    pub templates: BTreeSet<ObjectReference>,
    /// The command that replaces the machines.
    pub command: String,
}

impl fmt::Display for Outdated {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let templates: Vec<_> = self.templates.iter().map(ToString::to_string).collect();
        let machines: Vec<_> = self.machines.iter().map(String::as_str).collect();
        write!(
            formatter,
            "an edit of {} has not reached {}",
            templates.join(" and "),
            machines.join(", ")
        )
    }
}

/// Returns the outdated machines of each group that has any.
pub fn find(objects: &Objects, view: &ClusterView<'_>) -> Vec<Outdated> {
    view.groups
        .iter()
        .filter_map(|group| of_group(objects, group))
        .collect()
}

fn of_group(objects: &Objects, group: &Group<'_>) -> Option<Outdated> {
    let owner = group.owner?;
    let spec = if group.is_control_plane {
        "/spec/machineTemplate/spec"
    } else {
        "/spec/template/spec"
    };
    let mut machines = BTreeSet::new();
    let mut templates = BTreeSet::new();
    // The others are being replaced anyway.
    let staying = group
        .machines
        .iter()
        .filter(|machine| machine.is_up_to_date() && deleted(machine.object).is_none());
    for machine in staying {
        for (clone, reference) in [
            (machine.config, "bootstrap/configRef"),
            (machine.infrastructure, "infrastructureRef"),
        ] {
            let template = objects.referenced(owner, &format!("{spec}/{reference}"));
            if let Some((clone, template)) = clone.zip(template)
                && differs(clone, template)
            {
                machines.insert(machine.object.name_any());
                templates.insert(ObjectReference::of(template));
            }
        }
    }
    (!machines.is_empty()).then_some(Outdated {
        machines,
        templates,
        command: restart_command(owner),
    })
}

/// Returns the command that replaces the Machines of a control plane or a `MachineDeployment`.
pub fn restart_command(owner: &DynamicObject) -> String {
    format!(
        "clusterctl alpha rollout restart {}/{} --namespace {}",
        kind(owner).to_lowercase(),
        owner.name_any(),
        owner.namespace().unwrap_or_default()
    )
}

fn differs(clone: &DynamicObject, template: &DynamicObject) -> bool {
    clone.annotations().get(CLONED_FROM_NAME) == template.metadata.name.as_ref()
        && comparable(&clone.data["spec"]) != comparable(&template.data["spec"]["template"]["spec"])
}

/// Returns a spec without empty values, defaults and the fields of a single machine.
fn comparable(value: &Value) -> Option<Value> {
    match value {
        Value::Object(fields) => {
            let fields: serde_json::Map<_, _> = fields
                .iter()
                .filter(|(name, _)| !OWN_FIELDS.contains(&name.as_str()))
                .filter(|(name, field)| {
                    !DEFAULTS.contains(&(name.as_str(), field.as_str().unwrap_or_default()))
                })
                .filter_map(|(name, field)| Some((name.clone(), comparable(field)?)))
                .collect();
            (!fields.is_empty()).then(|| fields.into())
        }
        Value::Array(items) => (!items.is_empty()).then(|| items.iter().map(comparable).collect()),
        _ => (!value.is_null() && value != "").then(|| value.clone()),
    }
}
