//! Processes with log files.

use std::{
    collections::HashSet,
    ffi::OsStr,
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, Command},
    time::timeout,
};

use crate::child;

/// Time between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Time between two lines of [`Process::follow`].
const FOLLOW_INTERVAL: Duration = Duration::from_secs(45);

/// Timeout of [`output`].
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

/// A directory of programs, and how they are started.
#[derive(Clone)]
pub struct Programs {
    directory: PathBuf,
    launch: fn(&Path) -> Command,
}

impl Programs {
    /// Returns programs that are started as usual.
    pub fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            launch: |program| Command::new(program),
        }
    }

    /// Returns programs that are started with [`child::command`].
    pub fn ending_with_parent(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            launch: child::command,
        }
    }

    /// Returns a command for a program of the directory.
    pub fn command(&self, name: &str) -> Command {
        (self.launch)(&self.directory.join(name))
    }
}

/// A process.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program. Its output is appended to `<logs>/<name>.log`.
    pub fn start(name: &str, command: &mut Command, logs: &Path) -> Result<Self> {
        let log = logs.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log);
        let file = file.with_context(|| format!("cannot write {}", log.display()))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            // Without a process group, Ctrl-C would end all processes at once instead of in order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| {
                format!(
                    "cannot start {name} ({})",
                    child::program_of(command).display()
                )
            })?;
        Ok(Self {
            name: name.to_owned(),
            child,
            log,
        })
    }

    /// Name of the process.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// PID while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Exit status if it has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits until `ready` returns true. Fails if the process ends or after a timeout.
    pub async fn wait_until<F>(&mut self, what: &str, limit: Duration, mut ready: F) -> Result<()>
    where
        F: AsyncFnMut() -> bool,
    {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.ended() {
                bail!(
                    "{} ended with {status} before it was {what}; its last lines:\n{}",
                    self.name,
                    self.tail()
                );
            }
            if ready().await {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!(
                    "{} is not {what} after {} s; its last lines:\n{}",
                    self.name,
                    limit.as_secs(),
                    self.tail()
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until the process ends successfully.
    pub async fn finish(&mut self, limit: Duration) -> Result<()> {
        self.follow(limit, |_| ()).await
    }

    /// Like [`Self::finish`], and shows the last line of the log from time to time.
    pub async fn follow(&mut self, limit: Duration, show: impl Fn(&str)) -> Result<()> {
        let wait = async {
            loop {
                match timeout(FOLLOW_INTERVAL, self.child.wait()).await {
                    Ok(status) => return status,
                    Err(_) => show(self.tail().lines().last().unwrap_or_default()),
                }
            }
        };
        let ended = timeout(limit, wait).await;
        let how = match ended {
            Ok(status) => match status? {
                status if status.success() => return Ok(()),
                status => format!("ended with {status}"),
            },
            Err(_) => format!("takes longer than {} s", limit.as_secs()),
        };
        bail!(
            "{} {how}; the last lines of {}:\n{}",
            self.name,
            self.log.display(),
            self.tail()
        )
    }

    /// Sends SIGTERM, and SIGKILL after [`GRACE_PERIOD`].
    pub async fn stop(&mut self) {
        if let Some(pid) = self
            .child
            .id()
            .and_then(|pid| Pid::from_raw(i32::try_from(pid).unwrap_or_default()))
        {
            let _ = kill_process(pid, Signal::TERM);
        }
        if timeout(GRACE_PERIOD, self.child.wait()).await.is_err() {
            self.kill().await;
        }
    }

    /// Sends SIGKILL.
    pub async fn kill(&mut self) {
        let _ = self.child.kill().await;
    }

    /// Returns the last lines of the log, or nothing if it cannot be read.
    fn tail(&self) -> String {
        const WINDOW: u64 = 32 * 1024;
        const LINES: usize = 30;
        let mut text = Vec::new();
        if let Ok(mut file) = File::open(&self.log) {
            let length = file.metadata().map_or(0, |meta| meta.len());
            let _ = file.seek(SeekFrom::Start(length.saturating_sub(WINDOW)));
            let _ = file.read_to_end(&mut text);
        }
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        // Retries repeat their lines.
        let mut last = all[all.len().saturating_sub(LINES)..].to_vec();
        let mut seen = HashSet::new();
        last.reverse();
        last.retain(|line| seen.insert(*line));
        last.reverse();
        last.join("\n")
    }
}

/// Starts a program with pipes for its output, and writes its whole input.
pub async fn spawn_piped(command: &mut Command, input: &[u8]) -> Result<Child> {
    let spawned = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let mut child = spawned.with_context(|| format!("cannot start `{}`", display(command)))?;
    if let Some(mut pipe) = child.stdin.take() {
        // A program that ends without reading its input reports the reason itself.
        let _ = timeout(COMMAND_TIMEOUT, pipe.write_all(input))
            .await
            .with_context(|| format!("`{}` does not read its input", display(command)))?;
    }
    Ok(child)
}

/// Runs a program with this standard input, and returns its standard output.
pub async fn output(command: &mut Command, input: Option<&[u8]>) -> Result<String> {
    let shown = display(command);
    let child = spawn_piped(command, input.unwrap_or_default()).await?;
    let output = timeout(COMMAND_TIMEOUT, child.wait_with_output())
        .await
        .with_context(|| format!("`{shown}` takes longer than {COMMAND_TIMEOUT:?}"))??;
    if !output.status.success() {
        bail!(
            "`{shown}` ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim_end()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the name of a command's program, and its arguments.
pub fn display(command: &Command) -> String {
    let name = Path::new(child::program_of(command)).file_name();
    let words: Vec<_> = name
        .into_iter()
        .chain(command.as_std().get_args())
        .map(OsStr::to_string_lossy)
        .collect();
    words.join(" ")
}

/// Returns a flag whose value is a path.
pub fn path_flag(name: &str, path: impl AsRef<Path>) -> String {
    format!("--{name}={}", path.as_ref().display())
}
