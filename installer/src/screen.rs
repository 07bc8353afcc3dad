//! Shows the stages and their progress, and copies that to a log.

use std::{
    cell::RefCell,
    fs::File,
    io::{self, Write},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use jiff::Timestamp;

/// Time without output after which a stage shows that it still runs.
const SILENCE: Duration = Duration::from_secs(60);

pub struct Screen {
    log: File,
    /// The last detail, and when it was shown.
    last: RefCell<(String, Instant)>,
}

impl Screen {
    pub fn new(logs: &Path) -> Result<Self> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(logs.join("basalt-install.log"))?;
        Ok(Self {
            log,
            last: RefCell::new((String::new(), Instant::now())),
        })
    }

    /// Prints a text. A closed pipe must not stop an installation.
    pub fn print(&self, text: &str) {
        let _ = writeln!(io::stdout(), "{text}");
        self.log(text);
    }

    pub fn log(&self, text: &str) {
        let _ = writeln!(&self.log, "{:.0} {text}", Timestamp::now());
    }

    /// Prints the progress of a stage, unless it is the same as before.
    pub fn detail(&self, text: &str) {
        if self.last.borrow().0 != text {
            self.last.replace((text.to_owned(), Instant::now()));
            for line in text.lines() {
                self.print(&format!("    {line}"));
            }
        }
    }

    /// Runs a stage, and prints its duration.
    pub async fn stage<T>(&self, title: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.print(title);
        let started = Instant::now();
        self.last.replace((String::new(), started));
        let mut work = Box::pin(work);
        loop {
            let ended = tokio::time::timeout(SILENCE, &mut work).await;
            let seconds = started.elapsed().as_secs();
            if let Ok(result) = ended {
                let value = result.with_context(|| title.to_owned())?;
                self.print(&format!("    done in {seconds} s"));
                return Ok(value);
            }
            if self.last.borrow().1.elapsed() >= SILENCE {
                self.print(&format!("    {seconds} s so far"));
            }
        }
    }
}
