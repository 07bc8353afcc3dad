//! Explains states of a real cluster, on a simulated site with injected faults.
//!
//! `states.jsonl` was recorded with `kubectl get --output json --show-managed-fields`. Each state
//! begins with a line that names it, followed by the fields that changed since the previous state.
//! Fields that are not read are left out.

mod control_plane;
mod site;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use kubectl_basalt::{
    cause,
    object::{ObjectReference, Objects},
    registry::{Actor, Registry},
    report::Report,
    text,
};
use serde_json::{Value, json};

struct State {
    name: String,
    now: Timestamp,
    objects: BTreeMap<String, Value>,
}

impl State {
    fn explain(&self, target: Option<(&str, &str)>) -> Option<Report> {
        let objects = self
            .objects
            .values()
            .map(|object| serde_json::from_value(object.clone()).unwrap());
        let target = target.map(|(kind, name)| ObjectReference {
            kind: kind.to_owned(),
            namespace: "cpaas-system".to_owned(),
            name: name.to_owned(),
        });
        let registry = Registry::load().unwrap();
        Report::new(
            &Objects::new(objects.collect()),
            Vec::new(),
            target.as_ref(),
            &registry,
            self.now,
        )
    }
}

/// Replaces the fields of an object that a line contains.
fn merge(object: &mut Value, line: &Value) {
    for (field, value) in line.as_object().unwrap() {
        if field == "metadata" {
            merge(&mut object[field], value);
        } else {
            object[field] = value.clone();
        }
    }
}

fn states() -> Vec<State> {
    let mut states: Vec<State> = Vec::new();
    for line in include_str!("states.jsonl").lines() {
        let value: Value = serde_json::from_str(line).unwrap();
        if let Some(name) = value["state"].as_str() {
            let mut objects = states
                .last()
                .map(|last| last.objects.clone())
                .unwrap_or_default();
            for deleted in value["deleted"].as_array().unwrap() {
                objects.remove(deleted.as_str().unwrap()).unwrap();
            }
            states.push(State {
                name: name.to_owned(),
                now: value["now"].as_str().unwrap().parse().unwrap(),
                objects,
            });
        } else {
            let key = format!(
                "{}/{}",
                value["kind"].as_str().unwrap(),
                value["metadata"]["name"].as_str().unwrap()
            );
            merge(
                states
                    .last_mut()
                    .unwrap()
                    .objects
                    .entry(key)
                    .or_insert(json!({"metadata": {}})),
                &value,
            );
        }
    }
    states
}

#[test]
fn finds_the_cause_in_each_state() {
    let explained = states().into_iter().map(|state| {
        let report = state.explain(None).unwrap();
        format!(
            "# {} (exit code {})\n{}",
            state.name,
            report.exit_code(),
            text::why(&report, state.now).unwrap()
        )
    });
    insta::assert_snapshot!("why", explained.collect::<String>());
}

#[test]
fn describes_clusters() {
    let described = states().into_iter().map(|state| {
        let report = state.explain(None).unwrap();
        format!(
            "# {}\n{}",
            state.name,
            text::describe(&report, state.now).unwrap()
        )
    });
    insta::assert_snapshot!("describe", described.collect::<String>());
}

/// Returns the named state after a change of one of its objects.
fn changed(state: &str, object: &str, change: impl Fn(&mut Value)) -> State {
    let mut state = states()
        .into_iter()
        .find(|known| known.name == state)
        .unwrap();
    change(state.objects.get_mut(object).unwrap());
    state
}

fn set_condition(object: &mut Value, condition: Value) {
    let conditions = object["status"]["conditions"].as_array_mut().unwrap();
    conditions.retain(|known| known["type"] != condition["type"]);
    conditions.push(condition);
}

#[test]
fn explains_parts_of_a_cluster() {
    let state = states()
        .into_iter()
        .find(|state| state.name == "pool exhausted")
        .unwrap();
    let codes = [
        ("Cluster", "demo", 1),
        ("KubeadmControlPlane", "demo-kcp", 0),
        ("MachineDeployment", "demo-md-0", 1),
        ("Machine", "demo-md-0-sh9cw-gvpt7", 1),
        ("DCSMachine", "demo-md-0-sh9cw-pt76q", 0),
    ];
    for (kind, name, code) in codes {
        assert_eq!(
            state.explain(Some((kind, name))).unwrap().exit_code(),
            code,
            "{kind}/{name}"
        );
    }
    assert!(state.explain(Some(("Machine", "other"))).is_none());
}

