//! The simulated DCS site and the adapter.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tokio::process::Command;
use xtask::fleet::name;

use crate::{
    crash_points::CrashPoints,
    inputs::Inputs,
    network::{Guests, Network},
    process::Process,
};

/// Bridge to which the simulator connects sandbox guests.
pub const BRIDGE: &str = "br0";

/// Options of a site.
#[derive(Default)]
pub struct Options {
    /// Load balancers, each in the form `address:port=backend,backend`.
    pub balancers: Vec<String>,
    /// Inventory of the site, if it is not the default.
    pub inventory: Option<Value>,
    /// Whether the site is as slow as a real one, and its requests are limited.
    pub real_time: bool,
}

/// A running simulator.
pub struct Site {
    /// Its process, unless it belongs to another environment.
    pub process: Option<Process>,
    /// Certificate authority of its REST API.
    pub ca: PathBuf,
    /// Further arguments of the adapter.
    pub adapter_arguments: Vec<String>,
    http: reqwest::Client,
    control: String,
    real_time: bool,
}

impl Site {
    /// Starts the simulator.
    pub async fn start(
        network: &Network,
        inputs: &Inputs,
        dir: &Path,
        options: &Options,
    ) -> Result<Self> {
        let data = dir.join("site");
        fs::create_dir_all(&data)?;
        let control = format!("http://127.0.0.1:{}", network.site + 2);
        let mut simulator = Command::new(inputs.binaries.join("basalt-dcs-simulator"));
        simulator
            .arg("serve")
            .arg(format!("--data-dir={}", data.display()))
            .arg(format!(
                "--listen={}:{}",
                network.site_address(),
                network.site
            ))
            .arg(format!(
                "--upload-listen={}:{}",
                network.site_address(),
                network.site + 1
            ))
            .arg(format!("--control-listen=127.0.0.1:{}", network.site + 2))
            .args(
                options
                    .balancers
                    .iter()
                    .map(|balancer| format!("--load-balancer={balancer}")),
            );
        if let Some(inventory) = &options.inventory {
            let file = dir.join("site.json");
            fs::write(&file, inventory.to_string())?;
            simulator.arg("--site-file").arg(file);
        }
        simulator.args([
            "--latency-scale",
            if options.real_time { "1" } else { "0.02" },
        ]);
        match network.guests {
            Guests::Memory => simulator.args(["--guests=memory", "--strict-kubeadm"]),
            guests @ (Guests::Sandbox | Guests::Qemu) => simulator
                .args(["--guests", &name(guests), "--bridge", BRIDGE])
                .arg("--image-dir")
                .arg(&inputs.images),
        };
        let mut process = Process::start("dcs-simulator", &mut simulator, &dir.join("logs"))?;
        // The deletion of a VM waits up to 30 s for the end of its guest.
        let http = reqwest::Client::builder()
            .timeout(Duration::from_secs(40))
            .build()?;
        let probe = http.get(format!("{control}/healthz"));
        process
            .wait_until("ready", Duration::from_secs(60), async move || {
                let Some(probe) = probe.try_clone() else {
                    return false;
                };
                matches!(probe.send().await, Ok(answer) if answer.status().is_success())
            })
            .await?;
        Ok(Self {
            process: Some(process),
            ca: data.join("ca.crt"),
            adapter_arguments: Vec::new(),
            http,
            control,
            real_time: options.real_time,
        })
    }

    /// URL of the page that shows the site.
    pub fn page(&self) -> &str {
        &self.control
    }

    /// Returns the site for another environment.
    pub fn share(&self) -> Self {
        let ca = self.ca.clone();
        let http = self.http.clone();
        let control = self.control.clone();
        Self {
            process: None,
            ca,
            adapter_arguments: Vec::new(),
            http,
            control,
            real_time: self.real_time,
        }
    }

    /// Deletes a VM and its disks, as a user of the portal could.
    pub async fn delete_vm(&self, name: &str) -> Result<()> {
        self.request(
            reqwest::Method::DELETE,
            &format!("vms/{name}"),
            &serde_json::json!({}),
        )
        .await
        .map(drop)
    }

    /// Reads a document of the control API, for example `vms`, `volumes`, `files` or `audit`.
    pub async fn control(&self, what: &str) -> Result<Value> {
        let answer = self
            .http
            .get(format!("{}/{what}", self.control))
            .send()
            .await?
            .error_for_status()?;
        answer
            .json()
            .await
            .with_context(|| format!("control API: {what}"))
    }

    /// Sends a request to the control API, which can do what a user of the site cannot.
    pub async fn request(&self, method: reqwest::Method, what: &str, body: &Value) -> Result<()> {
        let request = self
            .http
            .request(method, format!("{}/{what}", self.control))
            .json(body);
        let answer = request.send().await?;
        if let Err(error) = answer.error_for_status_ref() {
            bail!(
                "control API: {what}: {error}: {}",
                answer.text().await.unwrap_or_default()
            );
        }
        Ok(())
    }

    /// Starts the adapter.
    pub fn start_adapter(
        &self,
        program: &Path,
        dir: &Path,
        crash_points: &CrashPoints,
    ) -> Result<Process> {
        let mut adapter = Command::new(program);
        adapter
            .arg("serve")
            .args(&self.adapter_arguments)
            .arg(format!("--socket={}", adapter_socket(dir).display()))
            .arg(format!("--ca-file={}", self.ca.display()))
            .env(fault::VARIABLE, crash_points.folder());
        if !self.real_time {
            // No other clients use this site, and with the default limit, scenarios would wait for
            // the adapter.
            adapter.arg("--calls-per-second=100");
        }
        Process::start("dcs-adapter", &mut adapter, &dir.join("logs"))
    }
}

/// Socket on which the adapter serves the controller.
pub fn adapter_socket(dir: &Path) -> PathBuf {
    dir.join("adapter").join("machine.sock")
}
