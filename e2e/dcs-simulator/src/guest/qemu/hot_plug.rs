//! Plugs and unplugs the disks of a running guest.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use guest_platform::GuestDisk;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{machine, socket::Socket};

/// Time in which the guest must release a disk.
const RELEASE: Duration = Duration::from_secs(60);

pub async fn change(monitor: &mut Socket, disks: &[GuestDisk]) -> Result<()> {
    let present = volumes(monitor).await?;
    for id in &present {
        if disks.iter().all(|disk| disk.volume_id != *id) {
            timeout(RELEASE, unplug(monitor, id))
                .await
                .context("the guest keeps a disk")??;
        }
    }
    for disk in disks
        .iter()
        .filter(|disk| !present.contains(&disk.volume_id))
    {
        // These commands take the options of the command line.
        let drive = format!("drive_add 0 {}", json!(machine::drive(disk)));
        let device = format!("device_add {}", machine::device(disk));
        for line in [drive, device] {
            let output = monitor
                .call("human-monitor-command", json!({"command-line": line}))
                .await?;
            ensure!(output == "" || output == "OK\r\n", "{line}: {output}");
        }
    }
    Ok(())
}

async fn unplug(monitor: &mut Socket, id: &String) -> Result<()> {
    monitor
        .call("device_del", json!({"id": format!("device{id}")}))
        .await?;
    while volumes(monitor).await?.contains(id) {
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn volumes(monitor: &mut Socket) -> Result<Vec<String>> {
    let drives = monitor.call("query-block", json!({})).await?;
    let drives = drives.as_array().into_iter().flatten();
    let ids = drives.filter_map(|drive| drive["device"].as_str()?.strip_prefix("disk"));
    Ok(ids.map(str::to_owned).collect())
}
