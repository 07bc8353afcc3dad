//! One machine of a cluster, as the objects, the site and its own ports show it.

use std::net::IpAddr;

use etcd::{Alarm, MemberStatus};
use jiff::Timestamp;

use crate::{
    probe::{Port, Ports},
    vms::{Item, Status},
};

/// A VM with the mark of the cluster, a Machine that has had a VM, or an address in the pools at
/// which the cluster answers.
#[derive(Clone, Debug)]
pub struct Host {
    /// In the cluster if it has its objects, or else in the last backup.
    pub machine: Option<Machine>,
    /// `None` if the site does not list it.
    pub vm: Option<Item>,
    /// Whether the VM is retained or assumed off. It can have the etcd from before a restore.
    pub is_set_aside: bool,
    pub address: Option<IpAddr>,
    /// The end of its certificates, as the machine presents them or the objects record it.
    pub expiry: Option<Timestamp>,
    pub ports: Ports,
    /// `None` if it was not asked.
    pub api_server: Option<Result<(), String>>,
    pub etcd: Option<Result<MemberStatus, String>>,
    /// Whether its kubelet renews the Lease of its Node. It is only watched if that matters.
    pub has_heartbeat: Option<bool>,
}

#[derive(Clone, Debug)]
pub struct Machine {
    pub name: String,
    pub provider_id: String,
    pub is_control_plane: bool,
    /// Whether its VM is being deleted. Until then, a deleted Machine can be a member of etcd.
    pub is_terminated: bool,
}

impl Host {
    pub fn new(machine: Option<Machine>, vm: Option<Item>) -> Self {
        Self {
            machine,
            vm,
            is_set_aside: false,
            address: None,
            expiry: None,
            ports: Ports::default(),
            api_server: None,
            etcd: None,
            has_heartbeat: None,
        }
    }

    pub fn name(&self) -> String {
        match (&self.vm, &self.machine, self.address) {
            (Some(vm), ..) => format!("the VM {}", vm.name),
            (None, Some(machine), _) => format!("the VM of Machine {}", machine.name),
            (None, None, Some(address)) => format!("the machine at {address}"),
            (None, None, None) => "an unknown machine".to_owned(),
        }
    }

    pub fn vm_name(&self) -> &str {
        self.vm.as_ref().map_or("a VM", |vm| &vm.name)
    }

    pub fn member(&self) -> Option<&MemberStatus> {
        self.etcd.as_ref()?.as_ref().ok()
    }

    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        self.member()
            .is_some_and(|member| member.alarms.contains(&alarm))
    }

    pub fn answers(&self) -> bool {
        self.ports.is_any_open() || self.has_heartbeat == Some(true)
    }

    /// Its own answer outranks the list of the site.
    pub fn status(&self) -> Option<Status> {
        if self.answers() {
            return Some(Status::Running);
        }
        self.vm.as_ref().map(|vm| vm.status)
    }

    pub fn is(&self, status: Status) -> bool {
        self.status() == Some(status)
    }

    /// Whether it is known to be part of the control plane.
    pub fn is_control_plane(&self) -> bool {
        let has_its_ports = [self.ports.api_server, self.ports.etcd].contains(&Port::Open);
        let machine = self.machine.as_ref();
        machine.map_or(has_its_ports, |machine| machine.is_control_plane)
    }

    /// Without a Machine, nothing proves that a VM is a worker.
    pub fn may_have_etcd(&self) -> bool {
        self.status().is_some() && (self.machine.is_none() || self.is_control_plane())
    }

    /// Whether the cluster may need it.
    pub fn is_in_use(&self) -> bool {
        let is_terminated = self
            .machine
            .as_ref()
            .is_some_and(|machine| machine.is_terminated);
        !self.is_set_aside && !is_terminated
    }

    /// Returns why its VM is not started, if the objects are the current ones.
    pub fn reason_to_stay_off(&self) -> Option<&'static str> {
        match &self.machine {
            _ if self.is_set_aside => Some("it is retained or assumed off"),
            None => Some("it has no Machine"),
            Some(machine) if machine.is_terminated => Some("it is being deleted"),
            // A clone must not boot before it has its bootstrap ISO.
            Some(machine) if machine.provider_id.is_empty() => {
                Some("the provider still creates it")
            }
            Some(_) => None,
        }
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expiry.is_some_and(|end| end <= now)
    }
}

/// Returns the URNs of the VMs of some hosts.
pub fn urns<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Vec<String> {
    let vms = hosts.into_iter().flat_map(|host| &host.vm);
    vms.map(|vm| vm.urn.clone()).collect()
}
