//! The explanation of a condition that is false.

/// Why something cannot proceed. The caller chooses the type of the condition that reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem<R> {
    /// Reason of the condition.
    pub reason: R,
    /// Message of the condition.
    pub message: String,
}

impl<R> Problem<R> {
    /// Creates a problem.
    pub fn new(reason: R, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }
}
