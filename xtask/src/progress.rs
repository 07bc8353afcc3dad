//! Shows progress: as bars on a terminal, and otherwise as a line when a stage ends, and
//! each minute until then.

use std::{
    fs::File,
    io::{IsTerminal, Write},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

const MINUTE: Duration = Duration::from_secs(60);

/// Shows the stages of a run with their duration.
#[derive(Clone)]
pub struct Progress {
    bars: MultiProgress,
    terminal: bool,
    started: Instant,
    /// File that gets the lines in place of the user.
    log: Option<Arc<File>>,
    finished: Arc<Mutex<Vec<Finished>>>,
    running: Arc<Mutex<Vec<String>>>,
}

/// A stage that has succeeded.
#[derive(Clone)]
pub struct Finished {
    /// Name of the stage.
    pub name: String,
    /// Time from the start of the run to the end of the stage.
    pub after: Duration,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            bars: MultiProgress::new(),
            terminal: std::io::stderr().is_terminal(),
            started: Instant::now(),
            log: None,
            finished: Arc::default(),
            running: Arc::default(),
        }
    }
}

impl Progress {
    /// Sends all lines to a file. The user then sees only bars and [notices](Self::notice).
    pub fn with_log(self, log: File) -> Self {
        Self {
            log: Some(Arc::new(log)),
            ..self
        }
    }

    /// Starts a stage. End it with [`Stage::done`] or [`Stage::fail`]; a stage that is dropped
    /// counts as failed.
    pub fn stage(&self, name: impl Into<String>) -> Stage {
        let name = name.into();
        lock(&self.running).push(name.clone());
        let bar = if self.terminal {
            let bar = self.bars.add(ProgressBar::new_spinner());
            let style = ProgressStyle::with_template(
                "{spinner:.cyan} {prefix:<34} {elapsed:>5} {wide_msg:.dim}",
            );
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
            bar.set_prefix(name.clone());
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        } else {
            ProgressBar::hidden()
        };
        Stage {
            _reminder: (!self.terminal).then(|| self.remind(name.clone(), bar.clone(), MINUTE)),
            name,
            bar,
            progress: self.clone(),
            started: Instant::now(),
            open: true,
        }
    }

    /// Prints a stage and its last activity at an interval, until the result is dropped. A compiler
    /// or a linker can be silent for many minutes.
    fn remind(&self, name: String, bar: ProgressBar, interval: Duration) -> mpsc::Sender<()> {
        let (running, ended) = mpsc::channel();
        let progress = self.clone();
        thread::spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let elapsed = bar.elapsed().as_secs();
                progress.line(format!("    {elapsed:>5} s  {name}  {}", bar.message()));
            }
        });
        running
    }

    /// Shows a bar that counts up to `total`. It is removed when dropped.
    pub fn count(&self, name: impl Into<String>, total: u64) -> Count {
        let name = name.into();
        let bar = if self.terminal {
            self.bars.add(ProgressBar::new(total))
        } else {
            ProgressBar::hidden()
        };
        let style = ProgressStyle::with_template(
            "  {prefix:<34} {bar:24.cyan} {pos:>4}/{len:<4} {wide_msg:.dim}",
        );
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.set_prefix(name.clone());
        Count {
            name,
            total,
            bar,
            progress: self.clone(),
            printed: Instant::now(),
        }
    }

    /// Prints a line above the bars, or writes it to the log.
    pub fn line(&self, text: impl AsRef<str>) {
        if !self.write_to_log(text.as_ref()) {
            self.bars.suspend(|| eprintln!("{}", text.as_ref()));
        }
    }

    /// Like [`Self::line`], for a result, which belongs to the standard output.
    pub fn output(&self, text: impl AsRef<str>) {
        if !self.write_to_log(text.as_ref()) {
            self.bars.suspend(|| println!("{}", text.as_ref()));
        }
    }

    /// Like [`Self::output`], but the user sees the line even if there is a log.
    pub fn notice(&self, text: impl AsRef<str>) {
        self.write_to_log(text.as_ref());
        self.bars.suspend(|| println!("{}", text.as_ref()));
    }

    /// Returns false if there is no log, or it cannot be written.
    fn write_to_log(&self, text: &str) -> bool {
        self.log
            .as_deref()
            .is_some_and(|mut log| log.write_all(format!("{text}\n").as_bytes()).is_ok())
    }

    /// Shows a status while `work` runs: continuously on a terminal, and otherwise once a minute.
    pub fn with_status<T>(
        &self,
        status: impl Fn() -> String + Send,
        work: impl FnOnce() -> T,
    ) -> T {
        let interval = Duration::from_secs(if self.terminal { 1 } else { 60 });
        let bar = self.bars.add(ProgressBar::new_spinner());
        thread::scope(|scope| {
            // The sender is dropped when the work ends, also by a panic.
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    if self.terminal {
                        bar.set_message(status());
                    } else {
                        self.notice(format!(
                            "    {:>5} s  {}",
                            self.elapsed().as_secs(),
                            status()
                        ));
                    }
                }
                bar.finish_and_clear();
            });
            work()
        })
    }

    /// Returns the stages that have succeeded, in the order of their ends.
    pub fn finished(&self) -> Vec<Finished> {
        lock(&self.finished).clone()
    }

    /// Returns the names of the stages that have not ended, in the order of their starts.
    pub fn running(&self) -> Vec<String> {
        lock(&self.running).clone()
    }

    /// Returns the time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Interval at which a count is printed if there is no terminal.