#[test]
fn names_the_budget_that_blocks_a_drain() {
    let state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
        machine["metadata"]["deletionTimestamp"] = "2026-12-24T17:30:00Z".into();
        // As core Cluster API writes it.
        let message = "Drain not completed yet (started at 2026-12-24T17:30:00Z):\n* Pod \
                       shop/db-0: cannot evict pod as it would violate the pod's disruption \
                       budget. The disruption budget db needs 2 healthy pods and has 2 currently";
        set_condition(
            machine,
            json!({
                "type": "Deleting", "status": "True", "reason": "DrainingNode", "message": message,
                "lastTransitionTime": "2026-12-24T17:30:00Z"
            }),
        );
    });
    let report = state.explain(None).unwrap();
    let blocker = &report.clusters[0].explanation.blockers[0];
    assert_eq!(
        (blocker.waits_for, blocker.object.name.as_str()),
        (Actor::Workload, "demo-kcp-84l6s")
    );
    assert!(
        blocker.cause.contains("PodDisruptionBudget"),
        "{}",
        blocker.cause
    );
}

#[test]
fn health_check_blocks_only_if_a_machine_has_failed_it() {
    let now = states()
        .into_iter()
        .find(|state| state.name == "done")
        .unwrap()
        .now
        .to_string();
    let condition = |type_: &str, status: &str, reason: &str| {
        json!({
            "type": type_,
            "status": status,
            "reason": reason,
            "lastTransitionTime": now,
        })
    };
    for (status, reason, blocks) in [
        ("True", "HealthCheckSucceeded", false),
        ("False", "UnhealthyNode", true),
    ] {
        let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
            set_condition(machine, condition("HealthCheckSucceeded", status, reason));
        });
        let check = json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "MachineHealthCheck",
            "spec": {"clusterName": "demo"},
            "metadata": {
                "name": "all",
                "namespace": "cpaas-system",
                "labels": {"cluster.x-k8s.io/cluster-name": "demo"},
            },
            "status": {
                "conditions": [condition("RemediationAllowed", "False", "TooManyUnhealthy")],
            },
        });
        state
            .objects
            .insert("MachineHealthCheck/all".to_owned(), check);
        let report = state.explain(None).unwrap();
        let blockers = &report.clusters[0].explanation.blockers;
        assert_eq!(
            blockers.iter().any(|blocker| blocker.object.name == "all"),
            blocks,
            "{reason}"
        );
    }
}

#[test]
fn explains_each_condition_of_the_infrastructure() {
    let conditions = [
        ("FailureDomainsReady", "ComputeClusterNotFound", Actor::User),
        ("FailureDomainsReady", "NoUsableHosts", Actor::Site),
        ("ControlPlaneHAReady", "ControlPlaneHAFailed", Actor::User),
        (
            "WorkerAntiAffinityReady",
            "WorkerAntiAffinityFailed",
            Actor::User,
        ),
    ];
    for (type_, reason, actor) in conditions {
        let condition = json!({"type": type_, "status": "False", "reason": reason, "message": "m"});
        let state = changed("done", "DCSCluster/demo", |infrastructure| {
            set_condition(infrastructure, condition.clone());
        });
        let report = state.explain(None).unwrap();
        let blockers = &report.clusters[0].explanation.blockers;
        let found: Vec<_> = blockers
            .iter()
            .map(|one| (one.reason.as_str(), one.waits_for))
            .collect();
        assert_eq!(
            (found, blockers[0].holds_up.len()),
            (vec![(reason, actor)], 0)
        );
        // An unreachable site is the cause of all that cannot be read from it.
        let state = changed("site unreachable", "DCSCluster/demo", |infrastructure| {
            set_condition(infrastructure, condition.clone());
        });
        let report = state.explain(None).unwrap();
        let found: Vec<_> = report.clusters[0]
            .explanation
            .blockers
            .iter()
            .map(|one| one.reason.as_str())
            .collect();
        assert_eq!(found, ["SiteUnreachable"]);
    }
}

