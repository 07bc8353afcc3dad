//! What a restore and a repair do to the workload cluster.

use std::net::IpAddr;

use super::{Stage, State, Violation, WorkloadCluster};

/// Returns the address of a host.
pub fn address(host: &str) -> IpAddr {
    let [_, second, third, fourth] = host
        .bytes()
        .fold(0_u32, |hash, byte| {
            hash.wrapping_mul(37).wrapping_add(byte.into())
        })
        .to_be_bytes();
    [10, second, third, fourth].into()
}

/// The etcd of a host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EtcdProcess {
    Member,
    /// The host runs, but its etcd has stopped after the removal of its member.
    Removed,
    /// The host is off, or has started no etcd.
    Absent,
}

impl WorkloadCluster {
    /// Allows that etcd loses its quorum with these hosts.
    pub fn give_up(&self, hosts: &[String]) {
        self.state.lock().given_up.extend(hosts.iter().cloned());
    }

    /// Returns the host that runs at an address.
    pub fn host_at(&self, at: IpAddr) -> Option<String> {
        self.state
            .lock()
            .hosts
            .keys()
            .find(|host| address(host) == at)
            .cloned()
    }

    /// Returns the state of etcd on the host at an address.
    pub fn etcd_at(&self, at: IpAddr) -> EtcdProcess {
        let state = self.state.lock();
        let running = state.running();
        let Some(host) = running.into_iter().find(|host| address(host) == at) else {
            return EtcdProcess::Absent;
        };
        let members = state.etcd.members();
        if members.iter().any(|member| member.host == host) {
            EtcdProcess::Member
        } else {
            EtcdProcess::Removed
        }
    }

    pub fn permit_joins(&self) {
        self.state.lock().refuses_joins = false;
    }

    pub fn is_receiving(&self, host: &str) -> bool {
        self.state
            .lock()
            .hosts
            .get(host)
            .is_some_and(|host| host.stage == Stage::Receiving)
    }

    /// Starts the control plane of a host on restored data.
    pub fn load(&self, name: &str) {
        let state = &mut *self.state.lock();
        let Some(host) = state.hosts.get_mut(name) else {
            return;
        };
        host.stage = Stage::Running;
        let host = host.clone();
        state.refuses_joins = true;
        state.etcd.create(name);
        self.check_one_cluster(state);
        self.create_node(name, &host);
        self.create_pods(state, name);
        self.update_availability(state);
    }

    /// Removes all members but these, without a quorum.
    pub fn repair(&self, survivors: &[u64]) {
        let state = &mut *self.state.lock();
        let was_repaired = state
            .etcd
            .members()
            .iter()
            .all(|member| survivors.contains(&member.id));
        state.etcd.retain(survivors);
        if !was_repaired {
            self.check_one_cluster(state);
        }
        self.update_availability(state);
        self.journal.notify();
    }

    /// No host has the data of another etcd cluster.
    fn check_one_cluster(&self, state: &State) {
        let is_member = |host: &String| {
            state
                .etcd
                .members()
                .iter()
                .any(|member| member.host == *host)
        };
        if let Some(other) = state.running().iter().find(|host| !is_member(host)) {
            self.journal.report(Violation::new(
                "one cluster",
                format!("the old etcd still runs on {other}"),
            ));
        }
    }
}
