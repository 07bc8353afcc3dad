//! Child processes that end with their parent, even if that is killed.
//!
//! Linux offers this only to the child itself, and code between `fork` and `exec` would be unsafe.
//! So the parent starts its own program again, which makes the request and then becomes the child.

use std::{env, ffi::OsStr, os::unix::process::CommandExt, path::Path, process};

use anyhow::{Context, Result, ensure};
use rustix::process::{Signal, set_parent_process_death_signal};
use tokio::process::Command;

const PROGRAM: &str = "BASALT_CHILD_PROGRAM";
const PARENT: &str = "BASALT_CHILD_OF";

/// The only variables that a child inherits. Others could hold passwords, or set flags of
/// providers.
const INHERITED: [&str; 9] = [
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "https_proxy",
    "http_proxy",
    "no_proxy",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "PATH",
];

/// Returns a command for a program that ends with the thread that starts it. `main` must begin
/// with [`execute_if_requested`].
pub fn command(program: &Path) -> Command {
    let inherited = INHERITED
        .into_iter()
        .filter_map(|name| Some((name, env::var_os(name)?)));
    let mut command = Command::new("/proc/self/exe");
    command
        .env_clear()
        .envs(inherited)
        .env(PROGRAM, program)
        .env(PARENT, process::id().to_string());
    // Ctrl-C must reach only the parent, which would otherwise report a failure of its child.
    command.process_group(0);
    command
}

/// Replaces this process by the program of [`command`], if it was started by that.
pub fn execute_if_requested() -> Result<()> {
    let Some(program) = env::var_os(PROGRAM) else {
        return Ok(());
    };
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let parent = std::os::unix::process::parent_id();
    ensure!(
        env::var(PARENT)? == parent.to_string(),
        "the parent process has ended"
    );
    let error = process::Command::new(&program)
        .args(env::args_os().skip(1))
        .env_remove(PROGRAM)
        .env_remove(PARENT)
        .exec();
    Err(error).with_context(|| format!("cannot start {}", program.display()))
}

/// Returns the program that a command runs in the end.
pub(crate) fn program_of(command: &Command) -> &OsStr {
    let requested = command
        .as_std()
        .get_envs()
        .find(|(name, _)| *name == PROGRAM);
    requested
        .and_then(|(_, program)| program)
        .unwrap_or(command.as_std().get_program())
}
