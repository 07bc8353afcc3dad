//! The last result of each row of `--all`, in a file of the repository.

use std::{
    env,
    fs::{self, File},
    path::PathBuf,
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use xtask::{
    command::{self, git},
    paths,
    results::Outcome,
    tier::Tier,
};

use super::{
    rows::{self, Row},
    sources::{RESULTS, Sources},
};
use crate::version::DIRTY;

/// Variable that names the file, for a run in a copy of the checkout.
const FILE_VARIABLE: &str = "BASALT_TEST_RESULTS";

/// Stands for the digest of sources that have changed during a run. No sources have it.
const MIXED: &str = "changed meanwhile";

/// A line of the file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Line {
    pub tier: Tier,
    pub name: String,
    pub passed: bool,
    pub commit: String,
    /// When the row has ended, in UTC. These texts sort as their times do.
    pub date: String,
    pub seconds: u64,
    /// The digest of the files that the row has used.
    pub sources: String,
}

/// The file, and the sources with which a run has begun.
pub struct Journal {
    pub file: PathBuf,
    pub rows: Vec<Row>,
    sources: Sources,
    commit: String,
}

impl Journal {
    /// Opens the journal of the workspace.
    pub fn open() -> Result<Self> {
        let checkout = paths::workspace();
        let sources = Sources::now()?;
        let mut commit = git(&checkout, &["rev-parse", "--short=8", "HEAD"])?;
        if sources.differ_from(&Sources::of("HEAD")?) {
            commit.push_str(DIRTY);
        }
        Ok(Self {
            file: env::var_os(FILE_VARIABLE).map_or(checkout.join(RESULTS), PathBuf::from),
            rows: rows::list()?,
            sources,
            commit,
        })
    }

    /// Returns the lines of the file.
    pub fn read(&self) -> Result<Vec<Line>> {
        let file = self.file.display();
        let text = fs::read_to_string(&self.file).with_context(|| format!("cannot read {file}"))?;
        let lines = text.lines().zip(1..);
        lines
            .filter(|(line, _)| !line.trim().is_empty())
            .map(|(line, number)| {
                serde_json::from_str(line).with_context(|| {
                    format!("line {number} of {file} is damaged; take the file from a commit")
                })
            })
            .collect()
    }

    /// Returns whether the sources of a result are unchanged. The line does not say whether its
    /// scenario has read the manual, but only the right answer gives its digest.
    pub fn is_current(&self, row: &Row, line: &Line) -> bool {
        [false, true]
            .into_iter()
            .any(|has_read_manual| self.sources.digest(row, has_read_manual) == line.sources)
    }

    /// Writes a result at once, so that an interrupted run loses only the rows in progress.
    pub fn record(&self, outcome: &Outcome) -> Result<()> {
        let write = || {
            // Scenarios end at the same time, and the file itself is replaced.
            let directory = File::open(self.file.with_file_name("."))?;
            directory.lock()?;
            let date = command::utc_time("%FT%RZ")?;
            let lines = self.with(self.read()?, outcome, &Sources::now()?, date)?;
            let mut text = String::new();
            for line in lines {
                text.extend([serde_json::to_string(&line)?, "\n".to_owned()]);
            }
            let unfinished = self.file.with_extension("jsonl.new");
            fs::write(&unfinished, text)?;
            File::open(&unfinished)?.sync_all()?;
            anyhow::Ok(fs::rename(unfinished, &self.file)?)
        };
        write().with_context(|| format!("cannot write {}", self.file.display()))
    }

