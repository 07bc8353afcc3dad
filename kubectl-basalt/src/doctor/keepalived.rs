//! Checks that each control plane machine can serve the virtual address, also after a crash.

use kube::ResourceExt;
use serde::Deserialize;

use super::{Finding, Level, listed};
use crate::{
    cluster::{ClusterView, MACHINE_RECORD, MachineView},
    object::{condition, deleted, text},
};

/// The part of a `DCSMachine`'s record that describes its pod of keepalived.
#[derive(Deserialize)]
struct Record {
    media: Media,
}

#[derive(Deserialize)]
struct Media {
    load_balancer_image: Option<String>,
    #[serde(default)]
    keepalived_restarts: bool,
}

/// Names the Machines whose pod does not run.
pub(super) fn stopped(view: &ClusterView<'_>) -> Option<Finding> {
    let names = control_plane_names(view, |machine| {
        condition(machine.object, "KeepalivedPodHealthy").is_some_and(|pod| pod.status == "False")
    })?;
    let message = format!("keepalived does not run on {names}; run `kubectl basalt why`");
    Some(Finding::new(Level::Warning, message))
}

/// Names the Machines whose pod keeps its PID files, and so does not start after a crash.
pub(super) fn fragile(view: &ClusterView<'_>) -> Option<Finding> {
    let infrastructure = view.infrastructure?;
    if text(infrastructure, "/spec/controlPlaneLoadBalancer/type") != "internal" {
        return None;
    }
    let has_own_image = !text(infrastructure, "/spec/controlPlaneLoadBalancer/image").is_empty();
    let names = control_plane_names(view, |machine| {
        media(machine).is_some_and(|media| {
            let has_pod = has_own_image || media.load_balancer_image.is_some();
            has_pod && !media.keepalived_restarts
        })
    })?;
    let field = if view.object.data["spec"]["topology"].is_object() {
        "spec.topology.controlPlane.rollout.after of the Cluster"
    } else {
        "spec.rollout.after of the KubeadmControlPlane"
    };
    let message = format!(
        "after a crash or a power cut, keepalived will not start on {names}; to replace these \
         Machines, upgrade the DCS provider to 0.4 or later, and set {field} to the current time"
    );
    Some(Finding::new(Level::Warning, message))
}

fn media(machine: &MachineView<'_>) -> Option<Media> {
    let record = machine.infrastructure?.annotations().get(MACHINE_RECORD)?;
    Some(serde_json::from_str::<Record>(record).ok()?.media)
}

fn control_plane_names(
    view: &ClusterView<'_>,
    is_affected: impl Fn(&MachineView<'_>) -> bool,
) -> Option<String> {
    let group = view.groups.iter().find(|group| group.is_control_plane)?;
    let names: Vec<_> = group
        .machines
        .iter()
        .filter(|machine| deleted(machine.object).is_none() && is_affected(machine))
        .map(|machine| machine.object.name_any())
        .collect();
    (!names.is_empty()).then(|| listed(&names))
}
