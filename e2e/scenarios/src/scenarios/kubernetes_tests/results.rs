//! The results of a run of the conformance tests. They are in a file, so that an interrupted run
//! continues.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Context, Result};

use super::suite::Outcome;

/// All attempts of each test.
pub struct Results {
    file: PathBuf,
    attempts: BTreeMap<String, Vec<Outcome>>,
}

impl Results {
    /// Continues the run in a file, or begins one.
    pub fn open(file: PathBuf) -> Result<Self> {
        let text = if file.exists() {
            fs::read_to_string(&file)?
        } else {
            "{}".to_owned()
        };
        let attempts = serde_json::from_str(&text)
            .with_context(|| format!("{} is damaged", file.display()))?;
        Ok(Self { file, attempts })
    }

    /// Adds attempts, and writes the file.
    pub fn add(&mut self, outcomes: BTreeMap<String, Outcome>) -> Result<()> {
        for (test, outcome) in outcomes {
            self.attempts.entry(test).or_default().push(outcome);
        }
        let part = self.file.with_extension("part");
        fs::write(&part, serde_json::to_vec_pretty(&self.attempts)?)?;
        Ok(fs::rename(part, &self.file)?)
    }

    /// Whether the last attempt of a test has passed.
    pub fn has_passed(&self, test: &str) -> bool {
        self.attempts
            .get(test)
            .is_some_and(|attempts| attempts.last() == Some(&Outcome::Passed))
    }

    /// Renames the file, so that the next run begins without results.
    pub fn complete(self) -> Result<()> {
        Ok(fs::rename(
            &self.file,
            self.file.with_extension("complete.json"),
        )?)
    }

    /// Returns the closing lines: each test that is excluded or has failed at least once, and the
    /// numbers.
    pub fn summary(&self, tests: &[&str], excluded: &BTreeMap<&str, &str>) -> Vec<String> {
        let mut lines: Vec<_> = excluded
            .iter()
            .map(|(test, lack)| format!("excluded  {test}: {lack}"))
            .collect();
        let mut at_once = 0;
        let mut repeated = 0;
        let mut failed = 0;
        let mut not_run = 0;
        for test in tests {
            let attempts = self.attempts.get(*test).map_or(&[][..], Vec::as_slice);
            match attempts {
                [] => not_run += 1,
                [.., Outcome::Failed(message) | Outcome::Skipped(message)] => {
                    failed += 1;
                    lines.push(format!("failed    {test}: {message}"));
                }
                [.., Outcome::Failed(message), Outcome::Passed] => {
                    repeated += 1;
                    lines.push(format!(
                        "repeated  {test}: passed at attempt {}, after {message}",
                        attempts.len()
                    ));
                }
                [.., Outcome::Passed] => at_once += 1,
            }
        }
        lines.push(format!(
            "Of {} conformance tests, {} passed ({repeated} of them only when repeated), {failed} \
             failed, {} excluded, {not_run} not run.",
            tests.len() + excluded.len(),
            at_once + repeated,
            excluded.len(),
        ));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_continues_and_reports_repeats_until_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Results::open(dir.path().join("run.json")).unwrap();
        let failed = || Outcome::Failed("timeout".into());
        for (test, outcome) in [
            ("a", Outcome::Passed),
            ("b", failed()),
            ("c", failed()),
            ("b", Outcome::Passed),
        ] {
            open().add([(test.to_owned(), outcome)].into()).unwrap();
        }
        let tests = ["a", "b", "c", "d"];
        assert_eq!(
            tests.map(|test| open().has_passed(test)),
            [true, true, false, false]
        );
        let expected = [
            "excluded  e: an image",
            "repeated  b: passed at attempt 2, after timeout",
            "failed    c: timeout",
            "Of 5 conformance tests, 2 passed (1 of them only when repeated), 1 failed, 1 \
             excluded, 1 not run.",
        ];
        assert_eq!(
            open().summary(&tests, &[("e", "an image")].into()),
            expected
        );
        open().complete().unwrap();
        assert!(!open().has_passed("a"));
    }
}
