//! Remembers the recent calls that change something at a site, and delays those that come too
//! often.
//!
//! A call is only made again if it was refused, its task failed, or it had no effect. So each
//! repetition waits longer than the one before, whatever has triggered the reconcile. Nothing is
//! stored: after a restart, a call is made again at once.

use std::{collections::HashMap, sync::Arc, time::Duration};

use cluster_api::conditions::ConditionUpdate;
use jiff::{SignedDuration, Timestamp};
use manager::ObjectKey;
use parking_lot::Mutex;

/// Delay before the first repetition of a call. It doubles with each further one.
const FIRST_DELAY: SignedDuration = SignedDuration::from_secs(3);
const MAX_DELAY: SignedDuration = SignedDuration::from_secs(60);
/// Time after which a call is forgotten.
const MEMORY: SignedDuration = SignedDuration::from_mins(5);
/// Maximum number of calls for one object within [`WINDOW`], also if they all differ.
const MAX_CALLS: usize = 10;
/// 30 seconds, and a margin for the time in which a call reaches the site.
const WINDOW: SignedDuration = SignedDuration::from_secs(32);

/// The recent calls of all controllers; cheap to clone. A call that changes a VM counts for its
/// `DCSMachine`.
#[derive(Clone, Default)]
pub struct RecentCalls {
    by_object: Arc<Mutex<HashMap<ObjectKey, History>>>,
}

/// The recent calls for one object.
#[derive(Default)]
struct History {
    times: Vec<Timestamp>,
    /// Each call that is under way holds a clone.
    running: Arc<()>,
    /// Repetitions by the description of their call.
    calls: HashMap<String, Repetitions>,
}

/// A call that is under way. Until it is dropped, no other controller gets its place in the window.
#[must_use]
pub struct RunningCall {
    _place: Arc<()>,
}

impl History {
    fn running_calls(&self) -> usize {
        Arc::strong_count(&self.running) - 1
    }

    /// Returns the time until the window has room for another call.
    fn limit(&self, now: Timestamp) -> Option<SignedDuration> {
        let allowed = MAX_CALLS.saturating_sub(self.running_calls() + 1);
        let oldest = self.times.iter().rev().nth(allowed)?;
        Some(WINDOW - now.duration_since(*oldest).abs()).filter(SignedDuration::is_positive)
    }
}

struct Repetitions {
    last: Timestamp,
    delay: SignedDuration,
    refusal: Option<ConditionUpdate>,
}

/// A call that must wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delayed {
    /// Time until the call may be made.
    pub delay: Duration,
    /// The condition that has reported its last refusal. It still applies.
    pub refusal: Option<ConditionUpdate>,
}

impl RecentCalls {
    /// Returns how long a call must wait, or `None` if it may be made now. Equal descriptions mean
    /// the same call.
    pub fn delay(&self, object: &ObjectKey, call: &str, now: Timestamp) -> Option<Delayed> {
        let by_object = self.by_object.lock();
        let history = by_object.get(object)?;
        let earlier = history.calls.get(call);
        let backoff = earlier.map(|earlier| earlier.delay - now.duration_since(earlier.last).abs());
        let delay = backoff
            .max(history.limit(now))
            .filter(SignedDuration::is_positive)?;
        Some(Delayed {
            delay: delay.unsigned_abs(),
            refusal: earlier.and_then(|earlier| earlier.refusal.clone()),
        })
    }

    /// Returns how long any call must wait, for a caller that has its own backoff.
    pub fn limit(&self, object: &ObjectKey, now: Timestamp) -> Option<Duration> {
        let limit = self.by_object.lock().get(object)?.limit(now)?;
        Some(limit.unsigned_abs())
    }

    /// Counts a call that may be made now. Keep the result until the call is inserted or given up.
    pub fn begin(&self, object: &ObjectKey, now: Timestamp) -> RunningCall {
        let mut by_object = self.by_object.lock();
        let history = history_of(&mut by_object, object, now);
        RunningCall {
            _place: Arc::clone(&history.running),
        }
    }

