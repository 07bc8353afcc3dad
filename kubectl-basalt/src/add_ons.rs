//! Compares the labels of a Cluster with the `ClusterResourceSets` that install its add-ons.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::{
    ResourceExt,
    core::{DynamicObject, Selector, SelectorExt},
};
use serde::Deserialize;
use serde_json::Value;

use crate::object::{Objects, deleted, items};

/// Prefix of all labels.
pub const PREFIX: &str = "infrastructure.cluster.x-k8s.io/";

/// An add-on, with the label that switches it on.
struct AddOn {
    name: &'static str,
    label: &'static str,
    value: &'static str,
}

const ADD_ONS: [AddOn; 5] = [
    AddOn {
        name: "flannel",
        label: "network-plugin",
        value: "flannel",
    },
    AddOn {
        name: "storage",
        label: "storage",
        value: "local-path",
    },
    AddOn {
        name: "metallb",
        label: "service-load-balancer",
        value: "metallb",
    },
    AddOn {
        name: "network-policies",
        label: "network-policies",
        value: "true",
    },
    AddOn {
        name: "metrics-server",
        label: "metrics-server",
        value: "true",
    },
];

/// Returns whether the spec of a set selects these labels, or `None` if its selector is invalid.
pub fn selects(spec: &Value, labels: &BTreeMap<String, String>) -> Option<bool> {
    let selector = LabelSelector::deserialize(&spec["clusterSelector"]).ok()?;
    Some(Selector::try_from(selector).ok()?.matches(labels))
}

/// Returns the sets that apply to a Cluster.
pub fn selected<'a>(objects: &'a Objects, cluster: &DynamicObject) -> Vec<&'a DynamicObject> {
    let mut labels = cluster.labels().clone();
    if cluster.data["spec"]["topology"].is_object() {
        // Cluster API adds this label after the creation.
        labels.insert(
            cluster_api::labels::CLUSTER_NAME.to_owned(),
            cluster.name_any(),
        );
    }
    objects
        .of_kind("ClusterResourceSet")
        .filter(|set| set.namespace() == cluster.namespace() && deleted(set).is_none())
        .filter(|set| selects(&set.data["spec"], &labels) == Some(true))
        .collect()
}

/// Returns whether Cluster API has applied the set with this name to a Cluster.
pub fn is_applied(objects: &Objects, cluster: &DynamicObject, set: &str) -> bool {
    let namespace = cluster.namespace().unwrap_or_default();
    let binding = objects.get("ClusterResourceSetBinding", &namespace, &cluster.name_any());
    binding
        .into_iter()
        .flat_map(|binding| items(&binding.data["spec"]["bindings"]))
        .filter(|bound| bound["clusterResourceSetName"] == set)
        .map(|bound| items(&bound["resources"]))
        .any(|resources| {
            !resources.is_empty() && resources.iter().all(|resource| resource["applied"] == true)
        })
}

/// Describes each add-on of a Cluster that would not be installed, or would be managed twice.
pub fn problems(objects: &Objects, cluster: &DynamicObject) -> Vec<String> {
    let selected = selected(objects, cluster);
    let mut found = Vec::new();
    for AddOn { name, label, value } in ADD_ONS {
        let label = format!("{PREFIX}{label}");
        let version_label = format!("{label}-version");
        if cluster
            .labels()
            .get(&label)
            .is_none_or(|written| written != value)
        {
            if cluster.labels().contains_key(&version_label) {
                found.push(format!(
                    "the label {version_label} has no effect without {label}: \"{value}\""
                ));
            }
            continue;
        }
        let required = |set: &DynamicObject, label: &str| {
            set.data["spec"]["clusterSelector"]["matchLabels"][label]
                .as_str()
                .map(str::to_owned)
        };
        let sets: Vec<_> = selected
            .iter()
            .filter(|set| required(set, &label).is_some())
            .map(|set| set.name_any())
            .collect();
        if sets.is_empty() {
            let in_namespace = objects
                .of_kind("ClusterResourceSet")
                .filter(|set| set.namespace() == cluster.namespace());
            let versions: Vec<_> = in_namespace
                .filter_map(|set| required(set, &version_label))
                .collect();
            let cure = if versions.is_empty() {
                "apply the file of the class from this release in this namespace".to_owned()
            } else {
                format!("set the label {version_label} to {}", versions.join(" or "))
            };
            found.push(format!("no ClusterResourceSet installs {name}; {cure}"));
        } else if sets.len() > 1 {
            found.push(format!(
                "the ClusterResourceSets {} both manage {name}; delete the one of this cluster \
                 alone, which leaves the add-on running",
                sets.join(" and ")
            ));
        }
        if name == "metallb" {
            found.extend(missing_addresses(&selected, cluster));
        }
    }
    found
}

fn missing_addresses(selected: &[&DynamicObject], cluster: &DynamicObject) -> Option<String> {
    let secret = format!("{}-service-addresses", cluster.name_any());
    let mut resources = selected
        .iter()
        .flat_map(|set| items(&set.data["spec"]["resources"]));
    (!resources.any(|resource| resource["name"] == secret)).then(|| {
        format!("MetalLB gets no addresses; add a ClusterResourceSet for the Secret {secret}")
    })
}
