//! Runs the commands of the manual as a user who follows it.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, symlink},
    path::PathBuf,
    slice,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::{Context, Result};
use environment::{
    Environment,
    cluster::Shape,
    example,
    management::add_ons,
    network::Network,
    process::{self, Process},
    steps, versions,
};
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;
use xtask::{
    manual::{Step, accept_plans, edit},
    paths,
    progress::Progress,
};

use crate::invariants;

/// Timeout for the commands of a page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(900);
/// Third octet of the addresses of the cluster, which no other scenario uses.
const SUBNET: u8 = 250;
/// Password of the user of the simulated site.
pub(super) const PASSWORD: &str = "Basalt@12345";

/// Whether a page was read since the last scenario has ended.
static WAS_READ: AtomicBool = AtomicBool::new(false);

/// Options of bash, so that it stops at the first command that fails, and logs each command with
/// page and line.
pub(super) const PRELUDE: &str = "\
unset BASH_ENV
set -o errexit -o pipefail -o xtrace
shopt -s expand_aliases
PS4='+ $BASH_SOURCE:$LINENO: '
";

/// kubectl without pods: programs in containers run as processes.
const KUBECTL: &str = r#"#!/bin/sh
if [ "$1" != exec ]; then exec "$KUBECTL" "$@"; fi
while [ "$1" != -- ]; do shift; done
program=${2#/}
shift 2
exec "$program" "$@"
"#;

/// A page of the manual, and the blocks that need more than their text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    page: String,
    /// Reason why this scenario does not run the page.
    skip: Option<String>,
    #[serde(default)]
    exceptions: Vec<Exception>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Exception {
    /// Text that the block contains.
    block: String,
    /// Commands for what the text of the page asks the user to do.
    before: Option<String>,
    /// Reason why the block does not run.
    skip: Option<String>,
}

/// Returns a page, such as `docs/clusters.md`. Scenarios read the manual only through this
/// function, so that its edits void their results, and no others.
pub(super) fn read(page: &str) -> Result<String> {
    WAS_READ.store(true, Ordering::Relaxed);
    fs::read_to_string(paths::workspace().join(page)).with_context(|| format!("cannot read {page}"))
}

/// Returns whether a page was read since the last call.
pub(super) fn take_was_read() -> bool {
    WAS_READ.swap(false, Ordering::Relaxed)
}

/// Returns the VM template from which the manual creates clusters.
pub(super) fn vm_template() -> Result<String> {
    Ok(format!(
        "basalt-node-{}-20261215-101500-verified",
        versions::pinned()?
    ))
}

/// Returns the VM template with which the manual's upgrade begins.
pub(super) fn previous_vm_template() -> Result<String> {
    Ok(format!(
        "basalt-node-{}-20261201-093000-verified",
        versions::previous()?
    ))
}

fn pages() -> Result<Vec<Page>> {
    Ok(serde_saphyr::from_str(include_str!("manual.yaml"))?)
}

/// Load balancer of the cluster in the manual, with the whole pool of the control plane.
pub fn balancer(network: Network) -> String {
    let backends: Vec<_> = (11..=14)
        .map(|host| network.address(SUBNET, host).to_string())
        .collect();
    format!(
        "{}:6443={}",
        network.address(SUBNET, 10),
        backends.join(",")
    )
}

/// Returns the cluster that the manual creates.
pub(super) fn shape(network: Network) -> Result<Shape> {
    Ok(Shape {
        namespace: "default".to_owned(),
        ..Shape::new("demo", versions::pinned()?, network)
    })
}

/// Gives the site the VM templates that a user of the manual has imported.
pub(super) async fn add_vm_templates(environment: &Environment) -> Result<()> {
    for name in [vm_template()?, previous_vm_template()?] {
        let template = json!({
            "name": name,
            "datastore": "ds-san-1",
            "disksGb": [40],
            "nics": ["dvs-kubernetes/pg-nodes"],
        });
        environment
            .site
            .request(Method::POST, "templates", &template)
            .await?;
    }
    Ok(())
}

/// Follows the manual, and deletes its cluster.
pub async fn run(environment: &mut Environment, progress: &Progress) -> Result<()> {
    let shape = shape(environment.network)?;
    let followed = follow(environment, &shape, progress).await;
    if followed.is_err() {
        steps::dump(environment, "manual", slice::from_ref(&shape)).await;
    }
    let deleted = steps::delete(environment, &shape, progress).await;
    followed.and(deleted)?;
    clean_namespace(environment).await
}

/// Deletes what remains in the namespace after the cluster of the manual.
pub(super) async fn clean_namespace(environment: &Environment) -> Result<()> {
    let mut kubectl = environment.management.kubectl();
    kubectl.args(["delete", "clusterclass/basalt-v1", "secret/dcs-credentials"]);
    process::output(&mut kubectl, None).await.map(drop)
}

async fn follow(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    add_ons::issue_certificates(&environment.management).await?;
    add_ons::report_managers(&environment.management).await?;
    add_vm_templates(environment).await?;
    let values = values(environment.network);
    let mut shell = Shell::new(environment, "manual")?;
    shell
        .variables
        .insert("CA_FILE", environment.site.ca.clone());
    let mut credentials = example::prerequisites(shape)?;
    credentials.retain(|object| object["kind"] == "Secret");
    steps::apply_as_user(environment, &credentials).await?;
    for Page { page, .. } in pages()?.into_iter().filter(|page| page.skip.is_none()) {
        let stage = progress.stage(&page);
        // The cluster has the previous version, so that it can be upgraded.
        let script = replace(&script_of(&page)?, &values).replace(
            &format!("--vm-template {}", vm_template()?),
            &format!("--vm-template {}", previous_vm_template()?),
        );
        shell.run(environment, &page, &script).await?;
        let log = shell.dir.join(format!("{}.log", page.replace('/', "-")));
        check_output(&read(&page)?, &fs::read_to_string(log)?)?;
        stage.done("");
    }
    invariants::hold(environment, shape).await
}

/// Returns the first step of a page whose commands contain a text.
pub(super) fn step_with<'a>(page: &'a str, text: &str) -> Option<Step<'a>> {
    let steps = xtask::manual::steps(page, "");
    steps.into_iter().find(|step| step.commands.contains(text))
}

