//! Pausing (contract rules PA-1 and PA-2). A paused object is not reconciled, except for its
//! `Paused` condition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::{
    conditions::{ConditionUpdate, Status, types},
    labels,
    v1beta2::Cluster,
};

/// Annotations that pause an object. `clusterctl move` sets the second before it deletes an object
/// that it has copied. It has paused the Cluster by then, but a cache may not show that yet.
const ANNOTATIONS: [&str; 2] = [labels::PAUSED, labels::DELETE_FOR_MOVE];

/// Returns whether an object is paused, by `spec.paused` of its Cluster or by its own annotation.
pub fn is_paused(cluster: Option<&Cluster>, meta: &ObjectMeta) -> bool {
    cluster.is_some_and(|cluster| cluster.spec.paused == Some(true)) || annotation(meta).is_some()
}

/// Returns the `Paused` condition of an object.
pub fn condition(cluster: Option<&Cluster>, meta: &ObjectMeta) -> ConditionUpdate {
    let by_cluster = cluster.is_some_and(|cluster| cluster.spec.paused == Some(true));
    let mut causes = Vec::new();
    if by_cluster {
        causes.push("Cluster spec.paused is set to true".to_owned());
    }
    if let Some(name) = annotation(meta) {
        causes.push(format!("it has the {name} annotation"));
    }
    if causes.is_empty() {
        ConditionUpdate::new(types::PAUSED, Status::False, "NotPaused", "")
    } else {
        ConditionUpdate::new(types::PAUSED, Status::True, "Paused", causes.join(", "))
    }
}

fn annotation(meta: &ObjectMeta) -> Option<&'static str> {
    let annotations = meta.annotations.as_ref()?;
    ANNOTATIONS
        .into_iter()
        .find(|name| annotations.contains_key(*name))
}
