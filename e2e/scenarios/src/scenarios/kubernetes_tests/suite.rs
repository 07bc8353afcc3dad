//! Runs tests of Kubernetes' `e2e.test` by their names.

use std::{collections::BTreeMap, env, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use environment::{
    Environment,
    cluster::Shape,
    process::{self, Process},
    steps,
};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use xtask::{progress::Progress, toolchain};

/// Ginkgo itself stops after an hour, and writes its report.
const TIMEOUT: Duration = Duration::from_secs(3900);

/// The result of one attempt of a test.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Outcome {
    Passed,
    /// With the start of the message.
    Failed(String),
    /// The test has skipped itself for this reason.
    Skipped(String),
}

/// The test program, and the cluster that it tests.
pub struct Suite {
    programs: PathBuf,
    toolchain: PathBuf,
    kubeconfig: PathBuf,
    logs: PathBuf,
}

#[derive(Deserialize)]
struct Listed {
    codename: String,
}

/// Ginkgo's report of one test.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    container_hierarchy_texts: Option<Vec<String>>,
    leaf_node_text: String,
    state: String,
    failure: Option<Failure>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Failure {
    message: String,
}

impl Suite {
    /// Prepares runs with the current credentials of a cluster.
    pub async fn new(
        environment: &Environment,
        shape: &Shape,
        progress: &Progress,
    ) -> Result<Self> {
        let logs = environment
            .dir
            .join(format!("{}-kubernetes-tests", shape.name));
        fs::create_dir_all(&logs)?;
        Ok(Self {
            programs: toolchain::conformance::programs(progress)?,
            toolchain: environment.toolchain.clone(),
            kubeconfig: steps::kubeconfig(environment, shape).await?,
            logs,
        })
    }

    /// Runs tests in this number of processes, and returns the outcome of each. `part` names the
    /// log.
    pub async fn run(
        &self,
        part: &str,
        tests: &[&str],
        processes: usize,
    ) -> Result<BTreeMap<String, Outcome>> {
        let patterns: Vec<_> = tests.iter().map(|name| regex::escape(name)).collect();
        let selection = [
            format!("--procs={}", processes.min(tests.len())),
            format!("--focus=^Kubernetes e2e suite ({})$", patterns.join("|")),
        ];
        let outcomes = self.run_selected(part, &selection, &[]).await?;
        let outcome = |test: &str| {
            outcomes
                .get(test)
                .cloned()
                .unwrap_or(Outcome::Failed("it did not run".to_owned()))
        };
        Ok(tests
            .iter()
            .map(|&test| (test.to_owned(), outcome(test)))
            .collect())
    }

    /// Runs the tests that flags of Ginkgo select. `flags` are those of the test program.
    pub async fn run_selected(
        &self,
        part: &str,
        selection: &[String],
        flags: &[String],
    ) -> Result<BTreeMap<String, Outcome>> {
        let report = self.logs.join(format!("{part}.jsonl"));
        let path = env::join_paths([self.toolchain.clone(), "/usr/bin".into(), "/bin".into()])?;
        let mut ginkgo = Command::new(self.programs.join("ginkgo"));
        // The user's variables could name a proxy, other images or another cluster.
        ginkgo
            .env_clear()
            .env("PATH", path)
            .env("HOME", &self.logs)
            .env("GOGC", "200");
        ginkgo
            .args(["-v", "--no-color", "--silence-skips"])
            .args(selection)
            .arg(self.programs.join("e2e.test"))
            .args(["--", "--provider=skeleton"])
            .args(flags)
            .arg(format!("--kubeconfig={}", self.kubeconfig.display()))
            .arg(format!("--spec-dump={}", report.display()));
        let ended = Process::start(part, &mut ginkgo, &self.logs)?
            .finish(TIMEOUT)
            .await;
        let outcomes = read_report(&fs::read_to_string(&report).unwrap_or_default())?;
        if outcomes
            .values()
            .all(|outcome| !matches!(outcome, Outcome::Failed(_)))
        {
            // The program has failed before or after the tests, if at all.
            ended?;
        }
        Ok(outcomes)
    }
}

/// Returns the names of all conformance tests.
pub async fn names(progress: &Progress) -> Result<Vec<String>> {
    let programs = toolchain::conformance::programs(progress)?;
    let mut list = Command::new(programs.join("e2e.test"));
    let printed = process::output(list.arg("--list-conformance-tests"), None).await?;
    let tests: Vec<Listed> =
        serde_saphyr::from_str(&printed).context("cannot read the list of tests")?;
    Ok(tests.into_iter().map(|test| test.codename).collect())
}

/// Returns the outcomes in a report. The thousands of tests that were not selected have none.
fn read_report(text: &str) -> Result<BTreeMap<String, Outcome>> {
    let mut outcomes = BTreeMap::new();
    for line in text.lines() {
        let report: Report = serde_json::from_str(line).context("cannot read Ginkgo's report")?;
        // The preparation of the suite is no test. Its failure ends the program.
        if report.container_hierarchy_texts.is_none() {
            continue;
        }
        let outcome = match report.failure {
            Some(failure) if report.state == "skipped" => Outcome::Skipped(failure.message),
            Some(failure) => {
                let words: Vec<_> = failure.message.split_whitespace().take(40).collect();
                Outcome::Failed(format!("{}: {}", report.state, words.join(" ")))
            }
            None if report.state == "passed" => Outcome::Passed,
            None => continue,
        };
        let containers = report.container_hierarchy_texts.unwrap_or_default();
        outcomes.insert(
            format!("{} {}", containers.join(" "), report.leaf_node_text),
            outcome,
        );
    }
    Ok(outcomes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_skips_itself_has_not_passed() {
        let report = r#"{"ContainerHierarchyTexts":["DNS"],"LeafNodeText":"a","State":"passed"}
            {"ContainerHierarchyTexts":["DNS"],"LeafNodeText":"b","State":"skipped","Failure":{"Message":"one\n node"}}
            {"ContainerHierarchyTexts":["DNS"],"LeafNodeText":"c","State":"skipped"}"#;
        let expected = [
            ("DNS a".into(), Outcome::Passed),
            ("DNS b".into(), Outcome::Skipped("one\n node".into())),
        ];
        assert_eq!(read_report(report).unwrap(), BTreeMap::from(expected));
    }
}
