//! Warns of add-ons that would not run, or would change where volumes go.

use kube::ResourceExt;

use crate::{
    add_ons::{self, STORAGE},
    class::Definition,
};

/// Describes each add-on whose `Deployment` no node of the file would take.
pub fn without_node(definition: &Definition) -> impl Iterator<Item = String> {
    let labels = definition.cluster.labels();
    let selected = add_ons::ALL.into_iter();
    selected
        .filter(|add_on| add_on.is_on(labels))
        .filter_map(|add_on| {
            let deployment = add_on.deployment?;
            let has_node = definition.groups.iter().any(|group| {
                group.spec.replicas != Some(0)
                    && !group.repels_pods()
                    && (add_on.tolerates_control_plane || !group.is_control_plane())
            });
            (!has_node).then(|| {
                format!(
                    "metadata.labels: no node can take the pod {deployment} of the add-on {}; keep \
                     a worker without taints",
                    add_on.name
                )
            })
        })
}

/// Describes the default `StorageClass` of the add-on beside that of the variable `volumes`. In the
/// other order, the provider does not make its own class the default.
pub fn second_default_class(old: Option<&Definition>, new: &Definition) -> Option<String> {
    let has_storage = |definition: &Definition| STORAGE.is_on(definition.cluster.labels());
    let is_added = has_storage(new) && !old.is_some_and(has_storage);
    (is_added && new.control_plane().variables.volumes.is_some()).then(|| {
        "metadata.labels: with the add-on storage beside the variable volumes, the StorageClasses \
         local-path and dcs can both be the default, and a claim without storageClassName then \
         binds to one node; name the class in each claim"
            .to_owned()
    })
}
