//! State of all clusters according to the conditions of Clusters and Machines.

use environment::{cluster::Role, steps::is_available};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    future::ready,
    sync::Arc,
};

use cluster_api::{
    conditions::is_true,
    v1beta2::{Cluster, Machine},
};
use futures::StreamExt;
use kube::{
    Api, Client, Resource, ResourceExt,
    core::NamespaceResourceScope,
    runtime::{
        WatchStreamExt,
        reflector::{self, Store},
        watcher,
    },
};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

/// Watches of a namespace. They end when this is dropped.
pub struct Watch {
    clusters: Store<Cluster>,
    machines: Store<Machine>,
    _tasks: JoinSet<()>,
}

impl Watch {
    /// Starts the watches.
    pub fn start(client: &Client, namespace: &str) -> Self {
        let mut tasks = JoinSet::new();
        let clusters = watch(Api::namespaced(client.clone(), namespace), &mut tasks);
        let machines = watch(Api::namespaced(client.clone(), namespace), &mut tasks);
        Self {
            clusters,
            machines,
            _tasks: tasks,
        }
    }

    /// Returns the current state.
    pub fn state(&self) -> State {
        State {
            clusters: self.clusters.state(),
            machines: self.machines.state(),
        }
    }
}

fn watch<K>(api: Api<K>, tasks: &mut JoinSet<()>) -> Store<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    K: Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (store, writer) = reflector::store();
    let events = watcher(api, watcher::Config::default())
        .default_backoff()
        .reflect(writer);
    // The watcher retries after errors.
    tasks.spawn(events.for_each(|_| ready(())));
    store
}

/// All Clusters and Machines at one time.
#[derive(Default)]
pub struct State {
    clusters: Vec<Arc<Cluster>>,
    machines: Vec<Arc<Machine>>,
}

impl State {
    fn clusters_with<'a>(&'a self, condition: &'a str) -> impl Iterator<Item = &'a Cluster> {
        self.clusters
            .iter()
            .map(Arc::as_ref)
            .filter(move |cluster| is_true(cluster.conditions(), condition))
    }

    /// Returns the number of Clusters with a condition that is true.
    pub fn count(&self, condition: &str) -> usize {
        self.clusters_with(condition).count()
    }

    /// Returns the number of all Machines.
    pub fn machines(&self) -> usize {
        self.machines.len()
    }

    /// Returns the number of available Machines.
    pub fn available_machines(&self) -> usize {
        self.machines
            .iter()
            .filter(|machine| is_available(machine))
            .count()
    }

