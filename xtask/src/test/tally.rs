//! Runs test programs, and counts the results in their output.

use std::{
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context, Result};
use xtask::{command, packages, progress::Progress, proxy};

/// Maximum number of lines with details of failures that a test program shows in spite of a log.
const DETAILS: usize = 200;

/// Number of passed, failed and skipped tests, and the messages of failed ones.
#[derive(Clone, Default)]
pub struct Tally {
    pub passed: usize,
    pub failed: usize,
    pub skipped: usize,
    /// Simulated worlds. They are not tests: their scenario counts once.
    pub worlds: usize,
    /// The skipped tests that only `--soak` runs.
    pub left_to_soak: usize,
    /// The other skipped tests, with their reasons.
    pub skips: Vec<String>,
    pub failures: Vec<String>,
}

impl Tally {
    /// Returns the tally of one check, and prints its failure.
    pub fn of(name: &str, result: Result<()>, progress: &Progress) -> Self {
        let Err(error) = result else {
            return Self {
                passed: 1,
                ..Self::default()
            };
        };
        let failure = format!("FAILED {name}: {error:#}");
        progress.notice(&failure);
        Self {
            failed: 1,
            failures: vec![failure],
            ..Self::default()
        }
    }

    /// Returns the tally of a test that cannot run.
    pub fn skipped(name: &str, reason: &str) -> Self {
        Self {
            skipped: 1,
            skips: vec![format!("skipped {name}: {reason}")],
            ..Self::default()
        }
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.worlds += other.worlds;
        self.left_to_soak += other.left_to_soak;
        self.skips.extend(other.skips);
        self.failures.extend(other.failures);
    }
}

/// Runs a test program, prints its output with a prefix, and adds up the results that `read` finds
/// in it. If the program fails without a failed test, for example because it does not compile, that
/// counts as one failure.
pub fn watch(
    command: &mut Command,
    prefix: &str,
    read: fn(&str) -> Option<Tally>,
    progress: &Progress,
) -> Result<Tally> {
    watch_except(command, prefix, read, |_| false, progress)
}

