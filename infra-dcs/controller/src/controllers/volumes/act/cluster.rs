//! Writes to the workload cluster.

use dcs_proto::v1::Volume;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Node, ObjectReference};
use kube::{
    Api, Client, Resource,
    api::{
        ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions,
    },
};
use manager::fault;
use serde_json::{Value, json};

use super::{Actor, Error};
use crate::{
    controllers::volumes::{
        objects::{Claim, DRIVER, FINALIZER, PersistentVolume, SELECTED_NODE, Subject},
        parameters::Parameters,
        step::Write,
    },
    guest::ZONE,
};

/// Reason of the Events in the workload cluster.
const WAITING: &str = "VolumeWaiting";

pub(super) fn api(
    client: &Client,
    resource: &ApiResource,
    namespace: Option<&str>,
) -> Api<DynamicObject> {
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    }
}

fn api_of(client: &Client, subject: Subject<'_>) -> Api<DynamicObject> {
    api(
        client,
        &subject.resource(),
        subject.metadata().namespace.as_deref(),
    )
}

pub(super) async fn create<K: Resource<DynamicType = ()>>(
    client: &Client,
    mut object: Value,
) -> kube::Result<()> {
    object["apiVersion"] = json!(K::api_version(&()));
    object["kind"] = json!(K::kind(&()));
    let object: DynamicObject = serde_json::from_value(object).map_err(kube::Error::SerdeError)?;
    let api = api(
        client,
        &ApiResource::erase::<K>(&()),
        object.metadata.namespace.as_deref(),
    );
    api.create(&PostParams::default(), &object).await.map(drop)
}

/// Merges a patch into an object or its status, unless the object has changed.
async fn merge(client: &Client, subject: Subject<'_>, mut patch: Value) -> kube::Result<()> {
    patch["metadata"]["resourceVersion"] = json!(subject.metadata().resource_version);
    let api = api_of(client, subject);
    let options = PatchParams::default();
    if patch.get("status").is_some() {
        api.patch_status(subject.name(), &options, &Patch::Merge(patch))
            .await?;
    } else {
        api.patch(subject.name(), &options, &Patch::Merge(patch))
            .await?;
    }
    Ok(())
}

/// Tells the users of the cluster why a request waits. Kubernetes repeats the error of an
/// attachment as an Event of the pod.
pub async fn announce(
    client: &Client,
    subject: Subject<'_>,
    audience: ObjectReference,
    message: &str,
    now: Timestamp,
) -> kube::Result<()> {
    if let Subject::Attachment(attachment) = subject
        && !attachment.status.attached
    {
        let error = json!({"message": message, "time": now});
        merge(client, subject, json!({"status": {"attachError": error}})).await?;
    }
    let namespace = audience.namespace.as_deref().unwrap_or("default");
    let event = json!({
        "metadata": {"generateName": "dcs-volume-", "namespace": namespace},
        "involvedObject": audience,
        "type": "Warning",
        "reason": WAITING,
        "message": message,
        "source": {"component": DRIVER},
        "count": 1,
        "firstTimestamp": now,
        "lastTimestamp": now,
    });
    create::<Event>(client, event).await
}

