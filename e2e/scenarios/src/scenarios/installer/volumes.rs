//! A cluster of 1 + 1 that manages itself has a pod with volumes, and the bundle's node plugin.

use anyhow::{Result, ensure};
use environment::{Environment, wait};
use xtask::progress::Progress;

use super::{
    steps::{DOWN, RESCUE, TIMEOUT, UP, rotate, shell},
    workstation::{ARCHIVE, Workstation},
};
use crate::scenarios::{
    private_registry::Login,
    seeds,
    volumes::records::{Records, claim},
};

#[derive(Debug)]
enum Case {
    Rollback,
    Rotation,
}

const CASES: [Case; 2] = [Case::Rollback, Case::Rotation];

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, 249, Login::Password, progress).await?;
    workstation.push("records:1").await?;
    let commands = format!(
        "tar --extract --file {ARCHIVE}
         basalt-bundle/basalt-install init prod --control-plane 1 --workers 1 --volumes-gb 20
         {UP}"
    );
    workstation.run(&commands).await?;
    let kubectl = &workstation.client();
    let mut records = Records::start(kubectl).await?;
    for case in seeds::cases(&CASES)? {
        let stage = progress.stage(format!("BASALT_CASE={case:?}"));
        match case {
            Case::Rollback => rollback(workstation, &mut records).await?,
            Case::Rotation => rotate(workstation).await?,
        }
        records.check(kubectl).await?;
        stage.done(format!("{} records, on {}", records.count(), records.node));
    }
    workstation
        .is_refused(DOWN, &["volumes for pods", "down --lost"])
        .await?;
    workstation.run(&format!("{DOWN} --lost")).await?;
    workstation.ensure_site_is_as_before().await
}

/// The snapshot has the pod on the worker, and lacks one claim. But the volumes are on the control
/// plane machine, whose VM the rescue deletes.
async fn rollback(workstation: &Workstation<'_>, records: &mut Records) -> Result<()> {
    shell(workstation, "kubectl basalt backup prod").await?;
    records
        .drain_to_control_plane(&workstation.client())
        .await?;
    workstation.create(&claim("later", "7Gi")).await?;
    workstation
        .kubectl("wait pvc/later --for=jsonpath={.status.phase}=Bound --timeout=2m")
        .await?;
    workstation
        .run(&format!("{RESCUE} --snapshot latest"))
        .await?;
    wait::until_ok(TIMEOUT, async || {
        let messages = workstation
            .kubectl("get dcscluster prod --output=jsonpath={..message}")
            .await?;
        ensure!(
            messages.contains("are kept") && messages.contains("(7 GB)"),
            "the newer volume is not reported: {messages}"
        );
        Ok(())
    })
    .await
}
