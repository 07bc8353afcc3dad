//! `cargo xtask test --all`: runs each test that has no result yet, and prints all results.

use std::{env, fs, process::ExitCode};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use xtask::{
    command::{self, git},
    fleet::name,
    paths,
    progress::Progress,
    results::{CHECK_OF_RIGHTS, CONFORMANCE_FOCUS},
};

use super::{
    journal::{Journal, state_of_code},
    options::{Options, Tier},
    preparation,
    programs::TestPrograms,
    run_tier, simulation,
    tally::Tally,
    tiers::{OTHER_TESTS, Tiers},
    whole_commands,
};
use crate::{Guests, environment::Prepared};

/// Runs the tiers one after another, so that no scenario fails because another tier takes the CPU.
pub fn run(options: &Options, progress: &Progress) -> Result<ExitCode> {
    ensure!(
        env::var_os(CONFORMANCE_FOCUS).is_none(),
        "unset {CONFORMANCE_FOCUS}, or use --soak: --all records only whole scenarios"
    );
    let state = state_of_code()?;
    let directory = paths::target().join("test-results");
    let open = || Journal::open(&directory, &state, options.keep_older);
    let journal = open()?;
    progress.line(format!("The results go to {}.", journal.file.display()));
    let results = journal.file.clone();
    let tiers = Tiers {
        options,
        prepared: preparation::prepare(options, progress)?,
        programs: TestPrograms::default(),
        journal: Some(journal),
        progress,
    };
    let mut total = Tally::default();
    for &tier in Tier::value_variants()
        .iter()
        .filter(|tier| options.wants(**tier))
    {
        tiers.provide_needs(tier)?;
        total += run_tier(&tiers, tier).tally;
        let now = state_of_code()?;
        if now != state {
            if results.exists() {
                fs::rename(&results, directory.join(format!("{state}-{now}.jsonl")))?;
            }
            bail!("files have changed during the run, so its results count only with --keep-older");
        }
    }
    for line in total.skips.iter().chain(&total.failures) {
        progress.notice(line.lines().next().unwrap_or_default());
    }
    let have_passed = print_table(&open()?, tiers.prepared()?, progress)?;
    Ok(if have_passed && total.failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Prints a row for each test, whatever the options select. Returns whether all have passed.
fn print_table(journal: &Journal, prepared: &Prepared, progress: &Progress) -> Result<bool> {
    let commits = git(&paths::workspace(), &["log", "--format=%T %h"])?;
    let print = |[tier, result, time, code, test]: [&str; 5]| {
        progress.notice(format!("{tier:<12}{result:<8}{time:>7}  {code:<13}{test}"));
    };
    print(["TIER", "RESULT", "TIME", "CODE", "TEST"]);
    let mut tally = Tally::default();
    let mut older = 0;
    for &tier in Tier::value_variants() {
        let mut tests = tests_of(tier, prepared)?;
        // Only some runs can check the rights, and CI always does.
        if journal.get(&name(tier), CHECK_OF_RIGHTS).is_some() {
            tests.push(CHECK_OF_RIGHTS.to_owned());
        }
        for test in tests {
            let tier = name(tier);
            let Some(entry) = journal.get(&tier, &test) else {
                print([&tier, "not run", "", "", &test]);
                tally.skipped += 1;
                continue;
            };
            let mut code = "current";
            if entry.state != journal.state {
                let commit = commits
                    .lines()
                    .find_map(|line| line.strip_prefix(&entry.state));
                code = commit.unwrap_or("uncommitted").trim();
                older += 1;
            }
            let result = if entry.outcome.passed {
                tally.passed += 1;
                "passed"
            } else {
                tally.failed += 1;
                "FAILED"
            };
            print([
                &tier,
                result,
                &format!("{} s", entry.outcome.seconds),
                code,
                &test,
            ]);
        }
    }
    if older > 0 {
        progress.notice(format!("{older} results are from older code"));
    }
    let Tally {
        passed,
        failed,
        skipped,
        ..
    } = tally;
    progress.notice(format!(
        "{passed} passed, {failed} failed, {skipped} skipped"
    ));
    Ok(failed + skipped == 0)
}

fn tests_of(tier: Tier, prepared: &Prepared) -> Result<Vec<String>> {
    let scenarios = |guests: Guests| -> Result<Vec<String>> {
        let listed = command::output(prepared.e2e().args(["names", &name(guests)]))?;
        serde_json::from_str(&listed).context("cannot list the scenarios")
    };
    Ok(match tier {
        Tier::Lint | Tier::Unit | Tier::Api => vec![OTHER_TESTS.to_owned()],
        Tier::Simulation => simulation::parts().map(|(_, test)| test).collect(),
        Tier::E2e => scenarios(Guests::Memory)?,
        Tier::Node => {
            let mut tests = scenarios(Guests::Sandbox)?;
            tests.extend(whole_commands::SCENARIOS.map(|scenario| scenario.name.to_owned()));
            tests.push(OTHER_TESTS.to_owned());
            tests
        }
    })
}
