//! A user who runs commands of the manual for the cluster of a scenario.

use std::{
    collections::BTreeMap,
    env, fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use environment::{Environment, backup, cluster::Shape, process::Process, providers::BACKUP, wait};
use tokio::process::Command;
use xtask::{manual::Step, progress::Progress};

use super::manual;

const PAGES: [&str; 8] = [
    "docs/backup.md",
    "docs/runbooks.md",
    "docs/credentials.md",
    "docs/teams.md",
    "docs/air-gap.md",
    "docs/upgrade.md",
    "docs/storage.md",
    "docs/gitops.md",
];

pub struct User<'a> {
    pub shape: Shape,
    pub progress: &'a Progress,
    /// What the user replaces in the commands.
    pub values: Vec<(&'static str, String)>,
    /// Variables that the user has exported.
    pub variables: BTreeMap<&'static str, String>,
    /// Timeout for the commands of a block.
    pub timeout: Duration,
    /// The working directory of the commands.
    pub dir: PathBuf,
    /// The directory with the plugin that the user has installed.
    pub binaries: PathBuf,
}

impl<'a> User<'a> {
    pub fn new(environment: &Environment, shape: &Shape, progress: &'a Progress) -> Result<Self> {
        let dir = environment.dir.join(format!("user-{}", shape.name));
        fs::create_dir_all(&dir)?;
        let values = vec![
            ("default/prod", format!("{}/prod", shape.namespace)),
            ("prod", shape.name.clone()),
            // Scenarios share a namespace.
            ("backup-key", format!("{}-backup-key", shape.name)),
            ("backup-s3", format!("{}-backup-s3", shape.name)),
            (
                "target/releases",
                environment.dir.join("releases").display().to_string(),
            ),
        ];
        Ok(Self {
            shape: shape.clone(),
            progress,
            values,
            variables: BTreeMap::new(),
            timeout: Duration::from_secs(900),
            dir,
            binaries: environment.inputs.binaries.clone(),
        })
    }

    /// Installs the add-on, unless an earlier scenario has.
    pub async fn install(&self, environment: &mut Environment) -> Result<()> {
        if environment.has_manager(BACKUP) {
            return Ok(());
        }
        self.add_provider(environment).await?;
        backup::start_manager(environment, self.progress).await
    }

    /// Creates the objects of the add-on.
    pub async fn add_provider(&self, environment: &mut Environment) -> Result<()> {
        backup::wait_until_installable(environment).await?;
        self.follow(environment, "--addon backup").await.map(drop)
    }

    /// Runs the first block of the manual that contains a text, and returns its output.
    pub async fn follow(&self, environment: &mut Environment, text: &str) -> Result<String> {
        let pages = pages()?;
        let step = first_step_with(&pages, text)?;
        let output = self.run(environment, &self.commands_of(&step)).await?;
        step.check(&output)?;
        Ok(output)
    }

    /// Takes a step of a page, and checks what it prints.
    pub async fn take(&self, environment: &mut Environment, step: &Step<'_>) -> Result<()> {
        let commands = manual::replace(&step.commands, &self.values);
        let with_errors = format!("set +x; exec 2>&1; {commands}");
        step.check(&self.run(environment, &with_errors).await?)
    }

    /// Returns the first block of the manual that contains a text, with the user's values.
    pub fn commands(&self, text: &str) -> Result<String> {
        Ok(self.commands_of(&first_step_with(&pages()?, text)?))
    }

    fn commands_of(&self, step: &Step<'_>) -> String {
        // A block in a list is indented, and so is the end of its here-document.
        let is_indented = step.commands.starts_with(' ');
        let lines = step.commands.lines();
        let lines: Vec<_> = lines
            .map(|line| {
                line.strip_prefix("   ")
                    .filter(|_| is_indented)
                    .unwrap_or(line)
            })
            .collect();
        manual::replace(&lines.join("\n"), &self.values)
    }

    /// Runs commands in the namespace of the cluster, and confirms with its name. Crashed managers
    /// are restarted.
    pub async fn run(&self, environment: &mut Environment, commands: &str) -> Result<String> {
        let name = &self.shape.name;
        let started = Instant::now();
        fs::copy(
            &environment.management.kubeconfig,
            self.dir.join("kubeconfig"),
        )?;
        let context = format!(
            "kubectl config set-context --current --namespace {} > /dev/null",
            self.shape.namespace
        );
        let script = format!(
            "{context}\nexec < <(yes {name}) > output\n{}{commands}\n",
            manual::PRELUDE
        );
        let path = env::var_os("PATH").unwrap_or_default();
        let programs = [environment.toolchain.clone(), self.binaries.clone()];
        let mut bash = Command::new("bash");
        bash.args(["-c", &script])
            .current_dir(&self.dir)
            .env("KUBECONFIG", self.dir.join("kubeconfig"));
        bash.env(
            "PATH",
            env::join_paths(programs.into_iter().chain(env::split_paths(&path)))?,
        );
        bash.env("HOME", &self.dir)
            .env("XDG_CONFIG_HOME", &self.dir)
            .env("CLUSTERCTL_DISABLE_VERSIONCHECK", "true");
        bash.envs(&self.variables);
        let mut process = Process::start("bash", &mut bash, &self.dir)?;
        let status = wait::until(self.timeout, async || {
            environment.check_processes()?;
            Ok(process
                .ended()
                .ok_or_else(|| "the commands have not ended".to_owned()))
        });
        let status = status.await;
        let output = fs::read_to_string(self.dir.join("output")).unwrap_or_default();
        let first = commands.lines().next().unwrap_or_default();
        self.progress.line(format!(
            "$ {first}   ({} s)\n{}",
            started.elapsed().as_secs(),
            output.trim_end()
        ));
        ensure!(
            status?.success(),
            "the commands have failed; see {}",
            self.dir.join("bash.log").display()
        );
        Ok(output)
    }
}

fn pages() -> Result<Vec<String>> {
    PAGES.into_iter().map(manual::read).collect()
}

fn first_step_with<'a>(pages: &'a [String], text: &str) -> Result<Step<'a>> {
    let mut steps = pages
        .iter()
        .filter_map(|page| manual::step_with(page, text));
    steps
        .next()
        .with_context(|| format!("no block of the manual contains {text}"))
}