/// Like [`watch`], but leaves out each line of the standard output that `takes` has handled.
pub fn watch_except(
    command: &mut Command,
    prefix: &str,
    read: fn(&str) -> Option<Tally>,
    mut takes: impl FnMut(&str) -> bool,
    progress: &Progress,
) -> Result<Tally> {
    let shown = command::display(command);
    let mut child = proxy::hide(command)
        .env("PATH", packages::search_path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start `{shown}`"))?;
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let mut tally = Tally::default();
    let mut errors = Vec::new();
    let mut is_in_details = false;
    let mut shown_details = 0;
    thread::scope(|scope| {
        scope.spawn(|| {
            command::for_each_line(stderr, |line| {
                progress.line(format!("{prefix}{line}"));
                errors.extend(failure(line));
            });
        });
        command::for_each_line(stdout, |line| {
            if takes(line) {
                return;
            }
            // Rust's test harness prints the output of failed tests before its closing line.
            is_in_details = line == "failures:" || is_in_details && read(line).is_none();
            shown_details += usize::from(is_in_details);
            if failure(line).is_some() || is_in_details && shown_details <= DETAILS {
                progress.notice(format!("{prefix}{line}"));
            } else {
                progress.output(format!("{prefix}{line}"));
            }
            tally.failures.extend(failure(line));
            if let Some(found) = read(line) {
                tally += found;
            }
        });
    });
    let status = child
        .wait()
        .with_context(|| format!("cannot wait for `{shown}`"))?;
    if status.success() {
        return Ok(Tally {
            failures: Vec::new(),
            ..tally
        });
    }
    if tally.failed == 0 {
        tally.failed = 1;
        errors.push(format!("`{shown}` ended with {status}"));
        // Beside a failed test, these lines would mislead: tests of commands print errors too.
        tally.failures.extend(errors);
    }
    tally
        .failures
        .iter_mut()
        .for_each(|line| line.insert_str(0, prefix));
    Ok(tally)
}

/// Returns a line that reports a failure, truncated to a maximum length.
fn failure(line: &str) -> Option<String> {
    const LONGEST: usize = 1000;
    let is_failure =
        line.starts_with("FAILED") || line.starts_with("error") || line.ends_with(" ... FAILED");
    is_failure.then(|| line.chars().take(LONGEST).collect())
}

/// Parses a line such as `test result: ok. 3 passed; 0 failed; 1 ignored; …`. Ignored tests are
/// counted by the tier that runs them.
pub fn cargo_tally(line: &str) -> Option<Tally> {
    let counts = line.strip_prefix("test result: ")?.split_once(". ")?.1;
    tally(counts, "; ", ["passed", "failed", "ignored"]).map(|tally| Tally {
        skipped: 0,
        ..tally
    })
}

/// Parses a line such as `node: 3 passed, 0 failed, 1 skipped`, from any tier of the `e2e` binary
/// or the simulation.
pub fn e2e_tally(line: &str) -> Option<Tally> {
    if line.starts_with("skipped ") {
        // The closing line counts it as skipped.
        let mut tally = Tally::default();
        if line.ends_with("(--soak)") {
            tally.left_to_soak = 1;
        } else {
            tally.skips.push(line.to_owned());
        }
        return Some(tally);
    }
    if let Some(worlds) = line.strip_prefix("worlds: ") {
        return Some(Tally {
            worlds: worlds.parse().ok()?,
            ..Tally::default()
        });
    }
    let counts = ["simulation: ", "api: ", "e2e: ", "node: "]
        .iter()
        .find_map(|tier| line.strip_prefix(tier))?;
    tally(counts, ", ", ["passed", "failed", "skipped"])
}

fn tally(counts: &str, separator: &str, names: [&str; 3]) -> Option<Tally> {
    let count = |name: &str| {
        let mut parts = counts.split(separator);
        parts.find_map(|part| part.trim().strip_suffix(name)?.trim().parse().ok())
    };
    Some(Tally {
        passed: count(names[0])?,
        failed: count(names[1])?,
        skipped: count(names[2])?,
        ..Tally::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_closing_lines() {
        let line = "test result: FAILED. 12 passed; 3 failed; 1 ignored; 0 measured; 0 filtered \
                    out; finished in 0.02s";
        let found = cargo_tally(line).unwrap();
        assert_eq!((found.passed, found.failed, found.skipped), (12, 3, 0));
        for tier in ["node", "e2e", "api"] {
            let found = e2e_tally(&format!("{tier}: 5 passed, 0 failed, 2 skipped")).unwrap();
            assert_eq!((found.passed, found.failed, found.skipped), (5, 0, 2));
        }
        assert_eq!(
            e2e_tally("worlds: 160").map(|found| (found.worlds, found.passed)),
            Some((160, 0))
        );
        assert_eq!(
            e2e_tally("skipped a year (--soak)").unwrap().left_to_soak,
            1
        );
        assert_eq!(
            e2e_tally("skipped Flux (lua5.1 is not installed)")
                .unwrap()
                .left_to_soak,
            0
        );
        assert!(cargo_tally("test foo ... ok").is_none());
    }

    #[test]
    fn repeats_failures_and_early_ends() {
        let run = |script: &str| {
            watch(
                Command::new("sh").args(["-c", script]),
                "test-1  ",
                e2e_tally,
                &Progress::default(),
            )
            .unwrap()
        };
        let found = run(
            "echo 'ok      one (3 s)'; echo 'FAILED  two (4 s): no node'; echo 'e2e: 1 passed, 1 \
             failed, 0 skipped'; exit 1",
        );
        assert_eq!((found.passed, found.failed), (1, 1));
        assert_eq!(found.failures, ["test-1  FAILED  two (4 s): no node"]);

        let found = run("echo 'error: the port is taken' >&2; exit 1");
        assert_eq!((found.passed, found.failed), (0, 1));
        assert_eq!(found.failures[0], "test-1  error: the port is taken");
        assert!(
            found.failures[1].ends_with("ended with exit status: 1"),
            "{:?}",
            found.failures
        );

        assert!(
            run("echo 'error: none that counts' >&2")
                .failures
                .is_empty()
        );
    }
}
