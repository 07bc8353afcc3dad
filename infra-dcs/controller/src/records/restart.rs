//! The request to restart a VM, stored as an annotation of a `DCSRemediation`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{format, machine::ANNOTATION};
use crate::api::DCSRemediation;

/// The last request to restart the VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartRequest {
    /// Number of the request, starting at 1.
    pub number: u32,
    /// Time of the request, which identifies it.
    pub at: Timestamp,
}

/// Returns the last request to restart the VM of a Machine.
pub fn restart_request(remediation: &DCSRemediation) -> Result<Option<RestartRequest>, String> {
    format::read(&remediation.metadata, ANNOTATION)
}
