//! Runs commands. Their last line of output is shown as progress, and errors contain their output.

use std::{
    env,
    ffi::{OsStr, OsString},
    io::{BufRead, BufReader, Read},
    path::Path,
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context, Result, bail};

use crate::{
    paths,
    progress::{Progress, Stage},
    proxy,
};

/// The locale in which programs do not translate their output.
pub const PLAIN_LOCALE: &str = "C.UTF-8";

/// Returns a cargo command in the workspace. It uses the cargo that runs this program, if any.
pub fn cargo() -> Command {
    let mut cargo = Command::new(cargo_program());
    proxy::restore(&mut cargo).current_dir(paths::workspace());
    cargo
}

/// Like [`cargo`], with a low priority, so that it hardly slows down other processes.
pub fn background_cargo() -> Command {
    background(cargo_program())
}

/// Runs cargo with a low priority, so that scenarios do not time out.
pub fn run_cargo(arguments: &[&str], progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("cargo {}", arguments[0]));
    run(background_cargo().args(arguments), &stage)?;
    stage.done("");
    Ok(())
}

/// Returns a command with a low priority in the workspace.
pub fn background(program: impl AsRef<OsStr>) -> Command {
    let mut nice = Command::new("nice");
    proxy::restore(&mut nice)
        .args(["-n", "19"])
        .arg(program)
        .current_dir(paths::workspace());
    nice
}

/// Runs git in a checkout, and returns its output without the last line break.
pub fn git(checkout: &Path, arguments: &[&str]) -> Result<String> {
    let printed = output(Command::new("git").current_dir(checkout).args(arguments))?;
    Ok(printed.trim_end().to_owned())
}

/// Returns the time in UTC, in a format of the program `date`.
pub fn utc_time(format: &str) -> Result<String> {
    let time = output(Command::new("date").args(["-u", &format!("+{format}")]))?;
    Ok(time.trim_end().to_owned())
}

fn cargo_program() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Formats a command for messages.
pub fn display(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words
        .map(|word| word.to_string_lossy().into_owned())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Runs a command and shows its last line of output as progress. An error contains the last lines.
pub fn run(command: &mut Command, stage: &Stage) -> Result<()> {
    run_for_output(command, stage).map(drop)
}

/// Like [`run`], but returns the standard output, which is not shown as progress.
pub fn run_for_output(command: &mut Command, stage: &Stage) -> Result<String> {
    const KEPT_LINES: usize = 40;
    let shown = display(command);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| {
            format!("cannot start `{shown}`; `cargo xtask doctor` lists missing programs")
        })?;
    let stdout = child
        .stdout
        .take()
        .map(|pipe| thread::spawn(move || drain(pipe)));
    let mut kept = Vec::new();
    for_each_line(child.stderr.take(), |line| {
        stage.detail(line.trim());
        kept.push(line.to_owned());
        if kept.len() > 2 * KEPT_LINES {
            kept.drain(..KEPT_LINES);
        }
    });
    let out = stdout
        .and_then(|reader| reader.join().ok())
        .unwrap_or_default();
    let status = child
        .wait()
        .with_context(|| format!("cannot wait for `{shown}`"))?;
    if !status.success() {
        let tail = kept.len().saturating_sub(KEPT_LINES);
        // Summaries show only the first line of an error.
        let last_line = kept.last().map_or("", |line| line.trim());
        // Cargo's messages in JSON would bury the cause.
        let text: Vec<_> = out
            .lines()
            .filter(|line| !line.starts_with(r#"{"reason":"#))
            .collect();
        bail!(
            "`{shown}` ended with {status}: {last_line}\n{}\n{}",
            text.join("\n"),
            kept[tail..].join("\n")
        );
    }
    Ok(out)
}

/// Runs a command and returns its standard output, which is not translated.
pub fn output(command: &mut Command) -> Result<String> {
    let shown = display(command);
    command.env("LC_ALL", PLAIN_LOCALE).env_remove("LANGUAGE");
    let output = command.stdin(Stdio::null()).output().with_context(|| {
        format!("cannot start `{shown}`; `cargo xtask doctor` lists missing programs")
    })?;
    if !output.status.success() {
        bail!(
            "`{shown}` ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim_end()
        );
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("`{shown}` printed something that is not UTF-8"))
}

fn drain(mut pipe: impl Read) -> String {
    let mut bytes = Vec::new();
    // If reading fails, an error message only contains less output.
    let _ = pipe.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Passes each line of a child's output to `take`, until the child closes the pipe.
pub fn for_each_line(pipe: Option<impl Read>, mut take: impl FnMut(&str)) {
    let Some(pipe) = pipe else { return };
    for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
        take(&String::from_utf8_lossy(&line));
    }
}

/// Returns the options of another task, with its defaults and environment variables.
pub fn parse_options<T: clap::Args>(arguments: &[&str]) -> Result<T> {
    let command = T::augment_args(clap::Command::new("").no_binary_name(true));
    Ok(T::from_arg_matches(
        &command.try_get_matches_from(arguments)?,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Progress;

    #[test]
    fn output_is_not_translated() {
        let mut shell = Command::new("sh");
        shell.env("LC_ALL", "zh_CN.UTF-8").env("LANGUAGE", "zh_CN");
        let locale = output(shell.args(["-c", "echo $LC_ALL $LANGUAGE"])).unwrap();
        assert_eq!(locale.trim(), PLAIN_LOCALE);
    }

    #[test]
    fn an_error_has_the_output_without_the_messages_of_cargo() {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"echo cause; printf '{"reason":"%s"}' $0; false"#]);
        let error = run(shell.arg("fresh"), &Progress::default().stage("cargo")).unwrap_err();
        assert!(error.to_string().ends_with("\ncause\n"), "{error}");
    }

    #[test]
    fn reads_on_after_a_message_in_another_encoding() {
        let mut shell = Command::new("sh");
        shell.args(["-c", r"printf '\264\355\ncause\n' >&2; exit 1"]);
        let error = run(&mut shell, &Progress::default().stage("GBK")).unwrap_err();
        assert!(error.to_string().ends_with("\ncause"), "{error}");
    }
}
