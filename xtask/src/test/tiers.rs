//! The tiers of `cargo xtask test`.

use std::{
    env, fs, panic,
    process::{self, Command},
    thread,
};

use anyhow::{Context, Result};
use xtask::{cloud_init, command, fleet::name, packages, paths, progress::Progress, toolchain};

use super::{
    Options, Tier,
    tally::{Tally, cargo_tally, e2e_tally, watch},
};
use crate::{
    Guests,
    environment::{self, Prepared},
    generate, image, qemu, terms,
};

/// Environments in which scenarios with memory guests run at the same time.
const MEMORY_ENVIRONMENTS: &[&str] = &["memory-1", "memory-2"];
/// The same for real nodes, which need more CPU time. Only `--soak` has enough scenarios for both.
const NODE_ENVIRONMENTS: &[&str] = &["test-1", "test-2"];

/// Factor for the number of simulated worlds with `--soak`. They take about half an hour.
const SOAK: u32 = 200;

/// Runs a tier.
pub fn run(tier: Tier, options: &Options, prepared: Option<&Prepared>, progress: &Progress) -> Result<Tally> {
    let prepared = || prepared.context("the programs of this tier are not built");
    match tier {
        Tier::Lint => Ok(lint(progress)),
        Tier::Unit => unit(options, progress),
        Tier::Simulation => simulation(options, progress),
        Tier::Api => api(prepared()?, options, progress),
        Tier::E2e => scenarios(prepared()?, Guests::Memory, MEMORY_ENVIRONMENTS, options),
        Tier::Node => node(prepared()?, options, progress),
    }
}

fn lint(progress: &Progress) -> Tally {
    let mut tally = Tally::of("formatting", cargo(&["fmt", "--all", "--check"], progress));
    let clippy = ["clippy", "--locked", "--workspace", "--all-targets", "--", "--deny", "warnings"];
    tally += Tally::of("clippy", cargo(&clippy, progress));
    tally += Tally::of("generated files", generate::run(true, progress));
    tally += Tally::of("terms", terms::check());
    tally += match packages::find("shellcheck") {
        Some(_) => Tally::of("shellcheck", shellcheck()),
        None => Tally::skipped("shellcheck", "it is not installed"),
    };
    tally
}

/// Checks all files of the repository that begin like a shell script.
fn shellcheck() -> Result<()> {
    let files = command::output(Command::new("git").current_dir(paths::workspace()).arg("ls-files"))?;
    let is_script = |file: &&str| {
        let text = fs::read_to_string(paths::workspace().join(file)).unwrap_or_default();
        text.lines().next().is_some_and(|line| line.starts_with("#!") && line.ends_with("sh"))
    };
    let mut shellcheck = Command::new("shellcheck");
    let output = shellcheck.current_dir(paths::workspace()).args(files.lines().filter(is_script)).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}

/// Runs cargo with a low priority, so that scenarios do not time out.
fn cargo(arguments: &[&str], progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("cargo {}", arguments[0]));
    command::run(command::background_cargo().args(arguments), &stage)?;
    stage.done("");
    Ok(())
}

fn unit(options: &Options, progress: &Progress) -> Result<Tally> {
    let test = ["test", "--locked", "--workspace", "--no-fail-fast", "--tests"];
    cargo(&[&test[..], &["--no-run"]].concat(), progress)?;
    watch(command::cargo().args(test).arg("--").args(&options.filter), "", cargo_tally)
}

/// Runs the simulation with the debug build of the other tiers. Only the worlds of `--soak` pay for an optimised one.
fn simulation(options: &Options, progress: &Progress) -> Result<Tally> {
    let (build, folder, times): (&[&str], _, _) = if options.soak {
        (&["--package", "simulation", "--profile", "simulation"], "simulation", SOAK)
    } else {
        (&["--workspace", "--examples", "--bin", "simulation"], "debug", 1)
    };
    cargo(&[&["build", "--locked"], build].concat(), progress)?;
    let mut simulation = command::background(paths::target().join(folder).join("simulation"));
    simulation.args(["run", "--times", &times.to_string()]).args(filter(options));
    watch(&mut simulation, "simulation  ", e2e_tally)
}

