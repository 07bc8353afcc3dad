//! `basalt-dcs-adapter import`: creates a VM template from an OVF package on a share.
//!
//! The description of the template names its URL. A repeated command finds the template by it, and
//! waits for its task instead of importing it again.

mod hot_plug;
mod request;
mod source;

use std::{iter, path::PathBuf};

use clap::{Args, ValueEnum};
use dcs_proto::{MachineError, error::Reason, v1::Task};
use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};

use self::source::Source;
use crate::{
    inventory,
    output::{Output, print},
    secret::Secret,
    service::{
        tasks, templates,
        tools::{self, ToolsUpgrade},
    },
    session::{Session, Sessions},
    vrm::{codes, path_of, wire},
};

/// Maximum length of a name at the site.
const MAX_NAME: usize = 256;

/// Options of `import`.
#[derive(Args)]
pub struct Options {
    /// The descriptor, as the hosts of the site reach it: `HOST:/DIRECTORY/NAME.ovf` for NFS,
    /// `//HOST/SHARE/NAME.ovf` for CIFS. Its disks must be beside it
    #[arg(value_name = "URL")]
    url: String,
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// The same descriptor through another protocol, which is tried if the site does not import URL
    #[arg(long, value_name = "URL")]
    other_url: Option<String>,
    /// Name of the VM template, for vmTemplateName [default: that of the descriptor's file, without
    /// .ovf]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Compute cluster of the VM template [default: the only one]
    #[arg(long, value_name = "NAME")]
    compute_cluster: Option<String>,
    /// Datastore for the disks of the VM template [default: the only one of the compute cluster]
    #[arg(long, value_name = "NAME")]
    datastore: Option<String>,
    /// Port group of the VM template's NICs. Machines keep it unless they name another [default:
    /// the only one]
    #[arg(long, value_name = "SWITCH/NAME")]
    port_group: Option<String>,
    /// Firmware with which VMs of the template boot [default: what the site reads from the
    /// descriptor, usually bios]
    #[arg(long, value_enum, ignore_case = true)]
    firmware: Option<Firmware>,
    /// Operating system of the guest, by its name at the site. The command warns if the site does
    /// not attach, detach or expand the disks of running VMs with it
    #[arg(long, value_name = "NAME", default_value = "Other Linux(64 bit)")]
    os_version: String,
    /// Size of the node image's disk, as in `cargo xtask image`. Used only if the site does not read
    /// it from the descriptor
    #[arg(long, value_name = "GIB", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    disk_size: u32,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Clone, Copy, ValueEnum)]
enum Firmware {
    Bios,
    Uefi,
}

impl Firmware {
    /// Returns the value of `bootFirmware`.
    fn name(self) -> &'static str {
        match self {
            Self::Bios => "BIOS",
            Self::Uefi => "UEFI",
        }
    }
}

/// Result of an import.
#[derive(Debug, Serialize)]
pub struct Template {
    /// Name of the VM template.
    pub name: String,
    /// URN of the VM template.
    pub urn: String,
    /// `BIOS` or `UEFI`, if the site reports it.
    pub firmware: Option<String>,
    /// False if an earlier command had imported it.
    pub imported: bool,
    /// What does not work with the template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Imports a VM template with the credentials of a Secret, and prints the progress and the result.
pub async fn run(options: &Options, sessions: &Sessions) -> Result<(), String> {
    let secret = Secret::read(&options.secret)?;
    if options.output == Output::Json {
        print(&json!(import(options, &secret, sessions, |_| {}).await?));
        return Ok(());
    }
    let Template {
        name,
        urn,
        imported,
        warning,
        ..
    } = import(options, &secret, sessions, |line| print(&line)).await?;
    if let Some(warning) = warning {
        print(&format!("Warning: {warning}."));
    }
    print(&if imported {
        format!("VM template {name} ({urn}) is ready.")
    } else {
        format!("VM template {name} ({urn}) was imported before, and is left as it is.")
    });
    Ok(())
}

/// Creates the VM template unless it exists. Reports the progress in lines of text.
pub async fn import(
    options: &Options,
    secret: &Secret,
    sessions: &Sessions,
    report: impl FnMut(String),
) -> Result<Template, String> {
    let source = Source::new(&options.url, secret)?;
    let other = options
        .other_url
        .as_ref()
        .map(|url| Source::new(url, secret));
    let other = other
        .transpose()
        .map_err(|error| format!("--other-url: {error}"))?;
    let name = options.name.as_ref().unwrap_or(&source.stem);
    if name.trim().is_empty() || name.chars().count() > MAX_NAME {
        return Err(format!("--name: must have 1 to {MAX_NAME} characters"));
    }
    let (_, session) = sessions
        .open(secret.session.clone())
        .await
        .map_err(|error| error.to_string())?;
    let mut import = Import {
        session: &session,
        source: &source,
        options,
        name,
        report,
    };
    let error = match import.run().await {
        Ok(template) => return Ok(template),
        Err(error) => error,
    };
    let Some(other) = other.as_ref().filter(|_| error.is_refusal()) else {
        return Err(source.explain(&error));
    };
    (import.report)(format!(
        "The site did not import {}: {}.",
        source.url,
        source.without_password(&error)
    ));
    import.source = other;
    import.run().await.map_err(|error| other.explain(&error))
}

struct Import<'a, R> {
    session: &'a Session,
    source: &'a Source,
    options: &'a Options,
    name: &'a str,
    report: R,
}

