//! Summary of a cluster, as `describe` prints it.

use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

use crate::{
    cause::{Explanation, Finding},
    cluster::{ClusterView, Group, MachineView},
    network_policies::NetworkPolicies,
    object::{ObjectReference, deleted, is_true, number, text},
};

/// Summary of a cluster.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Tree {
    /// Desired Kubernetes version of the control plane.
    pub version: String,
    /// The infrastructure object.
    pub infrastructure: Option<Infrastructure>,
    /// The control plane, then the workers.
    pub groups: Vec<GroupSummary>,
    /// The pools of the machines.
    pub pools: Vec<Pool>,
    /// What enforces network policies, in a cluster of the templates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_policies: Option<NetworkPolicies>,
}

/// Infrastructure of a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Infrastructure {
    /// The object.
    pub object: ObjectReference,
    /// Whether it is ready.
    pub ready: bool,
    /// Address of the API server.
    pub endpoint: String,
    /// ID of the site; empty if the credentials select it.
    pub site: String,
}

/// Machines with a common owner.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    /// Kind and name of the owner.
    pub owner: String,
    /// Whether the Machines belong to the control plane.
    pub control_plane: bool,
    /// Desired number of Machines.
    pub desired: usize,
    /// Number of ready Machines.
    pub ready: usize,
    /// Number of ready Machines with the desired spec.
    pub up_to_date: usize,
    /// The numbers as text.
    pub counts: String,
    /// The Machines.
    pub machines: Vec<MachineSummary>,
}

/// A Machine.
#[derive(Clone, Debug, Serialize)]
pub struct MachineSummary {
    /// Name of the Machine.
    pub name: String,
    /// Whether it is ready.
    pub ready: bool,
    /// `ready`, or what is wrong or in progress.
    pub state: String,
    /// Kubernetes version.
    pub version: String,
    /// IP address.
    pub address: String,
}

/// A pool of host names and addresses.
#[derive(Clone, Debug, Serialize)]
pub struct Pool {
    /// Name of the pool.
    pub name: String,
    /// Number of entries.
    pub total: i64,
    /// Number of entries that machines can claim.
    pub free: i64,
}

impl Tree {
    /// Summarizes a cluster.
    pub fn new(view: &ClusterView<'_>, explanation: &Explanation) -> Self {
        Self {
            version: view.control_plane().map_or("", version).to_owned(),
            infrastructure: view
                .infrastructure
                .map(|object| infrastructure(view.object, object)),
            groups: view
                .groups
                .iter()
                .map(|group| summarize(group, explanation))
                .collect(),
            pools: view
                .pools
                .iter()
                .filter_map(|pool| summarize_pool(pool))
                .collect(),
            network_policies: NetworkPolicies::of(view.object),
        }
    }

    /// Returns the versions of the control plane Machines, if they differ from the desired one.
    pub fn old_versions(&self) -> Vec<&str> {
        let machines = self
            .groups
            .iter()
            .filter(|group| group.control_plane)
            .flat_map(|group| &group.machines);
        let mut old: Vec<_> = machines
            .map(|machine| &*machine.version)
            .filter(|old| *old != self.version)
            .collect();
        old.sort_unstable();
        old.dedup();
        old
    }
}

fn infrastructure(cluster: &DynamicObject, object: &DynamicObject) -> Infrastructure {
    let host = text(cluster, "/spec/controlPlaneEndpoint/host");
    let port = number(cluster, "/spec/controlPlaneEndpoint/port").unwrap_or_default();
    Infrastructure {
        object: ObjectReference::of(object),
        ready: is_true(object, "Ready"),
        endpoint: if host.is_empty() {
            String::new()
        } else {
            format!("{host}:{port}")
        },
        site: text(object, "/spec/site").to_owned(),
    }
}

fn summarize(group: &Group<'_>, explanation: &Explanation) -> GroupSummary {
    GroupSummary {
        owner: group.name(),
        control_plane: group.is_control_plane,
        desired: group.desired(),
        ready: group.ready(),
        up_to_date: group.up_to_date(),
        counts: group.counts(),
        machines: group
            .machines
            .iter()
            .map(|machine| summarize_machine(machine, explanation))
            .collect(),
    }
}

fn summarize_machine(machine: &MachineView<'_>, explanation: &Explanation) -> MachineSummary {
    let name = machine.object.name_any();
    let concerns = |finding: &&Finding| finding.machines.contains(&name);
    let finding = explanation
        .blockers
        .iter()
        .chain(&explanation.steps)
        .find(concerns);
    let state = match finding {
        _ if machine.is_ready() && machine.is_up_to_date() && deleted(machine.object).is_none() => {
            "ready"
        }
        Some(finding) => finding.cause.trim_end_matches('.'),
        None if deleted(machine.object).is_some() => "deleting",
        None if machine.is_ready() => "ready, old spec",
        None => "waiting",
    };
    let addresses = machine
        .object
        .data
        .pointer("/status/addresses")
        .and_then(serde_json::Value::as_array);
    let ip = addresses
        .into_iter()
        .flatten()
        .find(|address| address["type"] == "InternalIP");
    MachineSummary {
        ready: machine.is_ready(),
        state: state.to_owned(),
        version: text(machine.object, "/spec/version").to_owned(),
        address: ip
            .and_then(|ip| ip["address"].as_str())
            .unwrap_or_default()
            .to_owned(),
        name,
    }
}

fn summarize_pool(pool: &DynamicObject) -> Option<Pool> {
    Some(Pool {
        name: pool.name_any(),
        total: number(pool, "/status/total")?,
        free: number(pool, "/status/free").unwrap_or_default(),
    })
}

fn version(owner: &DynamicObject) -> &str {
    text(owner, "/spec/version")
}
