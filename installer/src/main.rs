//! `basalt-install`: leads from an empty site to a cluster that manages itself.
//!
//! It runs the programs of its bundle as a user would, so the providers do not know of it. Each
//! step is safe to repeat, and [`state`] records which management cluster has the objects.
//!
//! A module uses only those of its own group and of earlier groups.

#![forbid(unsafe_code)]

// Files and the terminal.
mod arguments;
mod bundle;
mod cluster_file;
mod folder;
mod installation;
mod logins;
mod screen;
mod site_file;
mod state;

// Other systems.
mod adapter;
mod configuration;
mod kubernetes;
mod registry;
mod share;
mod temporary;

// Steps.
mod checks;
mod handover;
mod node_image;
mod providers;
mod report;
mod session;
mod waiting;

// Commands.
mod down;
mod import;
mod init;
mod up;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use self::{
    arguments::{Arguments, Command},
    bundle::Bundle,
    installation::Installation,
};

fn main() -> ExitCode {
    match local_cluster::child::execute_if_requested().and_then(|()| run(Arguments::parse())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

// Child processes end with the thread that has started them, so there is only one.
#[tokio::main(flavor = "current_thread")]
async fn run(arguments: Arguments) -> Result<()> {
    // Only the first call can succeed, and another provider would serve as well.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let bundle = Bundle::beside_this_program()?;
    match arguments.command {
        Command::Init(options) => init::run(&bundle, &options).await,
        Command::Up(target) => up::run(&Installation::open(bundle, &target.folder)?).await,
        Command::Import(target) => import::run(&Installation::open(bundle, &target.folder)?).await,
        Command::Down { target, yes } => {
            down::run(&Installation::open(bundle, &target.folder)?, yes).await
        }
    }
}
