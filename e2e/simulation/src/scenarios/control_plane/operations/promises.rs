//! The promises of restores and rotations that hold at any moment. The model of credentials checks
//! that all parties accept each other, and that of etcd its quorum.

use std::{collections::BTreeSet, time::Duration};

use backup::interface::Etcd;
use operations::{concurrency::Operation, restore::Phase};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{BackedUp, Story};
use crate::{
    journal::{Done, Violation},
    kinds::{KUBEADM_CONTROL_PLANE, MACHINE, ROTATION, SECRET},
    models::{
        deployment::{SET, is_worker},
        keyring::Keyring,
    },
    store::{is_deleting, items, text},
};

/// Time after which an unchanged wait must ask for a person.
const LONGEST_WAIT: Duration = Duration::from_secs(25 * 60);

/// What the user has asked for, and what has happened.
#[derive(Default)]
pub struct Ledger {
    /// The credentials before any rotation.
    pub original: Keyring,
    /// Requests that may each replace the control plane.
    pub replacements: usize,
    /// Changes that may each replace the workers.
    pub worker_changes: usize,
    /// The states of the CA that new Machines could get, in their order.
    stages: Vec<String>,
    machines: BTreeSet<String>,
    /// Those of them that have waited for a free address, and never got a VM.
    without_address: BTreeSet<String>,
    /// The control plane Machines that served at the last check, and whether a successor would have
    /// lacked a Secret.
    serving: (Vec<String>, bool),
    wait: Option<(String, Instant)>,
}

impl Ledger {
    pub fn new(cluster: &BackedUp) -> Self {
        Self {
            original: cluster.credentials.of_control_plane().remove(0),
            ..Self::default()
        }
    }

    /// Returns a number that rises with each request that replaces Machines.
    pub fn count_request(&mut self, operation: Operation) -> usize {
        use Operation::{Remediation, Repair, Rollout, Upgrade};
        self.replacements +=
            usize::from([Upgrade, Rollout, Remediation, Repair].contains(&operation));
        self.replacements
    }

    fn record_machine(&mut self, machine: &Value) {
        let name = text(machine, "/metadata/name");
        self.machines.insert(name.to_owned());
        let mut conditions = items(machine, "/status/conditions");
        if !text(machine, "/spec/providerID").is_empty() {
            self.without_address.remove(name);
        } else if conditions.any(|condition| condition["reason"] == "IPPoolExhausted") {
            self.without_address.insert(name.to_owned());
        }
    }
}

