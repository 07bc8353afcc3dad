//! By default, a site upgrades the guest tools of its VMs. That cannot work on a read-only system,
//! and can occupy the CD-ROM drive. Huawei's SDK has a field against it, which no real site is known
//! to have been sent.

use dcs_proto::MachineError;
use serde_json::{Value, json};

use crate::vrm::codes;

/// What a request for a VM or a VM template says about upgrades of the guest tools.
#[derive(Clone, Copy)]
pub(crate) enum ToolsUpgrade {
    Off,
    Unspecified,
}

impl ToolsUpgrade {
    /// Completes a `vmConfig`.
    pub(crate) fn set_in(self, config: &mut Value) {
        if matches!(self, Self::Off)
            && (config["properties"].is_object() || config["properties"].is_null())
        {
            config["properties"]["isAutoUpgrade"] = json!(false);
        }
    }
}

/// Returns whether the field can be the cause of an error, so that the request should be repeated
/// without it. The caller must first search for its object, because the request may have had an effect.
pub(crate) fn may_be_refused(error: &MachineError) -> bool {
    codes::is_unknown(error) || codes::is(error, codes::BAD_PARAMETER)
}
