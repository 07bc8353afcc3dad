//! Turns the blocks of the manual into commands of bash.

use std::ops::Range;

use anyhow::{Result, ensure};

/// A block of commands, and what the page shows after it.
#[derive(Debug, PartialEq)]
pub struct Step<'a> {
    /// For bash.
    pub commands: String,
    /// Texts that the output must contain.
    pub expected: Vec<&'a str>,
    /// Position of the output in the page.
    pub shown: Option<Range<usize>>,
}

impl Step<'_> {
    /// Fails unless an output contains what the page promises.
    pub fn check(&self, output: &str) -> Result<()> {
        for text in &self.expected {
            let commands = self.commands.trim();
            ensure!(
                output.contains(text),
                "`{commands}` has not printed `{text}`"
            );
        }
        Ok(())
    }
}

/// Returns the steps of a page. Each block of `sh` is one, and so is each block of `diff`, which
/// edits `file`. A comment `<!-- prints: TEXT -->` after a block names a text that its output must
/// contain. The next block of `text` shows that output.
pub fn steps<'a>(page: &'a str, file: &str) -> Vec<Step<'a>> {
    const FENCE: &str = "```";
    let mut steps: Vec<Step<'_>> = Vec::new();
    let mut position = 0;
    for part in page.split(FENCE) {
        let end = position + part.len();
        position = end + FENCE.len();
        let edited = part.strip_prefix("diff\n").map(|diff| edit(diff, file));
        if let Some(commands) = part.strip_prefix("sh\n").map(accept_plans).or(edited) {
            steps.push(Step {
                commands,
                expected: Vec::new(),
                shown: None,
            });
        } else if let Some(step) = steps.last_mut() {
            if let Some(output) = part.strip_prefix("text\n") {
                step.shown.get_or_insert(end - output.len()..end);
            }
            let comments = part.lines().filter_map(|line| {
                line.trim_start()
                    .strip_prefix("<!-- prints: ")?
                    .strip_suffix(" -->")
            });
            step.expected.extend(comments);
        }
    }
    steps
}

/// Returns one line of commands that edit a file as a block of `diff` shows. Lines with `@@`
/// separate its parts. A part without context is appended, and one whose context is missing fails.
pub fn edit(diff: &str, file: &str) -> String {
    let mut script = format!("text=$(<{file})");
    for part in diff.split("@@\n") {
        let without = |mark: char| {
            let lines = part.lines().filter(|line| !line.starts_with(mark));
            let lines: Vec<_> = lines
                .map(|line| line.get(1..).unwrap_or_default())
                .collect();
            lines
                .join("\n")
                .replace('\\', r"\\")
                .replace('\'', r"\'")
                .replace('\n', r"\n")
        };
        let new = without('-');
        script += &match without('+').as_str() {
            "" => format!(r"; text+=$'\n{new}'"),
            old => format!(
                r#"; old=$'{old}'; new=$'{new}'; [[ $text == *"$old"* ]] || exit 1; text=${{text/"$old"/"$new"}}"#
            ),
        };
    }
    format!(r#"{script}; printf '%s\n' "$text" > {file}"#)
}

/// Lets a script with `errexit` continue after a plan with changes, which exits with 1.
pub fn accept_plans(commands: &str) -> String {
    commands
        .split_inclusive('\n')
        .map(|line| {
            if line.trim_start().starts_with("kubectl basalt plan") {
                format!("{} || [ $? = 1 ]\n", line.trim_end())
            } else {
                line.to_owned()
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, process::Command};

    use super::*;

    #[test]
    fn each_page_shows_what_its_commands_must_print() {
        for entry in fs::read_dir(crate::paths::workspace().join("docs")).unwrap() {
            let page = fs::read_to_string(entry.unwrap().path()).unwrap_or_default();
            for step in steps(&page, "file") {
                let shown = step.shown.clone().unwrap_or_default();
                step.check(&page[shown]).unwrap();
            }
        }
    }

    #[test]
    fn edits_apply_only_where_their_context_is() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        fs::write(&file, "a: 1\nb: 1\n").unwrap();
        let mut bash = Command::new("bash");
        bash.args([
            "-c",
            &edit(" a: 1\n-b: 1\n+b: it's & $HOME\n@@\n+c: *\n", "file"),
        ])
        .current_dir(&folder);
        assert!(bash.status().unwrap().success());
        assert!(!bash.status().unwrap().success());
        assert_eq!(
            fs::read_to_string(file).unwrap(),
            "a: 1\nb: it's & $HOME\nc: *\n"
        );
    }
}
