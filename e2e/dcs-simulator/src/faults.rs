//! Faults that the control API injects into calls.

use serde::{Deserialize, Serialize};

use crate::site::tasks::FaultKind;

/// A fault, and the calls that it affects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FaultRule {
    /// Set by the simulator.
    #[serde(default)]
    pub id: u64,
    /// Listener, `vrm` or `host`. Default: both.
    #[serde(default)]
    pub listener: Option<String>,
    /// HTTP method. Default: all.
    #[serde(default)]
    pub method: Option<String>,
    /// Path, in which `*` matches any text, such as `*/action/clone`. Default: all.
    #[serde(default)]
    pub path: Option<String>,
    /// Text that the query or the body of a call to VRM contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contains: Option<String>,
    /// Text that neither contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// Number of matching calls before the first affected one.
    #[serde(default)]
    pub skip: u32,
    /// Number of affected calls. Default: all until the fault is removed.
    #[serde(default)]
    pub times: Option<u32>,
    /// Probability between 0 and 1.
    #[serde(default = "certain")]
    pub probability: f64,
    /// Time in milliseconds after which the fault ends.
    #[serde(default)]
    pub for_ms: Option<u64>,
    /// The fault.
    pub fault: Fault,
    /// End of the fault in milliseconds since the epoch.
    #[serde(skip)]
    until: Option<u64>,
}

fn certain() -> f64 {
    1.0
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fault {
    /// VRM returns an HTTP status and an error code.
    Refuse { status: u16, code: u32 },
    /// A proxy returns an HTTP status and an HTML page.
    Html { status: u16 },
    /// VRM returns 429 with a `Retry-After` in seconds.
    Throttle { after: u64 },
    /// The connection is closed before the call is processed.
    DropBefore,
    /// The connection is closed after the call was processed.
    DropAfter,
    /// The response is delayed.
    Delay { ms: u64 },
    /// All tokens expire before the call.
    ExpireToken,
    /// The response is not valid JSON.
    Garbage,
    /// The host stores only this many bytes of an upload, and reports a success.
    Truncate { bytes: u64 },
    /// The call is not processed, and returns 200 with an empty object.
    Ignore,
    /// Answers with a list without items, as a manager that has lost its database might.
    EmptyList,
    /// VRM ignores the fields of the body that have these JSON pointers.
    IgnoreFields(Vec<String>),
    /// The task that the call starts has a fault.
    Task(FaultKind),
}

/// The parts of a call by which a rule selects it.
pub struct Call<'a> {
    pub listener: &'a str,
    pub method: &'a str,
    pub path: &'a str,
    /// Query and body.
    pub text: &'a str,
}

impl FaultRule {
    fn selects(&self, call: &Call<'_>) -> bool {
        let has_text = |text: &str| call.text.contains(text);
        self.listener
            .as_deref()
            .is_none_or(|name| name == call.listener)
            && self
                .method
                .as_deref()
                .is_none_or(|name| name.eq_ignore_ascii_case(call.method))
            && self
                .path
                .as_deref()
                .is_none_or(|pattern| path_matches(pattern, call.path))
            && self.contains.as_deref().is_none_or(has_text)
            && !self.lacks.as_deref().is_some_and(has_text)
    }
}

#[derive(Default)]
pub struct Faults {
    active: Vec<FaultRule>,
    last_id: u64,
}

impl Faults {
    /// Adds a fault. Returns its ID.
    pub fn add(&mut self, now: u64, mut rule: FaultRule) -> u64 {
        self.last_id += 1;
        rule.id = self.last_id;
        rule.until = rule.for_ms.map(|ms| now + ms);
        self.active.push(rule);
        self.last_id
    }

    /// Removes one fault, or all. Returns their number.
    pub fn remove(&mut self, id: Option<u64>) -> usize {
        let before = self.active.len();
        self.active
            .retain(|rule| id.is_some_and(|id| id != rule.id));
        before - self.active.len()
    }

    pub fn list(&self) -> &[FaultRule] {
        &self.active
    }

    /// Returns the first fault that affects a call.
    pub fn next(
        &mut self,
        now: u64,
        call: &Call<'_>,
        mut random: impl FnMut() -> u64,
    ) -> Option<Fault> {
        self.active
            .retain(|rule| rule.times != Some(0) && rule.until.is_none_or(|until| until > now));
        for rule in &mut self.active {
            if !rule.selects(call) {
                continue;
            }
            if rule.skip > 0 {
                rule.skip -= 1;
                continue;
            }
            #[allow(clippy::cast_precision_loss)]
            let number = (random() >> 11) as f64 / (1_u64 << 53) as f64;
            if number >= rule.probability {
                continue;
            }
            rule.times = rule.times.map(|times| times.saturating_sub(1));
            return Some(rule.fault.clone());
        }
        None
    }
}

/// Whether a path matches a pattern with `*`.
fn path_matches(pattern: &str, path: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| path.strip_prefix(first)) else {
        return false;
    };
    let parts: Vec<&str> = parts.collect();
    let Some((last, middle)) = parts.split_last() else {
        return rest.is_empty();
    };
    for part in middle {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}
