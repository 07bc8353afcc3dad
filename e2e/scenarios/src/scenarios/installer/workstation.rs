//! The computer of a user at the site: it has the archive of the bundle, the share, and a registry.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    kubectl::Kubectl,
    mirror::REGISTRY_PORT,
    process::{self, path_flag},
    wait,
};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::{paths, progress::Progress, releases::Built};

use super::{
    bundle::{self, Kubernetes},
    terminal::Terminal,
};
use crate::scenarios::{
    manual, minio,
    outages::text,
    private_registry::{self, Login, Registry},
};

/// The simulator reads a directory for this address, and connects to nothing.
pub const SHARE: &str = "nas.invalid:/export/basalt";
const CIFS_SHARE: &str = "//nas.invalid/basalt";
pub const CIFS_PASSWORD: &str = "Hosts@67890";
pub const ARCHIVE: &str = "basalt-bundle.tar.gz";
const NODE_IMAGE: &str = "basalt-node-";
/// It has no private key.
pub const SSH_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA test";
/// The user, whom no pod has.
pub const USER: u32 = 4242;

/// Adds the share to the inventory of the site of an environment.
pub fn add_share(inventory: &mut Value, environment: &Path) -> Result<()> {
    let directory = environment.join("share");
    let nfs = json!({"address": SHARE, "directory": directory});
    let cifs = json!({"address": CIFS_SHARE, "directory": directory, "user": "hosts", "password": CIFS_PASSWORD});
    inventory["shares"]
        .as_array_mut()
        .context("the site has no shares")?
        .extend([nfs, cifs]);
    Ok(())
}

pub struct Workstation<'a> {
    pub environment: &'a Environment,
    pub progress: &'a Progress,
    pub home: PathBuf,
    /// `docs/first-cluster.md`, with the addresses of the simulated site.
    pub page: String,
    /// The start of the addresses of its clusters, such as `10.77.251.`.
    pub prefix: String,
    dir: PathBuf,
    dialogue: String,
    terminals: Cell<u32>,
    before: BTreeSet<String>,
    pub registry: Registry,
}

impl<'a> Workstation<'a> {
    /// `subnet` is the third octet of the cluster's addresses, which no other scenario may use.
    pub async fn new(
        environment: &'a Environment,
        subnet: u8,
        login: Login,
        progress: &'a Progress,
    ) -> Result<Self> {
        let network = environment.network;
        let dir = environment.dir.join(format!("workstation-{subnet}"));
        let home = dir.join("home");
        fs::create_dir_all(&home)?;
        chown(&home, Some(USER), Some(USER))?;
        let share = environment.dir.join("share");
        fs::create_dir_all(&share)?;
        remove_earlier_installation(environment, &share).await?;
        chown(&share, Some(65532), Some(USER))?;
        fs::set_permissions(&share, Permissions::from_mode(0o775))?;
        fs::write(dir.join("login.sh"), include_str!("login.sh"))?;
        let registry = Registry::start(network, login, &dir, progress).await?;
        fs::write(home.join("registry-ca.crt"), &registry.authorities)?;

        fs::create_dir_all(home.join(".ssh"))?;
        fs::write(home.join(".ssh/id_ed25519.pub"), SSH_KEY)?;

        let router = network.site_address();
        let [first, second] = network.prefix;
        let prefix = format!("{first}.{second}.{subnet}.");
        let values = [
            ("https://10.0.0.1:7443", network.endpoint()),
            (": capi", ": basalt".to_owned()),
            ("10.0.0.5:/export/basalt", SHARE.to_owned()),
            ("//10.0.0.5/basalt", CIFS_SHARE.to_owned()),
            ("registry.example.com", registry.tls.host().to_owned()),
            (": 10.0.1.1/24", format!(": {router}/16")),
            ("10.0.0.2", router.to_string()),
            // Sandboxes use the clock of their host, and have no time service.
            ("10.0.0.3", String::new()),
            (": 10.0.1.", format!(": {prefix}")),
        ];
        let page = manual::replace(&manual::read("docs/first-cluster.md")?, &values);
        let dialogue = format!(
            "Password of basalt at the site: {0}\n\
             Password of hosts at the CIFS share: {CIFS_PASSWORD}\n\
             Password of pusher at the registry: {1}\n\
             Password of puller at the registry: {1}\n\
             Password of {2} at the S3 server: {3}\n\
             At least 2 addresses for the control plane, as FIRST-LAST: {prefix}11-12\n\
             At least 2 addresses for the workers, as FIRST-LAST: {prefix}21-22\n\
             Type the name of the cluster to continue: prod\n{page}",
            manual::PASSWORD,
            private_registry::PASSWORD,
            minio::USER,
            minio::PASSWORD,
        );
        let before = site_objects(environment).await?;
        let workstation = Self {
            environment,
            progress,
            home,
            page,
            dir,
            dialogue,
            terminals: Cell::new(0),
            before,
            registry,
            prefix,
        };
        let release = bundle::current_release(environment);
        workstation
            .receive_bundle(&release, &Kubernetes::pinned(environment)?)
            .await?;
        Ok(workstation)
    }