const INTERVAL: Duration = Duration::from_secs(15);

/// A bar that counts.
pub struct Count {
    name: String,
    total: u64,
    bar: ProgressBar,
    progress: Progress,
    printed: Instant,
}

impl Count {
    /// Sets the current count, and a text to show with it.
    pub fn set(&mut self, number: u64, detail: &str) {
        self.bar.set_position(number);
        self.bar.set_message(detail.to_owned());
        if !self.progress.terminal && self.printed.elapsed() >= INTERVAL {
            self.printed = Instant::now();
            let elapsed = self.bar.elapsed().as_secs();
            self.progress.line(format!(
                "    {elapsed:>5} s  {} {number}/{}  {detail}",
                self.name, self.total
            ));
        }
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// One stage of a run.
pub struct Stage {
    name: String,
    bar: ProgressBar,
    progress: Progress,
    started: Instant,
    _reminder: Option<mpsc::Sender<()>>,
    open: bool,
}

impl Stage {
    /// Shows the current activity of the stage. Without a terminal, it is printed once a minute.
    pub fn detail(&self, text: impl Into<String>) {
        self.bar.set_message(text.into());
    }

    /// Ends the stage successfully and returns its duration.
    pub fn done(mut self, summary: impl AsRef<str>) -> Duration {
        self.close('✓', summary.as_ref());
        let finished = Finished {
            name: self.name.clone(),
            after: self.progress.elapsed(),
        };
        lock(&self.progress.finished).push(finished);
        self.started.elapsed()
    }

    /// Ends the stage with an error.
    pub fn fail(mut self, reason: impl AsRef<str>) {
        self.close('✗', reason.as_ref());
    }

    fn close(&mut self, mark: char, text: &str) {
        self.open = false;
        let mut running = lock(&self.progress.running);
        if let Some(position) = running.iter().position(|name| *name == self.name) {
            running.remove(position);
        }
        drop(running);
        self.bar.finish_and_clear();
        let seconds = self.started.elapsed().as_secs_f64();
        self.progress
            .line(format!("{mark} {:<34} {seconds:>7.1} s  {text}", self.name));
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if self.open {
            self.close('✗', "not finished");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, BufRead, BufReader},
        os::fd::OwnedFd,
    };

    use super::*;

    #[test]
    fn repeats_a_silent_stage_until_it_ends() {
        let (reader, writer) = io::pipe().unwrap();
        let bar = ProgressBar::hidden().with_message("linking");
        let running = Progress::default()
            .with_log(OwnedFd::from(writer).into())
            .remind("build".to_owned(), bar, Duration::from_millis(1));
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        assert!(lines.nth(1).unwrap().ends_with("build  linking"));
        drop(running);
        assert!(lines.all(|line| line.ends_with("build  linking")));
    }
}
