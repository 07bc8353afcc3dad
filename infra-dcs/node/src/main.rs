//! The CSI node plugin. It formats, mounts and expands the disks that the DCS provider has attached
//! to its node. It has no credentials, and only the kubelet calls it.

mod authority;
mod disk;
mod file_system;
mod host;
mod service;
mod volume;

#[allow(clippy::all, clippy::pedantic, unused_qualifications)]
mod csi {
    tonic::include_proto!("csi.v1");
}

#[allow(clippy::all, clippy::pedantic, unused_qualifications)]
mod registration {
    tonic::include_proto!("pluginregistration");
}

use std::{fs, path::PathBuf, sync::Arc};

use anyhow::{Context, Result, anyhow};
use clap::Parser;
use process::telemetry::{self, TelemetryArgs};
use tokio::net::UnixListener;
use tokio_stream::{StreamExt, wrappers::UnixListenerStream};
use tonic::transport::Server;

use crate::{
    csi::node_server::NodeServer, registration::registration_server::RegistrationServer,
    service::Plugin,
};

const NAME: &str = "basalt-dcs-node";
const KUBELET: &str = "/var/lib/kubelet";

/// Mounts the DCS volumes of pods. The DCS provider runs it on each node of a cluster with volumes.
#[derive(Parser)]
#[command(name = NAME, version)]
struct Args {
    /// Name of the CSI driver
    #[arg(long, value_name = "NAME")]
    driver: String,
    /// Name of this Node
    #[arg(long, env = "NODE_NAME", value_name = "NAME")]
    node_name: String,
    #[command(flatten)]
    telemetry: TelemetryArgs,
}

fn main() -> Result<()> {
    let args = Args::parse();
    // Only a process with one thread can change its mount namespace.
    host::enter().context("cannot enter the node; the pod must be privileged and have hostPID")?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(serve(args))
}

async fn serve(args: Args) -> Result<()> {
    let telemetry = telemetry::init(&args.telemetry, NAME, env!("CARGO_PKG_VERSION"))
        .map_err(anyhow::Error::msg)?;
    let state = PathBuf::from(format!("{KUBELET}/plugins/{}", args.driver));
    fs::create_dir_all(&state)?;
    let socket = PathBuf::from(format!("{KUBELET}/plugins_registry/{}.sock", args.driver));
    host::remove(&socket)?;
    let listener = UnixListener::bind(&socket)
        .with_context(|| format!("cannot listen at {}", socket.display()))?;
    let plugin = Arc::new(Plugin::new(args.driver, args.node_name, state));
    let connections =
        UnixListenerStream::new(listener).map(|accepted| accepted.map(authority::remove_from));
    let server = Server::builder()
        .add_service(RegistrationServer::from_arc(Arc::clone(&plugin)))
        .add_service(NodeServer::from_arc(Arc::clone(&plugin)))
        .serve_with_incoming(connections);
    let ended = tokio::select! {
        ended = server => ended.context("the server has failed"),
        () = plugin.wait_for_refusal() => Err(anyhow!("the kubelet must restart the plugin")),
        () = process::wait_for_termination() => Ok(()),
    };
    telemetry.flush().await;
    ended.and(host::remove(&socket))
}
