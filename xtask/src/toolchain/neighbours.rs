//! Programs that users run beside Basalt, for the scenarios that test them together.

use std::path::PathBuf;

use anyhow::Result;

use super::{Build, IGNITION, Module, SHARED_TAG};
use crate::progress::Progress;

/// Argo CD's application controller and repository server.
pub const ARGO_CD: Module = Module {
    folder: "argo-cd",
    versioned_by: "github.com/argoproj/argo-cd/v3",
    binaries: &[("argocd", ".")],
    ..IGNITION
};

/// The Cluster API Operator.
pub const OPERATOR: Module = Module {
    folder: "operator",
    versioned_by: "sigs.k8s.io/cluster-api-operator",
    binaries: &[("capi-operator", "sigs.k8s.io/cluster-api-operator/cmd")],
    ..IGNITION
};

/// kube-state-metrics.
pub const STATE_METRICS: Module = Module {
    folder: "kube-state-metrics",
    versioned_by: "k8s.io/kube-state-metrics/v2",
    tags: SHARED_TAG,
    binaries: &[("kube-state-metrics", "k8s.io/kube-state-metrics/v2")],
    ..IGNITION
};

/// Returns the program of one of these modules. Builds it if it is not in the cache.
pub fn program(module: &Module, progress: &Progress) -> Result<PathBuf> {
    let (name, package) = module.binaries[0];
    module.cached(name, package, Build::Debug, progress)
}