impl Story<'_> {
    pub(super) async fn keep_promises(&self) -> Done {
        loop {
            if !self.running().contains(&Operation::Deletion) {
                self.destroys_nothing_unproven()
                    .map_err(|message| Violation::new("proven first", message))?;
                self.bounds_work()
                    .map_err(|message| Violation::new("bounded work", message))?;
                self.asks_for_help()
                    .map_err(|message| Violation::new("a way on", message))?;
            }
            sleep(Duration::from_secs(2)).await;
        }
    }

    fn destroys_nothing_unproven(&self) -> Result<(), String> {
        let user = &self.world.user;
        let remains = |name: &String| {
            user.get(MACHINE, name)
                .is_some_and(|machine| !is_deleting(&machine))
        };
        let restores = self.restores();
        for progress in restores
            .iter()
            .filter_map(operations::EtcdRestore::progress)
        {
            let is_fenced = progress.machine.is_some()
                && progress.phase == Phase::Fencing
                && !progress.plan.delete.iter().any(remains);
            if is_fenced && self.cluster.databases.kept().unwrap_or_default().is_empty() {
                return Err("the control plane is deleted, and its data is not at hand".to_owned());
            }
            let workers = progress
                .workers
                .iter()
                .flatten()
                .filter(|_| progress.phase == Phase::Finishing);
            if workers
                .filter(|name| self.world.workload.has_host(name) && !remains(name))
                .count()
                > 1
                && !self.workers_roll()
            {
                return Err("a restore deletes several workers at once".to_owned());
            }
        }
        let lacks_secret = user.get(SECRET, "c-sa").is_none()
            && restores.iter().all(|restore| !restore.is_running());
        let serving: Vec<_> = self
            .world
            .workload
            .running()
            .into_iter()
            .filter(remains)
            .collect();
        let (before, lacked_secret) =
            std::mem::replace(&mut self.ledger.lock().serving, (serving, lacks_secret));
        match before.iter().find(|name| !remains(name)) {
            Some(name)
                if lacks_secret
                    && lacked_secret
                    && (self.machines().len() as u64) < self.replicas =>
            {
                Err(format!(
                    "{name} is deleted, although its successor gets no boot data"
                ))
            }
            _ => Ok(()),
        }
    }

    fn workers_roll(&self) -> bool {
        self.world
            .user
            .get(crate::kinds::DEPLOYMENT, "md")
            .is_some_and(|workers| crate::store::is_true(&workers, "RollingOut"))
    }

    fn bounds_work(&self) -> Result<(), String> {
        let user = &self.world.user;
        let ledger = &mut *self.ledger.lock();
        let authority = user.get(SECRET, "c-ca").unwrap_or_default();
        // The way back begins with the Secrets as they are.
        let is_aborted = user
            .get(ROTATION, "c")
            .is_some_and(|rotation| rotation["spec"]["abort"] == true);
        ledger.stages.push(format!(
            "{is_aborted} {}",
            text(&authority, "/data/tls.crt")
        ));
        ledger.stages.dedup();
        let (workers, own): (Vec<_>, Vec<_>) = user
            .list(MACHINE)
            .into_iter()
            .partition(|machine| is_worker(machine));
        for machine in &own {
            ledger.record_machine(machine);
        }
        let permitted = (ledger.stages.len() + ledger.replacements) as u64 * self.replicas;
        let created = ledger.machines.len() as u64;
        if created > permitted && created > permitted + self.timed_out(&ledger.without_address) {
            return Err(format!(
                "the control plane has had more than {permitted} Machines"
            ));
        }
        let permitted = ledger.stages.len() + ledger.worker_changes;
        let sets = workers.iter().filter_map(|worker| {
            worker["metadata"]["labels"][SET]
                .as_str()?
                .parse::<usize>()
                .ok()
        });
        let Some(newest) = sets.max().filter(|set| *set >= permitted) else {
            return Ok(());
        };
        if newest >= permitted + self.lost_rollout_requests() {
            return Err(format!(
                "the workers have had more than {permitted} MachineSets"
            ));
        }
        self.world
            .journal
            .count("the exemption for a doubled rollout");
        Ok(())
    }

    /// Counts those of the Machines that the health check has given up. It thereby asks for their
    /// replacement, and may do so before the operator has added an address.
    fn timed_out(&self, machines: &BTreeSet<String>) -> u64 {
        let entries = self.world.journal.entries();
        let is_given_up = |name: &&String| {
            let verdict = format!("patch status of machines/{name}");
            entries
                .iter()
                .any(|entry| &*entry.actor == "health checks" && entry.action == verdict)
        };
        machines.iter().filter(is_given_up).count() as u64
    }

    /// Counts the requests for a rollout that left no trace: a fault kept the provider from
    /// recording them, and Git then reverted them.
    fn lost_rollout_requests(&self) -> usize {
        let entries = self.world.journal.entries();
        let patches: Vec<_> = entries
            .iter()
            .filter(|entry| entry.action == "patch machinedeployments/md")
            .collect();
        let has_fault_at = |time: Duration| {
            let mut faults = entries.iter().filter(|entry| entry.is_fault);
            faults.any(|fault| fault.at.abs_diff(time) < Duration::from_secs(1))
        };
        patches
            .windows(2)
            .filter(|pair| pair[0].actor.starts_with("control-plane-kubeadm"))
            .filter(|pair| has_fault_at(pair[0].at) && &*pair[1].actor == "flux")
            .count()
    }

    fn asks_for_help(&self) -> Result<(), String> {
        let control_plane = self
            .world
            .user
            .get(KUBEADM_CONTROL_PLANE, "cp")
            .unwrap_or_default();
        let find = |type_| {
            items(&control_plane, "/status/conditions").find(|condition| condition["type"] == type_)
        };
        let waiting = find("Restoring")
            .or_else(|| find("Rotating"))
            .filter(|condition| condition["reason"] == "InProgress");
        let message = waiting.map(|condition| text(condition, "/message"));
        match &mut self.ledger.lock().wait {
            Some((shown, since)) if message == Some(shown) && since.elapsed() > LONGEST_WAIT => {
                return Err(format!("still in progress: {shown}"));
            }
            Some((shown, _)) if message == Some(shown) => {}
            wait => *wait = message.map(|message| (message.to_owned(), Instant::now())),
        }
        Ok(())
    }
}