#[test]
fn reports_the_next_try_that_a_provider_has_recorded() {
    let records = [
        (
            "wrong password",
            "DCSCluster/demo",
            "dcs-login-backoff",
            "until",
        ),
        (
            "datastores full",
            "DCSMachine/demo-md-0-sh9cw-mmb7r",
            "dcs-record",
            "attempt",
        ),
    ];
    for (name, object, annotation, field) in records {
        let now = states()
            .into_iter()
            .find(|state| state.name == name)
            .unwrap()
            .now;
        let state = changed(name, object, |object| {
            let time = json!(now + SignedDuration::from_secs(150));
            let time = if field == "attempt" {
                json!({"number": 3, "not_before": time})
            } else {
                time
            };
            let annotation = format!("infrastructure.cluster.x-k8s.io/{annotation}");
            object["metadata"]["annotations"] =
                json!({annotation: json!({field: time}).to_string()});
        });
        let text = text::why(&state.explain(None).unwrap(), now).unwrap();
        assert!(text.contains("  Next try   in 2m\n"), "{text}");
    }
}

#[test]
fn reports_unknown_reasons_and_silent_providers() {
    let name = "DCSMachine/demo-kcp-84l6s";
    let unknown = changed("done", name, |machine| {
        machine["spec"]["fieldOfNewerVersion"] = json!({"a": [1]});
        set_condition(
            machine,
            json!({
                "type": "VMProvisioned",
                "status": "False",
                "reason": "NewReason",
                "message": "m",
            }),
        );
    });
    let silent = changed("done", name, |machine| machine["status"] = json!({}));
    for (state, actor, text) in [
        (unknown, Actor::Unknown, "NewReason"),
        (silent, Actor::Provider, "No controller"),
    ] {
        let report = state.explain(None).unwrap();
        assert_eq!(report.clusters[0].explanation.blockers[0].waits_for, actor);
        assert!(text::why(&report, state.now).unwrap().contains(text));
        assert_eq!(report.exit_code(), 1);
    }
}

#[test]
fn incomplete_clusters_are_never_reported_as_done() {
    let state = changed("done", "MachineDeployment/demo-md-0", |deployment| {
        deployment["spec"]["replicas"] = 5.into();
    });
    let later = State {
        now: state.now + SignedDuration::from_hours(1),
        ..state
    };
    let report = later.explain(None).unwrap();
    assert_eq!(
        (report.clusters[0].explanation.state, report.exit_code()),
        (cause::State::Blocked, 1)
    );
    let mut report = states()[0].explain(None).unwrap();
    assert_eq!(report.exit_code(), 0);
    report.unreadable.push("dcsmachines: forbidden".to_owned());
    assert_eq!(report.exit_code(), 2);
}

/// Names that programs depend on.
#[test]
fn output_for_programs_has_stable_names() {
    let state = states()
        .into_iter()
        .find(|state| state.name == "pool exhausted")
        .unwrap();
    insta::assert_json_snapshot!(
        "json",
        state
            .explain(Some(("Machine", "demo-md-0-sh9cw-gvpt7")))
            .unwrap()
    );
}

#[test]
fn reports_deleted_objects_that_a_cluster_needs() {
    let done = states()
        .into_iter()
        .find(|state| state.name == "done")
        .unwrap();
    let kinds = ["DCSCluster/", "DCSIpHostnamePool/", "KubeadmControlPlane/"];
    for name in kinds.map(|kind| {
        done.objects
            .keys()
            .find(|name| name.starts_with(kind))
            .unwrap()
    }) {
        let state = changed("done", name, |object| {
            object["metadata"]["deletionTimestamp"] = "2026-12-24T17:30:00Z".into();
            set_condition(
                object,
                json!({"type": "Deleting", "status": "True", "reason": "InUse", "message": "m"}),
            );
        });
        let report = state.explain(None).unwrap();
        let blockers = &report.clusters[0].explanation.blockers;
        let found: Vec<_> = blockers
            .iter()
            .map(|one| (one.object.to_string(), one.waits_for))
            .collect();
        assert_eq!(found, [(name.clone(), Actor::User)]);
    }
}

const CONTROL_PLANE: &str = "KubeadmControlPlane/demo-kcp";

fn condition(type_: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({"type": type_, "status": status, "reason": reason, "message": message})
}

fn blockers(state: &State) -> Vec<cause::Finding> {
    state
        .explain(None)
        .unwrap()
        .clusters
        .remove(0)
        .explanation
        .blockers
}

fn blocking_conditions(state: &State) -> Vec<String> {
    blockers(state)
        .into_iter()
        .map(|blocker| blocker.condition)
        .collect()
}

fn why(state: &State) -> String {
    text::why(&state.explain(None).unwrap(), state.now).unwrap()
}
