//! Compares the labels of a Cluster with the `ClusterResourceSets` that install its add-ons.

pub mod running;

use dcs_api::add_ons::{ALL, METALLB, address_secret, selects};
use kube::{ResourceExt, core::DynamicObject};

use crate::object::{Objects, deleted, items};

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
    for add_on in ALL {
        let name = add_on.name;
        let version_label = add_on.version_label();
        if !add_on.is_on(cluster.labels()) {
            if cluster.labels().contains_key(&version_label) {
                found.push(format!(
                    "the label {version_label} has no effect without {}: \"{}\"",
                    add_on.label(),
                    add_on.value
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
            .filter(|set| add_on.is_installed_by(&set.data["spec"]))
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
        if name == METALLB.name {
            found.extend(missing_addresses(&selected, cluster));
        }
    }
    found
}

fn missing_addresses(selected: &[&DynamicObject], cluster: &DynamicObject) -> Option<String> {
    let secret = address_secret(&cluster.name_any());
    let mut resources = selected
        .iter()
        .flat_map(|set| items(&set.data["spec"]["resources"]));
    (!resources.any(|resource| resource["name"] == secret)).then(|| {
        format!("MetalLB gets no addresses; add a ClusterResourceSet for the Secret {secret}")
    })
}
