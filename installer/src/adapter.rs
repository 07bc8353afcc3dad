//! Runs commands of the adapter on this computer. Only the adapter calls the site.

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::api::core::v1::Secret;
use kubectl_basalt::access::{
    adapter::{LONG_TIMEOUT, TIMEOUT},
    sites,
};
use local_cluster::process;
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{installation::Installation, logins::Login, media};

pub const PROGRAM: &str = "basalt-dcs-adapter";
/// The file that the adapter writes to the directory of `--record`.
pub const RECORD_FILE: &str = "record.json";

/// The adapter with the login of the site.
#[derive(Clone)]
pub struct Adapter<'a> {
    pub installation: &'a Installation,
    pub secret: Secret,
}

impl<'a> Adapter<'a> {
    pub fn new(installation: &'a Installation, login: &Login) -> Self {
        let Installation {
            settings, cluster, ..
        } = installation;
        let secret = login.site_secret(
            cluster.credentials_secret(),
            &settings.site,
            Some(&settings.share.address),
        );
        Self {
            installation,
            secret,
        }
    }

    /// Adds what the hosts need to read the share through CIFS.
    pub fn with_cifs(mut self, login: Option<&Login>) -> Self {
        if let Some(login) = login {
            media::add_login(&mut self.secret, login);
        }
        self
    }

    /// Runs `inventory` or `check`, and records its calls.
    pub async fn examine<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let mut command = command(self.installation);
        command.args([name, "--output=json", &record_flag(self.installation, name)]);
        json(&mut command, &sites::as_input(&self.secret)?).await
    }

    /// Runs a command that only reads. `objects` precede the Secret in its input.
    pub async fn read<T: DeserializeOwned>(&self, name: &str, objects: &[u8]) -> Result<T> {
        let input = [objects, &sites::as_input(&self.secret)?].concat();
        json(
            command(self.installation).args([name, "--output=json"]),
            &input,
        )
        .await
    }

    /// Runs a command that changes the site, and passes each line of its output on.
    pub async fn follow(&self, arguments: &[String], mut show: impl FnMut(&str)) -> Result<()> {
        let input = sites::as_input(&self.secret)?;
        let mut child =
            process::spawn_piped(command(self.installation).args(arguments), &input).await?;
        let mut lines =
            BufReader::new(child.stdout.take().context("the adapter has no output")?).lines();
        let ended = timeout(LONG_TIMEOUT, async {
            while let Some(line) = lines.next_line().await? {
                show(&line);
            }
            child.wait_with_output().await
        });
        let output = ended.await.context("the site has not finished")??;
        ensure!(output.status.success(), problem(&output));
        Ok(())
    }
}

/// Returns the adapter with the share of this computer.
pub fn command(installation: &Installation) -> Command {
    let mut adapter = installation.bundle.programs().command(PROGRAM);
    // With a strict umask of the user, the hosts could not read boot media.
    adapter
        .env("MEDIA_DIRECTORY", &installation.settings.share.directory)
        .env("MEDIA_MODE", "644");
    adapter
}

/// Returns the flag with which a command of the adapter adds its calls to the report.
pub fn record_flag(installation: &Installation, name: &str) -> String {
    process::path_flag("record", installation.folder.records().join(name))
}

/// Returns the output of a program that also prints JSON if its exit code reports findings.
pub async fn json<T: DeserializeOwned>(program: &mut Command, input: &[u8]) -> Result<T> {
    let child = process::spawn_piped(program, input).await?;
    let output = timeout(TIMEOUT, child.wait_with_output())
        .await
        .with_context(|| format!("`{}` has not finished", process::display(program)))??;
    serde_json::from_slice(&output.stdout).map_err(|_| anyhow!(problem(&output)))
}

fn problem(output: &std::process::Output) -> String {
    match String::from_utf8_lossy(&output.stderr)
        .trim()
        .trim_start_matches("error: ")
    {
        "" => format!("the program has ended with {}", output.status),
        message => message.to_owned(),
    }
}

/// Returns the flags that have a value.
pub fn flags(values: &[(&str, Option<&str>)]) -> Vec<String> {
    values
        .iter()
        .filter_map(|(name, value)| Some(format!("--{name}={}", (*value)?)))
        .collect()
}
