//! The tiers of `cargo xtask test`.

use std::{
    fs, panic,
    path::PathBuf,
    process::{self, Command},
    sync::{Mutex, PoisonError},
    thread,
    time::Instant,
};

use anyhow::{Context, Result};
use xtask::{
    cloud_init, command,
    fleet::name,
    packages, paths,
    progress::Progress,
    results::Outcome,
    tier::Tier,
    toolchain::{self, Build, etcd},
};

use super::{
    clippy,
    journal::Journal,
    lint,
    options::Options,
    preparation,
    programs::{
        TestPrograms,
        TestTarget::{self, Integration, Library},
    },
    proxies,
    rows::OTHER_TESTS,
    scope::Scope,
    simulation,
    tally::{Tally, cargo_tally, e2e_tally, watch, watch_except},
    whole_commands,
};
use crate::{
    Guests,
    environment::{self, Prepared},
};

/// Environments in which scenarios with memory guests run at the same time. They mostly wait.
/// `--soak` has busier ones, and leaves the last environment out.
const MEMORY_ENVIRONMENTS: &[&str] = &["memory-1", "memory-2", "memory-3", "memory-4"];
/// The same for real nodes, which need more CPU time. Only `--soak` has enough scenarios for both,
/// and each needs two cores.
const NODE_ENVIRONMENTS: &[&str] = &["test-1", "test-2"];

/// Programs with unit tests that run at the same time. The longest ones mostly wait.
const UNIT_LANES: usize = 3;

/// Garbage collection of API servers and other Go programs. They use most of the CPU time of a run.
const GO_SETTINGS: [(&str, &str); 2] = [("GOGC", "400"), ("GOMEMLIMIT", "1536MiB")];

/// What the tiers of a run share.
pub struct Tiers<'a> {
    pub options: &'a Options,
    pub scope: Scope<'a>,
    /// The programs of environments, if a selected tier needs them.
    pub prepared: Option<Prepared>,
    pub programs: TestPrograms,
    /// The results of `--all`.
    pub journal: Option<&'a Journal>,
    pub progress: &'a Progress,
}

