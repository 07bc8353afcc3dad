//! Finds core Cluster API and providers that do not run. Nobody updates their conditions.

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

use crate::{
    cluster::last_change,
    object::{ObjectReference, Objects, number, text},
};

/// Label with the name of a provider on its objects.
pub const PROVIDER: &str = "cluster.x-k8s.io/provider";
/// Selects the objects of the providers whose conditions `why` reads.
pub const SELECTOR: &str = "cluster.x-k8s.io/provider in (cluster-api,bootstrap-kubeadm,\
                            control-plane-kubeadm,infrastructure-dcs)";
/// Time without a renewal after which a Lease is reported. Leaders renew it every few seconds.
pub const LEASE_LIMIT: SignedDuration = SignedDuration::from_secs(60);

/// A provider that reconciles nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoppedProvider {
    /// Its name in clusterctl, such as `cluster-api` or `infrastructure-dcs`.
    pub name: String,
    /// Its Deployment.
    pub deployment: ObjectReference,
    /// What shows that it does not run.
    pub reason: Reason,
    /// The Nodes of its Pods.
    pub nodes: Vec<String>,
}

/// What shows that a provider does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reason {
    /// Its Deployment asks for no replica.
    ScaledToZero,
    /// None of its Pods is ready.
    NoReadyPod,
    /// Its leader has fallen silent, and no other replica has taken over.
    LeaseExpired,
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::ScaledToZero => "is scaled to zero",
            Self::NoReadyPod => "has no ready Pod",
            Self::LeaseExpired => "does not renew its Lease",
        })
    }
}

/// Judges the Deployments among the objects. Without the time of the API server, Leases are not
/// judged, because the local clock may be wrong.
pub fn stopped(objects: &Objects, server_time: Option<Timestamp>) -> Vec<StoppedProvider> {
    let judge = |deployment: &DynamicObject| {
        let name = deployment.labels().get(PROVIDER)?;
        let nodes = objects
            .of_kind("Pod")
            .filter(|pod| pod.labels().get(PROVIDER) == Some(name))
            .filter(|pod| pod.namespace() == deployment.namespace())
            .filter_map(|pod| pod.data["spec"]["nodeName"].as_str());
        Some(StoppedProvider {
            name: name.clone(),
            deployment: ObjectReference::of(deployment),
            reason: reason(objects, deployment, server_time)?,
            nodes: nodes.map(str::to_owned).collect(),
        })
    };
    objects.of_kind("Deployment").filter_map(judge).collect()
}

fn reason(
    objects: &Objects,
    deployment: &DynamicObject,
    server_time: Option<Timestamp>,
) -> Option<Reason> {
    // In the installer's temporary cluster, managers are processes, and Deployments have no status.
    number(deployment, "/status/observedGeneration")?;
    if number(deployment, "/spec/replicas") == Some(0) {
        return Some(Reason::ScaledToZero);
    }
    if number(deployment, "/status/readyReplicas").unwrap_or_default() == 0 {
        return Some(Reason::NoReadyPod);
    }
    let renewed = last_change(lease_of(objects, deployment)?)?;
    (server_time?.duration_since(renewed) > LEASE_LIMIT).then_some(Reason::LeaseExpired)
}

/// Returns the Lease that a Pod of a Deployment holds. Without leader election, there is none.
pub fn lease_of<'a>(objects: &'a Objects, deployment: &DynamicObject) -> Option<&'a DynamicObject> {
    let prefix = format!("{}-", deployment.name_any());
    objects
        .of_kind("Lease")
        .filter(|lease| lease.namespace() == deployment.namespace())
        .filter(|lease| text(lease, "/spec/holderIdentity").starts_with(&prefix))
        .max_by_key(|lease| last_change(lease))
}
