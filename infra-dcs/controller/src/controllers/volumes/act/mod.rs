//! Takes the steps of one reconcile, one after another.

mod cluster;
pub(super) mod plugin;
mod site;

use std::time::Duration;

use dcs_api::volumes::Volumes;
use dcs_proto::{MachineError, v1};
use kube::Client;
use manager::{clock::Clock, with_cause};

pub(super) use self::{cluster::announce, site::mark};
use super::{
    inventory::{Inventory, Node},
    objects::{Objects, Subject},
    step::{Next, Write},
    work::{Failure, Work},
};
use crate::{
    api::DCSCluster, controllers::quota::Quota, records::recent_calls::RecentCalls, site::Site,
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "volumes-attach",
    "volumes-create",
    "volumes-delete",
    "volumes-detach",
    "volumes-grow",
    "volumes-install",
    "volumes-mark",
    "volumes-write",
];

/// Why a step was not taken.
pub(super) enum Error {
    /// The object has changed, so the decision is made again.
    Outdated,
    /// The workload cluster does not answer.
    Disconnected(String),
    Failed(Failure),
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        match &error {
            kube::Error::Api(status) if [404, 409].contains(&status.code) => Self::Outdated,
            kube::Error::Api(status) if status.code != 401 => {
                Self::Failed(Failure::new(with_cause(&error)))
            }
            _ => Self::Disconnected(with_cause(&error)),
        }
    }
}

impl From<MachineError> for Error {
    fn from(error: MachineError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) struct Actor<'a> {
    pub infra: &'a DCSCluster,
    pub settings: &'a Volumes,
    pub owner: &'a v1::Owner,
    pub nodes: &'a [Node],
    pub site: &'a Site,
    pub client: &'a Client,
    pub quota: &'a Quota,
    pub recent_calls: &'a RecentCalls,
    pub clock: &'a dyn Clock,
    pub objects: &'a Objects,
    pub inventory: &'a Inventory,
}

/// Returns whether a step can be taken now.
pub(super) fn is_due(work: &Work, subject: Subject<'_>, next: &Next<'_>, now: Duration) -> bool {
    let progress = work.requests.get(&subject.key());
    let is_delayed = progress.is_some_and(|progress| now < progress.not_before);
    match next {
        Next::Call(call) => !is_delayed && work.can_start(call.volume_name(), call.vm(), now),
        // The end of an attachment must not wait for the backoff of its failed calls.
        Next::Write(Write::RemoveFinalizer)
            if progress.is_some_and(|progress| progress.last_call.is_some()) =>
        {
            true
        }
        Next::Write(_) => {
            !is_delayed || progress.is_some_and(|progress| progress.failure.is_none())
        }
        Next::InProgress | Next::Wait(_) | Next::Blocked(_) => false,
    }
}

impl Actor<'_> {
    /// Takes a step, and records its result. Fails only if the workload cluster does not answer.
    pub async fn take(
        &self,
        work: &mut Work,
        subject: Subject<'_>,
        next: &Next<'_>,
    ) -> Result<(), String> {
        let result = match next {
            Next::Call(call) => self.call(work, subject, call).await,
            // The scheduler may choose the same Node at once, so this needs a backoff.
            Next::Write(write @ Write::Reschedule) => {
                let failure = Failure::new("the Node of its pod has no Machine");
                self.write(subject, write).await.and(Err(failure.into()))
            }
            Next::Write(write) => self.write(subject, write).await,
            Next::InProgress | Next::Wait(_) | Next::Blocked(_) => return Ok(()),
        };
        let now = self.clock.monotonic();
        let progress = work.progress(subject.key(), now);
        progress.last_call = match next {
            Next::Call(call) => Some(call.describe()),
            _ => None,
        };
        match result {
            Ok(()) if progress.last_call.is_some() => progress.count_attempt(now),
            Ok(()) | Err(Error::Outdated) => {}
            Err(Error::Disconnected(cause)) => return Err(cause),
            Err(Error::Failed(failure)) => {
                progress.count_attempt(now);
                progress.failure = Some(failure);
            }
        }
        Ok(())
    }
}
