//! The unit that takes an API server out of its load balancer when the control plane provider marks
//! the Node.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use serde_json::Value;
use tokio::time::Instant;

use crate::files::Files;

const UNIT: &str = "/etc/systemd/system/kubeadm-stop-api-server.service";
const MARK: &str = "controlplane.cluster.x-k8s.io/leaving";
/// Time after which the unit starts the API server again.
const ABSENCE: Duration = Duration::from_secs(180);

/// The time at which the unit saw the mark. Clones share it.
#[derive(Clone, Default)]
pub struct Leaving(Arc<OnceLock<Instant>>);

impl Leaving {
    /// Shows the Node to the unit, if the machine has one.
    pub fn observe(&self, files: &Files, node: &Value) {
        if node["metadata"]["annotations"][MARK].is_string() && files.read(UNIT).is_some() {
            self.0.get_or_init(Instant::now);
        }
    }

    /// Whether the API server fails `/readyz`.
    pub fn is_active(&self) -> bool {
        self.0.get().is_some_and(|since| since.elapsed() < ABSENCE)
    }
}