    /// Returns the lines after a row has ended, in the order of the rows that still exist.
    fn with(
        &self,
        mut lines: Vec<Line>,
        outcome: &Outcome,
        now: &Sources,
        date: String,
    ) -> Result<Vec<Line>> {
        let mut rows = self.rows.iter();
        let row = rows
            .find(|row| row.is(outcome.tier, &outcome.name))
            .with_context(|| format!("{:?} is not listed; run `cargo xtask gen`", outcome.name))?;
        let mut sources = self.sources.digest(row, outcome.has_read_manual);
        if sources != now.digest(row, outcome.has_read_manual) {
            MIXED.clone_into(&mut sources);
        }
        // A test that fails only sometimes has found a fault.
        let keeps_failure = line_of(&lines, row)
            .is_some_and(|line| outcome.passed && !line.passed && self.is_current(row, line));
        if !keeps_failure {
            lines.retain(|line| !row.is(line.tier, &line.name));
            lines.push(Line {
                tier: outcome.tier,
                name: outcome.name.clone(),
                passed: outcome.passed,
                commit: self.commit.clone(),
                date,
                seconds: outcome.seconds,
                sources,
            });
        }
        let ordered = self.rows.iter().filter_map(|row| line_of(&lines, row));
        Ok(ordered.cloned().collect())
    }
}

/// Returns the result of a row. After a merge, the file can have two, of which the later counts.
pub fn line_of<'a>(lines: &'a [Line], row: &Row) -> Option<&'a Line> {
    let own = lines.iter().filter(|line| row.is(line.tier, &line.name));
    own.max_by_key(|line| &line.date)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::sources::tests::edited;

    const CODE: &str = "common/manager/src/lib.rs";

    fn journal_after_edit(path: &str) -> Journal {
        Journal {
            file: PathBuf::new(),
            rows: rows::list().unwrap(),
            sources: edited(path),
            commit: "a".to_owned(),
        }
    }

    fn outcome(row: &Row, passed: bool) -> Outcome {
        Outcome {
            tier: row.tier,
            name: row.name.clone(),
            passed,
            seconds: 1,
            has_read_manual: false,
        }
    }

    fn add(journal: &Journal, lines: Vec<Line>, passed: bool) -> Vec<Line> {
        let outcome = outcome(&journal.rows[0], passed);
        let added = journal.with(lines, &outcome, &journal.sources, String::new());
        added.unwrap()
    }

    #[test]
    fn a_failure_lasts_until_the_sources_change() {
        let first = journal_after_edit("backup/CHANGELOG.md");
        let failed = add(&first, add(&first, Vec::new(), true), false);
        assert_eq!(failed.len(), 1);
        assert!(!failed[0].passed);

        let described = journal_after_edit("installer/CHANGELOG.md");
        assert!(described.is_current(&first.rows[0], &failed[0]));
        assert_eq!(add(&described, failed.clone(), true), failed);

        let corrected = journal_after_edit(CODE);
        assert!(!corrected.is_current(&first.rows[0], &failed[0]));
        assert!(add(&corrected, failed, true)[0].passed);
    }

    #[test]
    fn an_edit_during_the_run_leaves_no_current_result() {
        let journal = journal_after_edit("backup/CHANGELOG.md");
        let row = &journal.rows[0];
        let lines = journal.with(
            Vec::new(),
            &outcome(row, true),
            &edited(CODE),
            String::new(),
        );
        let line = &lines.unwrap()[0];
        assert!(!journal.is_current(row, line));
        assert!(!journal_after_edit(CODE).is_current(row, line));
    }

    #[test]
    fn the_file_keeps_one_line_for_each_row_that_exists() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = journal_after_edit(CODE);
        journal.file = directory.path().join(RESULTS);
        fs::write(&journal.file, "").unwrap();
        let record = |journal: &Journal, index: usize| {
            journal
                .record(&outcome(&journal.rows[index], true))
                .unwrap();
        };
        std::thread::scope(|scope| {
            for index in [2, 1, 0, 2] {
                let journal = &journal;
                scope.spawn(move || record(journal, index));
            }
        });
        journal.rows.remove(1);
        record(&journal, 0);
        let lines = journal.read().unwrap();
        let tiers: Vec<_> = lines.iter().map(|line| line.tier).collect();
        assert_eq!(tiers, [Tier::Lint, Tier::Simulation]);

        fs::write(&journal.file, "\n<<<<<<< HEAD\n").unwrap();
        assert!(journal.read().unwrap_err().to_string().contains("line 2"));
    }
}
