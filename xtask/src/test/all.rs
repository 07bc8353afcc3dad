//! `cargo xtask test --all`: runs the rows that have no current result, and prints all results.

use std::{env, process::ExitCode, time::Duration};

use anyhow::{Result, bail};
use xtask::{
    fleet::name,
    progress::Progress,
    results::{CASES, CONFORMANCE_FOCUS, DEFAULT_MINUTES, MINUTES},
};

use super::{
    host_programs,
    journal::{Journal, Line, line_of},
    options::Options,
    preparation,
    programs::TestPrograms,
    rows::{Kind, Row},
    run_tier,
    scope::Scope,
    tally::Tally,
    tiers::Tiers,
};

/// A row with its last result.
struct Standing<'a> {
    row: &'a Row,
    last: Option<Line>,
    is_current: bool,
}

impl Standing<'_> {
    /// Returns the result that counts. Without one, the row has to run.
    fn result(&self, keeps_older: bool) -> Option<&Line> {
        let last = self.last.as_ref();
        last.filter(|line| self.is_current || keeps_older && line.passed)
    }

    /// Returns whether the row would end within a time, if it took as long as before.
    fn fits(&self, remaining: Duration) -> bool {
        let seconds = self.last.as_ref().map_or(0, |line| line.seconds);
        Duration::from_secs(seconds) < remaining
    }
}

/// Runs one tier at a time, so that no scenario fails because another tier takes the CPU.
pub fn run(options: &Options, progress: &Progress) -> Result<ExitCode> {
    if let Some(variable) = shortening_variable(|variable| env::var(variable).ok()) {
        bail!("unset {variable}, or use --soak: --all records only whole scenarios");
    }
    let journal = Journal::open()?;
    progress.line(format!("The results go to {}.", journal.file.display()));
    let due = due(standings(&journal)?, options);
    let scope_of = |due: &[Standing<'_>]| {
        let rows = due.iter().map(|standing| standing.row.clone());
        Scope::of_rows(options, rows.collect())
    };
    let whole = scope_of(&due)?;
    host_programs::provide(&whole, progress)?;
    let mut tiers = Tiers {
        options,
        prepared: preparation::prepare(&whole, progress)?,
        scope: whole,
        programs: TestPrograms::default(),
        journal: Some(&journal),
        progress,
    };
    let mut total = Tally::default();
    if let Some(minutes) = options.minutes {
        let limit = Duration::from_secs(u64::from(minutes) * 60);
        for standing in due.chunks(1) {
            if standing[0].fits(limit.saturating_sub(progress.elapsed())) {
                tiers.scope = scope_of(standing)?;
                total += run_scope(&tiers)?;
            }
        }
    } else {
        total = run_scope(&tiers)?;
    }
    for line in total.skips.iter().chain(&total.failures) {
        progress.notice(line.lines().next().unwrap_or_default());
    }
    // Files can have changed meanwhile.
    let table = print_table(&standings(&Journal::open()?)?, options, progress);
    let is_incomplete = table.skipped > 0 && options.minutes.is_none();
    Ok(if table.failed + total.failed > 0 || is_incomplete {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Returns an environment variable whose value makes scenarios leave out a part.
fn shortening_variable(value_of: impl Fn(&str) -> Option<String>) -> Option<&'static str> {
    let minutes = value_of(MINUTES).and_then(|text| text.parse::<u64>().ok());
    if minutes.is_some_and(|minutes| minutes < DEFAULT_MINUTES) {
        return Some(MINUTES);
    }
    [CASES, CONFORMANCE_FOCUS]
        .into_iter()
        .find(|variable| value_of(variable).is_some())
}

fn run_scope(tiers: &Tiers<'_>) -> Result<Tally> {
    let mut total = Tally::default();
    for &tier in &tiers.scope.tiers {
        tiers.provide_needs(tier)?;
        total += run_tier(tiers, tier).tally;
    }
    Ok(total)
}

fn standings(journal: &Journal) -> Result<Vec<Standing<'_>>> {
    let lines = journal.read()?;
    let standings = journal.rows.iter().map(|row| {
        let last = line_of(&lines, row);
        Standing {
            row,
            is_current: last.is_some_and(|line| journal.is_current(row, line)),
            last: last.cloned(),
        }
    });
    Ok(standings.collect())
}

/// Returns the rows to run: first those that have never run, and then by the age of their result.
fn due<'a>(mut standings: Vec<Standing<'a>>, options: &Options) -> Vec<Standing<'a>> {
    let repeats = options.filter.is_some() && options.minutes.is_none();
    standings.retain(|standing| {
        let Row { tier, name, kind } = standing.row;
        let is_selected = options.wants(*tier) && options.matches(name) && *kind != Kind::Rights;
        is_selected && (repeats || standing.result(options.keep_older).is_none())
    });
    standings.sort_by_key(|standing| standing.last.as_ref().map(|line| line.date.clone()));
    standings
}

