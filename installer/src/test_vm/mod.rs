//! Tries the site with one VM, and finds the way in which its hosts get bootstrap ISOs.

mod advice;

use anyhow::{Result, bail};
use formats::trial::{Outcome, UPLOAD};
use local_cluster::process::path_flag;

use self::advice::{CERTIFICATES_FILE, Situation};
use crate::{
    adapter::{Adapter, flags, record_flag},
    folder,
    installation::Installation,
    media::Delivery,
    site_file::Way,
    state::{State, TestVm},
};

/// Creates, boots and deletes a VM, unless one with these settings has passed.
pub async fn run(adapter: &Adapter<'_>, state: &mut State) -> Result<()> {
    let installation = adapter.installation;
    let Installation { folder, screen, .. } = installation;
    let settings = settings(installation);
    if state.test_vm == TestVm::Passed(settings.clone()) {
        screen.detail("it has passed before");
        return Ok(());
    }
    state.test_vm = TestVm::MayExist(settings.clone());
    state.save(folder)?;
    let file = folder.logs().join("test-vm.json");
    folder::remove(&file)?;
    let further = [
        "--simplify".to_owned(),
        path_flag("save-outcome", &file),
        record_flag(installation, "test-vm"),
    ];
    let checked = check(adapter, &settings, &further).await;
    let outcome = folder::read_optional(&file)?.map(|text| serde_json::from_str(&text));
    let outcome: Outcome = outcome.transpose()?.unwrap_or_default();
    if let Some(certificates) = &outcome.ca_bundle {
        folder::replace(&folder.path.join(CERTIFICATES_FILE), certificates)?;
    }
    let situation = Situation {
        outcome: &outcome,
        share: &installation.settings.share,
    };
    if let Some(advice) = situation.advice() {
        bail!(advice);
    }
    checked?;
    let passed = outcome.attempts.last();
    let way = Way::of(passed.and_then(|attempt| attempt.media_share.as_deref()));
    screen.detail(&format!(
        "the hosts get bootstrap ISOs through {}",
        way.name()
    ));
    state.delivery = Delivery {
        way,
        profile: outcome.profile,
    };
    state.test_vm = TestVm::Passed(settings);
    state.save(folder)
}

/// Deletes what an interrupted [`run`] has left.
pub async fn remove(adapter: &Adapter<'_>, settings: &[String]) -> Result<()> {
    check(adapter, settings, &["--clean-up".to_owned()]).await
}

async fn check(adapter: &Adapter<'_>, settings: &[String], further: &[String]) -> Result<()> {
    let command = ["check", "--create", "--brief"].map(str::to_owned);
    adapter
        .follow(&[&command, settings, further].concat(), |line| {
            adapter.installation.screen.detail(line);
        })
        .await
}

/// Returns the flags of the check.
fn settings(installation: &Installation) -> Vec<String> {
    let cluster = &installation.cluster;
    let share = &installation.settings.share;
    let entry = |field| cluster.spare_entry()?[field].as_str();
    let mut settings = flags(&[
        ("template", cluster.vm_template()),
        ("folder", cluster.placement("folder")),
        ("port-group", cluster.port_group().as_deref()),
        ("datastore", cluster.placement("datastore")),
        ("datastore-cluster", cluster.placement("datastoreCluster")),
        ("iso-datastore", cluster.placement("isoDatastore")),
        ("provisioning", cluster.placement("provisioning")),
        ("address", entry("ip")),
        ("mask", entry("mask")),
        ("gateway", entry("gateway")),
    ]);
    if !cluster.has_data_disks() {
        settings.push("--no-data-disks".to_owned());
    }
    for way in Way::to_try(share) {
        let source = way.address(share).unwrap_or_else(|| UPLOAD.to_owned());
        settings.push(format!("--media-source={source}"));
    }
    settings
}
