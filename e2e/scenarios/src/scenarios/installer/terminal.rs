//! Commands in a terminal, whose questions are answered.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use regex::Regex;
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
};

/// A rescue may take twice as long as an installation.
const TIMEOUT: Duration = Duration::from_secs(2400);
/// Short enough to kill a move halfway.
const INTERVAL: Duration = Duration::from_millis(20);
/// A prompt for a password appears just before the terminal stops showing the input.
const REACTION: Duration = Duration::from_millis(300);

pub struct Terminal<'a> {
    child: Child,
    screen: PathBuf,
    /// A log in which [`Self::wait_for`] searches too.
    log: PathBuf,
    /// Lines with a question and its answer.
    dialogue: &'a str,
    /// The length of the output at the last answer.
    answered: usize,
    started: Instant,
}

impl<'a> Terminal<'a> {
    /// `script` must be that program of util-linux.
    pub fn start(
        mut script: Command,
        screen: PathBuf,
        log: PathBuf,
        dialogue: &'a str,
    ) -> Result<Self> {
        let child = script
            .stdin(Stdio::piped())
            .stdout(File::create(&screen)?)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self {
            child,
            screen,
            log,
            dialogue,
            answered: 0,
            started: Instant::now(),
        })
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.screen).unwrap_or_default()).replace('\r', "")
    }

    /// Waits until the output, or what is added to the log from now on, matches a pattern.
    pub async fn wait_for(&mut self, pattern: &str) -> Result<()> {
        let regex = Regex::new(pattern)?;
        let log = self.log.clone();
        let read = || fs::read_to_string(&log).unwrap_or_default();
        let start = read().len();
        while !regex.is_match(&self.output())
            && !regex.is_match(read().get(start..).unwrap_or_default())
        {
            ensure!(
                self.child.try_wait()?.is_none(),
                "the commands have ended before {pattern}:\n{}",
                self.output()
            );
            self.answer().await?;
        }
        Ok(())
    }

    /// Waits for the end, and returns whether the commands have succeeded.
    pub async fn end(&mut self) -> Result<bool> {
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.success());
            }
            self.answer().await?;
        }
    }

    async fn answer(&mut self) -> Result<()> {
        tokio::time::sleep(INTERVAL).await;
        let output = self.output();
        ensure!(
            self.started.elapsed() < TIMEOUT,
            "the commands do not end:\n{output}"
        );
        if !output.ends_with(": ") || output.len() == self.answered {
            return Ok(());
        }
        tokio::time::sleep(REACTION).await;
        if self.output() != output {
            return Ok(());
        }
        let question = output.lines().last().unwrap_or_default();
        let answer = self
            .dialogue
            .lines()
            .find_map(|line| line.strip_prefix(question.trim_end()));
        let answer =
            answer.with_context(|| format!("the page lacks the last question:\n{output}"))?;
        ensure!(
            output.matches(question).count() < 3,
            "an answer is refused:\n{output}"
        );
        let keyboard = self.child.stdin.as_mut().context("no input")?;
        keyboard
            .write_all(format!("{}\n", answer.trim()).as_bytes())
            .await?;
        self.answered = output.len();
        Ok(())
    }
}
