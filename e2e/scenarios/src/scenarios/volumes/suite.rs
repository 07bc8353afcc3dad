//! Kubernetes' external storage suite, on real nodes.

use std::{collections::BTreeMap, env};

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, steps};
use xtask::{paths, progress::Progress, results::CONFORMANCE_FOCUS};

use super::{finish, switch_on};
use crate::scenarios::kubernetes_tests::suite::{Outcome, Suite};

/// The test of other data sources needs upstream's images of a populator.
const LEFT_OUT: &str = r"\[Disruptive\]|-stress|-performance|any volume data source";
const PROCESSES: usize = 8;

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    switch_on(environment, shape, &[]).await?;
    let driver = paths::workspace().join("e2e/scenarios/src/scenarios/volumes/driver.yaml");
    let focus = env::var(CONFORMANCE_FOCUS).unwrap_or_default();
    let selection = [
        format!("--focus=External.Storage.*({focus})"),
        format!("--skip={LEFT_OUT}"),
        format!("--procs={PROCESSES}"),
    ];
    let flags = [format!("--storage.testdriver={}", driver.display())];
    let stage = progress.stage("storage tests");
    let suite = Suite::new(environment, shape, progress).await?;
    let mut passed = 0;
    let mut skipped = BTreeMap::<_, usize>::new();
    let mut failures = Vec::new();
    for (test, outcome) in suite.run_selected("storage", &selection, &flags).await? {
        match outcome {
            Outcome::Passed => passed += 1,
            Outcome::Skipped(reason) => *skipped.entry(reason).or_default() += 1,
            Outcome::Failed(message) => failures.push(format!("{test}: {message}")),
        }
    }
    for (reason, count) in skipped {
        progress.line(format!("{count:4} skipped: {reason}"));
    }
    ensure!(
        passed > 0 && failures.is_empty(),
        "{passed} have passed, and these failed:\n{}",
        failures.join("\n")
    );
    stage.done(format!("{passed} passed"));
    finish(environment, shape, progress).await
}
