//! The registry of a site: a real one that is empty at first, and demands TLS and a login.

mod tokens;

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result};
use environment::{
    mirror::Mirror,
    network::Network,
    process::{self, Process},
    wait,
};
use reqwest::StatusCode;
use serde_json::json;
use tokio::process::Command;
use xtask::{progress::Progress, unpacked};

use self::tokens::Issuer;

/// The password of both users, and its bcrypt hash.
pub const PASSWORD: &str = "pull-and-push";
const HASH: &str = "$2b$04$NlSQ3.JFFPxCa9gf2CK.6.Ks0Kid1KpkCUoofIahsCDHIN.aj9CTW";

/// What a client sends with each request.
#[derive(Clone, Copy)]
pub enum Login {
    Password,
    /// A token, which it gets for its password from another server.
    Token,
}

/// A registry, which runs until it is dropped.
pub struct Registry {
    pub tls: Mirror,
    /// The authorities of the registry, and of the issuer of its tokens.
    pub authorities: String,
    _issuer: Option<Issuer>,
    process: Process,
}

impl Registry {
    /// Starts the registry, and writes the files that the manual expects: its authority and the
    /// passwords.
    pub async fn start(
        network: Network,
        login: Login,
        dir: &Path,
        progress: &Progress,
    ) -> Result<Self> {
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let tls = Mirror::in_front_of(network, address).await?;
        fs::create_dir_all(dir.join("registry-ca"))?;
        let file = dir.join("logins");
        let mut authorities = tls.certificate.clone();
        let mut issuer = None;
        let auth = match login {
            Login::Password => {
                fs::write(&file, format!("pusher:{HASH}\npuller:{HASH}\n"))?;
                json!({"htpasswd": {"realm": "inside", "path": file}})
            }
            Login::Token => {
                let issuer = issuer.insert(Issuer::start(network).await?);
                authorities += &issuer.tls.certificate;
                fs::write(&file, &issuer.certificate)?;
                json!({"token": {
                    "realm": format!("{}/token", issuer.tls.url),
                    "service": tokens::NAME,
                    "issuer": tokens::NAME,
                    "rootcertbundle": file,
                }})
            }
        };
        fs::write(dir.join("registry-ca/ca.crt"), &authorities)?;
        for file in ["push-password", "pull-password"] {
            fs::write(dir.join(file), format!("{PASSWORD}\n"))?;
        }
        let settings = json!({
            "version": "0.1",
            "http": {"addr": address, "host": tls.url},
            "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
            "auth": auth,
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
            authorities,
            _issuer: issuer,
            process,
        })
    }

    /// Leaves all requests without a response, until [`Self::resume`].
    pub async fn stop(&self) -> Result<()> {
        self.signal("-STOP").await
    }

    pub async fn resume(&self) -> Result<()> {
        self.signal("-CONT").await
    }

    async fn signal(&self, signal: &str) -> Result<()> {
        let pid = self.process.pid().context("the registry has ended")?;
        let mut kill = Command::new("kill");
        kill.arg(signal).arg(pid.to_string());
        process::output(&mut kill, None).await.map(drop)
    }
}
