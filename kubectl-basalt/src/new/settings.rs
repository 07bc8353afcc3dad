//! The questions for a new cluster, and the rules for their answers.

use std::{
    net::{IpAddr, Ipv4Addr},
    num::NonZeroU8,
};

use anyhow::{Context, Result, ensure};
use cluster_api::version::Version;
use ipnet::Ipv4Net;

use super::{
    flags::Flags,
    interview::{Interview, Question},
    ssh,
};
use crate::{
    addresses,
    inventory::{self, Inventory},
};

pub(super) struct Settings {
    pub vm_template: String,
    pub version: String,
    /// The fields of the variable `placement`.
    pub placement: Vec<(&'static str, String)>,
    pub network: Network,
    pub ssh_keys: Vec<String>,
}

pub(super) struct Network {
    pub gateway: Ipv4Net,
    pub dns_servers: Vec<Ipv4Addr>,
    pub time_servers: Vec<String>,
    pub vrid: Option<NonZeroU8>,
    pub endpoint: String,
    pub control_plane: Vec<Ipv4Addr>,
    pub workers: Vec<Ipv4Addr>,
}

impl Settings {
    pub fn collect(
        flags: &Flags,
        inventory: &Inventory,
        interview: &mut Interview<'_>,
    ) -> Result<Self> {
        ensure!(
            flags.control_plane % 2 == 1,
            "--control-plane must be odd, because etcd needs a majority"
        );
        ensure!(
            !overlap(flags.pod_range, flags.service_range),
            "--pod-range and --service-range overlap"
        );
        let vm_template = interview.text(
            Question::new("vm-template", "VM template").among(inventory.vm_templates.as_deref()),
            flags.vm_template.as_deref(),
        )?;
        let version = interview.answer(
            Question::new(
                "kubernetes-version",
                "Kubernetes version, unless the name of the VM template has it",
            ),
            flags
                .kubernetes_version
                .as_deref()
                .or(inventory::version_of(&vm_template)),
            |answer| {
                answer.parse::<Version>()?;
                Ok(format!("v{}", answer.trim_start_matches('v')))
            },
        )?;
        let placement = placement(interview, flags, inventory)?;
        let network = network(interview, flags)?;
        let ssh_keys = ssh::keys(interview, flags)?;
        interview.check()?;
        Ok(Self {
            vm_template,
            version,
            placement,
            network,
            ssh_keys,
        })
    }

