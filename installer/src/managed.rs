//! The clusters that the installed cluster manages at its site, and their pause while they are off.

use anyhow::{Context, Result};
use backup::{Objects, transfer};
use kube::{Client, ResourceExt, core::DynamicObject};
use kubectl_basalt::{
    access::{read, workload},
    object::ObjectReference,
};
use serde_json::json;

use crate::{
    host::Host,
    hosts,
    kubernetes::{Kubernetes, SETTLING, is_paused, key, pause_of},
    vms::Listing,
    waiting,
};

/// Annotation of a Cluster with its generation after the pause. Any later edit of the spec may be a
/// person's own pause.
const PAUSED_BY_STOP: &str = "operations.cluster.x-k8s.io/paused-by-stop";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    None,
    /// `stop` or `start` has paused it, so `start` resumes it.
    ByStop,
    /// A person or a rescue has paused it, or it was edited during the pause.
    Other,
}

impl Pause {
    fn of(cluster: &DynamicObject) -> Self {
        let recorded = cluster.annotations().get(PAUSED_BY_STOP);
        let recorded = recorded.and_then(|generation| generation.parse().ok());
        let is_unchanged = recorded.is_some() && recorded == cluster.metadata.generation;
        if !is_paused(cluster) {
            Self::None
        } else if is_unchanged && pause_of(cluster).is_none() {
            Self::ByStop
        } else {
            Self::Other
        }
    }
}

pub struct Managed {
    pub cluster: ObjectReference,
    /// Whether it is the cluster of the folder.
    pub is_own: bool,
    pub pause: Pause,
    pub has_backup: bool,
    pub hosts: Vec<Host>,
}

/// The clusters of a management cluster.
pub struct Site {
    /// Those with VMs at the site. The management cluster is the last.
    pub clusters: Vec<Managed>,
    /// The keys of the Clusters without any.
    pub elsewhere: Vec<String>,
    /// The keys in the marks of VMs for which no Cluster exists.
    pub without_objects: Vec<String>,
}

impl Site {
    pub async fn read(own: &Kubernetes<'_>, listing: &Listing) -> Result<Self> {
        let manager = own.management_id().await?;
        let mut marked = listing.clusters_of(&manager);
        let mut clusters = Vec::new();
        let mut elsewhere = Vec::new();
        for cluster in own.list(read::CLUSTER).await? {
            let name = key(&json!(cluster));
            if !marked.remove(&name) {
                elsewhere.push(name);
                continue;
            }
            let objects = own.objects_of(&cluster).await?;
            let objects = Objects(&objects);
            clusters.push(Managed {
                cluster: ObjectReference {
                    kind: "Cluster".to_owned(),
                    namespace: cluster.namespace().unwrap_or_default(),
                    name: cluster.name_any(),
                },
                is_own: name == own.installation.cluster.key(),
                pause: Pause::of(&cluster),
                has_backup: objects.of_kind("EtcdBackup").next().is_some(),
                hosts: hosts::of_cluster(objects, listing, &name, &manager),
            });
        }
        clusters.sort_by_key(|managed| managed.is_own);
        Ok(Self {
            clusters,
            elsewhere,
            without_objects: marked.into_iter().collect(),
        })
    }
}

impl Managed {
    /// Returns the namespace and the name, as marks have them.
    pub fn key(&self) -> String {
        format!("{}/{}", self.cluster.namespace, self.cluster.name)
    }

    pub async fn client(&self, own: &Kubernetes<'_>) -> Result<Client> {
        if self.is_own {
            return Ok(own.client.clone());
        }
        workload::client_of(&own.client, &self.cluster).await
    }

    /// Changes the pause from one state to another, unless the Cluster is in a third.
    async fn change_pause(&self, own: &Kubernetes<'_>, from: Pause) -> Result<()> {
        let resource = read::CLUSTER.resource(read::CLUSTER.version);
        let api =
            kube::Api::namespaced_with(own.client.clone(), &self.cluster.namespace, &resource);
        let change = async || {
            let cluster: Option<DynamicObject> = api.get_opt(&self.cluster.name).await?;
            let Some(cluster) = cluster.filter(|cluster| Pause::of(cluster) == from) else {
                return Ok(());
            };
            let paused = (from == Pause::None).then_some(true);
            let generation = paused.and(cluster.metadata.generation);
            let metadata = json!({
                "resourceVersion": cluster.resource_version(),
                "annotations": {PAUSED_BY_STOP: generation.map(|number| (number + 1).to_string())},
            });
            let patch = json!({"metadata": metadata, "spec": {"paused": paused}});
            Ok(transfer::patch(&api, &self.cluster.name, patch).await?)
        };
        let changed = waiting::retry(&own.installation.screen, change).await;
        changed.with_context(|| format!("cannot change spec.paused of {}", self.key()))
    }

    /// Ends the pause, if it is that of [`pause`].
    pub async fn resume(&self, own: &Kubernetes<'_>) -> Result<()> {
        self.change_pause(own, Pause::ByStop).await
    }
}

/// Keeps health checks from replacing machines that are off, or that start late.
pub async fn pause(
    own: &Kubernetes<'_>,
    clusters: impl Iterator<Item = &mut Managed>,
) -> Result<()> {
    let mut has_changed = false;
    for managed in clusters.filter(|managed| managed.pause == Pause::None) {
        managed.change_pause(own, Pause::None).await?;
        managed.pause = Pause::ByStop;
        has_changed = true;
    }
    if has_changed {
        tokio::time::sleep(SETTLING).await;
    }
    Ok(())
}

#[cfg(test)]
pub mod tests {
    use backup::transfer::PAUSED_BY_RESTORE;
    use serde_json::Value;

    use super::*;
    use crate::host::Machine;

    /// Returns a host with a provisioned Machine. Names with `cp` are of the control plane.
    pub fn host(name: &str, status: &str) -> Host {
        let vm = json!({"name": name, "urn": name, "status": status, "toolsRunning": true});
        let machine = Machine {
            name: name.to_owned(),
            provider_id: name.to_owned(),
            is_control_plane: name.contains("cp"),
            is_terminated: false,
        };
        Host::new(Some(machine), serde_json::from_value(vm).unwrap())
    }

    pub fn cluster(name: &str, hosts: Vec<Host>) -> Managed {
        Managed {
            cluster: ObjectReference {
                kind: "Cluster".to_owned(),
                namespace: "default".to_owned(),
                name: name.to_owned(),
            },
            is_own: name == "prod",
            pause: Pause::None,
            has_backup: true,
            hosts,
        }
    }

    #[test]
    fn a_later_pause_of_a_person_or_of_a_rescue_is_not_that_of_stop() {
        let pause = |paused: bool, generation: i64, annotations: Value| {
            let metadata = json!({"generation": generation, "annotations": annotations});
            let cluster = json!({"metadata": metadata, "spec": {"paused": paused}});
            Pause::of(&serde_json::from_value(cluster).unwrap())
        };
        assert_eq!(pause(true, 5, json!({PAUSED_BY_STOP: "5"})), Pause::ByStop);
        assert_eq!(pause(false, 6, json!({PAUSED_BY_STOP: "5"})), Pause::None);
        assert_eq!(pause(true, 7, json!({PAUSED_BY_STOP: "5"})), Pause::Other);
        assert_eq!(pause(true, 5, json!({})), Pause::Other);
        let restored = json!({PAUSED_BY_STOP: "5", PAUSED_BY_RESTORE: "from-snapshot"});
        assert_eq!(pause(true, 5, restored), Pause::Other);
    }
}
