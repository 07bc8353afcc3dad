//! Assembles cluster templates from shared parts.
//!
//! A line `# include NAME` is replaced by `src/parts/NAME`, with the indentation of the line. This works on text, because
//! a template is not valid YAML before clusterctl has replaced its variables, and so that its comments remain.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

/// Returns path and text of a template for each file in the directory `src` of `templates`.
pub fn assemble(templates: &Path) -> Result<Vec<(PathBuf, String)>> {
    let (source, mut assembled) = (templates.join("src"), Vec::new());
    for entry in fs::read_dir(&source).with_context(|| format!("cannot read {}", source.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            assembled.push((templates.join(entry.file_name()), expand(&entry.path(), &source.join("parts"), "")?));
        }
    }
    Ok(assembled)
}

fn expand(file: &Path, parts: &Path, indent: &str) -> Result<String> {
    let mut text = String::new();
    for line in fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?.lines() {
        match line.split_once("# include ").filter(|(before, _)| before.trim().is_empty()) {
            Some((more, name)) => text.push_str(&expand(&parts.join(name), parts, &format!("{indent}{more}"))?),
            None if line.is_empty() => text.push('\n'),
            None => text.extend([indent, line, "\n"]),
        }
    }
    Ok(text)
}
