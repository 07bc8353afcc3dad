//! The summary at the end of a run, which has at most 60 lines.

use std::{process::ExitCode, time::Duration};

use xtask::{fleet::name, progress::Progress, tier::Tier};

use super::tally::Tally;

/// Maximum number of failures, and of skipped tests, that the summary names.
const LISTED: usize = 15;

const LEFT_OUT: &str = "\
Left out by --quick:                              Run with cargo xtask test ...
  the other scenarios with memory guests          --tier e2e
  scenarios and boot scripts on real nodes        --tier node
  controllers in simulated worlds                 --tier simulation
  tests with a real API server, etcd or browser   --tier api
  the minimum Rust version, examples in comments  --tier lint
  clippy of code that no test program contains    --tier lint
  all of the above, as in CI                      --except-quick
  scenarios that take hours                       --soak";

/// How a tier has ended.
pub struct TierResult {
    pub tier: Tier,
    pub tally: Tally,
    pub time: Duration,
}

/// How a run has ended.
pub struct Summary {
    pub results: Vec<TierResult>,
    pub build_time: Duration,
    pub total_time: Duration,
    pub is_quick: bool,
    pub denies_skips: bool,
}

impl Summary {
    /// Prints the summary, and returns the exit code of the run.
    pub fn print(&self, progress: &Progress) -> ExitCode {
        progress.notice(self.text());
        let total = self.total();
        if total.failed == 0 && total.passed > 0 {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }

    fn total(&self) -> Tally {
        let mut total = Tally::default();
        for result in &self.results {
            total += result.tally.clone();
        }
        let unexpected = total.skipped.saturating_sub(total.left_to_soak);
        if self.denies_skips && unexpected > 0 {
            total.failed += 1;
            total.failures.insert(
                0,
                format!("FAILED --deny-skips: this host could not run {unexpected} of the tests"),
            );
        }
        total
    }

    fn text(&self) -> String {
        let row = |name: &str, time: Duration| format!("{name:<12}{:>5} s", time.as_secs());
        let mut lines = vec![String::new(), row("build", self.build_time)];
        for TierResult { tier, tally, time } in &self.results {
            lines.push(format!(
                "{} {:>6} of {} passed",
                row(&name(*tier), *time),
                tally.passed,
                tally.passed + tally.failed
            ));
        }
        lines.extend([row("in all", self.total_time), String::new()]);
        if self.is_quick {
            lines.extend([LEFT_OUT.to_owned(), String::new()]);
        }
        let total = self.total();
        lines.extend(first_lines(&total.skips));
        lines.extend(first_lines(&total.failures));
        if total.worlds > 0 {
            lines.push(format!("{} simulated worlds passed", total.worlds));
        }
        lines.push(format!(
            "{} passed, {} failed, {} skipped",
            total.passed, total.failed, total.skipped
        ));
        lines.join("\n")
    }
}

/// Returns the first line of each of the first messages, and the number of the others.
fn first_lines(messages: &[String]) -> Vec<String> {
    let listed = messages
        .iter()
        .take(LISTED)
        .filter_map(|message| message.lines().next());
    let mut lines: Vec<_> = listed.map(str::to_owned).collect();
    if messages.len() > LISTED {
        lines.push(format!("and {} more", messages.len() - LISTED));
    }
    lines
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    fn summary(tally: &Tally, denies_skips: bool) -> Summary {
        let result = |&tier| TierResult {
            tier,
            tally: tally.clone(),
            time: Duration::ZERO,
        };
        Summary {
            results: Tier::value_variants().iter().map(result).collect(),
            build_time: Duration::ZERO,
            total_time: Duration::ZERO,
            is_quick: true,
            denies_skips,
        }
    }

    #[test]
    fn stays_short_if_everything_fails() {
        let messages = vec!["one\ntwo".to_owned(); 100];
        let tally = Tally {
            failed: 100,
            worlds: 1,
            failures: messages.clone(),
            skips: messages,
            ..Tally::default()
        };
        let text = summary(&tally, false).text();
        assert!(text.lines().count() <= 60, "{text}");
        assert!(
            text.ends_with("\n0 passed, 600 failed, 0 skipped"),
            "{text}"
        );
    }

    #[test]
    fn denies_skips_except_those_of_long_scenarios() {
        let mut tally = Tally {
            skipped: 2,
            left_to_soak: 2,
            ..Tally::default()
        };
        assert_eq!(summary(&tally, true).total().failed, 0);
        tally.skipped += 1;
        assert_eq!(summary(&tally, true).total().failed, 1);
        assert_eq!(summary(&tally, false).total().failed, 0);
    }
}
