//! Reports the settings of a Cluster that do more or less than people expect.

use anyhow::Result;
use kube::core::DynamicObject;
use serde_json::Value;

use super::{
    effects::{Effects, Outcome, Part},
    report::{Obstacle, Plan},
    settings::Setting,
};
use crate::object::{ObjectReference, is_empty, items};

/// The domains whose labels core copies from a Machine to its Node.
const ROLE_DOMAIN: &str = "node-role.kubernetes.io";
const NODE_DOMAINS: [&str; 2] = [".node-restriction.kubernetes.io", ".node.cluster.x-k8s.io"];

/// The fields of the class's health check, and what happens without each.
const HEALTH_CHECK: [(&str, &str); 3] = [
    (
        "checks.unhealthyNodeConditions",
        "no machine is replaced when its node fails",
    ),
    (
        "checks.nodeStartupTimeoutSeconds",
        "a machine has only 10 minutes to join",
    ),
    (
        "remediation.triggerIf",
        "an outage at the site replaces all machines",
    ),
];

pub(super) fn check(
    plan: &mut Plan,
    cluster: &DynamicObject,
    is_new: bool,
    settings: &[Setting],
) -> Result<()> {
    let effects = Effects::load()?;
    let name = ObjectReference::of(cluster);
    for setting in settings {
        let path: Vec<_> = setting.path.iter().map(String::as_str).collect();
        let field = path.join(".");
        let is_set = !setting.after.is_null();
        match effects.of(&path) {
            (Outcome::Unknown, _) if !is_new => plan
                .unknown
                .push(format!("{name}: the effect of {field} is not predicted")),
            (Outcome::Blocked, does) if is_set => {
                plan.block(Obstacle::Operation, format!("{name}: {field}: {does}"));
            }
            (Outcome::Warning, does) if is_set => {
                plan.warnings.insert(format!("{name}: {field}: {does}"));
            }
            (Outcome::Ignored, does) if is_set => {
                plan.warnings
                    .insert(format!("{name}: {field} has no effect there; {does}"));
            }
            _ => {}
        }
        let warning = misunderstanding(cluster, &path, &setting.after);
        plan.warnings
            .extend(warning.map(|warning| format!("{name}: {warning}")));
    }
    Ok(())
}

fn misunderstanding(cluster: &DynamicObject, path: &[&str], value: &Value) -> Option<String> {
    let topology = &cluster.data["spec"]["topology"];
    let (part, inner) = Part::split(path);
    let group = match part {
        Part::Cluster => return None,
        Part::ControlPlane => &topology["controlPlane"],
        Part::Workers(name) => {
            let mut groups = items(&topology["workers"]["machineDeployments"]).iter();
            groups.find(|group| group["name"] == name)?
        }
    };
    let field = path.join(".");
    match inner {
        ["healthCheck", ..] => {
            let group_path = path[..path.len() - inner.len()].join(".");
            let problem = incomplete_health_check(&group["healthCheck"])?;
            Some(format!("{group_path}.healthCheck {problem}"))
        }
        ["metadata", "labels", key] if !value.is_null() && !reaches_nodes(key) => Some(format!(
            "{field} reaches the Machines, but not their Nodes; for those, use a key such as \
             node.cluster.x-k8s.io/NAME, or node-labels of kubeletArguments"
        )),
        ["deletion", _] if *value == 0 => Some(format!(
            "{field}: 0 means no limit; for the shortest wait, set 1"
        )),
        ["readinessGates"] if !is_empty(value) => Some(format!(
            "{field}: no Machine of the group is ready, and no rollout ends, until a controller \
             sets these conditions on it"
        )),
        _ => None,
    }
}

fn incomplete_health_check(check: &Value) -> Option<String> {
    let is_of_class = is_empty(&check["checks"]) && is_empty(&check["remediation"]);
    if is_of_class || check["enabled"] == false {
        return None;
    }
    let is_missing = |field: &str| {
        let value = field.split('.').fold(check, |value, name| &value[name]);
        is_empty(value)
    };
    let missing: Vec<_> = HEALTH_CHECK
        .iter()
        .filter(|(field, _)| is_missing(field))
        .map(|(field, consequence)| format!("set {field}, or {consequence}"))
        .collect();
    (!missing.is_empty()).then(|| {
        format!(
            "replaces the whole health check of the class; {}",
            missing.join("; ")
        )
    })
}

fn reaches_nodes(label: &str) -> bool {
    let domain = label.split('/').next().unwrap_or_default();
    let dotted = format!(".{domain}");
    domain == ROLE_DOMAIN || NODE_DOMAINS.iter().any(|known| dotted.ends_with(known))
}
