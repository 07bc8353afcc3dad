//! An S3 server with the bucket `backups`.

use std::{fs, net::SocketAddr};

use anyhow::Result;
use environment::{Environment, process::Process};
use tokio::process::Command;

pub const USER: &str = "tester";
pub const PASSWORD: &str = "canary-of-the-store";

/// Pods reach this address, which exists only in the network namespace of the environment.
pub fn address(environment: &Environment) -> SocketAddr {
    (environment.network.site_address(), 9000).into()
}

pub fn start(environment: &Environment) -> Result<Process> {
    let data = environment.dir.join("minio");
    fs::create_dir_all(data.join("backups"))?;
    let mut minio = Command::new("minio");
    minio
        .args(["server", "--quiet", "--address"])
        .arg(address(environment).to_string())
        .arg(&data)
        .env("HOME", &environment.dir);
    minio.envs([
        ("MINIO_ROOT_USER", USER),
        ("MINIO_ROOT_PASSWORD", PASSWORD),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    Process::start("minio", &mut minio, environment.logs())
}
