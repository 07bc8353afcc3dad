//! Typed errors of the machine service. They are sent as gRPC status with `google.rpc` details.

use std::{collections::HashMap, time::Duration};

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::v1::Failure;
pub use crate::v1::Reason;

/// Domain of the `ErrorInfo` details.
const DOMAIN: &str = "dcs.machine.v1";

/// A resource that caused an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Its type, such as [`UPLOAD_HOST`].
    pub kind: String,
    /// Its name or URN.
    pub name: String,
}

/// Error of a call to the machine service. Contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineError {
    /// Determines whether and when the caller retries.
    pub reason: Reason,
    /// Explanation for users.
    pub message: String,
    /// Further details, such as the error code of the site ([`VENDOR_CODE`]).
    pub metadata: HashMap<String, String>,
    /// Time to wait before a retry.
    pub retry_after: Option<Duration>,
    /// The resource that caused the error.
    pub resource: Option<Resource>,
}

impl std::fmt::Display for MachineError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.message)?;
        match self.metadata.get(VENDOR_CODE) {
            Some(code) => write!(formatter, " (code {code})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for MachineError {}

/// Type of [`MachineError::resource`]: the host that receives uploads.
pub const UPLOAD_HOST: &str = "upload host";
/// Type of [`MachineError::resource`]: the directory of a share whose server does not respond.
pub const MEDIA_SHARE: &str = "media share";
/// Type of [`MachineError::resource`]: the name of a VM that does not belong to the caller.
pub const FOREIGN_MACHINE: &str = "foreign machine";
/// Type of [`MachineError::resource`]: the name of a volume that belongs to another resource.
pub const FOREIGN_VOLUME: &str = "foreign volume";
/// Type of [`MachineError::resource`]: the file name of a boot medium that does not belong to the
/// caller.
pub const FOREIGN_MEDIUM: &str = "foreign medium";
/// Type of [`MachineError::resource`]: a datastore that does not support uploads.
pub const UPLOAD_DATASTORE: &str = "upload datastore";
/// Type of [`MachineError::resource`]: a user whose password has expired or must be changed.
pub const STALE_PASSWORD: &str = "stale password";
/// Type of [`MachineError::resource`]: a VM that accepts boot media only while it is running.
pub const RUNNING_DRIVE: &str = "drive of a running machine";
/// Type of [`MachineError::resource`]: a VM whose guest tools do not run. It can only be powered
/// off forcibly.
pub const GUEST_TOOLS: &str = "guest tools";
/// Key of the site's error code in [`MachineError::metadata`].
pub const VENDOR_CODE: &str = "vendorCode";
/// Key in [`MachineError::metadata`] that [`MachineError::unexpected`] sets.
const UNEXPECTED: &str = "unexpected";
/// Key in [`MachineError::metadata`] that [`MachineError::for_a_person`] sets.
const NEEDS_PERSON: &str = "needsPerson";

impl MachineError {
    /// Creates an error without details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            metadata: HashMap::new(),
            retry_after: None,
            resource: None,
        }
    }

    /// Adds the error code of the site.
    #[must_use]
    pub fn with_code(mut self, code: impl Into<String>) -> Self {
        self.metadata.insert(VENDOR_CODE.to_owned(), code.into());
        self
    }

    /// Sets the time to wait before a retry.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.retry_after = Some(after);
        self
    }

    /// Sets type and name of the resource that caused the error.
    #[must_use]
    pub fn about(mut self, kind: impl Into<String>, name: impl Into<String>) -> Self {
        self.resource = Some(Resource {
            kind: kind.into(),
            name: name.into(),
        });
        self
    }

    /// Marks a response that the adapter cannot interpret: an unknown error, or a success without
    /// the effect. The reason still determines the retry, but a person should look at it.
    #[must_use]
    pub fn unexpected(mut self) -> Self {
        self.metadata
            .insert(UNEXPECTED.to_owned(), true.to_string());
        self
    }

    /// Whether the error was marked as [unexpected](Self::unexpected).
    pub fn is_unexpected(&self) -> bool {
        self.metadata.contains_key(UNEXPECTED)
    }

    /// Marks a refusal that lasts until a person changes something at the site.
    #[must_use]
    pub fn for_a_person(mut self) -> Self {
        self.metadata
            .insert(NEEDS_PERSON.to_owned(), true.to_string());
        self
    }

    /// Whether the error was marked [for a person](Self::for_a_person). Its message has the cure.
    pub fn needs_person(&self) -> bool {
        self.metadata.contains_key(NEEDS_PERSON)
    }

    /// Whether the site has refused this call in particular, so that another call may work.
    pub fn is_refusal(&self) -> bool {
        let is_of_site = self.is_unexpected() || self.metadata.contains_key(VENDOR_CODE);
        is_of_site && !self.affects_all_calls()
    }

    /// Whether further calls to the site would fail too.
    pub fn affects_all_calls(&self) -> bool {
        matches!(
            self.reason,
            Reason::Unreachable | Reason::Throttled | Reason::Credentials | Reason::LockedOut
        )
    }

    /// Whether a resource of this type caused the error.
    pub fn is_about(&self, kind: &str) -> bool {
        self.resource
            .as_ref()
            .is_some_and(|resource| resource.kind == kind)
    }
}