/// Fails unless the output of all commands of a page has what the page shows.
pub(super) fn check_output(page: &str, output: &str) -> Result<()> {
    let steps = xtask::manual::steps(page, "");
    steps.iter().try_for_each(|step| step.check(output))
}

/// The shell of a user who has built a release and has access to the management cluster.
pub(super) struct Shell {
    /// The working directory, which is also the home directory.
    pub dir: PathBuf,
    /// Environment variables that name files.
    pub variables: BTreeMap<&'static str, PathBuf>,
}

impl Shell {
    /// Creates the working directory with this name.
    pub fn new(environment: &Environment, name: &str) -> Result<Self> {
        let dir = environment.dir.join(name);
        for folder in ["bin", "docs", "target"] {
            fs::create_dir_all(dir.join(folder))?;
        }
        symlink(
            environment.dir.join("releases"),
            dir.join("target/releases"),
        )?;
        fs::write(dir.join("prelude.sh"), PRELUDE)?;
        fs::write(dir.join("bin/kubectl"), KUBECTL)?;
        fs::set_permissions(dir.join("bin/kubectl"), Permissions::from_mode(0o755))?;
        let variables = BTreeMap::from([
            ("BASH_ENV", dir.join("prelude.sh")),
            ("HOME", dir.clone()),
            ("XDG_CONFIG_HOME", dir.clone()),
            ("KUBECONFIG", environment.management.kubeconfig.clone()),
            ("KUBECTL", environment.toolchain.join("kubectl")),
        ]);
        Ok(Self { dir, variables })
    }

    /// Runs a script under the name of its page, and fails at the first command that fails.
    pub async fn run(&self, environment: &mut Environment, page: &str, script: &str) -> Result<()> {
        fs::write(self.dir.join(page), script)?;
        let path = env::var_os("PATH").unwrap_or_default();
        let programs = [
            self.dir.join("bin"),
            environment.toolchain.clone(),
            environment.inputs.binaries.clone(),
        ];
        let path = env::join_paths(programs.into_iter().chain(env::split_paths(&path)))?;
        let mut bash = Command::new("bash");
        bash.arg(page)
            .current_dir(&self.dir)
            .envs(&self.variables)
            .env("PATH", path)
            .env("CLUSTERCTL_DISABLE_VERSIONCHECK", "true");
        Process::start(&page.replace('/', "-"), &mut bash, &self.dir)?
            .finish(PAGE_TIMEOUT)
            .await?;
        environment.check_processes()
    }
}

/// Returns what a user replaces in the manual, and the values for the simulated site.
fn values(network: Network) -> Vec<(&'static str, String)> {
    let [first, second] = network.prefix;
    let mut values = vec![
        ("https://10.0.0.1:7443", network.endpoint()),
        ("10.0.1.", format!("{first}.{second}.{SUBNET}.")),
    ];
    let others = [
        // A smaller cluster is replaced sooner.
        (
            "basalt new demo",
            "basalt new demo --control-plane 1 --workers 1",
        ),
        ("replicas: 2", "replicas: 1"),
        ("replicas: 3", "replicas: 2"),
        ("/usr/local/bin", "bin"),
        ("NAMESPACE", "default"),
        ("NAME", "demo-workers"),
    ];
    values.extend(others.map(|(text, value)| (text, value.to_owned())));
    values
}

