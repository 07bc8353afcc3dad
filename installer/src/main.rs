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
mod class;
mod cluster_file;
mod deployments;
mod folder;
mod installation;
mod logins;
mod media;
mod screen;
mod site_file;
mod state;

// Other systems.
mod adapter;
mod configuration;
mod kubernetes;
mod ownership;
mod registry;
mod share;
mod store;
mod temporary;
mod vms;

// Steps.
mod backups;
mod checks;
mod handover;
mod host;
mod hosts;
mod kubeconfig;
mod managed;
mod node_image;
mod nodes;
mod pod_network;
mod probe;
mod production;
mod protection;
mod providers;
mod report;
mod revival;
mod session;
mod test_vm;
mod waiting;

// Commands.
mod down;
mod import;
mod init;
mod lost;
mod rescue;
mod stop;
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
        Command::Rescue(options) => {
            rescue::run(
                &Installation::open(bundle, &options.target.folder)?,
                &options,
            )
            .await
        }
        Command::Stop(options) => {
            stop::run(
                &Installation::open(bundle, &options.target.folder)?,
                &options,
            )
            .await
        }
        Command::Start { target, yes } => {
            rescue::start::run(&Installation::open(bundle, &target.folder)?, yes).await
        }
        Command::Down { target, yes, lost } => {
            let installation = Installation::open(bundle, &target.folder)?;
            if lost {
                lost::run(&installation, yes).await
            } else {
                down::run(&installation, yes).await
            }
        }
    }
}