    /// Returns whether the site can keep three control plane VMs on different hosts. Without a
    /// compute cluster, the VM template can select any.
    pub fn has_drs(&self, inventory: &Inventory) -> bool {
        let with_drs = inventory
            .drs_compute_clusters
            .as_deref()
            .unwrap_or_default();
        match self
            .placement
            .iter()
            .find(|(field, _)| *field == "computeCluster")
        {
            Some((_, name)) => with_drs.contains(name),
            None => inventory.compute_clusters.as_deref() == Some(with_drs),
        }
    }
}

fn placement(
    interview: &mut Interview<'_>,
    flags: &Flags,
    inventory: &Inventory,
) -> Result<Vec<(&'static str, String)>> {
    let compute_cluster = interview.text(
        Question::new("compute-cluster", "Compute cluster")
            .among(inventory.compute_clusters.as_deref())
            .optional(),
        flags.compute_cluster.as_deref(),
    )?;
    let folder = interview.text(
        Question::new("folder", "Folder of the VMs")
            .among(inventory.folders.as_deref())
            .optional(),
        flags.folder.as_deref(),
    )?;
    let (switch, port_group) = interview.answer(
        Question::new("port-group", "Port group as SWITCH/NAME")
            .among(inventory.port_groups.as_deref()),
        flags.port_group.as_deref(),
        |answer| {
            let (switch, name) = answer.split_once('/').context("write it as SWITCH/NAME")?;
            Ok((switch.to_owned(), name.to_owned()))
        },
    )?;
    let mut question = Question::new(
        "datastore-cluster",
        "Datastore cluster, in place of one datastore",
    )
    .among(inventory.datastore_clusters.as_deref());
    question.is_optional = flags.datastore.is_some() || inventory.datastores != Some(Vec::new());
    let datastore_cluster = interview.text(
        question,
        flags
            .datastore_cluster
            .as_deref()
            .or(flags.datastore.as_ref().map(|_| "")),
    )?;
    let mut question = Question::new("datastore", "Datastore, without a datastore cluster")
        .among(inventory.datastores.as_deref());
    question.is_optional = inventory.datastores == Some(Vec::new());
    let datastore = if datastore_cluster.is_empty() {
        interview.text(question, flags.datastore.as_deref())?
    } else {
        String::new()
    };
    let mut fields = vec![
        ("computeCluster", compute_cluster),
        ("folder", folder),
        ("switch", switch),
        ("portGroup", port_group),
        ("datastoreCluster", datastore_cluster),
        ("datastore", datastore),
        (
            "provisioning",
            flags.provisioning.as_deref().unwrap_or("Thin").to_owned(),
        ),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    Ok(fields)
}

fn network(interview: &mut Interview<'_>, flags: &Flags) -> Result<Network> {
    let gateway = interview.answer(
        Question::new("gateway", "Gateway and prefix length, such as 10.0.1.1/24"),
        flags.gateway.as_deref(),
        |answer| gateway(answer, flags),
    )?;
    let dns_servers = interview.answer(
        Question::new("dns-servers", "DNS servers, separated by commas"),
        flags.dns_servers.as_deref(),
        addresses::parse,
    )?;
    let time_servers = interview.answer(
        Question::new("time-servers", "NTP servers, separated by commas").optional(),
        flags.time_servers.as_deref(),
        |answer| {
            answer
                .split([',', ';', ' '])
                .filter(|server| !server.is_empty())
                .map(host)
                .collect()
        },
    )?;
    let vrid = interview.answer(
        Question::new(
            "vrid",
            "Unused VRRP router ID, or `none` if you have a load balancer",
        ),
        flags.vrid.as_deref(),
        |answer| {
            (answer != "none")
                .then(|| answer.parse().ok().context("use 1 to 255, or none"))
                .transpose()
        },
    )?;
    let endpoint = interview.answer(
        Question::new("endpoint", "Address of the API server"),
        flags.endpoint.as_deref(),
        |answer| {
            if vrid.is_some() {
                check_free(
                    answer
                        .parse()
                        .context("a VRRP router ID needs an IPv4 address")?,
                    gateway,
                    &[],
                )?;
            }
            host(answer)
        },
    )?;
    let mut taken = Vec::from_iter(endpoint.parse::<Ipv4Addr>().ok());
    let mut pool = |flag,
                    given: Option<&str>,
                    group: &str,
                    machines: u16|
     -> Result<Vec<Ipv4Addr>> {
        let needed = usize::from(machines) + 1;
        let text = format!("At least {needed} addresses for the {group}, as FIRST-LAST");
        let addresses = interview.answer(Question::new(flag, &text), given, |answer| {
            let addresses = addresses::parse(answer)?;
            for (index, address) in addresses.iter().enumerate() {
                check_free(*address, gateway, &[&taken, &addresses[..index]].concat())?;
            }
            ensure!(addresses.len() >= needed, "{machines} machines need {needed} addresses, because a rollout creates a machine first");
            Ok(addresses)
        })?;
        taken.extend(&addresses);
        Ok(addresses)
    };
    let control_plane = pool(
        "control-plane-addresses",
        flags.control_plane_addresses.as_deref(),
        "control plane",
        flags.control_plane,
    )?;
    let workers = pool(
        "worker-addresses",
        flags.worker_addresses.as_deref(),
        "workers",
        flags.workers,
    )?;
    Ok(Network {
        gateway,
        dns_servers,
        time_servers,
        vrid,
        endpoint,
        control_plane,
        workers,
    })
}

fn gateway(answer: &str, flags: &Flags) -> Result<Ipv4Net> {
    let gateway: Ipv4Net = answer
        .parse()
        .ok()
        .context("write it with the prefix length, such as 10.0.1.1/24")?;
    ensure!(
        gateway.addr() != gateway.network(),
        "{answer} is the subnet; write the address of its gateway"
    );
    for (flag, range) in [
        ("--pod-range", flags.pod_range),
        ("--service-range", flags.service_range),
    ] {
        ensure!(
            !overlap(gateway, range),
            "its subnet overlaps {range}; set another {flag}"
        );
    }
    Ok(gateway)
}

fn host(answer: &str) -> Result<String> {
    let is_name = answer.contains(char::is_alphabetic)
        && answer
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
    ensure!(
        is_name || answer.parse::<IpAddr>().is_ok(),
        "{answer} is not an IP address or a DNS name without a port"
    );
    Ok(answer.to_lowercase())
}

fn check_free(address: Ipv4Addr, gateway: Ipv4Net, taken: &[Ipv4Addr]) -> Result<()> {
    ensure!(
        gateway.contains(&address),
        "{address} is not in the subnet of the gateway {gateway}"
    );
    let reserved = [gateway.addr(), gateway.network(), gateway.broadcast()];
    ensure!(
        !reserved.contains(&address),
        "{address} is the gateway, or the first or last address of its subnet"
    );
    ensure!(
        !taken.contains(&address),
        "{address} is already used for this cluster"
    );
    Ok(())
}

fn overlap(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}
