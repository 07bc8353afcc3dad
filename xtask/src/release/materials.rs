//! Software bills of materials in the format `CycloneDX`: the crates in each binary, and the rest
//! of its image.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use serde_json::Value;
use xtask::{command, paths, progress::Progress, providers};

use crate::shipped::cyclonedx;

/// Version of the tool, `cargo-cyclonedx`.
const VERSION: &str = "0.5.10";

/// Writes `<binary>-<version>.cdx.json` for each of these binaries. `others` returns what the image
/// of a binary has besides crates.
pub fn write<'a>(
    directory: &Path,
    binaries: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    others: impl Fn(&str) -> Result<Vec<Value>>,
    progress: &Progress,
) -> Result<()> {
    let tool = tool(progress)?;
    let stage = progress.stage("bills of materials");
    let mut describe = Command::new(tool);
    describe
        .args([
            "cyclonedx",
            "--describe=binaries",
            "--format=json",
            "--spec-version=1.5",
            "--no-build-deps",
        ])
        .args(["--target", "x86_64-unknown-linux-gnu"])
        // A fixed time, so that the same sources produce the same bytes.
        .env("SOURCE_DATE_EPOCH", "0")
        .current_dir(paths::workspace());
    command::run(&mut describe, &stage)?;
    // The tool writes a document for each binary of the workspace next to its `Cargo.toml`.
    for package in providers::packages()? {
        let manifest = PathBuf::from(package["manifest_path"].as_str().unwrap_or_default());
        for target in package["targets"].as_array().into_iter().flatten() {
            let name = target["name"].as_str().unwrap_or_default();
            let document = manifest.with_file_name(format!("{name}_bin.cdx.json"));
            if let Some((_, version)) = binaries.clone().find(|(binary, _)| *binary == name) {
                let text = fs::read_to_string(&document)
                    .with_context(|| format!("cannot read {}", document.display()))?;
                let text = text.replace(&paths::workspace().display().to_string(), "/basalt");
                let mut materials: Value = serde_json::from_str(&text)?;
                let components = materials["components"]
                    .as_array_mut()
                    .context("cargo-cyclonedx lists no crates")?;
                components.extend(others(name)?);
                cyclonedx::write(
                    &directory.join(format!("{name}-{version}.cdx.json")),
                    &materials,
                )?;
            }
            if document.exists() {
                fs::remove_file(&document)?;
            }
        }
    }
    stage.done("");
    Ok(())
}

/// Returns the path of `cargo-cyclonedx`. Installs it if it is not in the cache.
fn tool(progress: &Progress) -> Result<PathBuf> {
    let directory = paths::cache()
        .join("toolchain")
        .join(format!("cargo-cyclonedx-{VERSION}"));
    let path = directory.join("bin/cargo-cyclonedx");
    if !path.is_file() {
        let stage = progress.stage("cargo install cargo-cyclonedx");
        let mut install = command::cargo();
        install
            .args([
                "install",
                "cargo-cyclonedx",
                "--locked",
                // It runs for seconds, and optimizing it would take minutes.
                "--debug",
                "--version",
                VERSION,
                "--root",
            ])
            .arg(&directory);
        // In a shared directory, its build would make the next release compile the providers again.
        install
            .env_remove("CARGO_TARGET_DIR")
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env("CARGO_INCREMENTAL", "0");
        command::run(&mut install, &stage)?;
        stage.done(VERSION);
    }
    Ok(path)
}
