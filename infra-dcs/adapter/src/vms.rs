//! `basalt-dcs-adapter vms`: works with the VMs of a cluster that no provider manages any more.

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, Owner},
};
use serde_json::{Value, json};

use crate::{
    orphans::is_rule_name,
    output::print,
    secret::Secret,
    service::{machines, rules, tasks, volumes},
    session::{Session, Sessions},
    vrm::{marks, path_of, wire},
};

/// Number of VMs whose tasks run at the same time.
const BATCH: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Power {
    On,
    Off,
    ShutDown,
}

/// Options of `vms`.
#[derive(Args)]
pub struct Options {
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// Start this VM. Can be repeated
    #[arg(long, value_name = "URN", group = "action")]
    start: Vec<String>,
    /// Switch this VM off without a shutdown. Can be repeated
    #[arg(long, value_name = "URN", group = "action")]
    stop: Vec<String>,
    /// Let the guest tools of this VM shut it down. Can be repeated
    #[arg(long, value_name = "URN", group = "action")]
    shut_down: Vec<String>,
    /// Delete this VM or volume, and the provider's scheduling rules that have no other VM. A VM's
    /// persistent disks remain unless they are named too. Can be repeated
    #[arg(long, value_name = "URN", group = "action")]
    delete: Vec<String>,
}

/// Runs the command.
pub async fn run(options: &Options, sessions: &Sessions) -> Result<(), String> {
    let request = Secret::read(&options.secret)?.session;
    let work = async { run_at(&sessions.open(request).await?.1, options).await };
    work.await.map_err(|error| error.to_string())
}

async fn run_at(session: &Session, options: &Options) -> Result<(), MachineError> {
    let path = |kind: &str| format!("{}/{kind}", session.site_path);
    let mut vms: Vec<wire::Vm> = session
        .vrm
        .list(&path("vms"), &[("isTemplate", "false")], "vms")
        .await?;
    let mut volumes: Vec<wire::Volume> = session.vrm.list(&path("volumes"), &[], "volumes").await?;
    volumes.retain(|volume| marks::of_volume(volume).is_some());
    let named = [
        &options.start[..],
        &options.stop,
        &options.shut_down,
        &options.delete,
    ]
    .concat();
    if named.is_empty() {
        print(&listing(&vms, &volumes));
        return Ok(());
    }

    vms.retain(|vm| named.contains(&vm.urn) && marks::of_vm(vm).is_some());
    volumes.retain(|volume| options.delete.contains(&volume.urn));
    let is_found = |urn: &String| {
        vms.iter().any(|vm| vm.urn == *urn) || volumes.iter().any(|volume| volume.urn == *urn)
    };
    if let Some(urn) = named.iter().find(|urn| !is_found(urn)) {
        let message = format!("{urn} does not exist, or has no mark; nothing was changed");
        return Err(MachineError::new(Reason::NotFound, message));
    }
    let power = if !options.start.is_empty() {
        Power::On
    } else if !options.shut_down.is_empty() {
        Power::ShutDown
    } else {
        // Also before a deletion: a running VM could host a provider, which would replace the others.
        Power::Off
    };
    switch(session, &vms, power).await?;
    if options.delete.is_empty() {
        return Ok(());
    }
    delete_rules(session, &vms).await?;
    for vm in &vms {
        delete_vm(session, vm).await?;
        print(&format!("deleted the VM {}", vm.name));
    }
    for volume in &volumes {
        let request = v1::DeleteVolumeRequest {
            urn: volume.urn.clone(),
            name: volume.name.clone(),
            owner: marks::of_volume(volume),
            ..Default::default()
        };
        finish(session, volumes::delete(session, request).await?).await?;
        print(&format!("deleted the volume {}", volume.name));
    }
    Ok(())
}

