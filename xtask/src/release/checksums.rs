//! The checksums of all files of a release, and their signature.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::shipped::sha256;

pub const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sigstore.json";

/// Writes the file that `sha256sum --check` reads, and removes a signature that no longer matches.
/// The configuration of clusterctl is not part of a release, because it depends on the directory.
pub fn write(output: &Path) -> Result<()> {
    let mut sums = String::new();
    for file in files(output)? {
        let name = file.strip_prefix(output)?.display().to_string();
        if ![SUMS, SIGNATURE, "clusterctl.yaml"].contains(&name.as_str()) {
            sums.push_str(&format!("{}  {name}\n", sha256(&file)?));
        }
    }
    let is_same = fs::read_to_string(output.join(SUMS)).is_ok_and(|earlier| earlier == sums);
    if !is_same && output.join(SIGNATURE).exists() {
        fs::remove_file(output.join(SIGNATURE))?;
    }
    Ok(fs::write(output.join(SUMS), sums)?)
}

/// Signs the checksums. Nothing is sent to a public transparency log, which would disclose a
/// private build, and which a site without internet access could not ask.
pub fn sign(output: &Path, key: &str) -> Result<()> {
    let settings = tempfile::tempdir()?;
    let mut cosign = Command::new("cosign");
    cosign.args(["sign-blob", "--key", key]);
    // Empty documents, in place of those that cosign would download.
    for (option, format) in [
        ("signing-config", "signingconfig.v0.2+json"),
        ("trusted-root", "trustedroot+json;version=0.1"),
    ] {
        let file = settings.path().join(option);
        let document = json!({"mediaType": format!("application/vnd.dev.sigstore.{format}")});
        fs::write(&file, document.to_string())?;
        cosign.arg(format!("--{option}")).arg(file);
    }
    cosign.arg("--bundle").arg(output.join(SIGNATURE));
    // cosign may ask for the password on the terminal.
    let status = cosign
        .arg(output.join(SUMS))
        .status()
        .context("cannot start cosign")?;
    ensure!(
        status.success(),
        "the release is built, but cosign has not signed it; check --sign-key and COSIGN_PASSWORD"
    );
    Ok(())
}

/// Returns all files below a directory, sorted.
pub fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_lasts_as_long_as_the_files_that_it_covers() {
        let output = tempfile::tempdir().unwrap();
        let output = output.path();
        write(output).unwrap();
        fs::write(output.join(SIGNATURE), "").unwrap();
        write(output).unwrap();
        assert!(output.join(SIGNATURE).exists());
        fs::write(output.join("install.yaml"), "").unwrap();
        write(output).unwrap();
        assert!(!output.join(SIGNATURE).exists());
    }
}
