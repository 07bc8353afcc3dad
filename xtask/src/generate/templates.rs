//! Assembles the class from its parts.
//!
//! A line `# include NAME` is replaced by `src/parts/NAME`, with the indentation of the line. This
//! works on text, because many parts are inside of YAML strings, and so that comments remain.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

/// Returns path and text of a template for each file in the directory `src` of `templates`.
pub fn assemble(templates: &Path) -> Result<Vec<(PathBuf, String)>> {
    let source = templates.join("src");
    let mut assembled = Vec::new();
    for entry in
        fs::read_dir(&source).with_context(|| format!("cannot read {}", source.display()))?
    {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            assembled.push((
                templates.join(entry.file_name()),
                expand(&entry.path(), &source.join("parts"), "")?,
            ));
        }
    }
    Ok(assembled)
}

fn expand(file: &Path, parts: &Path, indent: &str) -> Result<String> {
    let source =
        fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut text = String::new();
    for line in source.lines() {
        let content = line.trim_start();
        if let Some(name) = content.strip_prefix("# include ") {
            let more = &line[..line.len() - content.len()];
            text.push_str(&expand(
                &parts.join(name),
                parts,
                &format!("{indent}{more}"),
            )?);
        } else if line.is_empty() {
            text.push('\n');
        } else {
            text.extend([indent, line, "\n"]);
        }
    }
    Ok(text)
}
