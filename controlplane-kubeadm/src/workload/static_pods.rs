//! Lists the static pods of a control plane. Each reconcile does that, so only their names and
//! statuses are decoded, which are a small part of a pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::{
    Client, Resource,
    api::{ListParams, ObjectList, Request},
};
use serde::Deserialize;

use super::{CONTROL_PLANE_PODS, Error, KUBE_SYSTEM};

/// The part of a static pod that health depends on.
#[derive(Clone, Debug, Deserialize)]
pub struct StaticPod {
    #[serde(default)]
    metadata: Metadata,
    /// What the kubelet has reported.
    pub status: Option<PodStatus>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Metadata {
    name: String,
}

/// Returns the pods by name.
pub(super) async fn list(client: &Client) -> Result<BTreeMap<String, StaticPod>, Error> {
    let request = Request::new(Pod::url_path(&(), Some(KUBE_SYSTEM)))
        .list(&ListParams::default().labels(CONTROL_PLANE_PODS))
        .map_err(kube::Error::BuildRequest)?;
    let pods: ObjectList<StaticPod> = client.request(request).await?;
    Ok(pods
        .into_iter()
        .map(|pod| (pod.metadata.name.clone(), pod))
        .collect())
}
