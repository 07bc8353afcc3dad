//! Makes a VM template of the node image, and tries it with one VM.

use anyhow::{Context, Result};
use kubectl_basalt::inventory::Inventory;
use local_cluster::process::path_flag;

use crate::{
    adapter::Adapter,
    cluster_file::ClusterFile,
    installation::Installation,
    share,
    state::{State, TestVm},
};

/// Copies the node image to the share, and lets the site import it.
pub async fn import(adapter: &Adapter<'_>, inventory: &Inventory) -> Result<()> {
    let Installation {
        bundle,
        settings,
        cluster,
        screen,
        ..
    } = adapter.installation;
    let name = &bundle.index.node_image;
    let directory = &settings.share.directory;
    let files = bundle.node_image_files();
    let missing: Vec<_> = files
        .iter()
        .filter(|file| !share::has(directory, file))
        .collect();
    // An import from this share may be unfinished, which only the adapter can find out.
    if !missing.is_empty()
        && inventory
            .vm_templates
            .iter()
            .flatten()
            .any(|found| found == name)
    {
        screen.detail(&format!("the site has {name}"));
        return Ok(());
    }
    for file in missing {
        screen.detail(&format!("copying it to {}", directory.display()));
        share::copy(directory, file).await?;
    }
    let mut arguments = vec![
        "import".to_owned(),
        format!("{}/{name}.ovf", settings.share.address),
    ];
    arguments.extend(flags(&[
        (
            "compute-cluster",
            Some(&settings.vm_template.compute_cluster),
        ),
        ("datastore", Some(&settings.vm_template.datastore)),
        ("os-version", settings.vm_template.os_version.as_deref()),
        ("firmware", settings.vm_template.firmware.as_deref()),
        ("port-group", cluster.port_group().as_deref()),
    ]));
    adapter
        .follow(&arguments, |line| screen.detail(line))
        .await
        .context("see docs/real-sites.md for another way to a VM template")
}

/// Creates, boots and deletes a VM, unless one with these settings has passed.
pub async fn try_vm(adapter: &Adapter<'_>, state: &mut State) -> Result<()> {
    let Installation {
        folder,
        cluster,
        screen,
        ..
    } = adapter.installation;
    let settings = test_vm_flags(cluster);
    if state.test_vm == TestVm::Passed(settings.clone()) {
        screen.detail("it has passed before");
        return Ok(());
    }
    state.test_vm = TestVm::MayExist(settings.clone());
    state.save(folder)?;
    // The record of the site's responses becomes a part of the report.
    let record = path_flag("record", folder.logs());
    check(adapter, &settings, record)
        .await
        .context("see \"If a step fails\" in docs/real-sites.md")?;
    state.test_vm = TestVm::Passed(settings);
    state.save(folder)
}

/// Deletes what an interrupted [`try_vm`] has left.
pub async fn remove_test_vm(adapter: &Adapter<'_>, settings: &[String]) -> Result<()> {
    check(adapter, settings, "--clean-up".to_owned()).await
}

async fn check(adapter: &Adapter<'_>, settings: &[String], flag: String) -> Result<()> {
    let mut arguments = ["check", "--create", "--brief"].map(str::to_owned).to_vec();
    arguments.extend_from_slice(settings);
    arguments.push(flag);
    adapter
        .follow(&arguments, |line| adapter.installation.screen.detail(line))
        .await
}

fn test_vm_flags(cluster: &ClusterFile) -> Vec<String> {
    let entry = |field| cluster.spare_entry()?[field].as_str();
    flags(&[
        ("template", cluster.vm_template()),
        ("folder", cluster.placement("folder")),
        ("port-group", cluster.port_group().as_deref()),
        ("datastore", cluster.placement("datastore")),
        ("datastore-cluster", cluster.placement("datastoreCluster")),
        ("provisioning", cluster.placement("provisioning")),
        ("address", entry("ip")),
        ("mask", entry("mask")),
        ("gateway", entry("gateway")),
    ])
}

fn flags(values: &[(&str, Option<&str>)]) -> Vec<String> {
    values
        .iter()
        .filter_map(|(name, value)| Some(format!("--{name}={}", (*value)?)))
        .collect()
}
