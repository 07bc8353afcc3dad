//! Clippy, as a part of the build of the test programs or by itself.
//!
//! `cargo clippy` analyzes each crate twice and each dependency once, although the build of the
//! tests has just done most of that. So Clippy compiles the test programs, which contain nearly all
//! code, and `--quick` only reads its warnings. The other runs also check the rest.

use std::{collections::BTreeSet, fs, process::Command, sync::LazyLock};

use anyhow::{Result, ensure};
use serde_json::Value;
use xtask::{command, paths, progress::Progress};

use super::artifact::{Artifact, test_programs};

/// The version of Rust whose rustfmt and Clippy judge the code. Other versions have other opinions.
pub const RUST: &str = include_str!("../../../.ci/rust-version").trim_ascii();

/// Whether Clippy is that of [`RUST`].
pub static IS_INSTALLED: LazyLock<bool> = LazyLock::new(|| {
    let version = command::output(command::cargo().args(["clippy", "--version"]));
    version.is_ok_and(|version| is_version_of(RUST, &version))
});

/// Says why a check of [`RUST`] is skipped, and how to run it.
pub fn how_to_install() -> String {
    format!(
        "it needs Rust {RUST}: `rustup toolchain install {RUST}`, then `cargo +{RUST} xtask test \
         --tier lint`"
    )
}

/// Returns a command that builds test programs, to which the caller adds their selection.
pub fn build_tests() -> Command {
    let mut cargo = command::background_cargo();
    // Building the whole workspace enables the same features of dependencies as all other builds do.
    cargo.args(["test", "--locked", "--workspace", "--no-run"]);
    if *IS_INSTALLED {
        let wrapper = paths::workspace().join("xtask/src/test/clippy-for-tests.sh");
        cargo.env("RUSTC_WRAPPER", wrapper);
    }
    cargo
}

/// Fails if the build of the test programs has a warning. Cargo repeats those of earlier builds.
pub fn check_tests(progress: &Progress) -> Result<()> {
    let stage = progress.stage("warnings of the tests");
    // With messages in JSON, a failure would not show the errors of the compiler.
    command::run(build_tests().arg("--tests"), &stage)?;
    let mut build = build_tests();
    let printed =
        command::run_for_output(build.args(["--tests", "--message-format=json"]), &stage)?;
    stage.done("");
    let warnings = warnings(&printed);
    ensure!(
        warnings.is_empty(),
        "{}",
        warnings.into_iter().collect::<String>()
    );
    if test_programs(&printed).all(|program| is_built_by_clippy(&program)) {
        Ok(())
    } else {
        check_all(progress)
    }
}

/// Fails if any target has a warning.
pub fn check_all(progress: &Progress) -> Result<()> {
    let clippy = [
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--",
        "--deny=warnings",
    ];
    command::run_cargo(&clippy, progress)
}

/// Returns each warning once, although a library and its tests can both have it.
fn warnings(messages: &str) -> BTreeSet<String> {
    messages
        .lines()
        .flat_map(serde_json::from_str::<Value>)
        .filter(|line| line["message"]["level"] == "warning")
        .filter_map(|line| line["message"]["rendered"].as_str().map(str::to_owned))
        .collect()
}

/// Cargo also keeps a program that a plain `cargo test` has built. Only Clippy lists its arguments
/// among the inputs of a program.
fn is_built_by_clippy(program: &Artifact) -> bool {
    let inputs = fs::read_to_string(program.executable.with_extension("d"));
    inputs.is_ok_and(|inputs| inputs.contains("env-dep:CLIPPY_ARGS"))
}

/// Returns whether the output of `cargo clippy --version` belongs to a version of Rust.
fn is_version_of(rust: &str, output: &str) -> bool {
    output.split_whitespace().nth(1) == Some(&format!("0.{rust}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_the_named_clippy() {
        assert!(is_version_of(
            "1.95",
            "clippy 0.1.95 (59807616e1 2026-04-14)\n"
        ));
        assert!(is_version_of("1.95", "clippy 0.1.95\n"));
        assert!(!is_version_of("1.95", "clippy 0.1.98\n"));
    }

    #[test]
    #[cfg(unix)]
    fn the_build_of_a_test_program_has_the_warnings_of_clippy() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let manifest = "[package]\nname = 'a'\nedition = '2024'\n[lib]\npath = 'a.rs'\n[workspace]";
        fs::write(path("Cargo.toml"), manifest).unwrap();
        fs::write(
            path("Cargo.lock"),
            "version = 4\n[[package]]\nname = \"a\"\nversion = \"0.0.0\"\n",
        )
        .unwrap();
        fs::write(path("a.rs"), "pub fn one() -> u8 { return 1; }").unwrap();
        let mut build = build_tests();
        build
            .current_dir(&directory)
            .env_remove("CARGO_TARGET_DIR")
            .arg("--message-format=json");
        for _ in ["built", "kept"] {
            let printed = command::output(&mut build).unwrap();
            let program = test_programs(&printed).next().unwrap();
            assert_eq!(is_built_by_clippy(&program), *IS_INSTALLED);
            assert_eq!(warnings(&printed).len(), usize::from(*IS_INSTALLED));
        }
    }
}
