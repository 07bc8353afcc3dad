//! The tier `lint`.

use std::{fs, path::PathBuf, process::Command};

use anyhow::Result;
use xtask::{command, packages, paths, progress::Progress};

use super::{clippy, release, tally::Tally};
use crate::{generate, version};

/// Oldest version of Rust that builds the workspace.
const MINIMUM_RUST: &str = env!("CARGO_PKG_RUST_VERSION");

/// Runs the checks of `--quick`. Those whose program is not installed are skipped.
pub fn quick_checks(progress: &Progress) -> Tally {
    let check = |name, result| Tally::of(name, result, progress);
    let with_program = |program, run: &dyn Fn() -> Result<()>| match packages::find(program) {
        Some(_) => check(program, run()),
        None => Tally::skipped(program, "it is not installed"),
    };
    let deny = ["deny", "--locked", "check", "bans", "licenses", "sources"];
    let mut tally = check("versions", version::check_all());
    tally += check("generated files", generate::run(true, progress));
    tally += formatting(progress);
    tally += with_program("shellcheck", &shellcheck);
    tally += with_program("cargo-deny", &|| command::run_cargo(&deny, progress));
    tally += with_program("mdbook", &book);
    tally
}

/// Runs rustfmt, if it is that of [`clippy::RUST`].
fn formatting(progress: &Progress) -> Tally {
    if !*clippy::IS_INSTALLED {
        return Tally::skipped("formatting", &clippy::how_to_install());
    }
    let result = command::run_cargo(&["fmt", "--all", "--check"], progress);
    Tally::of("formatting", result, progress)
}

/// Runs the checks that rarely fail. Most compile the whole workspace again.
pub fn slow_checks(progress: &Progress) -> Tally {
    let examples = command::run_cargo(&["test", "--locked", "--workspace", "--doc"], progress);
    let mut tally = Tally::of("examples in comments", examples, progress);
    tally += match packages::find("actionlint") {
        Some(program) => {
            let stage = progress.stage("actionlint");
            let result = command::run(&mut command::background(program), &stage);
            Tally::of("workflows", result.map(|()| _ = stage.done("")), progress)
        }
        None => Tally::skipped("actionlint", "it is not installed"),
    };
    tally += minimum_rust(progress);
    let kept = release::is_never_overwritten();
    tally += Tally::of("a released version is never overwritten", kept, progress);
    tally
}

fn book() -> Result<()> {
    let mut mdbook = command::background("mdbook");
    mdbook
        .args(["build", "--dest-dir"])
        .arg(paths::target().join("book"));
    command::output(&mut mdbook).map(drop)
}

fn minimum_rust(progress: &Progress) -> Tally {
    let name = format!("Rust {MINIMUM_RUST}");
    let Some(programs) = minimum_rust_programs() else {
        return Tally::skipped(
            &name,
            &format!("install it with `rustup toolchain install {MINIMUM_RUST}`"),
        );
    };
    let stage = progress.stage(&name);
    let mut check = command::background(programs.join("cargo"));
    // The libraries of the compiler that has built this program must not be found first.
    check
        .env("RUSTC", programs.join("rustc"))
        .env_remove("LD_LIBRARY_PATH");
    check.args(["check", "--locked", "--workspace", "--target-dir"]);
    let result = command::run(check.arg(paths::target().join("minimum-rust")), &stage);
    Tally::of(&name, result.map(|()| _ = stage.done("")), progress)
}

/// Returns the directory with cargo and rustc of the minimum version, from CI or rustup.
fn minimum_rust_programs() -> Option<PathBuf> {
    let cached = paths::cache().join(format!("rust-{MINIMUM_RUST}/bin"));
    if cached.join("rustc").is_file() {
        return Some(cached);
    }
    let rustup = |arguments: &[&str]| command::output(Command::new("rustup").args(arguments)).ok();
    let installed = rustup(&["toolchain", "list"])?;
    let toolchain = installed
        .split_whitespace()
        .find(|toolchain| toolchain.starts_with(MINIMUM_RUST))?;
    let rustc = PathBuf::from(rustup(&["which", "--toolchain", toolchain, "rustc"])?.trim());
    rustc.parent().map(PathBuf::from)
}

/// Checks all files of the repository that begin like a shell script.
fn shellcheck() -> Result<()> {
    let files = command::output(
        Command::new("git")
            .current_dir(paths::workspace())
            .arg("ls-files"),
    )?;
    let is_script = |file: &&str| {
        let text = fs::read_to_string(paths::workspace().join(file)).unwrap_or_default();
        text.lines()
            .next()
            .is_some_and(|line| line.starts_with("#!") && line.ends_with("sh"))
    };
    let mut shellcheck = Command::new("shellcheck");
    let output = shellcheck
        .current_dir(paths::workspace())
        .args(files.lines().filter(is_script))
        .output()?;
    anyhow::ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    Ok(())
}
