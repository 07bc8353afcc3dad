//! The controller of `EtcdRestore` objects. It gives them their owner, and reports those that no
//! control plane reconciles.

use cluster_api::{paused, v1beta2::Cluster};
use kube::ResourceExt;
use manager::{Manager, ObjectKey, Outcome, ReconcileError, Reconciler, Writer, clock::Clock};
use operations::{EtcdRestore, concurrency::Operation};

use super::{
    super::observe::{BY_CLUSTER, Caches, cluster_of, control_plane_of_cluster},
    act,
    decide::{Decision, Reason},
};
use crate::api::v1beta2::KubeadmControlPlane;

struct RestoreReconciler {
    caches: Caches,
    writer: Writer,
    clock: std::sync::Arc<dyn Clock>,
}

pub fn register(manager: &mut Manager, caches: &Caches) {
    let reconciler = RestoreReconciler {
        caches: caches.clone(),
        writer: manager.writer(),
        clock: manager.clock(),
    };
    let of_cluster = caches.restores.clone();
    let all = caches.restores.clone();
    manager
        .controller("etcdrestore", &caches.restores, reconciler, 1)
        .watches(&caches.clusters, move |old, new| {
            let key = new
                .or(old)
                .map(|cluster| ObjectKey::of(cluster).to_string())
                .unwrap_or_default();
            of_cluster
                .by_index(BY_CLUSTER, &key)
                .iter()
                .map(|restore| ObjectKey::of(&**restore))
                .collect()
        })
        .watches(&caches.control_planes, move |old, new| {
            let has_changed = old.map(ResourceExt::annotations)
                != new.map(ResourceExt::annotations)
                || old.map(|old| &old.metadata.deletion_timestamp)
                    != new.map(|new| &new.metadata.deletion_timestamp);
            let restores = if has_changed { all.all() } else { Vec::new() };
            restores
                .iter()
                .map(|restore| ObjectKey::of(&**restore))
                .collect()
        });
}

/// Returns why no control plane reconciles the restores of a cluster.
fn obstacle(
    restore: &EtcdRestore,
    cluster: Option<&Cluster>,
    control_plane: Option<&KubeadmControlPlane>,
) -> Option<String> {
    let name = &restore.spec.cluster_name;
    let Some(cluster) = cluster else {
        return Some(format!(
            "Cluster {name} does not exist in this namespace: check spec.clusterName"
        ));
    };
    let is_paused =
        control_plane.is_some_and(|found| paused::is_paused(Some(cluster), &found.metadata));
    if let Some((_, reason)) = restore
        .spec
        .operation()
        .obstacle(&Operation::of_cluster(cluster.is_deleting(), is_paused))
    {
        return Some(format!("Cluster {name} is not restored, because {reason}"));
    }
    let state = match control_plane {
        None => "has no KubeadmControlPlane",
        Some(found) if found.metadata.deletion_timestamp.is_some() => {
            "has a control plane that is being deleted"
        }
        Some(_) if !cluster.is_infrastructure_provisioned() => "waits for its infrastructure",
        Some(_) => return None,
    };
    Some(format!("Cluster {name} {state}"))
}

/// Returns whether a restore loses its finalizer here. With an obstacle, which may be a pause, only
/// a deletion changes the object.
fn is_released(restore: &EtcdRestore, has_obstacle: bool) -> bool {
    if has_obstacle {
        restore.metadata.deletion_timestamp.is_some()
    } else {
        !restore.is_running()
    }
}

impl Reconciler for RestoreReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(restore) = self.caches.restores.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        let cluster = self.caches.clusters.get(&cluster_of(&restore));
        let control_plane = cluster.as_deref().and_then(control_plane_of_cluster);
        let control_plane = control_plane.and_then(|key| self.caches.control_planes.get(&key));
        let obstacle = obstacle(&restore, cluster.as_deref(), control_plane.as_deref());
        let is_deleted = restore.metadata.deletion_timestamp.is_some();
        if !is_deleted
            && obstacle.is_none()
            && let Some(cluster) = cluster
            && act::own_restore(&self.writer, &restore, &cluster).await?
        {
            return Ok(Outcome::AwaitChange);
        }
        if is_released(&restore, obstacle.is_some()) {
            act::release_restore(&self.writer, &restore).await?;
        }
        let decision = match (restore.progress(), obstacle) {
            (Some(progress), _) if progress.phase.is_final() => Decision::ended(&progress),
            (progress, Some(obstacle)) => {
                Decision::waiting(progress.as_ref(), Reason::Blocked, obstacle)
            }
            (_, None) => return Ok(Outcome::AwaitChange),
        };
        act::write_restore_status(&self.writer, &restore, &decision, self.clock.now()).await?;
        Ok(Outcome::AwaitChange)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_restore_in_a_paused_cluster_keeps_its_finalizer_until_it_is_deleted() {
        let restore = |metadata: Value| {
            let restore = json!({"metadata": metadata, "spec": {"clusterName": "c"}});
            serde_json::from_value(restore).unwrap()
        };
        let idle = restore(json!({}));
        assert!(is_released(&idle, false));
        assert!(!is_released(&idle, true));
        let deleted = restore(json!({"deletionTimestamp": "2027-01-31T03:00:00Z"}));
        assert!(is_released(&deleted, true));
    }
}