/// Returns the closest standard gRPC code, for clients that do not read the details.
fn code(reason: Reason) -> Code {
    match reason {
        Reason::NotFound => Code::NotFound,
        Reason::Ambiguous | Reason::Conflict | Reason::Placement | Reason::LockedOut => {
            Code::FailedPrecondition
        }
        Reason::Busy | Reason::Unreachable => Code::Unavailable,
        Reason::Throttled | Reason::Capacity => Code::ResourceExhausted,
        Reason::Credentials | Reason::SessionUnknown => Code::Unauthenticated,
        Reason::Invalid => Code::InvalidArgument,
        Reason::Unsupported => Code::Unimplemented,
        Reason::OutcomeUnknown => Code::Aborted,
        Reason::Unspecified => Code::Unknown,
    }
}

impl From<&Failure> for MachineError {
    fn from(failure: &Failure) -> Self {
        let mut error = Self::new(failure.reason(), &failure.message);
        if !failure.code.is_empty() {
            error = error.with_code(&failure.code);
        }
        if failure.needs_person {
            error.for_a_person()
        } else {
            error
        }
    }
}

impl From<MachineError> for Status {
    fn from(error: MachineError) -> Self {
        let mut details = ErrorDetails::new();
        details.set_error_info(error.reason.as_str_name(), DOMAIN, error.metadata);
        if let Some(after) = error.retry_after {
            details.set_retry_info(Some(after));
        }
        if let Some(Resource { kind, name }) = error.resource {
            details.set_resource_info(kind, name, "", "");
        }
        Status::with_error_details(code(error.reason), error.message, details)
    }
}

impl From<Status> for MachineError {
    /// A status without these details comes from the transport: the adapter is not running, or did
    /// not respond in time.
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN);
        let reason = info
            .and_then(|info| Reason::from_str_name(&info.reason))
            .unwrap_or(match status.code() {
                Code::Unavailable => Reason::Unreachable,
                // The adapter may have processed the call although its response was lost.
                _ => Reason::OutcomeUnknown,
            });
        Self {
            reason,
            message: status.message().to_owned(),
            metadata: info.map(|info| info.metadata.clone()).unwrap_or_default(),
            retry_after: details.retry_info().and_then(|info| info.retry_delay),
            resource: details.resource_info().map(|info| Resource {
                kind: info.resource_type.clone(),
                name: info.resource_name.clone(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_crosses_the_wire_whole() {
        let error = MachineError::new(Reason::LockedOut, "the user is locked")
            .with_code("10100116")
            .retry_after(Duration::from_secs(300))
            .about("VM template", "basalt-node");
        let status = Status::from(error.clone());
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(MachineError::from(status), error);
        assert_eq!(error.to_string(), "the user is locked (code 10100116)");
    }

    #[test]
    fn a_transports_error_is_told_apart() {
        assert_eq!(
            MachineError::from(Status::unavailable("no socket")).reason,
            Reason::Unreachable
        );
        assert_eq!(
            MachineError::from(Status::cancelled("Timeout expired")).reason,
            Reason::OutcomeUnknown
        );
    }
}