pub(super) fn replace(text: &str, values: &[(&str, String)]) -> String {
    values
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Returns the blocks of commands of a page, at their index when the page is split at fences.
pub(super) fn blocks(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let blocks = page.split("```").enumerate().skip(1).step_by(2);
    blocks.filter_map(|(index, block)| Some((index, block.strip_prefix("sh\n")?)))
}

/// Reads a page, and returns its script with the exceptions of `manual.yaml`.
pub(super) fn script_of(path: &str) -> Result<String> {
    let page = pages()?
        .into_iter()
        .find(|page| page.page == path)
        .with_context(|| format!("manual.yaml does not list {path}"))?;
    let text = read(path)?;
    let clusters = read("docs/clusters.md")?;
    // A page without commands that apply a file refers to those of the page about clusters.
    let (_, apply) = blocks(&text)
        .chain(blocks(&clusters))
        .find(|(_, commands)| commands.contains("--watch"))
        .context("no block applies a file")?;
    Ok(script(&text, &page.exceptions, apply))
}

/// Returns the commands of a page as a script. Each is in the line that it has in the page. The
/// commands `apply` follow each edit.
fn script(page: &str, exceptions: &[Exception], apply: &str) -> String {
    let mut parts: Vec<_> = page
        .split("```")
        .map(|part| "\n".repeat(part.matches('\n').count()))
        .collect();
    for (index, commands) in blocks(page) {
        let exception = exceptions
            .iter()
            .find(|exception| commands.contains(&exception.block));
        if exception.is_none_or(|exception| exception.skip.is_none()) {
            let before = exception
                .and_then(|exception| exception.before.as_deref())
                .unwrap_or_default();
            parts[index] = format!("{before}\n{}", accept_plans(commands));
        }
    }
    for (part, block) in parts.iter_mut().zip(page.split("```")) {
        if let Some(diff) = block.strip_prefix("diff\n") {
            let apply = accept_plans(apply).replace('\n', "; ");
            // A trace of the edit would repeat the file, which could pass for an expected output.
            let edit = edit(diff, "demo.yaml");
            *part = format!("set +x; {edit}; set -x; {apply}{part}");
        }
    }
    parts.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_keep_their_lines() {
        let exception = |block: &str, before: Option<&str>, skip: Option<&str>| Exception {
            block: block.to_owned(),
            before: before.map(str::to_owned),
            skip: skip.map(str::to_owned),
        };
        let page = "Text\n```sh\none\n```\n\n1. List:\n\n   ```sh\n   two \\\n     2\n   ```\n\
                    ```yaml\na: b\n```\n```sh\nthree\n```\n";
        let exceptions = [
            exception("two", Some("mkdir a"), None),
            exception("three", None, Some("a reason")),
        ];
        let script = script(page, &exceptions, "");
        assert_eq!(
            script,
            "\n\none\n\n\n\n\nmkdir a\n   two \\\n     2\n   \n\n\n\n\n\n\n"
        );
        assert_eq!(script.lines().count(), page.lines().count());
    }

    #[test]
    fn all_pages_for_users_are_listed() {
        let read = |page: &str| read(page).unwrap();
        let summary = read("docs/SUMMARY.md");
        let (for_users, _) = summary.split_once("# Develop").unwrap();
        let links = for_users
            .split("](")
            .skip(1)
            .map(|link| link.split_once(')').unwrap().0);
        let mut expected: Vec<_> = links.map(|link| format!("docs/{link}")).collect();
        expected.retain(|page| blocks(&read(page)).next().is_some());
        let mut listed: Vec<_> = pages().unwrap().into_iter().map(|page| page.page).collect();
        expected.sort();
        listed.sort();
        assert_eq!(listed, expected);
    }

    #[test]
    fn each_exception_is_for_one_block() {
        for Page {
            page, exceptions, ..
        } in pages().unwrap()
        {
            let text = read(&page).unwrap();
            for Exception {
                block,
                before,
                skip,
            } in exceptions
            {
                assert_eq!(
                    blocks(&text)
                        .filter(|(_, commands)| commands.contains(&block))
                        .count(),
                    1,
                    "{page}: {block}"
                );
                assert!(
                    before.is_some() != skip.is_some(),
                    "{page}: {block}: either `before` or `skip`"
                );
                assert!(
                    before.is_none_or(|before| !before.contains('\n')),
                    "{page}: {block}: one line"
                );
            }
        }
    }
}
