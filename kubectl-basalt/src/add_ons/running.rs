//! Judges from the objects in a workload cluster whether its add-ons run.

use std::fmt;

use dcs_api::add_ons::{ALL, AddOn, NETWORK_POLICIES};
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

use crate::{
    object::{ObjectReference, items, kind, number},
    pods::is_ready,
};

/// Reasons for which a container waits in the usual start of a pod.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
/// Reported by a pod that is not ready, and gives no reason.
const NOT_READY: &str = "not ready";

/// An add-on that a Cluster selects.
#[derive(Clone, Copy, Debug)]
pub struct Selected<'a> {
    /// The add-on.
    pub add_on: &'static AddOn,
    /// The version in its label. Clusters of the templates have none.
    pub version: Option<&'a str>,
}

/// What was seen of an add-on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Observed {
    /// Name of the add-on.
    pub name: &'static str,
    /// Whether it runs.
    pub state: State,
    /// The pod and the cause, or why nothing is known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Whether an add-on runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// All its pods are ready, in the selected version.
    Installed,
    /// Its pods are starting, or are being replaced.
    Starting,
    /// It is missing, has another version, or a pod has failed.
    NotRunning,
    /// The workload cluster could not be read.
    Unknown,
}

/// Returns the add-ons of a Cluster. The templates install the others with objects of their own.
pub fn selected(cluster: &DynamicObject) -> impl Iterator<Item = Selected<'_>> {
    let labels = cluster.labels();
    ALL.into_iter().filter_map(|add_on| {
        let version = labels.get(&add_on.version_label()).map(String::as_str);
        let is_known = version.is_some() || add_on.name == NETWORK_POLICIES.name;
        (is_known && add_on.is_on(labels)).then_some(Selected { add_on, version })
    })
}

/// Returns whether the controller of a `DaemonSet` or `Deployment` counts only current, ready pods.
pub fn is_rolled_out(workload: &DynamicObject) -> bool {
    let fields = match kind(workload) {
        "DaemonSet" => [
            "desiredNumberScheduled",
            "updatedNumberScheduled",
            "numberReady",
        ],
        _ => ["replicas", "updatedReplicas", "readyReplicas"],
    };
    let count = |field| number(workload, &format!("/status/{field}")).unwrap_or_default();
    let [all, updated, ready] = fields.map(count);
    let is_seen = number(workload, "/status/observedGeneration") >= workload.metadata.generation;
    is_seen && all > 0 && updated == all && ready == all
}

impl Selected<'_> {
    /// Returns a result for this add-on.
    pub fn observed(&self, state: State, message: String) -> Observed {
        Observed {
            name: self.add_on.name,
            state,
            message,
        }
    }

    /// Describes a `DaemonSet` or `Deployment` that does not exist.
    pub fn lacks(&self, kind: &str, name: &str) -> Observed {
        self.not_applied(&format!("{kind}/{name} does not exist"))
    }

    /// Judges a `DaemonSet` or `Deployment`. Its pods only matter unless it [`is_rolled_out`].
    pub fn judge(&self, workload: &DynamicObject, pods: &[Pod]) -> Observed {
        let name = ObjectReference::of(workload);
        let containers = items(&workload.data["spec"]["template"]["spec"]["containers"]);
        let images = containers.iter().filter_map(|one| one["image"].as_str());
        // An admission policy can change the registry, or add a digest.
        let tags = images.filter_map(|image| image.split('@').next()?.rsplit(':').next());
        let tags: Vec<_> = tags.collect();
        if let Some(version) = self.version.filter(|version| !tags.contains(version)) {
            return self.not_applied(&format!("{name} has {}, not {version}", tags.join(", ")));
        }
        if is_rolled_out(workload) {
            return self.observed(State::Installed, String::new());
        }
        let waiting = pods.iter().filter(|pod| !is_ready(pod));
        let causes = waiting.map(|pod| (pod.name_any(), cause(pod)));
        let is_usual = |cause: &str| cause == NOT_READY || STARTING.contains(&cause);
        let namespace = self.add_on.namespace;
        let (state, message) = match causes.min_by_key(|(_, cause)| is_usual(cause)) {
            Some((pod, cause)) if is_usual(&cause) => {
                (State::Starting, format!("Pod {namespace}/{pod}: {cause}"))
            }
            Some((pod, cause)) => (State::NotRunning, format!("Pod {namespace}/{pod}: {cause}")),
            None if pods.is_empty() => (
                State::NotRunning,
                format!("{name} has no pod; read its Events in namespace {namespace}"),
            ),
            None => (State::Starting, format!("{name} is being rolled out")),
        };
        self.observed(state, message)
    }

    fn not_applied(&self, finding: &str) -> Observed {
        let label = self.add_on.label();
        let message = format!(
            "{finding}; if that lasts, remove the label {label} from the Cluster, and set it again"
        );
        self.observed(State::NotRunning, message)
    }
}

/// Returns why a pod is not ready.
fn cause(pod: &Pod) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.into_iter().flatten();
    let unscheduled = conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False");
    let first = status.init_container_statuses.into_iter().flatten();
    let mut containers = first.chain(status.container_statuses.into_iter().flatten());
    let of_container = containers.find_map(|container| {
        let state = container.state?;
        let failed = state.terminated.filter(|ended| ended.exit_code != 0);
        let failed = failed.map(|ended| format!("ended with code {}", ended.exit_code));
        state.waiting.and_then(|waiting| waiting.reason).or(failed)
    });
    let cause = unscheduled.and_then(|condition| condition.message);
    let cause = cause.or(of_container).or(status.reason);
    cause.unwrap_or_else(|| NOT_READY.to_owned())
}

impl fmt::Display for Observed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, message, .. } = self;
        match self.state {
            State::Installed => write!(formatter, "{name} is installed"),
            State::Starting => write!(formatter, "{name} is not ready: {message}"),
            State::NotRunning => write!(formatter, "{name} DOES NOT RUN: {message}"),
            State::Unknown => write!(formatter, "whether {name} runs is not known: {message}"),
        }
    }
}
