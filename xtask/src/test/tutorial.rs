//! Follows `docs/tutorial.md` on `cargo xtask demo --keep`, without replacing anything.
//!
//! Each [step](manual::steps) runs in the shell of the demo, and must succeed. `--record` rewrites
//! the outputs that the page shows.

use std::{
    fs,
    io::Write,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use xtask::{manual, paths, progress::Progress};

use super::options::Options;

const PAGE: &str = "docs/tutorial.md";
/// The commands of the first two blocks, which do not end.
const START: [&str; 2] = [
    "cargo xtask demo --sudo --keep --flavor class\n",
    "sudo target/e2e/demo/shell\n",
];
/// Timeout for the start of the demo, and for each block.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Starts the demo, and follows the tutorial.
pub fn run(options: &Options, progress: &Progress) -> Result<()> {
    let stage = progress.stage("tutorial");
    let shell = paths::run_dir("demo").join("shell");
    ensure!(
        !shell.exists(),
        "{} exists: stop the running demo, or delete the file",
        shell.display()
    );
    let mut demo = Command::new(&*paths::THIS_PROGRAM);
    demo.args(["demo", "--sudo", "--keep", "--flavor", "class"])
        .process_group(0);
    let mut demo = demo.spawn().context("cannot start the demo")?;
    let result = wait_for_shell(&mut demo).and_then(|()| follow(options.record, progress));
    let disks = paths::demo_disks();
    let had_disks = disks.exists();
    // Like Ctrl-C. It fails only if the demo has ended.
    let _ = kill_process_group(Pid::from_child(&demo), Signal::INT);
    let status = demo.wait()?;
    result?;
    ensure!(status.success(), "the demo has ended with {status}");
    ensure!(had_disks, "the demo had no disks in {}", disks.display());
    ensure!(!disks.exists(), "the demo has left {}", disks.display());
    stage.done("");
    Ok(())
}

fn wait_for_shell(demo: &mut Child) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !paths::run_dir("demo").join("shell").exists() {
        ensure!(demo.try_wait()?.is_none(), "the demo has ended");
        ensure!(Instant::now() < deadline, "the demo offers no shell");
        thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}

fn follow(is_recording: bool, progress: &Progress) -> Result<()> {
    let path = paths::workspace().join(PAGE);
    let page = fs::read_to_string(&path)?;
    let mut recorded = String::new();
    let mut copied = 0;
    for step in manual::steps(&page, "demo.yaml")
        .into_iter()
        .skip(START.len())
    {
        let output = run_in_shell(&step.commands, progress)?;
        step.check(&output)?;
        if let Some(shown) = step.shown {
            recorded += &page[copied..shown.start];
            recorded.extend(
                output
                    .trim_end()
                    .lines()
                    .flat_map(|line| [line.trim_end(), "\n"]),
            );
            copied = shown.end;
        }
    }
    if is_recording {
        fs::write(path, recorded + &page[copied..])?;
    }
    Ok(())
}

/// Runs commands, and answers a question with the name of the cluster. Returns their output.
fn run_in_shell(commands: &str, progress: &Progress) -> Result<String> {
    let started = Instant::now();
    let mut shell = Command::new("timeout");
    shell
        .arg(TIMEOUT.as_secs().to_string())
        .arg(paths::run_dir("demo").join("shell"));
    shell.args(["-e", "-c", &format!("exec 2>&1\n{commands}")]);
    let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = shell.stdin.take() {
        // Commands that ask nothing may have ended already.
        let _ = writeln!(stdin, "demo");
    }
    let ended = shell.wait_with_output()?;
    let output = String::from_utf8_lossy(&ended.stdout).into_owned();
    progress.line(format!(
        "$ {commands}{output}({} s)",
        started.elapsed().as_secs()
    ));
    ensure!(
        ended.status.success(),
        "`{}` has ended with {}",
        commands.trim(),
        ended.status
    );
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_starts_the_demo_and_shows_what_each_step_must_print() {
        let page = fs::read_to_string(paths::workspace().join(PAGE)).unwrap();
        let steps = manual::steps(&page, "demo.yaml");
        assert_eq!([&steps[0].commands, &steps[1].commands], START);
        assert!(steps.len() > START.len());
        for step in steps[START.len()..]
            .iter()
            .filter(|step| !step.commands.starts_with("text="))
        {
            assert!(!step.expected.is_empty(), "{step:?}");
        }
    }
}
