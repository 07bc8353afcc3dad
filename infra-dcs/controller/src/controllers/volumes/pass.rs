//! One pass over the requests of a connected cluster.

use std::{collections::BTreeSet, time::Duration};

use cluster_api::conditions::ConditionUpdate;
use dcs_api::volumes::Volumes;
use dcs_proto::v1;
use kube::Client;
use manager::clock::Clock;

use super::{
    act::{self, Actor},
    decide::{Facts, is_awaited},
    index::Index,
    inventory::{Inventory, Node},
    objects::{Objects, Subject},
    observe::{self, Reader},
    status::{self, PATIENCE, Problem},
    step::{Next, Plan},
    work::{Failure, MARK_PAUSE, Work},
};
use crate::{
    api::DCSCluster, controllers::quota::Quota, records::recent_calls::RecentCalls, site::Site,
};

/// Time after which a pass leaves its worker to other clusters.
const TURN: Duration = Duration::from_secs(10);
/// Delay of a step that could not be taken, unless an event or the end of a task comes first.
const NEXT_TURN: Duration = Duration::from_secs(2);
/// Age up to which a list of the volumes is used for a step, and for a request that waits for it.
const FRESH: Duration = Duration::from_secs(10);
/// That age otherwise. It is less than the default resync period.
const RECENT: Duration = Duration::from_secs(300);
/// Shortest interval at which the adapter is asked for running tasks. It answers from its cache.
const TASK_POLL: Duration = Duration::from_millis(500);
/// API servers delete Events after an hour.
const REPEAT_EVENT: Duration = Duration::from_secs(45 * 60);

/// What a pass leaves to the next one.
#[derive(Default)]
pub(super) struct State {
    pub inventory: Inventory,
    /// `None` if the site may have changed since.
    pub listed_at: Option<Duration>,
    pub work: Work,
}

pub(super) struct Summary {
    pub condition: ConditionUpdate,
    pub again_after: Option<Duration>,
}

pub(super) struct Pass<'a> {
    pub infra: &'a DCSCluster,
    pub settings: &'a Volumes,
    pub owner: &'a v1::Owner,
    pub nodes: &'a [Node],
    pub objects: &'a Objects,
    pub client: &'a Client,
    pub quota: &'a Quota,
    pub recent_calls: &'a RecentCalls,
    pub clock: &'a dyn Clock,
    /// Returns false once the cluster is paused or disputed.
    pub may_act: &'a (dyn Fn() -> bool + Sync),
}

