//! The tasks and retries of one cluster. They exist only in memory: a later process finds each
//! request in the workload cluster, and its state at the site. Times are those of a monotonic clock.

use std::{collections::BTreeMap, time::Duration};

use dcs_proto::{
    MachineError,
    error::{Reason, VENDOR_CODE},
};

use super::objects::RequestKey;

/// Tasks that one cluster can have at the site.
const MAX_TASKS: usize = 8;
/// Age from which a task is reported, and no longer keeps others from starting.
pub(super) const SLOW_TASK: Duration = Duration::from_secs(60);
/// Time for which a VM gets no call after it has refused one, for any volume.
pub(super) const VM_PAUSE: Duration = Duration::from_secs(5);
/// Time before the mark of a volume is written again. The site is listed after every task, and
/// each list shows a mark that could not be renewed.
pub(super) const MARK_PAUSE: Duration = Duration::from_secs(60);
const MAX_BACKOFF: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Work {
    /// By the name of their volume.
    pub tasks: BTreeMap<String, Task>,
    pub requests: BTreeMap<RequestKey, Progress>,
    /// The end of the pause of each VM, and of the mark of each volume, by URN.
    pauses: BTreeMap<String, Duration>,
}

impl Work {
    /// A VM refuses a second task.
    pub fn can_start(&self, volume: &str, vm: Option<&str>, now: Duration) -> bool {
        let recent = || {
            self.tasks
                .values()
                .filter(|task| now < task.since + SLOW_TASK)
        };
        !self.tasks.contains_key(volume)
            && now >= self.end_of_pause(vm)
            && recent().count() < MAX_TASKS
            && (vm.is_none() || recent().all(|task| task.vm.as_deref() != vm))
    }

    /// Returns the time from which a VM may get calls again, or a volume its mark.
    pub fn end_of_pause(&self, urn: Option<&str>) -> Duration {
        let end = urn.and_then(|urn| self.pauses.get(urn));
        end.copied().unwrap_or_default()
    }

    pub fn pause(&mut self, urn: Option<&str>, length: Duration, now: Duration) {
        self.pauses.retain(|_, end| now < *end);
        self.pauses
            .extend(urn.map(|urn| (urn.to_owned(), now + length)));
    }

    pub fn progress(&mut self, key: RequestKey, now: Duration) -> &mut Progress {
        self.requests.entry(key).or_insert_with(|| Progress {
            since: now,
            ..Progress::default()
        })
    }
}

pub(super) struct Task {
    /// `None` while the response is missing, and empty if the call has needed no task.
    pub id: Option<String>,
    pub request: RequestKey,
    pub vm: Option<String>,
    /// Size of the volume after the task.
    pub size_gb: u64,
    pub since: Duration,
}

/// A request that is not fulfilled yet.
#[derive(Default)]
pub(super) struct Progress {
    pub since: Duration,
    pub attempts: u32,
    pub not_before: Duration,
    pub failure: Option<Failure>,
    /// Describes the last step, if that was a call.
    pub last_call: Option<String>,
    /// The message of the last Event.
    pub announced: String,
    pub announced_at: Duration,
}

impl Progress {
    /// Also a call that succeeds counts, because it may not have its effect.
    pub fn count_attempt(&mut self, now: Duration) {
        self.not_before = now + Duration::from_secs(1 << self.attempts.min(7)).min(MAX_BACKOFF);
        self.attempts += 1;
    }
}

/// Why a request waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Failure {
    /// For the workload cluster.
    pub message: String,
    /// Only for the management cluster, because it can name the site's logins and other clusters.
    pub detail: String,
    /// Whether the site has refused the call for a reason that lasts.
    pub is_refusal: bool,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            ..Self::default()
        }
    }

    pub fn for_owner(cause: &str, detail: impl ToString) -> Self {
        Self {
            detail: detail.to_string(),
            ..Self::new(cause)
        }
    }

    pub fn describe(&self) -> String {
        match self.detail.as_str() {
            "" => self.message.clone(),
            detail => format!("{}: {detail}", self.message),
        }
    }
}

impl From<MachineError> for Failure {
    fn from(error: MachineError) -> Self {
        let cause = match error.reason {
            Reason::Busy | Reason::Throttled => "the site is busy",
            Reason::Capacity => "the site has no space",
            Reason::Credentials | Reason::LockedOut => "the site refuses the login",
            Reason::Unreachable | Reason::OutcomeUnknown | Reason::SessionUnknown => {
                "the site does not answer"
            }
            _ => "the site refuses the request",
        };
        let code = error
            .metadata
            .get(VENDOR_CODE)
            .map(|code| format!(" (code {code})"));
        Self {
            message: format!("{cause}{}", code.unwrap_or_default()),
            is_refusal: error.is_refusal()
                && !matches!(error.reason, Reason::Busy | Reason::OutcomeUnknown),
            detail: error.message,
        }
    }
}
