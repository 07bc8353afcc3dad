//! The etcd of a workload cluster: members, learners, the leader and quorum.
//!
//! The model in `memory-guests` is not used here: it also has processes, peer connections and
//! alarms, for which no provider behaves differently in a world, and its crate contains servers
//! that would be part of the optimized build.

use std::collections::{BTreeMap, BTreeSet};

/// The keys of a database with their values.
pub type Contents = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    pub host: String,
    /// Whether it has started. Before, it has no name.
    pub is_started: bool,
    pub is_learner: bool,
}

/// Errors of etcd (`etcdserver/api/v3rpc/rpctypes`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtcdError {
    #[error("etcdserver: no leader")]
    NoQuorum,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: member not found")]
    NotFound,
}

/// Members of a cluster. Hosts whose member runs are parameters of all functions.
#[derive(Clone, Debug, Default)]
pub struct Etcd {
    members: Vec<Member>,
    /// ID of the leader, or 0.
    leader: u64,
    last_id: u64,
}

impl Etcd {
    /// Creates the cluster with its first member.
    pub fn create(&mut self, host: &str) {
        let id = self.new_id();
        self.members = vec![Member {
            id,
            host: host.to_owned(),
            is_started: true,
            is_learner: false,
        }];
        self.leader = id;
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        // Too large for a float, as IDs of etcd are.
        0x8e9e_05c5_2164_694d ^ self.last_id
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn leader(&self) -> u64 {
        self.leader
    }

    pub fn has_learner(&self) -> bool {
        self.members.iter().any(|member| member.is_learner)
    }

    pub fn has_quorum(&self, running: &BTreeSet<String>) -> bool {
        let voters = || self.members.iter().filter(|member| !member.is_learner);
        let healthy = voters()
            .filter(|voter| running.contains(&voter.host))
            .count();
        healthy > voters().count() / 2
    }

    fn require_quorum(&self, running: &BTreeSet<String>) -> Result<(), EtcdError> {
        if self.has_quorum(running) {
            Ok(())
        } else {
            Err(EtcdError::NoQuorum)
        }
    }

    /// Elects a leader if the current one does not run.
    pub fn elect(&mut self, running: &BTreeSet<String>) {
        let can_lead = |member: &&Member| !member.is_learner && running.contains(&member.host);
        if !self.has_quorum(running) {
            self.leader = 0;
        } else if !self
            .members
            .iter()
            .filter(can_lead)
            .any(|member| member.id == self.leader)
        {
            self.leader = self
                .members
                .iter()
                .find(can_lead)
                .map_or(0, |member| member.id);
        }
    }

    pub fn add_learner(&mut self, host: &str, running: &BTreeSet<String>) -> Result<(), EtcdError> {
        self.require_quorum(running)?;
        if self.has_learner() {
            return Err(EtcdError::TooManyLearners);
        }
        let id = self.new_id();
        self.members.push(Member {
            id,
            host: host.to_owned(),
            is_started: false,
            is_learner: true,
        });
        Ok(())
    }

    pub fn start(&mut self, host: &str) {
        self.members
            .iter_mut()
            .filter(|member| member.host == host)
            .for_each(|member| member.is_started = true);
    }

    /// Promotes the learner of a host to a voter.
    pub fn promote(&mut self, host: &str, running: &BTreeSet<String>) -> Result<(), EtcdError> {
        self.require_quorum(running)?;
        let member = self
            .members
            .iter_mut()
            .find(|member| member.host == host)
            .ok_or(EtcdError::NotFound)?;
        member.is_learner = false;
        Ok(())
    }

    /// Removes a member. Like `etcdserver.mayRemoveMember`, refuses to lose quorum.
    pub fn remove(&mut self, id: u64, running: &BTreeSet<String>) -> Result<(), EtcdError> {
        self.require_quorum(running)?;
        let index = self
            .members
            .iter()
            .position(|member| member.id == id)
            .ok_or(EtcdError::NotFound)?;
        let mut remaining = self.clone();
        let removed = remaining.members.remove(index);
        if !removed.is_learner && running.contains(&removed.host) && !remaining.has_quorum(running)
        {
            return Err(EtcdError::NotEnoughStarted);
        }
        *self = remaining;
        self.elect(running);
        Ok(())
    }

    /// Removes all other members, as a repair does.
    pub fn retain(&mut self, ids: &[u64]) {
        self.members.retain(|member| ids.contains(&member.id));
    }

    /// Transfers leadership from the member of a host to another voter.
    pub fn move_leader(
        &mut self,
        from: &str,
        to: u64,
        running: &BTreeSet<String>,
    ) -> Result<(), EtcdError> {
        if !self
            .members
            .iter()
            .any(|member| member.host == from && member.id == self.leader)
        {
            return Err(EtcdError::NotLeader);
        }
        let target = self
            .members
            .iter()
            .find(|member| member.id == to && !member.is_learner);
        if !running.contains(&target.ok_or(EtcdError::NotFound)?.host) {
            return Err(EtcdError::NoQuorum);
        }
        self.leader = to;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(hosts: &[&str]) -> BTreeSet<String> {
        hosts.iter().map(|host| (*host).to_owned()).collect()
    }

    fn three_members() -> Etcd {
        let mut etcd = Etcd::default();
        etcd.create("a");
        for host in ["b", "c"] {
            etcd.add_learner(host, &running(&["a", "b", "c"])).unwrap();
            etcd.promote(host, &running(&["a", "b", "c"])).unwrap();
        }
        etcd
    }

    #[test]
    fn allows_one_learner_and_no_change_without_quorum() {
        let mut etcd = three_members();
        etcd.add_learner("d", &running(&["a", "b"])).unwrap();
        assert_eq!(
            etcd.add_learner("e", &running(&["a", "b"])),
            Err(EtcdError::TooManyLearners)
        );
        assert_eq!(
            etcd.promote("d", &running(&["a"])),
            Err(EtcdError::NoQuorum)
        );
        etcd.elect(&running(&["a"]));
        assert_eq!(etcd.leader(), 0);
    }

    #[test]
    fn refuses_to_remove_member_that_quorum_needs() {
        let mut etcd = three_members();
        let ids: Vec<_> = etcd.members().iter().map(|member| member.id).collect();
        assert_eq!(
            etcd.remove(ids[0], &running(&["a", "b"])),
            Err(EtcdError::NotEnoughStarted)
        );
        assert_eq!(etcd.remove(ids[2], &running(&["a", "b"])), Ok(()));
        assert_eq!(
            etcd.move_leader("b", ids[0], &running(&["a", "b"])),
            Err(EtcdError::NotLeader)
        );
        assert_eq!(etcd.move_leader("a", ids[1], &running(&["a", "b"])), Ok(()));
    }
}