/// Prints each row, whatever the options select. Rows without a result count as skipped.
fn print_table(standings: &[Standing<'_>], options: &Options, progress: &Progress) -> Tally {
    let print = |[tier, result, time, code, test]: [&str; 5]| {
        progress.notice(format!("{tier:<12}{result:<8}{time:>7}  {code:<16}{test}"));
    };
    print(["TIER", "RESULT", "TIME", "CODE", "TEST"]);
    let mut tally = Tally::default();
    let mut older = 0;
    for standing in standings {
        let tier = name(standing.row.tier);
        let test = &standing.row.name;
        let Some(line) = standing.result(options.keep_older) else {
            // Only some runs can check the rights, and CI always does.
            if standing.row.kind != Kind::Rights {
                print([&tier, "not run", "", "", test]);
                tally.skipped += 1;
            }
            continue;
        };
        let code = if standing.is_current {
            "current"
        } else {
            older += 1;
            &line.commit
        };
        let result = if line.passed {
            tally.passed += 1;
            "passed"
        } else {
            tally.failed += 1;
            "FAILED"
        };
        print([&tier, result, &format!("{} s", line.seconds), code, test]);
    }
    if older > 0 {
        progress.notice(format!("{older} results are from older code"));
    }
    progress.notice(format!(
        "{} passed, {} failed, {} skipped",
        tally.passed, tally.failed, tally.skipped
    ));
    tally
}

#[cfg(test)]
mod tests {
    use xtask::{command::parse_options, tier::Tier};

    use super::*;

    fn rows() -> [Row; 5] {
        ["current", "recent", "failed", "old", "new"].map(|name| Row {
            tier: Tier::E2e,
            name: name.to_owned(),
            kind: Kind::Scenario(Vec::new()),
        })
    }

    fn standings(rows: &[Row]) -> Vec<Standing<'_>> {
        let dates = [Some("01"), Some("04"), Some("03"), Some("02"), None];
        let standings = rows.iter().zip(dates).map(|(row, date)| Standing {
            row,
            is_current: row.name == "current",
            last: date.map(|day| Line {
                tier: row.tier,
                name: row.name.clone(),
                passed: row.name != "failed",
                commit: String::new(),
                date: format!("2030-01-{day}T00:00Z"),
                seconds: 600,
                sources: String::new(),
            }),
        });
        standings.collect()
    }

    #[test]
    fn begins_with_what_has_gone_longest_without_a_current_result() {
        let rows = rows();
        let due = |arguments: &[&str]| {
            let options = parse_options(&[&["--all"], arguments].concat()).unwrap();
            let due = due(standings(&rows), &options).into_iter();
            let names: Vec<_> = due.map(|standing| standing.row.name.as_str()).collect();
            names.join(" ")
        };
        assert_eq!(due(&["--minutes=5"]), "new old failed recent");
        assert_eq!(due(&["--keep-older"]), "new failed");
        assert_eq!(due(&["--filter=ent"]), "current recent");
        assert_eq!(due(&["--filter=ent", "--minutes=5"]), "recent");
        assert_eq!(due(&["--tier=node"]), "");
    }

    #[test]
    fn records_no_shortened_scenario() {
        let refused = |name: &str, value: &str| {
            shortening_variable(|variable| (variable == name).then(|| value.to_owned()))
        };
        assert_eq!(refused(CASES, "Rollback"), Some(CASES));
        assert_eq!(refused(CONFORMANCE_FOCUS, "DNS"), Some(CONFORMANCE_FOCUS));
        assert_eq!(refused(MINUTES, "59"), Some(MINUTES));
        assert_eq!(refused(MINUTES, "60"), None);
        assert_eq!(refused("BASALT_SEED", "7"), None);
    }

    #[test]
    fn starts_no_row_that_would_end_too_late() {
        let rows = rows();
        let standings = standings(&rows);
        let fitting = |seconds| {
            let remaining = Duration::from_secs(seconds);
            standings.iter().filter(|row| row.fits(remaining)).count()
        };
        assert_eq!([0, 599, 601].map(fitting), [0, 1, 5]);
    }
}
