//! The storage objects that Kubernetes would create. Memory guests have no controllers for them.

use serde_json::{Value, json};

pub const DRIVER: &str = "dcs.infrastructure.cluster.x-k8s.io";

/// Returns a claim for this driver, whose pod was scheduled to a Node.
pub fn claim(name: &str, class: &str, node: &str) -> Value {
    let annotations = json!({
        "volume.kubernetes.io/storage-provisioner": DRIVER,
        "volume.kubernetes.io/selected-node": node,
    });
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}},
    })
}

pub fn attachment(name: &str, volume: &str, node: &str) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": name},
        "spec": {"attacher": DRIVER, "nodeName": node, "source": {"persistentVolumeName": volume}},
    })
}
