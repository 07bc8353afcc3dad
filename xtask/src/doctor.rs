//! `cargo xtask doctor`: checks the programs and the kernel of this machine.

use std::{
    process::{Command, ExitCode},
    thread,
};

use anyhow::Result;
use xtask::{
    command, host,
    packages::{self, BUILD_TOOLS, NEEDED},
    paths,
    progress::Progress,
    toolchain::MINIMUM_GO,
};

/// Prints one line per requirement. Fails if one is missing.
pub fn run(fix: bool, progress: &Progress) -> Result<ExitCode> {
    if fix {
        packages::ensure(progress)?;
    }
    let mut complete = true;
    let mut report = |ok: bool, what: &str, detail: &str| {
        complete &= ok;
        println!("{} {what:<20} {detail}", if ok { "✓" } else { "✗" });
    };
    for (tool, arguments, minimum) in [
        ("cargo", "--version", env!("CARGO_PKG_RUST_VERSION")),
        ("go", "version", MINIMUM_GO),
    ] {
        match command::output(Command::new(tool).arg(arguments)) {
            Ok(version) if numbers(&version) >= numbers(minimum) => {
                report(true, tool, version.trim());
            }
            Ok(version) => report(
                false,
                tool,
                &format!("{}; install {minimum} or later", version.trim()),
            ),
            Err(_) => report(
                false,
                tool,
                "not found on PATH; install it from your distribution or its project's page",
            ),
        }
    }
    let problems = host::problems(true);
    let needed = if problems.is_empty() {
        NEEDED
    } else {
        &NEEDED[..BUILD_TOOLS]
    };
    let mut missing = Vec::new();
    for (program, package, why) in needed {
        let path = packages::find(program);
        missing.extend(path.is_none().then_some(*package));
        let detail = path.as_ref().map_or_else(
            || format!("package {package}: {why}"),
            |path| path.display().to_string(),
        );
        report(path.is_some(), program, &detail);
    }
    let sandboxes = if problems.is_empty() {
        "can run".to_owned()
    } else if !packages::is_root() {
        "need root; `cargo xtask demo --sudo` checks them".to_owned()
    } else {
        format!("cannot run: {}", problems.join("; "))
    };
    println!("  {:<20} {sandboxes}", "sandbox guests");
    let cores = thread::available_parallelism().map_or(1, usize::from);
    println!("  {:<20} {cores}", "processors");
    println!("  {:<20} {}", "cache", paths::cache().display());
    if !missing.is_empty() {
        println!(
            "\nInstall what is missing with:\n  {}",
            packages::install_command(&missing)
        );
    }
    Ok(if complete {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns the numbers of the first version in a text, up to a suffix such as `rc1`.
fn numbers(text: &str) -> Vec<u32> {
    let mut parts = text.split(|character: char| !character.is_ascii_digit() && character != '.');
    let version = parts.find(|part| part.contains('.')).unwrap_or_default();
    version
        .split('.')
        .map_while(|number| number.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_versions_of_cargo_and_go() {
        let texts = [
            "cargo 1.95.0 (f2d3ce0bd 2026-03-21)",
            "go version go1.26rc1 linux/amd64",
            "1.90",
            "none",
        ];
        assert_eq!(
            texts.map(numbers),
            [vec![1, 95, 0], vec![1, 26], vec![1, 90], vec![]]
        );
        assert!(numbers("go version go1.26.2 linux/amd64") < numbers(MINIMUM_GO));
    }

    #[test]
    fn demands_the_go_that_the_modules_need_and_the_readme_names() {
        let read = |path| std::fs::read_to_string(path).unwrap();
        let modules = paths::workspace().join("e2e/toolchain").read_dir().unwrap();
        let needed = modules
            .map(|module| module.unwrap().path())
            .filter_map(|module| {
                let text = read(module.join("go.mod"));
                text.lines()
                    .find(|line| line.starts_with("go "))
                    .map(numbers)
            });
        assert_eq!(needed.max(), Some(numbers(MINIMUM_GO)));
        assert!(read(paths::workspace().join("README.md")).contains(&format!("Go {MINIMUM_GO}")));
    }
}
