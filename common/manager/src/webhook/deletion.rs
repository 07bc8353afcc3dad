//! Admits the deletion of an object that a running cluster needs.
//!
//! `kubectl` and Helm delete manifests once, in any order, so their requests are accepted, and the
//! controller keeps the object until its Cluster is deleted too. That cannot be undone. Flux and
//! Argo CD also delete an object to create it again when a change is invalid, and they repeat a
//! refused request, so their requests are refused.
//!
//! Objects are paused before they are deleted on purpose without their machines, for a move or a
//! later adoption.

use cluster_api::{
    labels::{DELETE_FOR_MOVE, PAUSED},
    v1beta2::Cluster,
};
use kube::ResourceExt;

use super::{FieldError, Request};

/// Label that Flux sets on the objects of a Kustomization.
const FLUX: &str = "kustomize.toolkit.fluxcd.io/name";
/// Annotation that Argo CD sets on the objects of an Application.
const ARGO_CD: &str = "argocd.argoproj.io/tracking-id";

/// Returns a warning or a refusal. `cluster` is the Cluster that needs the object and is not being
/// deleted, if any.
pub fn admit(request: &Request, cluster: Option<&Cluster>) -> Result<Vec<String>, Vec<FieldError>> {
    if request.has_annotation(DELETE_FOR_MOVE) {
        return Ok(Vec::new());
    }
    let Some(cluster) = cluster else {
        return Ok(Vec::new());
    };
    let name = cluster.name_any();
    let metadata = &request.old["metadata"];
    let is_from_git = metadata["labels"].get(FLUX).is_some() || request.has_annotation(ARGO_CD);
    if is_from_git
        && metadata["deletionTimestamp"].is_null()
        && !is_orphaning(request, Some(cluster))
    {
        return Err(refusal(format!(
            "cannot be deleted while Cluster {name} uses it; if a change was refused as invalid, \
             correct it in Git, otherwise delete the Cluster or its machines first"
        )));
    }
    Ok(vec![format!(
        "Cluster {name} uses this object, so it remains as long as the Cluster needs it"
    )])
}

/// Whether a request deletes a paused object on purpose. The garbage collector ignores pauses, and
/// repeats its requests.
pub fn is_orphaning(request: &Request, cluster: Option<&Cluster>) -> bool {
    let is_paused = request.has_annotation(PAUSED)
        || cluster.is_some_and(|cluster| cluster.spec.paused == Some(true));
    is_paused && !request.is_from_garbage_collector
}

/// Returns the errors of a refused deletion.
pub fn refusal(message: String) -> Vec<FieldError> {
    vec![FieldError::new("metadata.name", message)]
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;
    use crate::webhook::Operation;

    #[rstest]
    #[case::by_hand(json!({}), Some(false), Some(1))]
    #[case::flux(json!({"labels": {FLUX: "clusters"}}), Some(false), None)]
    #[case::argo_cd(json!({"annotations": {ARGO_CD: "a"}}), Some(false), None)]
    #[case::paused_cluster(json!({"labels": {FLUX: "clusters"}}), Some(true), Some(1))]
    #[case::paused_object(json!({"annotations": {ARGO_CD: "a", PAUSED: ""}}), Some(false), Some(1))]
    #[case::unused(json!({"labels": {FLUX: "clusters"}}), None, Some(0))]
    #[case::moved(
        json!({"labels": {FLUX: "clusters"}, "annotations": {DELETE_FOR_MOVE: ""}}),
        Some(false),
        Some(0)
    )]
    fn refuses_only_tools_that_try_again(
        #[case] metadata: Value,
        #[case] is_cluster_paused: Option<bool>,
        #[case] warnings: Option<usize>,
    ) {
        let old = json!({"metadata": metadata});
        let request = Request {
            operation: Operation::Delete,
            old,
            ..Request::default()
        };
        let mut cluster = Cluster::default();
        cluster.spec.paused = is_cluster_paused;
        let cluster = is_cluster_paused.map(|_| &cluster);
        assert_eq!(
            admit(&request, cluster).ok().map(|warnings| warnings.len()),
            warnings
        );
    }
}
