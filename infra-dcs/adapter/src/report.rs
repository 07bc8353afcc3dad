//! `basalt-dcs-adapter report`: what the report of a problem needs from a site. It only reads.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use dcs_proto::{
    MachineError, console,
    v1::{GetConsoleRequest, OpenSessionRequest},
};
use serde_json::json;

use crate::{
    check::{self, record::Recording},
    output::print,
    secret::Secret,
    service::machines,
    session::Sessions,
    vrm::{marks, wire},
};

const CONSOLE_LINES: u32 = 500;

/// Options of `report`.
#[derive(Args)]
pub struct Options {
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// Add the console output of the VM of this machine. Can be repeated
    #[arg(long = "console", value_name = "NAMESPACE/NAME")]
    consoles: Vec<String>,
}

/// Prints the report in JSON.
pub async fn run(options: &Options, sessions: &Sessions) -> Result<(), String> {
    let request = Secret::read(&options.secret)?.session;
    let recording = Recording::start(sessions);
    let findings = check::findings(sessions, request.clone(), check::UPLOAD_PORT).await;
    let mut report = json!({"findings": findings});
    // A second refused login would bring the user closer to being locked.
    if check::has_logged_in(&findings) && !options.consoles.is_empty() {
        match consoles(sessions, request, &options.consoles).await {
            Ok(consoles) => report["consoles"] = json!(consoles),
            Err(error) => report["unreadable"] = json!(error.to_string()),
        }
    }
    report["record"] = json!(recording.finish());
    print(&report);
    Ok(())
}

/// Returns the lines of each console by the name of its VM.
async fn consoles(
    sessions: &Sessions,
    request: OpenSessionRequest,
    wanted: &[String],
) -> Result<BTreeMap<String, Vec<String>>, MachineError> {
    let (_, session) = sessions.open(request).await?;
    let path = format!("{}/vms", session.site_path);
    let vms: Vec<wire::Vm> = session
        .vrm
        .list(&path, &[("isTemplate", "false")], "vms")
        .await?;
    let mut consoles = BTreeMap::new();
    for vm in vms {
        let Some(mark) = marks::of_vm(&vm).filter(|mark| wanted.contains(&mark.owner.resource))
        else {
            continue;
        };
        let request = GetConsoleRequest {
            urn: vm.urn,
            lines: CONSOLE_LINES,
            owner: Some(mark.owner),
            ..GetConsoleRequest::default()
        };
        let lines = match machines::console(&session, request).await {
            Ok(read) => console::safe_lines(&read.output),
            Err(error) => vec![format!("cannot read the console: {error}")],
        };
        consoles.insert(vm.name, lines);
    }
    Ok(consoles)
}
