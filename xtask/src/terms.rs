//! Checks that the product's code and docs use the terms of Kubernetes and Cluster API.

use std::{fs, path::Path, process::Command};

use anyhow::{Result, ensure};
use xtask::{command, paths};

/// Phrases and what to write instead. They are compared with whole words, in code, comments,
/// messages and docs.
const AVOIDED: &[(&[&str], &str)] = &[
    (&["anew", "once more"], "recreate, retry or again"),
    (
        &["let go", "lets go", "is gone", "are gone"],
        "delete, release, deleted or not found",
    ),
    (
        &["nobody", "somebody", "someone", "whoever"],
        "the component's name, or no component",
    ),
    (
        &["ours", "theirs"],
        "managed by this provider, or the owner's name",
    ),
    (&["put off", "puts off"], "requeue or retry"),
    (
        &["says", "said", "tells", "told"],
        "report, return, contain or log",
    ),
    (&["shall"], "must or should"),
    (&["woken", "wakes"], "enqueue or trigger"),
    (&["is no", "are no"], "is not a …"),
];

/// Phrases that contain an avoided one and are correct.
const ALLOWED: &[&str] = &[
    "there is no",
    "there are no",
    "is no such",
    "is no longer",
    "are no longer",
];

/// Files that are checked.
const FILES: &[&str] = &[
    "*.md",
    "backup",
    "bootstrap-kubeadm",
    "common",
    "controlplane-kubeadm",
    "deploy",
    "docs",
    "infra-dcs",
    "installer",
    "kubectl-basalt",
    "proto",
    "xtask",
    ":!xtask/src/terms.rs",
];

/// Reports each line that contains an avoided phrase.
pub fn check() -> Result<()> {
    let files = command::output(
        Command::new("git")
            .current_dir(paths::workspace())
            .arg("ls-files")
            .args(FILES),
    )?;
    let mut found = Vec::new();
    for file in files.lines().filter(|file| is_checked(Path::new(file))) {
        let text = fs::read_to_string(paths::workspace().join(file))?;
        for (index, line) in text.lines().enumerate() {
            found.extend(problem(line).map(|problem| format!("{file}:{}: {problem}", index + 1)));
        }
    }
    ensure!(
        found.is_empty(),
        "{} lines use unusual terms\n{}",
        found.len(),
        found.join("\n")
    );
    Ok(())
}

fn is_checked(file: &Path) -> bool {
    file.extension().is_some_and(|extension| {
        ["md", "proto", "rs"]
            .iter()
            .any(|checked| extension == *checked)
    })
}

fn problem(line: &str) -> Option<String> {
    let words: Vec<_> = line
        .split(|character: char| !character.is_alphanumeric() && character != '_')
        .collect();
    let mut text = format!(" {} ", words.join(" ").to_lowercase());
    for allowed in ALLOWED {
        text = text.replace(&format!(" {allowed} "), "  ");
    }
    let (phrase, instead) = AVOIDED
        .iter()
        .flat_map(|(phrases, instead)| phrases.iter().map(move |phrase| (phrase, instead)))
        .find(|(phrase, _)| text.contains(&format!(" {phrase} ")))?;
    Some(format!("`{phrase}`; write {instead}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_whole_phrases_only() {
        assert_eq!(
            problem("// Nobody reads it."),
            Some("`nobody`; write the component's name, or no component".into())
        );
        assert!(problem("format!(\"{text:?} is no number\")").is_some());
        assert!(
            problem("/// Returns `None` if there is no Machine, or it is no longer needed.")
                .is_none()
        );
        assert!(problem("let hours = essays;").is_none());
    }
}
