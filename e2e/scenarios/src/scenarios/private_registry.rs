//! The registry of a site: a real one that is empty at first, and demands TLS and a login.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::Duration,
};

use anyhow::Result;
use environment::{mirror::Mirror, network::Network, process::Process, wait};
use reqwest::StatusCode;
use serde_json::json;
use tokio::process::Command;
use xtask::{progress::Progress, unpacked};

/// The password of both users, and its bcrypt hash.
pub const PASSWORD: &str = "pull-and-push";
const HASH: &str = "$2b$04$NlSQ3.JFFPxCa9gf2CK.6.Ks0Kid1KpkCUoofIahsCDHIN.aj9CTW";

/// A registry, which runs until it is dropped.
pub struct Registry {
    pub tls: Mirror,
    _process: Process,
}

impl Registry {
    /// Starts the registry, and writes the files that the manual expects: its authority and the
    /// passwords.
    pub async fn start(network: Network, dir: &Path, progress: &Progress) -> Result<Self> {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let tls = Mirror::in_front_of(network, address).await?;
        fs::create_dir_all(dir.join("registry-ca"))?;
        fs::write(dir.join("registry-ca/ca.crt"), &tls.certificate)?;
        for file in ["push-password", "pull-password"] {
            fs::write(dir.join(file), format!("{PASSWORD}\n"))?;
        }
        fs::write(
            dir.join("htpasswd"),
            format!("pusher:{HASH}\npuller:{HASH}\n"),
        )?;
        let settings = json!({
            "version": "0.1",
            "http": {"addr": address, "host": tls.url},
            "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
            "auth": {"htpasswd": {"realm": "inside", "path": dir.join("htpasswd")}},
        });
        fs::write(dir.join("registry.json"), settings.to_string())?;
        let mut serve = Command::new(unpacked::registry(progress)?);
        let process = Process::start(
            "registry",
            serve.arg("serve").arg(dir.join("registry.json")),
            dir,
        )?;
        let client = reqwest::Client::builder()
            .no_proxy()
            .timeout(Duration::from_secs(5))
            .build()?;
        wait::until(Duration::from_secs(60), async || {
            let status = client
                .get(format!("http://{address}/v2/"))
                .send()
                .await
                .map(|response| response.status());
            let demands_login = matches!(status, Ok(StatusCode::UNAUTHORIZED));
            Ok(wait::met(demands_login, || {
                format!("the registry answers {status:?} without a login")
            }))
        })
        .await?;
        Ok(Self {
            tls,
            _process: process,
        })
    }
}