    /// Builds a bundle with the first command of the page. Its archive replaces any other bundle.
    pub async fn receive_bundle(&self, release: &Built, kubernetes: &Kubernetes) -> Result<()> {
        let (_, command) = manual::blocks(&self.page)
            .next()
            .context("the page has no commands")?;
        let built = bundle::build(
            self.environment,
            command,
            release,
            kubernetes,
            self.progress,
        )
        .await?;
        paths::remove_directory(&self.home.join("basalt-bundle"))?;
        let archive = self.home.join(ARCHIVE);
        if archive.exists() {
            fs::remove_file(&archive)?;
        }
        Ok(fs::hard_link(built, archive)?)
    }

    pub fn start(&self, commands: &str) -> Result<Terminal<'_>> {
        self.progress.line(format!("$ {}", commands.trim()));
        let mut script = Command::new("script");
        script.args([
            "--quiet",
            "--return",
            "--command=unshare --mount sh ../login.sh",
            "/dev/null",
        ]);
        script
            .current_dir(&self.home)
            .env("COMMANDS", commands)
            .env("ID", USER.to_string());
        script.envs([
            ("SHARE", self.environment.dir.join("share")),
            ("CHECKOUT", paths::workspace()),
            ("CACHE", paths::cache()),
            ("TARGET", paths::target()),
        ]);
        self.terminals.update(|count| count + 1);
        let screen = self
            .dir
            .join(format!("terminal-{:02}.log", self.terminals.get()));
        Terminal::start(
            script,
            screen,
            self.private("logs/clusterctl.log"),
            &self.dialogue,
        )
    }

    /// Runs commands that must succeed, and returns their output.
    pub async fn run(&self, commands: &str) -> Result<String> {
        let mut terminal = self.start(commands)?;
        ensure!(
            terminal.end().await?,
            "the commands have failed:\n{}",
            terminal.output()
        );
        self.progress.line(terminal.output());
        Ok(terminal.output())
    }

    /// Runs commands that must fail, and print all these texts.
    pub async fn is_refused(&self, commands: &str, expected: &[&str]) -> Result<()> {
        let mut terminal = self.start(commands)?;
        let has_succeeded = terminal.end().await?;
        let output = terminal.output();
        ensure!(
            !has_succeeded && expected.iter().all(|text| output.contains(text)),
            "expected a failure with {expected:?}:\n{output}"
        );
        self.progress.line(output);
        Ok(())
    }

    /// Returns the path of a file that the installer keeps to itself.
    pub fn private(&self, name: &str) -> PathBuf {
        self.home.join("prod/private").join(name)
    }

    /// Returns kubectl for the cluster, on another computer.
    pub fn client(&self) -> Kubectl<'a> {
        Kubectl::with_kubeconfig(self.environment, self.private("kubeconfig"))
    }

    /// Runs that kubectl. White space separates the arguments.
    pub async fn kubectl(&self, arguments: &str) -> Result<String> {
        self.client().line(arguments).await
    }

    pub async fn create(&self, object: &Value) -> Result<String> {
        let input = object.to_string();
        self.client()
            .run(&["create", "--filename=-"], Some(input.as_bytes()))
            .await
    }

    /// Pushes an image of the tests that the bundle lacks.
    pub async fn push(&self, image: &str) -> Result<()> {
        let public = self.environment.network.site_address();
        let mut skopeo = Command::new("skopeo");
        skopeo
            .args(["copy", "--src-tls-verify=false"])
            .arg(format!(
                "--dest-creds=pusher:{}",
                private_registry::PASSWORD
            ))
            .arg(path_flag("dest-cert-dir", self.dir.join("registry-ca")))
            .arg(format!("docker://{public}:{REGISTRY_PORT}/{image}"))
            .arg(format!(
                "docker://{}/kubernetes/{image}",
                self.registry.tls.host()
            ));
        process::output(&mut skopeo, None).await.map(drop)
    }

    /// Returns the IDs of the VMs that were created since the start.
    pub async fn vms(&self) -> Result<Vec<String>> {
        let all = site_objects(self.environment).await?;
        Ok(all
            .difference(&self.before)
            .filter_map(|object| object.strip_prefix("vms "))
            .map(str::to_owned)
            .collect())
    }

    pub async fn ensure_site_is_as_before(&self) -> Result<()> {
        let all = site_objects(self.environment).await?;
        let left: Vec<_> = all.difference(&self.before).collect();
        ensure!(left.is_empty(), "the site has {left:?}");
        Ok(())
    }
}