impl Tiers<'_> {
    /// Runs a tier.
    pub fn run(&self, tier: Tier) -> Tally {
        let result = match tier {
            Tier::Lint => self.row(tier, OTHER_TESTS, || Ok(self.lint())),
            Tier::Unit => self.row(tier, OTHER_TESTS, || self.unit()),
            Tier::Simulation => self.simulation(),
            Tier::Api => self.row(tier, OTHER_TESTS, || self.api()),
            Tier::E2e => {
                let count = MEMORY_ENVIRONMENTS.len() - usize::from(self.options.soak);
                self.scenarios(tier, Guests::Memory, &MEMORY_ENVIRONMENTS[..count])
            }
            Tier::Node => match environment::sandbox_problem() {
                Some(problem) => Ok(Tally::skipped("the node tier", &problem)),
                None => self.node(),
            },
        };
        result.unwrap_or_else(|error| {
            Tally::of(&format!("tier {}", name(tier)), Err(error), self.progress)
        })
    }

    /// Runs what has this name in the table of `--all`, if it is selected, and records its result.
    fn row(&self, tier: Tier, test: &str, run: impl FnOnce() -> Result<Tally>) -> Result<Tally> {
        if !self.scope.has(tier, test) {
            return Ok(Tally::default());
        }
        let started = Instant::now();
        let tally = run().unwrap_or_else(|error| {
            Tally::of(
                &format!("{}: {test}", name(tier)),
                Err(error),
                self.progress,
            )
        });
        // Tests that this host has skipped are still to run.
        if let Some(journal) = &self.journal
            && (tally.failed > 0 || tally.skipped == 0)
        {
            journal.record(&Outcome {
                tier,
                name: test.to_owned(),
                passed: tally.failed == 0,
                seconds: started.elapsed().as_secs(),
                has_read_manual: false,
            })?;
        }
        Ok(tally)
    }

    /// Builds what the selected scenarios of a tier need. No tier may run meanwhile.
    pub fn provide_needs(&self, tier: Tier) -> Result<()> {
        let can_run = match tier {
            Tier::E2e => true,
            Tier::Node => environment::sandbox_problem().is_none(),
            _ => false,
        };
        if !can_run {
            return Ok(());
        }
        preparation::provide_needs(tier, &self.scope, self.prepared()?, self.progress)
    }

    /// Returns the programs of environments.
    pub fn prepared(&self) -> Result<&Prepared> {
        self.prepared
            .as_ref()
            .context("the programs of this tier are not built")
    }

    fn lint(&self) -> Tally {
        let mut tally = Tally::default();
        if self.options.has_quick_part() {
            tally += lint::quick_checks(self.progress);
        }
        // No other check denies warnings.
        if *clippy::IS_INSTALLED {
            let result = if self.options.has_slow_part() {
                clippy::check_all(self.progress)
            } else {
                clippy::check_tests(self.progress)
            };
            tally += Tally::of("clippy", result, self.progress);
        } else {
            tally += Tally::skipped("clippy", &clippy::how_to_install());
        }
        if self.options.has_slow_part() {
            tally += lint::slow_checks(self.progress);
        }
        tally
    }

    fn unit(&self) -> Result<Tally> {
        let queue = Mutex::new(self.programs.all(self.progress)?.into_iter());
        let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
        in_threads(0..UNIT_LANES, |_| {
            let mut tally = Tally::default();
            while let Some(mut program) = next() {
                let tests = program.command.args(self.options.test_filter());
                let prefix = format!("{}  ", program.name);
                tally += watch(tests, &prefix, cargo_tally, self.progress)?;
            }
            Ok(tally)
        })
    }

    fn simulation(&self) -> Result<Tally> {
        if self.journal.is_none() {
            return simulation::run(self.options, self.progress);
        }
        let mut tally = Tally::default();
        for (part, test) in simulation::parts() {
            tally += self.row(Tier::Simulation, &test, || {
                simulation::run_part(part, self.options, self.progress)
            })?;
        }
        Ok(tally)
    }

    fn api(&self) -> Result<Tally> {
        let model_tests = self
            .programs
            .executable(Integration("conformance"), self.progress)?;
        let mut e2e = self.prepared()?.e2e();
        e2e.envs(GO_SETTINGS).arg("api");
        if let Some(filter) = self.options.test_filter() {
            e2e.args(["--filter", filter]);
        }
        e2e.arg("--model-tests").arg(model_tests);
        let mut tally = watch(&mut e2e, "", e2e_tally, self.progress)?;
        tally += self.boot_data()?;
        tally += self.with_etcd()?;
        if self.options.has_slow_part() {
            tally += self.page_of_simulator()?;
            tally += proxies::run(self)?;
        }
        Ok(tally)
    }

    fn page_of_simulator(&self) -> Result<Tally> {
        let Some(mut tests) = self.ignored_if_selected(Integration("rest"))? else {
            return Ok(Tally::default());
        };
        packages::ensure_for_test("chromium", self.progress)?;
        match packages::find("chromium") {
            Some(_) => self.run_tests(&mut tests),
            None => Ok(Tally::skipped(
                "the page of the simulated site",
                "Chromium is not installed",
            )),
        }
    }

    /// Tests the client of etcd and the data of backups with real processes. `--soak` adds the
    /// other releases of etcd.
    fn with_etcd(&self) -> Result<Tally> {
        let releases = if self.options.soak {
            etcd::ALL
        } else {
            etcd::PINNED
        };
        let directory = etcd::directory(releases, self.progress)?;
        let mut client = self.ignored(Library("etcd"))?;
        let mut tally = self.run_tests(client.env("BASALT_ETCD_DIR", &directory))?;
        let mut backups = self.ignored(Library("backup"))?;
        for program in ["age", "minio"] {
            if packages::find(program).is_none() {
                backups.args(["--skip", &format!("with_{program}")]);
                tally += Tally::skipped(&format!("backups with {program}"), "it is not installed");
            }
        }
        tally += self.run_tests(backups.env("BASALT_ETCD_DIR", &directory))?;
        Ok(tally)
    }

    /// Tests bootstrap data with cloud-init, Ignition and kubeadm. Tests whose program is not
    /// available are skipped.
    fn boot_data(&self) -> Result<Tally> {
        let mut tally = Tally::default();
        let mut tests = self.ignored(Integration("boot_data"))?;
        let mut kubeadm = self.prepared()?.tool("kubeadm");
        if !kubeadm.is_file() {
            kubeadm = toolchain::program("kubernetes", "kubeadm", Build::Debug, self.progress)?;
        }
        tests.env("BOOT_DATA_KUBEADM", kubeadm);
        let mut provide = |test: &str, variable: &str, tool: Result<PathBuf>| match tool {
            Ok(path) => _ = tests.env(variable, path),
            Err(reason) => {
                tests.args(["--skip", test]);
                tally += Tally::skipped(
                    &format!("the boot data test {test}"),
                    &format!("{reason:#}"),
                );
            }
        };
        provide(
            "cloud_init",
            "BOOT_DATA_CLOUD_INIT",
            cloud_init::modules(self.progress),
        );
        provide(
            "ignition",
            "BOOT_DATA_IGNITION_VALIDATE",
            toolchain::ignition_validate(self.progress),
        );
        tally += self.run_tests(&mut tests)?;
        Ok(tally)
    }

    fn node(&self) -> Result<Tally> {
        let has_cores = thread::available_parallelism().is_ok_and(|cores| cores.get() >= 4);
        let environments = &NODE_ENVIRONMENTS[..=usize::from(self.options.soak && has_cores)];
        let mut tally = self.scenarios(Tier::Node, Guests::Sandbox, environments)?;
        if self.options.turn.is_none() {
            tally += self.row(Tier::Node, OTHER_TESTS, || self.with_root())?;
            tally += self.whole_commands()?;
        }
        Ok(tally)
    }

    fn whole_commands(&self) -> Result<Tally> {
        let mut tally = Tally::default();
        for scenario in whole_commands::SCENARIOS
            .iter()
            .filter(|scenario| self.scope.has(Tier::Node, scenario.name))
        {
            if self.options.soak {
                tally += self.row(Tier::Node, scenario.name, || {
                    let mut programs = scenario.programs.iter().map(|program| program.name);
                    if let Some(missing) = programs.find(|name| packages::find(name).is_none()) {
                        let reason = format!("{missing} is not installed");
                        return Ok(Tally::skipped(scenario.name, &reason));
                    }
                    let result = (scenario.function)(self.options, self.progress);
                    Ok(Tally::of(scenario.name, result, self.progress))
                })?;
            } else {
                self.progress
                    .output(format!("skipped {} (--soak)", scenario.name));
                tally.skipped += 1;
                tally.left_to_soak += 1;
            }
        }
        Ok(tally)
    }

    /// Tests the boot scripts on real disks, and the sandboxes.
    fn with_root(&self) -> Result<Tally> {
        let prepared = self.prepared()?;
        let mut tally = Tally::default();
        let mut scripts = self.ignored(Library("dcs_controller"))?;
        let mut sandbox = self.ignored(Integration("sandbox"))?;
        if packages::find("shellcheck").is_none() {
            scripts.args(["--skip", "shellcheck"]);
            tally += Tally::skipped("shellcheck of boot scripts", "it is not installed");
        }
        tally += self.run_tests(&mut scripts)?;
        tally += self.run_tests(sandbox.env("BASALT_IMAGE_DIR", prepared.images()))?;
        Ok(tally)
    }

    /// Runs scenarios in several environments. Each environment takes the next scenario when it has
    /// finished one.
    fn scenarios(&self, tier: Tier, guests: Guests, environments: &[&str]) -> Result<Tally> {
        let shared = paths::run_dir("shared").join(format!("{}-{}", process::id(), name(guests)));
        fs::create_dir_all(&shared)
            .with_context(|| format!("cannot create {}", shared.display()))?;
        let run = |environment: &str| {
            let mut e2e = self.prepared()?.e2e();
            e2e.args(["run", "--guests", &name(guests)]);
            e2e.args(["--environment", environment]);
            e2e.arg("--shared").arg(&shared);
            e2e.envs(GO_SETTINGS);
            e2e.args(self.scope.choice(tier).arguments());
            e2e.args(self.journal.map(|_| "--print-outcomes"));
            e2e.args((self.options.record && guests == Guests::Sandbox).then_some("--record"));
            let mut errors = Vec::new();
            let record = |line: &str| {
                let (Some(journal), Ok(outcome)) = (self.journal, serde_json::from_str(line))
                else {
                    return false;
                };
                errors.extend(journal.record(&outcome).err());
                true
            };
            let prefix = format!("{environment}  ");
            let tally = watch_except(&mut e2e, &prefix, e2e_tally, record, self.progress)?;
            errors.pop().map_or(Ok(tally), Err)
        };
        let total = in_threads(environments.iter().copied(), run);
        fs::remove_dir_all(&shared)?;
        total
    }

    /// Returns a command that runs the tests of a program that cargo ignores, because they need
    /// more than the program.
    fn ignored(&self, target: TestTarget) -> Result<Command> {
        let mut tests = Command::new(self.programs.executable(target, self.progress)?);
        tests.arg("--ignored").args(self.options.test_filter());
        Ok(tests)
    }

    /// Like [`Self::ignored`], if the filter selects any of these tests.
    pub fn ignored_if_selected(&self, target: TestTarget) -> Result<Option<Command>> {
        let tests = self.ignored(target)?;
        let mut list = Command::new(tests.get_program());
        let listed = command::output(list.args(tests.get_args()).arg("--list"))?;
        Ok(listed.contains(": test").then_some(tests))
    }

    /// Runs a program with Rust's test harness.
    pub fn run_tests(&self, tests: &mut Command) -> Result<Tally> {
        watch(tests, "", cargo_tally, self.progress)
    }
}

/// Runs tests in one thread for each lane, and adds up the results.
fn in_threads<T: Send>(
    lanes: impl Iterator<Item = T>,
    run: impl Fn(T) -> Result<Tally> + Sync,
) -> Result<Tally> {
    thread::scope(|scope| {
        let running: Vec<_> = lanes.map(|lane| scope.spawn(|| run(lane))).collect();
        let mut total = Tally::default();
        for lane in running {
            total += lane
                .join()
                .unwrap_or_else(|cause| panic::resume_unwind(cause))?;
        }
        Ok(total)
    })
}