    /// Remembers a call that has just ended, and the condition that reports its refusal.
    pub fn insert(
        &self,
        object: &ObjectKey,
        call: &str,
        refusal: Option<ConditionUpdate>,
        now: Timestamp,
    ) {
        let mut by_object = self.by_object.lock();
        let history = history_of(&mut by_object, object, now);
        history.times.retain(|time| is_recent(*time, now));
        history.times.push(now);
        history
            .calls
            .retain(|_, earlier| is_recent(earlier.last, now));
        let delay = history
            .calls
            .get(call)
            .map_or(FIRST_DELAY, |earlier| (earlier.delay * 2).min(MAX_DELAY));
        history.calls.insert(
            call.to_owned(),
            Repetitions {
                last: now,
                delay,
                refusal,
            },
        );
    }
}

fn is_recent(time: Timestamp, now: Timestamp) -> bool {
    now.duration_since(time).abs() < MEMORY
}

/// Returns the history of an object. Before one is added, those without recent calls are removed.
fn history_of<'a>(
    by_object: &'a mut HashMap<ObjectKey, History>,
    object: &ObjectKey,
    now: Timestamp,
) -> &'a mut History {
    if !by_object.contains_key(object) {
        by_object.retain(|_, history| {
            let last = history.times.last();
            history.running_calls() > 0 || last.is_some_and(|time| is_recent(*time, now))
        });
    }
    by_object.entry(object.clone()).or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which calls are made if one is wanted at every second.
    fn made_at(seconds: i64, call_at: impl Fn(i64) -> String) -> Vec<i64> {
        let calls = RecentCalls::default();
        let machine = ObjectKey::new("ns", "m");
        let is_made = |second: &i64| {
            let call = call_at(*second);
            let now = Timestamp::from_second(*second).unwrap();
            let is_due = calls.delay(&machine, &call, now).is_none();
            if is_due {
                calls.insert(&machine, &call, None, now);
            }
            is_due
        };
        (0..seconds).filter(is_made).collect()
    }

    #[test]
    fn repeats_a_call_with_a_growing_delay() {
        assert_eq!(
            made_at(220, |_| "start".to_owned()),
            [0, 3, 9, 21, 45, 93, 153, 213]
        );
    }

    #[test]
    fn limits_different_calls_for_one_object() {
        assert_eq!(
            made_at(34, |second| format!("call {second}")),
            [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 32, 33]
        );
    }

    #[test]
    fn gives_the_last_place_in_the_window_to_one_caller() {
        let calls = RecentCalls::default();
        let now = Timestamp::UNIX_EPOCH;
        let machine = ObjectKey::new("ns", "m");
        for _ in 1..MAX_CALLS {
            calls.insert(&machine, "attach", None, now);
        }
        let running = calls.begin(&machine, now);
        assert_eq!(calls.limit(&machine, now), Some(WINDOW.unsigned_abs()));
        assert!(calls.delay(&machine, "stop", now).is_some());
        drop(running);
        assert_eq!(calls.limit(&machine, now), None);
    }

    #[test]
    fn keeps_the_refusal_of_a_delayed_call_and_delays_no_other_object() {
        let calls = RecentCalls::default();
        let now = Timestamp::UNIX_EPOCH;
        let machine = ObjectKey::new("ns", "m");
        let other = ObjectKey::new("other", "m");
        let refusal = Some(ConditionUpdate::new(
            "VMProvisioned",
            false,
            "SiteBusy",
            "busy",
        ));
        calls.insert(&machine, "start", refusal.clone(), now);
        assert_eq!(
            calls.delay(&machine, "start", now),
            Some(Delayed {
                delay: Duration::from_secs(3),
                refusal
            })
        );
        assert_eq!(calls.delay(&other, "start", now), None);
    }
}
