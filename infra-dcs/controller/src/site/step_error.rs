//! The error of steps that need both a site and the management cluster.

use dcs_proto::MachineError;
use manager::ReconcileError;

/// Why a step has no result.
#[derive(Debug)]
pub enum StepError<Cause> {
    /// The site, a login or an input prevents the step. The reconcile continues, and can report it.
    Blocked(Cause),
    /// The reconcile fails.
    Failed(ReconcileError),
}

impl<Cause> StepError<Cause> {
    /// Converts the cause of a blocked step.
    pub fn map_blocked<Other>(self, convert: impl FnOnce(Cause) -> Other) -> StepError<Other> {
        match self {
            Self::Blocked(cause) => StepError::Blocked(convert(cause)),
            Self::Failed(error) => StepError::Failed(error),
        }
    }
}

impl<Cause> From<ReconcileError> for StepError<Cause> {
    fn from(error: ReconcileError) -> Self {
        Self::Failed(error)
    }
}

impl From<MachineError> for StepError<MachineError> {
    fn from(error: MachineError) -> Self {
        Self::Blocked(error)
    }
}