    /// Returns clusters that are available and have exactly this number of Machines, all available.
    /// For core, a cluster is available with one of three control plane machines.
    pub fn complete(&self, machines: usize) -> BTreeSet<String> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for machine in &self.machines {
            *counts.entry(&machine.spec.cluster_name).or_default() += 1;
        }
        let impaired = self.impaired();
        let available = self.clusters_with("Available").map(ResourceExt::name_any);
        available
            .filter(|name| counts.get(name.as_str()) == Some(&machines) && !impaired.contains(name))
            .collect()
    }

    /// Returns complete clusters without Machines that meet a condition.
    fn complete_without(
        &self,
        machines: usize,
        is_old: impl Fn(&Machine) -> bool,
    ) -> BTreeSet<String> {
        let mut done = self.complete(machines);
        for machine in self.machines.iter().filter(|machine| is_old(machine)) {
            done.remove(&machine.spec.cluster_name);
        }
        done
    }

    /// Returns complete clusters whose Machines all have this version.
    pub fn upgraded(&self, machines: usize, version: &str) -> BTreeSet<String> {
        self.complete_without(machines, |machine| machine.spec.version != version)
    }

    /// Returns complete clusters without any of the old Machines.
    pub fn replaced(&self, machines: usize, old: &[String]) -> BTreeSet<String> {
        self.complete_without(machines, |machine| old.contains(&machine.name_any()))
    }

    /// Returns a Machine of a cluster.
    pub fn machine(&self, cluster: &str, role: Role) -> Option<String> {
        let is_of = |machine: &&Arc<Machine>| {
            machine.spec.cluster_name == cluster && Role::of(machine) == role
        };
        self.machines
            .iter()
            .find(is_of)
            .map(|machine| machine.name_any())
    }

    /// Returns clusters with a Machine that is not available.
    pub fn impaired(&self) -> BTreeSet<String> {
        let impaired = self
            .machines
            .iter()
            .filter(|machine| !is_available(machine));
        impaired
            .map(|machine| machine.spec.cluster_name.clone())
            .collect()
    }

    /// Returns the clusters that no longer exist, nor their Machines.
    pub fn deleted(&self, names: &[String]) -> BTreeSet<String> {
        let clusters = self.clusters.iter().map(|cluster| cluster.name_any());
        let of_machines = self
            .machines
            .iter()
            .map(|machine| machine.spec.cluster_name.clone());
        let remaining: BTreeSet<String> = clusters.chain(of_machines).collect();
        names
            .iter()
            .filter(|name| !remaining.contains(*name))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object<T: DeserializeOwned>(name: &str, cluster: &str, available: bool) -> Arc<T> {
        let status = if available { "True" } else { "False" };
        let object = json!({
            "metadata": {"name": name}, "spec": {"clusterName": cluster, "version": "v1"},
            "status": {"nodeRef": {"name": name}, "conditions": [{
                "type": "Available", "status": status, "reason": "", "message": "",
                "lastTransitionTime": "2026-01-02T03:04:05Z",
            }]},
        });
        Arc::new(serde_json::from_value(object).unwrap())
    }

    fn state(clusters: &[(&str, bool, &[bool])]) -> State {
        let mut state = State::default();
        for (cluster, available, machines) in clusters {
            state.clusters.push(object(cluster, "", *available));
            let machines = machines.iter().enumerate();
            state
                .machines
                .extend(machines.map(|(at, available)| {
                    object(&format!("{cluster}-{at}"), cluster, *available)
                }));
        }
        state
    }

    #[test]
    fn complete_clusters_have_all_machines() {
        let clusters: [(&str, bool, &[bool]); 4] = [
            ("a", true, &[true, true]),
            ("b", true, &[true, false]),
            ("c", true, &[true]),
            ("d", false, &[true, true]),
        ];
        let state = state(&clusters);
        assert_eq!(state.complete(2), ["a".to_owned()].into());
        assert_eq!(state.impaired(), ["b".to_owned()].into());
        assert_eq!(state.count("Available"), 3);
        assert_eq!(state.available_machines(), 6);
        assert_eq!(state.machines(), 7);
    }

    #[test]
    fn upgraded_clusters_have_no_old_machines() {
        let mut state = state(&[("a", true, &[true, true])]);
        let a = BTreeSet::from(["a".to_owned()]);
        let none = BTreeSet::new();
        assert_eq!(state.upgraded(2, "v1"), a);
        assert_eq!(state.upgraded(2, "v2"), none);
        let old = [state.machine("a", Role::Worker).unwrap()];
        assert_eq!(state.replaced(2, &old), none);
        state.machines.remove(0);
        assert_eq!(state.replaced(2, &old), none, "a new machine is missing");
        state.machines.push(object("a-9", "a", true));
        assert_eq!(state.replaced(2, &old), a);
    }

    #[test]
    fn deleted_clusters_have_no_machines() {
        let names = ["a".to_owned(), "b".to_owned()];
        let mut state = state(&[("a", true, &[true]), ("b", true, &[true])]);
        state.clusters.remove(0);
        assert_eq!(state.deleted(&names), BTreeSet::new());
        state.machines.remove(0);
        assert_eq!(state.deleted(&names), ["a".to_owned()].into());
    }
}