/// Fails unless all processes of the user end.
pub async fn ensure_no_processes() -> Result<()> {
    wait::until(Duration::from_secs(10), async || {
        let mut pgrep = Command::new("pgrep");
        pgrep.args(["--list-name", "--runstates=R,S,D", &format!("--uid={USER}")]);
        let found = pgrep.output().await?;
        Ok(wait::met(found.status.code() == Some(1), || {
            format!("processes remain: {found:?}")
        }))
    })
    .await
}

/// The scenarios of an environment use the same name for their cluster. Each must import the node
/// image itself, and must not fail because an earlier one has failed and left its VMs.
async fn remove_earlier_installation(environment: &Environment, share: &Path) -> Result<()> {
    paths::remove_directory(&share.join("backups"))?;
    let vms = environment.site.control("vms").await?;
    for vm in vms.as_array().into_iter().flatten() {
        let name = text(vm, "name")?;
        if name.starts_with("prod-") || is_imported_template(name) {
            environment.site.delete_vm(name).await?;
        }
    }
    Ok(())
}

fn is_imported_template(name: &str) -> bool {
    name.starts_with(NODE_IMAGE) && name.ends_with("-sandbox")
}

/// Lists VMs, volumes, rules and boot media. What `down` keeps is left out.
async fn site_objects(environment: &Environment) -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    let mut templates = Vec::new();
    for kind in ["vms", "volumes", "rules"] {
        for object in environment
            .site
            .control(kind)
            .await?
            .as_array()
            .into_iter()
            .flatten()
        {
            let name = object["name"].as_str().unwrap_or_default();
            let id = object["id"].as_str().unwrap_or(name);
            if is_imported_template(name) {
                templates.push(id.to_owned());
            } else if !templates.iter().any(|template| name.starts_with(template)) {
                found.insert(format!("{kind} {id}"));
            }
        }
    }
    for file in fs::read_dir(environment.dir.join("share"))? {
        found.insert(file?.file_name().display().to_string());
    }
    let kept = [NODE_IMAGE, "backups", "rescue-"];
    found.retain(|name| !kept.iter().any(|prefix| name.starts_with(prefix)));
    Ok(found)
}
