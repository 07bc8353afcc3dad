//! `basalt-dcs-simulator`: a simulated Huawei DCS site.

use std::{
    io::{ErrorKind, Write},
    path::PathBuf,
    process::ExitCode,
};

use clap::Parser;
use dcs_simulator::{
    compare,
    guest::cli::{self, GuestCommand},
    serve::{self, ServeArgs},
    site::inventory::SiteFile,
};

/// Simulates a Huawei DCS site. Its VMs can run Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "basalt-dcs-simulator", version)]
enum Command {
    /// Run a site. SIGTERM and Ctrl-C save its state and power all VMs off
    Serve(Box<ServeArgs>),
    /// Print the default site file, as a template for `serve --site-file`
    Inventory,
    /// List the fields and codes in which a record of a site differs from the simulator. Exits with
    /// 1 if any do
    Compare {
        /// Directory that `basalt-dcs-adapter check --create --record` has written, or `site-record`
        /// in the installer's report
        #[arg(value_name = "DIR")]
        record: PathBuf,
    },
    #[command(flatten)]
    Guest(GuestCommand),
}

fn main() -> anyhow::Result<ExitCode> {
    match Command::parse() {
        Command::Serve(args) => serve::run(*args)?,
        Command::Inventory => print(&serde_json::to_string_pretty(&SiteFile::built_in()?)?)?,
        Command::Compare { record } => {
            let comparison = tokio::runtime::Runtime::new()?.block_on(compare::run(&record))?;
            print(&comparison.to_string())?;
            if !comparison.differences.is_empty() {
                return Ok(ExitCode::FAILURE);
            }
        }
        Command::Guest(command) => cli::run(command)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn print(text: &str) -> std::io::Result<()> {
    match writeln!(std::io::stdout(), "{text}") {
        // The reader can close its pipe, as `head` does.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
