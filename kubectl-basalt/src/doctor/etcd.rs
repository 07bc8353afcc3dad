//! Checks of the etcd members of workload clusters.

use std::{collections::BTreeMap, net::IpAddr};

use cluster_api::etcd::{REQUIREMENTS, Requirement};
use kube::core::DynamicObject;
use serde_json::Value;

use super::{
    Finding, Level, listed,
    versions::{Release, Series, image_tag, release},
};
use crate::{
    class,
    cluster::ClusterView,
    object::{ObjectReference, Objects, deleted, kind, text},
};

/// Configuration of etcd in a `KubeadmControlPlane`.
const SPEC: &str = "/spec/kubeadmConfigSpec/clusterConfiguration/etcd";

/// Port on which members serve clients, such as a backup or a repair.
pub const CLIENT_PORT: u16 = 2379;

/// What was found at the control plane of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// Images of the etcd Pods, by their Nodes; empty if they could not be read.
    pub images: BTreeMap<String, String>,
    /// Addresses of machines that do not accept connections at [`CLIENT_PORT`].
    pub unreachable: Vec<IpAddr>,
}

/// Returns the Clusters whose control plane machines run etcd, with the addresses of those that
/// have joined.
pub fn clusters_with_members(objects: &Objects) -> Vec<(ObjectReference, Vec<IpAddr>)> {
    let address = |machine: &DynamicObject| {
        let all = machine
            .data
            .pointer("/status/addresses")
            .and_then(Value::as_array)?;
        all.iter().find(|address| address["type"] == "InternalIP")?["address"]
            .as_str()?
            .parse()
            .ok()
    };
    let views = objects
        .of_kind("Cluster")
        .map(|cluster| ClusterView::new(objects, cluster));
    let clusters = views
        .filter(ClusterView::is_initialized)
        .filter_map(|view| {
            let group = view.groups.iter().find(|group| group.is_control_plane)?;
            let owner = group
                .owner
                .filter(|owner| kind(owner) == "KubeadmControlPlane")?;
            let machines = group.machines.iter().map(|machine| machine.object);
            let joined = machines.filter(|machine| {
                deleted(machine).is_none() && !text(machine, "/status/nodeRef/name").is_empty()
            });
            let is_local = owner
                .data
                .pointer(&format!("{SPEC}/external/endpoints"))
                .is_none();
            is_local.then(|| {
                (
                    ObjectReference::of(view.object),
                    joined.filter_map(address).collect(),
                )
            })
        });
    clusters.collect()
}

/// Checks the releases of the running members, if they were read, and that in the spec.
pub(super) fn version(view: &ClusterView<'_>, members: Option<&Members>) -> Option<Finding> {
    let group = view.groups.iter().find(|group| group.is_control_plane)?;
    let owner = group.owner?;
    let is_old = |tag: &&str| unmet_requirement(tag).is_some();
    // The Pod of a removed member remains until the garbage collector has missed its Node.
    let running: Vec<_> = group
        .machines
        .iter()
        .filter_map(|machine| {
            members?
                .images
                .get(text(machine.object, "/status/nodeRef/name"))
        })
        .map(|image| image_tag(image))
        .collect();
    let old: Vec<_> = running.iter().copied().filter(is_old).collect();
    let is_known = !running.is_empty() && running.iter().all(|tag| release(tag).is_some());
    let (tag, subject) = match (old.first(), text(owner, &format!("{SPEC}/local/imageTag"))) {
        (Some(tag), _) => (
            *tag,
            format!("etcd {tag} on {} of {} members", old.len(), running.len()),
        ),
        (None, tag) if is_old(&tag) => (tag, format!("etcd {tag}")),
        _ if members.is_some() && !is_known => {
            return Some(Finding::new(
                Level::Skipped,
                "the releases of the running members are not known".to_owned(),
            ));
        }
        _ => return None,
    };
    let Requirement {
        target: (major, minor),
        kubernetes,
        recommended,
        ..
    } = unmet_requirement(tag)?;
    let field = if class::name_of(view.object) == class::NAME {
        "`etcd` in the item of `versions` for its current version"
    } else {
        "clusterConfiguration.etcd.local.imageTag"
    };
    let message = format!(
        "{subject} cannot be upgraded safely to {major}.{minor}, which Kubernetes 1.{kubernetes} \
         and later install; before that upgrade, set {field} to the tag of release {recommended} \
         or of a later {major}.{} release",
        minor - 1
    );
    Some(Finding::new(Level::Warning, message))
}

/// Returns the requirement for the next upgrade of etcd, if the release of this tag is too old.
fn unmet_requirement(tag: &str) -> Option<&'static Requirement> {
    let Release { series, patch } = release(tag)?;
    let Series { major, minor } = series;
    let next = REQUIREMENTS
        .iter()
        .find(|rule| (major, minor) < rule.target);
    next.filter(|rule| (major, minor, patch) < rule.oldest)
}

pub(super) fn port(members: &Members) -> Option<Finding> {
    let addresses: Vec<_> = members.unreachable.iter().map(IpAddr::to_string).collect();
    let message = format!(
        "port {CLIENT_PORT} of {} cannot be reached from this machine; without the API server, a \
         backup or a repair of etcd needs a login on the nodes",
        listed(&addresses)
    );
    (!addresses.is_empty()).then_some(Finding::new(Level::Warning, message))
}