impl Pass<'_> {
    /// Fails if the workload cluster does not answer.
    pub async fn run(
        &self,
        site: Result<Site, Failure>,
        state: &mut State,
    ) -> Result<Summary, String> {
        let site = match self.observe(site, state).await {
            Ok(site) => site,
            Err(failure) => return Ok(self.without_site(&failure, &mut state.work).await),
        };
        let State {
            inventory, work, ..
        } = state;
        let plans = self.decide(inventory, work);
        let open: BTreeSet<_> = plans.iter().map(|(subject, _)| subject.key()).collect();
        work.requests.retain(|key, _| open.contains(key));
        let actor = Actor {
            infra: self.infra,
            settings: self.settings,
            owner: self.owner,
            site: &site,
            client: self.client,
            nodes: self.nodes,
            quota: self.quota,
            recent_calls: self.recent_calls,
            clock: self.clock,
            objects: self.objects,
            inventory,
        };
        let end = self.clock.monotonic() + TURN;
        for (subject, next) in &plans {
            let now = self.clock.monotonic();
            work.progress(subject.key(), now);
            if now < end && act::is_due(work, *subject, next, now) && (self.may_act)() {
                actor.take(work, *subject, next).await?;
            }
        }
        let now = self.clock.monotonic();
        let delay = next_pass(&plans, work, now);
        let problems = status::problems(&plans, work, now);
        self.announce(&problems, work).await;
        let condition = status::condition(&problems, self.objects, inventory);
        let for_marks = self.renew_marks(&site, inventory, work, end).await;
        Ok(Summary {
            condition,
            again_after: delay.into_iter().chain(for_marks).min(),
        })
    }

    /// After a move, `orphans` and the installer must find the volumes by the new management
    /// cluster. A failure is retried after a pause and another list. Returns a delay if the turn
    /// ends first.
    async fn renew_marks(
        &self,
        site: &Site,
        inventory: &mut Inventory,
        work: &mut Work,
        end: Duration,
    ) -> Option<Duration> {
        let is_old = |mark: &v1::Owner| mark.management_cluster != self.owner.management_cluster;
        for volume in inventory
            .volumes
            .values_mut()
            .filter(|volume| volume.owner.as_ref().is_some_and(is_old))
        {
            let now = self.clock.monotonic();
            if now < work.end_of_pause(Some(&volume.urn)) {
                continue;
            }
            if now >= end || !(self.may_act)() {
                return Some(NEXT_TURN);
            }
            work.pause(Some(&volume.urn), MARK_PAUSE, now);
            if let Err(error) = act::mark(site, volume, self.owner).await {
                tracing::warn!(volume = volume.name, %error, "Cannot renew the mark of a volume.");
            }
            volume.owner = Some(self.owner.clone());
        }
        None
    }

    async fn observe(
        &self,
        site: Result<Site, Failure>,
        state: &mut State,
    ) -> Result<Site, Failure> {
        let site = site?;
        let State {
            inventory,
            listed_at,
            work,
        } = state;
        let now = self.clock.monotonic();
        if observe::end_tasks(&site, work, inventory, now).await {
            *listed_at = None;
        }
        let needs_fresh = || {
            self.decide(inventory, work).iter().any(|(subject, next)| {
                let is_new = !work.requests.contains_key(&subject.key());
                is_new || matches!(next, Next::Wait(_)) || act::is_due(work, *subject, next, now)
            })
        };
        if listed_at.is_none_or(|at| now >= at + RECENT || now >= at + FRESH && needs_fresh()) {
            let reader = Reader {
                site: &site,
                owner: self.owner,
                nodes: self.nodes,
                objects: self.objects,
                work,
            };
            reader.refresh(inventory).await?;
            *listed_at = Some(self.clock.monotonic());
        }
        Ok(site)
    }

    fn decide<'a>(&'a self, inventory: &'a Inventory, work: &Work) -> Vec<Plan<'a>> {
        let facts = Facts {
            settings: self.settings,
            index: Index::new(self.nodes, self.objects, inventory, work),
            objects: self.objects,
            inventory,
            work,
            usage: inventory.usage(work, self.objects),
            now: self.clock.monotonic(),
        };
        let subjects = self.objects.subjects();
        subjects
            .filter_map(|subject| Some((subject, facts.decide(subject)?)))
            .collect()
    }

    async fn without_site(&self, failure: &Failure, work: &mut Work) -> Summary {
        let awaited = self
            .objects
            .subjects()
            .filter(|subject| is_awaited(*subject));
        let problems: Vec<_> = awaited
            .map(|subject| Problem {
                subject,
                failure: failure.clone(),
            })
            .collect();
        let present: BTreeSet<_> = self.objects.subjects().map(Subject::key).collect();
        work.requests.retain(|key, _| present.contains(key));
        self.announce(&problems, work).await;
        let condition = if problems.is_empty() {
            status::unknown
        } else {
            status::waiting
        };
        Summary {
            condition: condition(&failure.describe()),
            again_after: Some(2 * FRESH),
        }
    }

    async fn announce(&self, problems: &[Problem<'_>], work: &mut Work) {
        let end = self.clock.monotonic() + TURN;
        for problem in problems {
            let now = self.clock.monotonic();
            let progress = work.progress(problem.subject.key(), now);
            let message = problem.for_users();
            let is_new =
                progress.announced != message || now >= progress.announced_at + REPEAT_EVENT;
            if !is_new || now >= end || !(self.may_act)() {
                continue;
            }
            let audience = self.objects.audience(problem.subject);
            match act::announce(
                self.client,
                problem.subject,
                audience,
                &message,
                self.clock.now(),
            )
            .await
            {
                Ok(()) => {
                    progress.announced = message;
                    progress.announced_at = now;
                }
                Err(error) => tracing::debug!(%error, "Cannot record an Event about a volume."),
            }
        }
    }
}

/// Returns the delay after which a request or a task needs another pass, even without an event.
fn next_pass(plans: &[Plan<'_>], work: &Work, now: Duration) -> Option<Duration> {
    let until = |time: Duration| time.saturating_sub(now).max(NEXT_TURN);
    let mut delays = Vec::new();
    for (subject, next) in plans {
        let Some(progress) = work.requests.get(&subject.key()) else {
            continue;
        };
        let age = now.saturating_sub(progress.since);
        delays.extend((age < PATIENCE).then_some(PATIENCE));
        match next {
            Next::Write(_) => delays.push(until(progress.not_before)),
            Next::Call(call) => {
                delays.push(until(progress.not_before.max(work.end_of_pause(call.vm()))));
            }
            Next::Wait(_) => delays.push((age / 4).clamp(FRESH, RECENT)),
            Next::InProgress | Next::Blocked(_) => {}
        }
    }
    for task in work.tasks.values() {
        delays.push((now.saturating_sub(task.since) / 4).clamp(TASK_POLL, FRESH));
    }
    delays.into_iter().min()
}