impl<R: FnMut(String)> Import<'_, R> {
    async fn run(&mut self) -> Result<Template, MachineError> {
        if let Some(urn) = self.find().await? {
            if let Some(task) = tasks::find_running_task(self.session, &urn).await? {
                (self.report)(format!(
                    "Waiting for the import of VM template {}, which has begun before.",
                    self.name
                ));
                return self.finish(&urn, task).await;
            }
            let template = self.read(&urn).await?;
            if !has_failed(&template) {
                return self.accept(&template, false).await;
            }
            (self.report)(format!(
                "Deleting VM template {}, which a failed import has left.",
                self.name
            ));
            self.delete(&urn).await?;
        }
        let descriptor = match request::parse_descriptor(self.session, self.source).await {
            Err(error) if error.is_unexpected() || codes::is_no_call(&error) => {
                let gib = self.options.disk_size;
                (self.report)(format!(
                    "The site did not read the descriptor: {}. Assuming the hardware of the node \
                     image, with a disk of {gib} GiB (--disk-size).",
                    self.source.without_password(&error)
                ));
                request::node_image(gib)
            }
            parsed => parsed?,
        };
        let mut body = request::build(self.session, self.source, self.options, &descriptor).await?;
        body["name"] = json!(self.name);
        body["description"] = json!(description(&self.source.url));
        (self.report)(format!(
            "Importing {} as VM template {}.",
            self.source.url, self.name
        ));
        let mut sent = self.send(&body, ToolsUpgrade::Off).await;
        if sent.as_ref().is_err_and(tools::may_be_refused) && self.find().await?.is_none() {
            sent = self.send(&body, ToolsUpgrade::Unspecified).await;
        }
        let started = sent.map_err(may_continue)?;
        let task = tasks::started(self.session, &started, "");
        let urn = match task.entity_urn.as_str() {
            "" => self
                .find()
                .await?
                .ok_or_else(|| without_effect("shows no VM template"))?,
            urn => urn.to_owned(),
        };
        self.finish(&urn, task).await
    }

    async fn send(
        &self,
        body: &Value,
        tools: ToolsUpgrade,
    ) -> Result<wire::TaskResponse, MachineError> {
        let mut body = body.clone();
        tools.set_in(&mut body["vmConfig"]);
        let path = format!("{}/vms/action/import", self.session.site_path);
        let permit = self.session.check(None).creation();
        permit.send(Method::POST, &path, &[], Some(&body)).await
    }

    fn is_own(&self, template: &wire::Vm) -> bool {
        let Options { url, other_url, .. } = self.options;
        let mut urls = iter::once(url).chain(other_url);
        urls.any(|url| template.description == Some(description(url)))
    }

    /// Returns the URN of the template that an earlier command has created. Fails if another one
    /// has the name.
    async fn find(&self) -> Result<Option<String>, MachineError> {
        let path = format!("{}/vms", self.session.site_path);
        let query = inventory::template_filter(self.name);
        let mut found: Vec<wire::Vm> = self.session.vrm.list(&path, &query, "vms").await?;
        found.retain(|vm| vm.name == self.name && vm.status != "recycling");
        match found.as_slice() {
            [] => Ok(None),
            [one] if self.is_own(one) => Ok(Some(one.urn.clone())),
            [_] => Err(self.conflict(&format!("was not imported from {}", self.source.url))),
            [..] => Err(self.conflict("its name is not unique")),
        }
    }

    fn conflict(&self, difference: &str) -> MachineError {
        let message = format!(
            "VM template {} exists, and {difference}; set another --name, or delete it at the site",
            self.name
        );
        MachineError::new(Reason::Conflict, message)
    }

    async fn read(&self, urn: &str) -> Result<Value, MachineError> {
        self.session.vrm.get(&path_of(urn)?, &[]).await
    }

    /// Waits for the end of an import. If it fails, nothing of it must remain: machines would be
    /// cloned from it.
    async fn finish(&mut self, urn: &str, task: Task) -> Result<Template, MachineError> {
        let ended = tasks::wait(self.session, task, &mut self.report).await;
        let failure = if let Some(failure) = ended.map_err(may_continue)? {
            failure
        } else {
            let template = self.read(urn).await?;
            if !has_failed(&template) {
                return self.accept(&template, true).await;
            }
            without_effect("the VM template has no disk")
        };
        if let Err(error) = self.delete(urn).await {
            let message = format!(
                "{}; delete what remains of it at the site, because: {error}",
                failure.message
            );
            return Err(MachineError { message, ..failure });
        }
        Err(failure)
    }

    async fn delete(&self, urn: &str) -> Result<(), MachineError> {
        let template = self.session.check(None).vm(urn).await?;
        match template
            .send(Method::DELETE, &template.object().path, &[], None)
            .await
        {
            Err(error) if codes::is(&error, codes::done::MACHINE_GONE) => Ok(()),
            sent => tasks::wait(
                self.session,
                tasks::started(self.session, &sent?, urn),
                |_| {},
            )
            .await?
            .map_or(Ok(()), Err),
        }
    }

    /// Checks that machines can be created from a template as the options describe it.
    async fn accept(&self, template: &Value, imported: bool) -> Result<Template, MachineError> {
        if template["status"] != "stopped" || has_failed(template) {
            let message = format!(
                "VM template {} is not complete; run this command again",
                self.name
            );
            return Err(MachineError::new(Reason::Busy, message));
        }
        let firmware = template["vmConfig"]["properties"]["bootFirmware"].as_str();
        if let Some((actual, requested)) = firmware.zip(self.options.firmware)
            && actual != requested.name()
        {
            return Err(self.conflict(&format!("has the firmware {actual}")));
        }
        templates::check_drive(template)
            .map_err(|problem| MachineError::new(Reason::Unsupported, problem))?;
        let urn = template["urn"].as_str().unwrap_or_default().to_owned();
        let warning = hot_plug::warning(self.session, template).await?;
        Ok(Template {
            name: self.name.to_owned(),
            urn,
            firmware: firmware.map(str::to_owned),
            imported,
            warning,
        })
    }
}

fn description(url: &str) -> String {
    format!("Imported by basalt-dcs-adapter from {url}")
}

fn without_effect(result: &str) -> MachineError {
    let message = format!("the site accepted the import, but {result}");
    MachineError::new(Reason::Unsupported, message).unexpected()
}

/// Whether the import of a template has ended without a disk.
fn has_failed(template: &Value) -> bool {
    template["status"] == "stopped"
        && template["vmConfig"]["disks"]
            .as_array()
            .is_none_or(Vec::is_empty)
}

/// Adds the cure to an error after which the site may still import the template.
fn may_continue(error: MachineError) -> MachineError {
    if !matches!(
        error.reason,
        Reason::OutcomeUnknown | Reason::Unreachable | Reason::Throttled
    ) {
        return error;
    }
    let message = format!(
        "{}; the import may continue at the site, so run this command again",
        error.message
    );
    MachineError { message, ..error }
}
