//! The conformance tests of Kubernetes, on real nodes. `docs/kubernetes-tests.md` describes the
//! run.

mod results;
pub mod suite;

use std::{collections::BTreeMap, env, fs, path::PathBuf};

use anyhow::{Context, Result, bail, ensure};
use environment::{Environment, cluster::Shape, steps};
use parking_lot::Mutex;
use regex::Regex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use xtask::{paths, progress::Progress, results::CONFORMANCE_FOCUS};

use self::{
    results::Results,
    suite::{Outcome, Suite},
};
use crate::invariants;

/// How a group of tests runs. Results are saved after each part.
struct Group {
    name: &'static str,
    tests_per_part: usize,
    processes: usize,
}

/// Tests that wait for minutes. They run beside [`PARALLEL`], whose parts would otherwise wait for
/// them.
const WAITING: Group = Group {
    name: "waiting",
    tests_per_part: 100,
    processes: 12,
};
const PARALLEL: Group = Group {
    name: "parallel",
    tests_per_part: 100,
    processes: 10,
};
const SERIAL: Group = Group {
    name: "serial",
    tests_per_part: 10,
    processes: 1,
};
/// Tests that have failed. Ginkgo runs the serial ones alone.
const REPEATED: Group = Group {
    name: "repeated",
    tests_per_part: 10,
    processes: 2,
};

/// The content of `lists.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lists {
    excluded: BTreeMap<String, String>,
    waiting: Vec<String>,
    selection: Vec<String>,
}

impl Lists {
    fn read() -> Result<Self> {
        let file =
            paths::workspace().join("e2e/scenarios/src/scenarios/kubernetes_tests/lists.yaml");
        serde_saphyr::from_str(&fs::read_to_string(&file)?)
            .with_context(|| format!("cannot read {}", file.display()))
    }
}

/// Creates a cluster, and runs the conformance tests that have not passed yet.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let focus = env::var(CONFORMANCE_FOCUS).unwrap_or_default();
    let focus = Regex::new(&focus).context(CONFORMANCE_FOCUS)?;
    let results = Mutex::new(Results::open(results_file(shape)?)?);
    let lists = Lists::read()?;
    let names = suite::names(progress).await?;
    let excluded = lists
        .excluded
        .iter()
        .map(|(text, lack)| Ok((find(&names, text)?, lack.as_str())));
    let excluded: BTreeMap<_, _> = excluded.collect::<Result<_>>()?;
    let tests: Vec<_> = names
        .iter()
        .map(String::as_str)
        .filter(|test| !excluded.contains_key(test))
        .collect();
    let pending = || {
        tests
            .iter()
            .copied()
            .filter(|test| focus.is_match(test) && !results.lock().has_passed(test))
    };

    steps::create(environment, shape, progress).await?;
    let suite = Suite::new(environment, shape, progress).await?;
    let (serial, others): (Vec<_>, Vec<_>) = pending().partition(|test| test.contains("[Serial]"));
    let (waiting, parallel): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|test| lists.waiting.iter().any(|text| test.contains(text)));
    tokio::try_join!(
        WAITING.run(&suite, &waiting, &results, progress),
        PARALLEL.run(&suite, &parallel, &results, progress)
    )?;
    SERIAL.run(&suite, &serial, &results, progress).await?;
    REPEATED
        .run(&suite, &pending().collect::<Vec<_>>(), &results, progress)
        .await?;

    let failed = pending().count();
    let results = results.into_inner();
    println!("{}", results.summary(&tests, &excluded).join("\n"));
    println!(
        "This is a run of the tests of Kubernetes {}, not a certification.",
        shape.version
    );
    ensure!(
        failed == 0,
        "{failed} conformance tests have failed; their logs are in {}",
        environment.dir.display()
    );
    if tests.iter().all(|test| results.has_passed(test)) {
        results.complete()?;
    }
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// Quick tests for which one worker is enough.
pub struct Selection(Vec<String>);

impl Selection {
    /// Finds the tests. A version of Kubernetes can rename them, so a long scenario calls this at
    /// its start.
    pub async fn find(progress: &Progress) -> Result<Self> {
        let names = suite::names(progress).await?;
        let texts = Lists::read()?.selection;
        let tests = texts.iter().map(|text| Ok(find(&names, text)?.to_owned()));
        tests.collect::<Result<_>>().map(Self)
    }

    /// Runs the tests. Each must pass at its first attempt.
    pub async fn check(
        &self,
        environment: &Environment,
        shape: &Shape,
        processes: usize,
        progress: &Progress,
    ) -> Result<()> {
        let stage = progress.stage("selected conformance tests");
        let suite = Suite::new(environment, shape, progress).await?;
        let tests: Vec<_> = self.0.iter().map(String::as_str).collect();
        let failures = failures(&suite.run("selection", &tests, processes).await?);
        ensure!(
            failures.is_empty(),
            "conformance tests have failed:\n{}",
            failures.join("\n")
        );
        stage.done(format!("{} passed", tests.len()));
        Ok(())
    }
}

impl Group {
    async fn run(
        &self,
        suite: &Suite,
        tests: &[&str],
        results: &Mutex<Results>,
        progress: &Progress,
    ) -> Result<()> {
        let parts = tests.len().div_ceil(self.tests_per_part);
        for index in 0..parts {
            // Neighbours in the list load the same component.
            let part: Vec<_> = tests.iter().copied().skip(index).step_by(parts).collect();
            let name = format!("{}-{}-of-{parts}", self.name, index + 1);
            let stage = progress.stage(format!("tests {name}"));
            let outcomes = suite.run(&name, &part, self.processes).await?;
            let failures = failures(&outcomes);
            results.lock().add(outcomes)?;
            stage.done(format!(
                "{} of {} passed",
                part.len() - failures.len(),
                part.len()
            ));
            for failure in failures {
                progress.line(failure);
            }
        }
        Ok(())
    }
}

fn failures(outcomes: &BTreeMap<String, Outcome>) -> Vec<String> {
    let failures = outcomes.iter().filter_map(|(test, outcome)| match outcome {
        Outcome::Passed => None,
        Outcome::Failed(message) | Outcome::Skipped(message) => Some(format!("{test}: {message}")),
    });
    failures.collect()
}

/// Returns the only name that contains a text.
fn find<'a>(names: &'a [String], text: &str) -> Result<&'a str> {
    let found: Vec<_> = names.iter().filter(|name| name.contains(text)).collect();
    let [name] = found[..] else {
        bail!("{text:?} in lists.yaml must match one test, but matches {found:#?}")
    };
    Ok(name)
}

/// Returns the file of the results, which count only for one version of Kubernetes and of the
/// class.
fn results_file(shape: &Shape) -> Result<PathBuf> {
    let dir = paths::run_dir("kubernetes-tests");
    fs::create_dir_all(&dir)?;
    Ok(dir.join(format!(
        "{}-{}.json",
        shape.version,
        hex::encode(&Sha256::digest(xtask::repository::class()?)[..6])
    )))
}
