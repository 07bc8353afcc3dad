//! What the machines, the site and the store show.

use std::net::IpAddr;

use etcd::{Alarm, MemberStatus};
use jiff::Timestamp;
use operations::backup::Snapshot;

use crate::{
    probe::{Port, Ports},
    vms::{Item, Status},
};

#[derive(Clone, Debug)]
pub struct Facts {
    pub now: Timestamp,
    /// Whether an API server answers, at the endpoint or at its own address.
    pub server: Server,
    /// Why the endpoint of the cluster does not answer.
    pub endpoint_error: Option<String>,
    pub hosts: Vec<Host>,
    /// The error is why they cannot be read.
    pub backups: Result<Backups, String>,
    /// What this run has done already.
    pub tried: Tried,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Silent,
    /// None answers this computer, but one writes to etcd.
    Unreachable,
    /// It lacks the Cluster, or has the paused one of an unfinished rescue.
    WithoutCluster,
    /// It has the Cluster, but a provider does not run.
    WithoutProviders,
    Working,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Tried {
    pub start: bool,
    pub restart: bool,
    pub compaction: bool,
}

#[derive(Clone, Debug)]
pub struct Backups {
    /// Newest first.
    pub snapshots: Vec<Snapshot>,
    /// When the objects were stored.
    pub objects_time: Timestamp,
    /// Why a newer file cannot be read.
    pub unreadable: Option<String>,
    /// The snapshots of earlier clusters with the name.
    pub earlier: Vec<Snapshot>,
}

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
}

impl Facts {
    /// Whether the Machines are the current ones, and not those of a backup.
    pub fn has_current_objects(&self) -> bool {
        matches!(self.server, Server::Working | Server::WithoutProviders)
    }

    /// Returns the hosts that the cluster may need.
    pub fn in_use(&self) -> impl Iterator<Item = &Host> {
        let is_known = |host: &&Host| host.machine.is_some() || !self.has_current_objects();
        self.hosts
            .iter()
            .filter(|host| host.is_in_use())
            .filter(is_known)
    }

    /// Returns those of them whose etcd answers.
    pub fn members(&self) -> impl Iterator<Item = (&Host, &MemberStatus)> {
        self.in_use()
            .filter_map(|host| Some((host, host.member()?)))
    }

    pub fn has_quorum(&self) -> bool {
        self.members().any(|(_, member)| member.has_quorum)
    }

    pub fn is_expired(&self, host: &Host) -> bool {
        host.expiry.is_some_and(|end| end <= self.now)
    }
}
