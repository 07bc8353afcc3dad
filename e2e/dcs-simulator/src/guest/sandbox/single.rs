//! The command `boot`, which tries one sandbox on another host than that of the site.

use std::{env, fs, path::PathBuf};

use anyhow::{Context, Result, bail};
use guest_platform::{GuestEvent, GuestPlatform};
use tokio::sync::mpsc;

use super::{ImageDir, SandboxConfig, SandboxGuests};

/// Options of `boot`.
#[derive(Debug, clap::Args)]
pub struct BootArgs {
    /// Directory for the system disk
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Directory of the guest image
    #[arg(long, value_name = "DIR")]
    image_dir: PathBuf,
    /// Bridge for the NICs
    #[arg(long)]
    bridge: String,
    /// JSON file with the hardware of the VM
    hardware: PathBuf,
}

/// Prints the console of a new VM. Fails when the VM stops.
pub async fn boot(args: BootArgs) -> Result<()> {
    let hardware = fs::read(&args.hardware)
        .with_context(|| format!("cannot read {}", args.hardware.display()))?;
    let config = SandboxConfig {
        shares: Default::default(),
        data_dir: args.data_dir,
        image: ImageDir::open(&args.image_dir)?,
        bridge: args.bridge,
        launcher: env::current_exe()?,
    };
    let (sender, mut events) = mpsc::channel(1024);
    let guests = SandboxGuests::start(config, sender).await?;
    guests.power_on(serde_json::from_slice(&hardware)?).await?;
    while let Some(event) = events.recv().await {
        match event {
            GuestEvent::Console { line, .. } => println!("{line}"),
            GuestEvent::Stopped { reason, .. } => bail!("the VM has stopped: {reason:?}"),
            GuestEvent::ToolsRunning { .. } => {}
        }
    }
    Ok(())
}