fn listing(vms: &[wire::Vm], volumes: &[wire::Volume]) -> Value {
    let item = |name: &str, urn: &str, status: &str, owner: Option<Owner>| {
        let mark = owner.map(|owner| {
            json!({
                "resource": owner.resource,
                "cluster": owner.cluster,
                "managementCluster": owner.management_cluster,
            })
        });
        json!({"name": name, "urn": urn, "status": status, "mark": mark})
    };
    let vms: Value = vms
        .iter()
        .map(|vm| {
            let mut listed = item(&vm.name, &vm.urn, &vm.status, marks::owner_of_vm(vm));
            let nics = vm.vm_config.nics.iter().flatten();
            listed["addresses"] = nics.flat_map(machines::addresses).collect();
            listed["toolsRunning"] = vm.are_tools_running().into();
            listed
        })
        .collect();
    let volumes: Value = volumes
        .iter()
        .map(|one| item(&one.name, &one.urn, &one.status, marks::of_volume(one)))
        .collect();
    json!({"vms": vms, "volumes": volumes})
}

/// Tries each VM, because a quorum may not need the one that fails. Returns the first failure.
async fn switch(session: &Session, vms: &[wire::Vm], power: Power) -> Result<(), MachineError> {
    let wanted = if power == Power::On {
        "running"
    } else {
        "stopped"
    };
    let pending: Vec<_> = vms.iter().filter(|vm| vm.status != wanted).collect();
    let mut result = Ok(());
    for batch in pending.chunks(BATCH) {
        let mut tasks = Vec::new();
        for vm in batch {
            tasks.push(request(session, vm, power).await);
        }
        for (vm, task) in batch.iter().zip(tasks) {
            let switched = async { finish(session, task?).await }.await;
            match &switched {
                Ok(()) => print(&format!("{} is {wanted}", vm.name)),
                Err(error) => print(&format!("{}: {error}", vm.name)),
            }
            result = result.and(switched);
        }
    }
    result
}

async fn request(session: &Session, vm: &wire::Vm, power: Power) -> Result<v1::Task, MachineError> {
    let urn = vm.urn.clone();
    let owner = marks::owner_of_vm(vm);
    if power == Power::On {
        let request = v1::PowerOnRequest {
            urn,
            owner,
            ..Default::default()
        };
        return machines::power_on(session, request).await;
    }
    let request = v1::PowerOffRequest {
        urn,
        owner,
        force: power == Power::Off,
        ..Default::default()
    };
    machines::power_off(session, request).await
}

async fn delete_rules(session: &Session, vms: &[wire::Vm]) -> Result<(), MachineError> {
    let compute_clusters: BTreeSet<_> = vms.iter().flat_map(|vm| &vm.cluster_urn).collect();
    let is_deleted = |member: &Value| vms.iter().any(|vm| member["urn"] == vm.urn);
    for urn in compute_clusters {
        let detail: Value = session.vrm.get(&path_of(urn)?, &[]).await?;
        for rule in detail["drsSetting"]["drsRules"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let name = rule["ruleName"].as_str().unwrap_or_default();
            let members = rule["vms"].as_array().filter(|members| !members.is_empty());
            if is_rule_name(name) && members.is_some_and(|members| members.iter().all(is_deleted)) {
                let request = v1::DeleteExclusionRuleRequest {
                    compute_cluster_urn: urn.clone(),
                    name: name.to_owned(),
                    ..Default::default()
                };
                rules::delete(session, request).await?;
            }
        }
    }
    Ok(())
}

async fn delete_vm(session: &Session, vm: &wire::Vm) -> Result<(), MachineError> {
    let owner = marks::owner_of_vm(vm);
    let detail: wire::Vm = session.vrm.get(&path_of(&vm.urn)?, &[]).await?;
    for disk in detail.vm_config.disks.iter().flatten() {
        if volumes::must_survive_vm(session, disk).await? {
            let request = v1::DetachVolumeRequest {
                machine_urn: vm.urn.clone(),
                volume_urn: disk.volume_urn.clone().unwrap_or_default(),
                owner: owner.clone(),
                ..Default::default()
            };
            finish(session, volumes::detach(session, request).await?).await?;
        }
    }
    let request = v1::DeleteMachineRequest {
        urn: vm.urn.clone(),
        owner,
        ..Default::default()
    };
    finish(session, machines::delete(session, request).await?).await
}

async fn finish(session: &Session, task: v1::Task) -> Result<(), MachineError> {
    tasks::wait(session, task, drop).await?.map_or(Ok(()), Err)
}
