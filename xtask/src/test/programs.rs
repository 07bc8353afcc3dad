//! Builds test programs, and finds their executables.

use std::{path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};
use xtask::{command, progress::Progress};

use super::{
    artifact::{Artifact, test_programs},
    clippy,
};

/// A program with tests, by the name of its target.
#[derive(Clone, Copy)]
pub enum TestTarget {
    /// The unit tests of a library.
    Library(&'static str),
    /// An integration test of any crate.
    Integration(&'static str),
}

/// The test programs that are built already.
#[derive(Default)]
pub struct TestPrograms {
    built: Vec<Artifact>,
}

/// A test program that is ready to run.
pub struct Runnable {
    /// Its folder and its target, because several crates have a program with the same name.
    pub name: String,
    pub command: Command,
}

impl TestPrograms {
    /// Builds all test programs. Afterwards, no tier has to wait for cargo while clippy runs.
    pub fn build_all(progress: &Progress) -> Result<Self> {
        Self::build("all", &["--tests"], progress)
    }

    /// Returns all test programs. Builds them if necessary.
    pub fn all(&self, progress: &Progress) -> Result<Vec<Runnable>> {
        if self.built.is_empty() {
            return Self::build_all(progress)?.all(progress);
        }
        let in_its_crate = |artifact: &Artifact| {
            let mut command = Command::new(&artifact.executable);
            let folder = artifact.manifest_path.with_file_name("");
            command.current_dir(&folder);
            let folder = folder.file_name().unwrap_or_default().display();
            let name = format!("{folder}/{}", artifact.target.name);
            Runnable { name, command }
        };
        Ok(self.built.iter().map(in_its_crate).collect())
    }

    /// Returns the executable of a test program. Builds it if necessary.
    pub fn executable(&self, target: TestTarget, progress: &Progress) -> Result<PathBuf> {
        let (TestTarget::Library(name) | TestTarget::Integration(name)) = target;
        if let Some(executable) = self.find(name) {
            return Ok(executable);
        }
        let built = match target {
            TestTarget::Library(_) => Self::build(name, &["--lib"], progress)?,
            TestTarget::Integration(_) => Self::build(name, &["--test", name], progress)?,
        };
        built
            .find(name)
            .with_context(|| format!("cargo has not built the tests {name}"))
    }

    fn find(&self, name: &str) -> Option<PathBuf> {
        let found = self
            .built
            .iter()
            .find(|artifact| artifact.target.name == name);
        found.map(|artifact| artifact.executable.clone())
    }

    fn build(title: &str, selection: &[&str], progress: &Progress) -> Result<Self> {
        let stage = progress.stage(format!("cargo test --no-run ({title})"));
        let mut cargo = clippy::build_tests();
        cargo.arg("--message-format=json-render-diagnostics");
        let messages = command::run_for_output(cargo.args(selection), &stage)?;
        let mut built: Vec<_> = test_programs(&messages).collect();
        // Integration tests often wait, which at the end of a run would leave the cores idle.
        built.sort_by_key(|artifact| artifact.target.kind != ["test"]);
        ensure!(!built.is_empty(), "cargo has built no tests");
        stage.done("");
        Ok(Self { built })
    }
}
