//! What the machines, the site and the store show.

use etcd::MemberStatus;
use jiff::Timestamp;
use operations::backup::Snapshot;

use crate::host::Host;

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
        host.is_expired(self.now)
    }
}