fn filter(options: &Options) -> impl Iterator<Item = &str> {
    options.filter.iter().flat_map(|filter| ["--filter", filter])
}

fn api(prepared: &Prepared, options: &Options, progress: &Progress) -> Result<Tally> {
    let mut e2e = prepared.e2e();
    e2e.arg("api").args(filter(options));
    for executable in environment::build_tests(&["conformance"], progress)? {
        e2e.arg("--model-tests").arg(executable);
    }
    let mut tally = watch(&mut e2e, "", e2e_tally)?;
    tally += boot_data(prepared, options, progress)?;
    Ok(tally)
}

/// Tests bootstrap data with cloud-init, Ignition and kubeadm. Tests whose program is not available are skipped.
fn boot_data(prepared: &Prepared, options: &Options, progress: &Progress) -> Result<Tally> {
    let mut tally = Tally::default();
    let tools = [
        ("cloud_init", "BOOT_DATA_CLOUD_INIT", cloud_init::modules(progress)),
        ("ignition", "BOOT_DATA_IGNITION_VALIDATE", toolchain::ignition_validate(progress)),
    ];
    for executable in environment::build_tests(&["boot_data"], progress)? {
        let mut tests = Command::new(executable);
        tests.arg("--ignored").args(&options.filter).env("BOOT_DATA_KUBEADM", prepared.tool("kubeadm"));
        for (test, variable, tool) in &tools {
            match tool {
                Ok(path) => _ = tests.env(variable, path),
                Err(reason) => {
                    tests.args(["--skip", test]);
                    tally += Tally::skipped(&format!("the boot data test {test}"), &format!("{reason:#}"));
                }
            }
        }
        tally += watch(&mut tests, "", cargo_tally)?;
    }
    Ok(tally)
}

fn node(prepared: &Prepared, options: &Options, progress: &Progress) -> Result<Tally> {
    if !packages::is_root() {
        return Ok(Tally::skipped("the node tier", "sandbox guests need root"));
    }
    if let Err(reason) = prepared.probe() {
        return Ok(Tally::skipped("the node tier", &format!("{reason:#}")));
    }
    // Some scenarios need builds that take many minutes.
    let selected = command::output(prepared.e2e().args(["run", "--list", "--soak"]).args(filter(options)))?;
    let runs = |scenario: &str| options.soak && selected.contains(scenario);
    let previous = runs("next minor version").then(|| toolchain::previous_kubernetes(progress)).transpose()?;
    prepared.build_images(previous.as_deref())?;
    for (scenario, definition) in [("node image", image::NODE_IMAGE), ("plain image", qemu::PLAIN_IMAGE)] {
        if runs(scenario) {
            qemu::prepare(prepared, definition, progress)?;
        }
    }
    if runs("released images") {
        let stage = progress.stage("release");
        command::run(Command::new(env::current_exe()?).arg("release"), &stage)?;
        stage.done("");
    }
    scenarios(prepared, Guests::Sandbox, &NODE_ENVIRONMENTS[..=usize::from(options.soak)], options)
}

/// Runs scenarios in several environments. Each environment takes the next scenario when it has finished one.
fn scenarios(prepared: &Prepared, guests: Guests, environments: &[&str], options: &Options) -> Result<Tally> {
    let shared = paths::run_dir("shared").join(format!("{}-{}", process::id(), name(guests)));
    fs::create_dir_all(&shared).with_context(|| format!("cannot create {}", shared.display()))?;
    let run = |environment: &str| {
        let mut e2e = prepared.e2e();
        e2e.args(["run", "--guests", &name(guests), "--environment", environment]).arg("--shared").arg(&shared);
        e2e.args(filter(options)).args(options.soak.then_some("--soak"));
        e2e.args((options.record && guests == Guests::Sandbox).then_some("--record"));
        watch(&mut e2e, &format!("{environment}  "), e2e_tally)
    };
    let tallies: Vec<_> = thread::scope(|scope| {
        let running: Vec<_> = environments.iter().map(|environment| scope.spawn(|| run(environment))).collect();
        running.into_iter().map(|run| run.join().unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    });
    fs::remove_dir_all(&shared)?;
    let mut total = Tally::default();
    for tally in tallies {
        total += tally?;
    }
    Ok(total)
}
