//! What Kubernetes does with claims: it schedules, binds, releases, attaches and expands them.

use std::{sync::Arc, time::Duration};

use dcs_controller::controllers::volumes::DRIVER;
use serde_json::{Value, json};

use super::{Model, site::Site};
use crate::{
    kinds::{ATTACHMENT, CLAIM, VOLUME},
    store::{Store, annotation, is_deleting, text},
};

/// Annotation of a claim with the Node on which its pod is to run.
pub const POD_NODE: &str = "pod";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

#[derive(Clone)]
pub struct Storage {
    pub claims: Store,
    /// For the kinds without a namespace.
    pub cluster: Store,
    pub site: Arc<Site>,
}

pub fn node_of(claim: &Value) -> &str {
    claim["metadata"]["annotations"][POD_NODE]
        .as_str()
        .unwrap_or_default()
}

impl Storage {
    pub fn create_claim(&self, name: &str, size_gb: u64, node: &str) {
        let annotations =
            json!({"volume.kubernetes.io/storage-provisioner": DRIVER, POD_NODE: node});
        let spec = json!({"storageClassName": "dcs", "resources": {"requests": {"storage": format!("{size_gb}Gi")}}});
        self.claims.create(
            CLAIM,
            json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec}),
        );
    }

    /// An attachment has the name of its volume, so that there is one at a time.
    pub fn attach(&self, volume: &str, node: &str) {
        let spec = json!({"attacher": DRIVER, "nodeName": node, "source": {"persistentVolumeName": volume}});
        self.cluster.create(
            ATTACHMENT,
            json!({"metadata": {"name": volume}, "spec": spec}),
        );
    }

    fn bind(&self, volume: &Value, claim: &Value) {
        let name = text(claim, "/metadata/name");
        let status = &claim["status"];
        if claim["spec"]["volumeName"].is_null() {
            self.claims.merge(
                CLAIM,
                name,
                json!({"spec": {"volumeName": volume["metadata"]["name"]}}),
            );
            self.claims
                .merge_status(CLAIM, name, json!({"capacity": volume["spec"]["capacity"]}));
        } else if status["allocatedResourceStatuses"]["storage"] == "NodeResizePending" {
            let expanded = json!({"capacity": status["allocatedResources"], "allocatedResourceStatuses": null});
            self.claims.merge_status(CLAIM, name, expanded);
        }
    }
}

impl Model for Storage {
    fn step(&mut self) -> Option<Duration> {
        for claim in self.claims.list(CLAIM) {
            if claim["metadata"]["annotations"][SELECTED_NODE].is_null() {
                self.claims.merge(
                    CLAIM,
                    text(&claim, "/metadata/name"),
                    annotation(SELECTED_NODE, node_of(&claim)),
                );
            }
        }
        for volume in self.cluster.list(VOLUME) {
            let name = text(&volume, "/metadata/name");
            let claim = self.claims.get(CLAIM, text(&volume, "/spec/claimRef/name"));
            let phase = claim.as_ref().map_or("Released", |_| "Bound");
            if volume["status"]["phase"] != phase {
                self.cluster
                    .merge_status(VOLUME, name, json!({"phase": phase}));
            }
            if let Some(claim) = &claim {
                self.bind(&volume, claim);
            } else if volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete" {
                self.site
                    .give_up_volume(text(&volume, "/spec/csi/volumeHandle"));
            }
            let wanted = claim
                .as_deref()
                .filter(|claim| !is_deleting(claim))
                .map(node_of);
            match (self.cluster.get(ATTACHMENT, name), wanted) {
                (None, Some(node)) => self.attach(name, node),
                (Some(found), _)
                    if !is_deleting(&found) && found["spec"]["nodeName"].as_str() != wanted =>
                {
                    self.cluster.delete(ATTACHMENT, name);
                }
                _ => {}
            }
        }
        None
    }
}
