//! Results of a run.

use std::collections::BTreeMap;

use serde::Serialize;

use super::api_server::Counters;
use crate::measure::{ByProcess, Requests};

/// Results of a run.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Project of the kubeadm providers.
    pub managers: String,
    /// Number of clusters.
    pub clusters: u16,
    /// Numbers of control plane machines and workers per cluster.
    pub shape: String,
    /// Command line of each process.
    pub command_lines: BTreeMap<String, Vec<String>>,
    /// Result with unrelated Secrets.
    #[serde(rename = "foreignSecrets")]
    pub secrets: Option<Secrets>,
    /// Phases in order.
    pub phases: Vec<Phase>,
    /// Samples taken every two seconds.
    pub samples: Vec<Sample>,
}

/// Two runs with the same options, one directly after the other.
pub struct Pair {
    pub basalt: Run,
    pub upstream: Run,
}

/// Effect of unrelated Secrets on memory.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Secrets {
    /// Number of Secrets.
    pub number: u32,
    /// Resident memory of each process before and after, MiB.
    pub resident_mib: BTreeMap<String, [f64; 2]>,
}

/// Results of a phase.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Phase {
    /// Name of the phase.
    pub name: String,
    /// Start of the phase, in seconds since the start of the run.
    pub from: f64,
    /// Duration in seconds.
    pub seconds: f64,
    /// Number of clusters that were changed.
    #[serde(rename = "wanted")]
    pub clusters: usize,
    /// Duration for each cluster that was done, in seconds.
    pub each: Vec<f64>,
    /// Resources of processes.
    pub processes: ByProcess,
    /// Requests of the managers.
    pub requests: BTreeMap<String, Requests>,
    /// Counters of the API server.
    pub server: Counters,
}

/// State at one time.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    /// Seconds since the start of the run.
    pub at: f64,
    /// Number of available clusters.
    pub available: usize,
    /// Number of available Machines.
    pub machines_available: usize,
    /// CPU time in seconds and resident memory in MiB by process.
    pub processes: BTreeMap<String, [f64; 2]>,
    /// Reads, writes and conflicts by manager.
    pub requests: BTreeMap<String, [usize; 3]>,
}

impl Run {
    /// Returns a phase by its name.
    pub fn phase(&self, name: &str) -> Option<&Phase> {
        self.phases.iter().find(|phase| phase.name == name)
    }
}