impl Actor<'_> {
    /// Fails unless the API server still has the request as it was cached.
    pub(super) async fn confirm(&self, subject: Subject<'_>) -> Result<(), Error> {
        let live = api_of(self.client, subject)
            .get(subject.name())
            .await?
            .metadata;
        let cached = subject.metadata();
        let is_same = live.uid == cached.uid && live.resource_version == cached.resource_version;
        is_same.then_some(()).ok_or(Error::Outdated)
    }

    pub(super) async fn is_in_use(&self, volume: &Volume, node: &str) -> Result<bool, Error> {
        let nodes = api(self.client, &ApiResource::erase::<Node>(&()), None);
        let name = json!(format!("kubernetes.io/csi/{DRIVER}^{}", volume.serial));
        let node = nodes.get_opt(node).await?;
        let in_use = node
            .as_ref()
            .and_then(|node| node.data["status"]["volumesInUse"].as_array());
        Ok(in_use.is_some_and(|in_use| in_use.contains(&name)))
    }

    pub(super) async fn write(&self, subject: Subject<'_>, write: &Write<'_>) -> Result<(), Error> {
        fault::around("volumes-write", self.send_write(subject, write)).await
    }

    async fn send_write(&self, subject: Subject<'_>, write: &Write<'_>) -> Result<(), Error> {
        let metadata = subject.metadata();
        let finalizers = metadata.finalizers.iter().flatten().map(String::as_str);
        let mut finalizers: Vec<_> = finalizers.filter(|name| *name != FINALIZER).collect();
        let patch = match write {
            Write::AddFinalizer => {
                finalizers.push(FINALIZER);
                json!({"metadata": {"finalizers": finalizers}})
            }
            Write::RemoveFinalizer => json!({"metadata": {"finalizers": finalizers}}),
            Write::Reschedule => json!({"metadata": {"annotations": {SELECTED_NODE: null}}}),
            Write::SetCapacity(size) => json!({"spec": {"capacity": storage(*size)}}),
            Write::SetAttached => json!({"status": {"attached": true, "attachError": null}}),
            Write::ExpandOnNode(claim, size) => resize_pending(claim, *size, self.clock.now()),
            Write::Publish(parameters, volume) => {
                // With an old claim, a volume that its user has retained would be released again.
                self.confirm(subject).await?;
                let zones = self.zones(volume).await?;
                let object = persistent_volume(parameters, volume, zones);
                return Ok(create::<PersistentVolume>(self.client, object).await?);
            }
            Write::Delete => {
                let options = DeleteParams::default().preconditions(Preconditions {
                    uid: metadata.uid.clone(),
                    resource_version: metadata.resource_version.clone(),
                });
                api_of(self.client, subject)
                    .delete(subject.name(), &options)
                    .await?;
                return Ok(());
            }
        };
        Ok(merge(self.client, subject, patch).await?)
    }
}

fn storage(size_gb: u64) -> Value {
    json!({"storage": format!("{size_gb}Gi")})
}

fn resize_pending(claim: &Claim, size_gb: u64, now: Timestamp) -> Value {
    const PENDING: &str = "FileSystemResizePending";
    let mut conditions = claim.status.conditions.clone();
    conditions.retain(|condition| condition["type"] != PENDING);
    conditions.push(json!({
        "type": PENDING,
        "status": "True",
        "lastTransitionTime": now,
        "message": "The disk has grown. The kubelet does the rest while a pod uses the claim.",
    }));
    json!({"status": {
        "allocatedResources": storage(size_gb),
        "allocatedResourceStatuses": {"storage": "NodeResizePending"},
        "conditions": conditions,
    }})
}

fn persistent_volume(
    parameters: &Parameters<'_>,
    volume: &Volume,
    zones: Option<Vec<String>>,
) -> Value {
    let Parameters { claim, class, .. } = parameters;
    let mut source = json!({"driver": DRIVER, "volumeHandle": volume.serial});
    if claim.spec.volume_mode.as_deref() != Some("Block") {
        source["fsType"] = json!(parameters.file_system);
        source["volumeAttributes"] = json!({"formatIfEmpty": "true"});
    }
    let affinity = zones.map(|zones| {
        let zone = json!({"key": ZONE, "operator": "In", "values": zones});
        json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}})
    });
    json!({
        "metadata": {
            "name": claim.new_volume_name(),
            "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "accessModes": claim.spec.access_modes,
            "capacity": storage(volume.size_gib),
            "claimRef": claim.object_ref(&()),
            "csi": source,
            "mountOptions": class.mount_options,
            "nodeAffinity": affinity,
            "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "storageClassName": claim.class_name(),
            "volumeMode": claim.spec.volume_mode,
        },
    })
}
