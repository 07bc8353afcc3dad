//! Condition types of a machine, and conditions that several decisions report.

use std::time::Duration;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, MEDIA_SHARE, Reason, UPLOAD_DATASTORE, UPLOAD_HOST},
};

use super::plan::{MISSING, POLL};
use crate::{
    api::{DCSCluster, MachineReason, condition, condition_types},
    site::{AccessError, StepError},
};

/// A step that could not be carried out.
pub struct Blocked {
    /// Explains why.
    pub condition: ConditionUpdate,
    /// Delay before the next attempt.
    pub requeue_after: Duration,
}

impl From<Blocked> for StepError<Blocked> {
    fn from(blocked: Blocked) -> Self {
        Self::Blocked(blocked)
    }
}

/// Returns a condition for a missing or invalid object, which is checked again soon.
pub fn blocked(type_: &str, reason: MachineReason, message: impl Into<String>) -> Blocked {
    Blocked {
        condition: false_condition(type_, reason, message),
        requeue_after: MISSING,
    }
}

/// Repeats the reason for which the cluster cannot log in.
pub fn blocked_by_access(error: &AccessError) -> Blocked {
    Blocked {
        condition: ConditionUpdate::new(
            condition_types::PROVISIONED,
            false,
            error.reason(),
            error.to_string(),
        ),
        requeue_after: MISSING,
    }
}

pub(super) fn false_condition(
    type_: &str,
    reason: MachineReason,
    message: impl Into<String>,
) -> ConditionUpdate {
    ConditionUpdate::new(type_, false, reason, message)
}

/// Returns the condition of a machine whose VM has been started.
pub(super) fn provisioned() -> ConditionUpdate {
    ConditionUpdate::new_true(condition_types::PROVISIONED, MachineReason::Provisioned)
}

/// Returns the condition of a machine whose IP address the pool assigns to another machine.
pub fn duplicate_ip(ip: &str, holder: &str) -> ConditionUpdate {
    false_condition(
        condition_types::CLAIMED,
        MachineReason::DuplicateIP,
        format!(
            "IP address {ip} is also used by DCSMachine {holder}; delete one of the two Machines"
        ),
    )
}

/// Returns the condition and the retry delay for an error of the site.
pub fn blocked_by_error(type_: &str, doing: &str, error: &MachineError) -> Blocked {
    let (reason, requeue_after) = match error.reason {
        _ if error.is_about(FOREIGN_MACHINE) => (MachineReason::VMNameConflict, MISSING),
        _ if error.is_about(UPLOAD_HOST) => (MachineReason::HostUploadUnreachable, POLL),
        _ if error.is_about(MEDIA_SHARE) => (MachineReason::MediaShareUnreachable, POLL),
        _ if error.is_about(UPLOAD_DATASTORE) => {
            (MachineReason::DatastoreNotUploadable, MISSING * 3)
        }
        _ if error.is_unexpected() => (MachineReason::UnexpectedResponse, POLL),
        // The cures of the other reasons are those for a new VM.
        _ if error.needs_person() && type_ == condition_types::DETACHED => {
            (MachineReason::SiteRefused, MISSING * 3)
        }
        Reason::Conflict | Reason::Unsupported if error.needs_person() => {
            (MachineReason::SiteRefused, MISSING)
        }
        Reason::NotFound => (MachineReason::NotFound, MISSING),
        Reason::Ambiguous => (MachineReason::Ambiguous, MISSING),
        Reason::Conflict => (MachineReason::Conflict, POLL),
        Reason::Busy => (MachineReason::SiteBusy, POLL),
        Reason::Throttled => (MachineReason::SiteThrottled, MISSING),
        Reason::Capacity => (MachineReason::InsufficientCapacity, MISSING * 6),
        Reason::Placement => (MachineReason::PlacementFailed, MISSING * 3),
        Reason::Credentials => (MachineReason::CredentialsInvalid, MISSING),
        Reason::LockedOut => (MachineReason::LockedOut, MISSING),
        Reason::Unreachable | Reason::SessionUnknown => (MachineReason::SiteUnreachable, POLL),
        Reason::Invalid => (MachineReason::Invalid, MISSING * 3),
        Reason::Unsupported => (MachineReason::Unsupported, MISSING * 3),
        Reason::OutcomeUnknown | Reason::Unspecified => (MachineReason::OutcomeUnknown, POLL),
    };
    // `retry_after` of login errors applies to the login, not to this object: the Secret may be
    // corrected earlier.
    let is_login = matches!(error.reason, Reason::Credentials | Reason::LockedOut);
    let requeue_after = match error.retry_after {
        Some(after) if !is_login => after.max(requeue_after),
        _ => requeue_after,
    };
    Blocked {
        condition: false_condition(type_, reason, format!("{doing}: {error}")),
        requeue_after,
    }
}

/// Returns a condition if the site refuses the credentials. The cluster controller retries the
/// login; machines do not, so that the account is not locked.
pub(super) fn refused_login(infra: &DCSCluster) -> Option<ConditionUpdate> {
    let conditions = infra
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    let refused = condition(conditions, condition_types::CREDENTIALS)
        .filter(|condition| condition.status == "False")?;
    Some(ConditionUpdate {
        type_: condition_types::PROVISIONED.to_owned(),
        ..refused.into()
    })
}
