//! The controllers, and what they share. `disks` is the part of the pool controller that manages
//! persistent disks, and `volumes` serves the claims of pods.

pub mod add_ons;
pub mod cluster;
pub mod decision;
pub mod disks;
pub mod encryption;
pub mod identity;
mod infra;
pub mod machine;
pub(crate) mod management;
mod owners;
pub mod pool;
pub mod pool_changes;
pub mod quota;
pub mod remediation;
pub mod secrets;
pub mod template;
pub mod volumes;

use std::time::Duration;

/// Time for which a status that only reports progress may lag behind.
const STATUS_DELAY: Duration = Duration::from_secs(10);

/// Defaults for settings that objects can override.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// Time that the guest of a deleted machine has to shut down.
    pub stop_timeout: Duration,
    /// Image of the static pod that serves a virtual address.
    pub load_balancer_image: Option<String>,
    /// Image of the plugin that mounts the volumes of pods.
    pub volume_plugin_image: Option<String>,
}
