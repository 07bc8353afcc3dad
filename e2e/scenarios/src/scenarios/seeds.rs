//! The environment variables of scenarios that draw their events, or have several cases.

use std::{env, fmt::Debug, time::Duration};

use anyhow::{Context, Result, ensure};
use xtask::results::{CASES, DEFAULT_MINUTES, MINUTES};

/// Returns the seed of the first round: `BASALT_SEED`, or else the time.
pub fn first() -> Result<u64> {
    number(
        "BASALT_SEED",
        jiff::Timestamp::now().as_second().unsigned_abs(),
    )
}

/// Returns for how long new rounds begin: `BASALT_MINUTES`, or else an hour.
pub fn duration() -> Result<Duration> {
    Ok(Duration::from_secs(60 * number(MINUTES, DEFAULT_MINUTES)?))
}

/// Returns the cases whose names are in `BASALT_CASE`, or else all.
pub fn cases<T: Debug>(all: &[T]) -> Result<Vec<&T>> {
    let only = env::var(CASES).ok();
    let is_selected = |case: &&T| {
        only.as_ref()
            .is_none_or(|only| only.contains(&format!("{case:?}")))
    };
    let selected: Vec<_> = all.iter().filter(is_selected).collect();
    ensure!(!selected.is_empty(), "{CASES} names none of {all:?}");
    Ok(selected)
}

fn number(name: &str, default: u64) -> Result<u64> {
    env::var(name)
        .map_or(Ok(default), |text| text.parse())
        .with_context(|| format!("{name} must be a number"))
}
