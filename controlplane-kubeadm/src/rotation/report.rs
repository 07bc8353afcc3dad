//! What a rotation reports in its condition `Ready`.

use operations::rotation::reason;

/// The reason of the condition. [`reason`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    InProgress,
    Blocked,
    CredentialsWrong,
    TargetReached,
    Completed,
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub reason: Reason,
    pub message: String,
    /// Whether only a change of the spec helps, so that polling would be useless.
    pub needs_new_spec: bool,
}

impl Reason {
    /// Returns the value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => reason::IN_PROGRESS,
            Self::Blocked => reason::BLOCKED,
            Self::CredentialsWrong => reason::CREDENTIALS_WRONG,
            Self::TargetReached => reason::TARGET_REACHED,
            Self::Completed => reason::COMPLETED,
            Self::Aborted => reason::ABORTED,
        }
    }

    /// Whether the rotation has ended.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Aborted)
    }

    /// Returns a report with this reason.
    pub fn because(self, message: impl Into<String>) -> Report {
        Report {
            reason: self,
            message: message.into(),
            needs_new_spec: false,
        }
    }
}

/// Reports a wait that ends by itself.
pub fn waiting(message: impl Into<String>) -> Report {
    Reason::InProgress.because(message)
}

/// Reports what a person must do.
pub fn blocked(message: impl Into<String>) -> Report {
    Reason::Blocked.because(message)
}

/// Reports why the spec starts no rotation.
pub fn refused(message: impl Into<String>) -> Report {
    Report {
        needs_new_spec: true,
        ..blocked(message)
    }
}
