//! Explains states of a real cluster, on a simulated site with injected faults.
//!
//! `states.jsonl` was recorded with `kubectl get --output json --show-managed-fields`. Each state
//! begins with a line that names it, followed by the fields that changed since the previous state.
//! Fields that are not read are left out.

use std::collections::BTreeMap;

use cluster_api::messages::{ETCD_UNREACHABLE, HAS_SERVED, LEARNER_TO_VOTER, NO_SUCCESSOR};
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

#[test]
fn names_a_lost_quorum_and_its_vms() {
    lose_quorum("RemoteConnectionProbe", "ProbeFailed");
    lose_quorum("RemoteConnectionProbe", "NewReason");
    lose_quorum("ControlPlaneAvailable", "InspectionFailed");
    lose_quorum("ControlPlaneAvailable", "NotAvailable");
}

/// The Cluster reports the failure in this condition.
fn lose_quorum(type_: &str, reason: &str) {
    let condition =
        |type_: &str, reason: &str| json!({"type": type_, "status": "False", "reason": reason});
    let mut state = changed("done", "Cluster/demo", |cluster| {
        set_condition(cluster, condition(type_, reason));
    });
    for (_, machine) in state
        .objects
        .iter_mut()
        .filter(|(name, _)| name.starts_with("Machine/"))
    {
        machine["status"]["nodeRef"] = json!({"name": "node"});
    }
    let mut lose = |machine: &str, reason: &str| {
        set_condition(
            state
                .objects
                .get_mut(&format!("DCSMachine/{machine}"))
                .unwrap(),
            condition("VMProvisioned", reason),
        );
        text::why(&state.explain(None).unwrap(), state.now).unwrap()
    };
    assert!(!lose("demo-kcp-84l6s", "VMNotFound").contains("quorum"));
    let text = lose("demo-kcp-fp5rf", "VMNotRunning");
    assert!(
        text.lines()
            .next()
            .unwrap()
            .contains("etcd has lost its quorum"),
        "{text}"
    );
    assert!(
        text.contains("2 of 3 members are lost: the VM of Machine demo-kcp-84l6s is deleted"),
        "{text}"
    );
    assert!(!text.contains("Delete the Machine"), "{text}");

    let machine = state.objects.get_mut("DCSMachine/demo-kcp-fp5rf").unwrap();
    set_condition(
        machine,
        json!({"type": "VMProvisioned", "status": "True", "reason": "Provisioned"}),
    );
    let record = json!({"missing_since": state.now}).to_string();
    machine["metadata"]["annotations"]["infrastructure.cluster.x-k8s.io/dcs-record"] =
        json!(record);
    let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
    assert!(
        text.contains("demo-kcp-fp5rf is missing at the site") && !text.contains("restore"),
        "{text}"
    );

    for removed in ["DCSMachine/demo-kcp-84l6s", "DCSMachine/demo-kcp-fp5rf"] {
        state.objects.get_mut(removed).unwrap()["metadata"]["deletionTimestamp"] = json!(state.now);
    }
    assert!(
        !text::why(&state.explain(None).unwrap(), state.now)
            .unwrap()
            .contains("quorum")
    );
}

#[test]
fn shows_the_stage_of_a_rotation_and_who_must_act() {
    let now = changed("done", "Cluster/demo", |_| {}).now;
    for (reason, state) in [
        ("InProgress", "MOVING"),
        ("TargetReached", "BLOCKED"),
        ("CredentialsWrong", "BLOCKED"),
    ] {
        let rotating = json!({
            "type": "Rotating",
            "status": "True",
            "reason": reason,
            "message": "Switch: this",
            "lastTransitionTime": now,
        });
        let rotated = changed("done", "KubeadmControlPlane/demo-kcp", |control_plane| {
            set_condition(control_plane, rotating.clone());
        });
        let report = rotated.explain(None).unwrap();
        let why = text::why(&report, now).unwrap();
        let described = text::describe(&report, now).unwrap();
        assert!(
            why.starts_with(state) && why.contains("Switch: this"),
            "{why}"
        );
        assert!(
            described.contains("Rotation of credentials, Switch: this"),
            "{described}"
        );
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

#[test]
fn names_lost_data_instead_of_the_connection() {
    let mut state = changed(
        "two control plane VMs off, later",
        CONTROL_PLANE,
        |object| {
            set_condition(
                object,
                condition("EtcdClusterHealthy", "Unknown", "ConnectionDown", ""),
            );
            set_condition(
                object,
                condition("ScalingUp", "True", "ScalingUp", HAS_SERVED),
            );
        },
    );
    state
        .objects
        .retain(|name, _| !name.contains("Machine/demo-kcp-"));
    assert_eq!(blocking_conditions(&state), ["ScalingUp"]);
    let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
    assert!(
        text.contains("kubectl basalt restore") && text.contains("MachineDeployment/demo-md-0"),
        "{text}"
    );
}

#[test]
fn names_what_stops_the_control_plane_first() {
    let no_successor = format!("* {NO_SUCCESSOR}: Secret demo-etcd does not exist");
    let causes = [
        (CONTROL_PLANE, condition("Rotating", "True", "Blocked", "")),
        (
            CONTROL_PLANE,
            condition("Rotating", "True", "CredentialsWrong", ""),
        ),
        (CONTROL_PLANE, condition("Restoring", "True", "Blocked", "")),
        (
            CONTROL_PLANE,
            condition("CertificatesAvailable", "False", "NotAvailable", ""),
        ),
        (
            CONTROL_PLANE,
            condition("RollingOut", "True", "RollingOut", &no_successor),
        ),
        (
            CONTROL_PLANE,
            condition("ScalingUp", "True", "ScalingUp", &no_successor),
        ),
        (
            CONTROL_PLANE,
            condition("ScalingDown", "True", "ScalingDown", &no_successor),
        ),
        (
            "Machine/demo-kcp-84l6s",
            condition(
                "OwnerRemediated",
                "False",
                "RemediationDeferred",
                &no_successor,
            ),
        ),
    ];
    for (name, cause) in causes {
        let type_ = cause["type"].as_str().unwrap();
        let mut state = changed("done", name, |object| set_condition(object, cause.clone()));
        let machine = state.objects.get_mut("Machine/demo-kcp-84l6s").unwrap();
        machine["metadata"]["annotations"][cluster_api::labels::SKIP_REMEDIATION] = json!("");
        let infrastructure = state.objects.get_mut("DCSMachine/demo-kcp-84l6s").unwrap();
        set_condition(
            infrastructure,
            condition("GuestBooted", "False", "NodeNotJoined", ""),
        );
        assert_eq!(blocking_conditions(&state), [type_, "GuestBooted"]);
        assert_eq!(blockers(&state)[0].waits_for, Actor::User);

        let state = changed("site unreachable", name, |object| {
            set_condition(object, cause.clone());
        });
        assert_eq!(blocking_conditions(&state), ["CredentialsValid", type_]);
    }
}

#[test]
fn omits_repetitions_and_consequences_of_what_stops_the_control_plane() {
    let repeated = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition("RollingOut", "True", "RollingOut", NO_SUCCESSOR),
        );
        set_condition(
            object,
            condition("ScalingUp", "True", "ScalingUp", NO_SUCCESSOR),
        );
    });
    assert_eq!(blocking_conditions(&repeated), ["RollingOut"]);
    let mut stopped = changed("done", CONTROL_PLANE, |object| {
        set_condition(object, condition("RollingOut", "True", "RollingOut", ""));
        set_condition(
            object,
            condition("Rotating", "True", "CredentialsWrong", ""),
        );
    });
    stopped.now += SignedDuration::from_hours(1);
    assert_eq!(blocking_conditions(&stopped), ["Rotating"]);
}

#[test]
fn names_the_vm_template_of_a_node_with_another_version() {
    let done = changed("done", "Cluster/demo", |_| {});
    let worker = done.objects.keys().find_map(|name| {
        name.strip_prefix("Machine/")
            .filter(|name| name.contains("-md-"))
    });
    for (name, kubelet) in [
        ("demo-kcp-84l6s", "v1.36.3"),
        (worker.unwrap(), "v1.36.3"),
        (worker.unwrap(), "v1.36.4+a"),
    ] {
        let mut state = changed("done", &format!("Machine/{name}"), |machine| {
            machine["spec"]["version"] = json!("v1.36.4");
            machine["status"]["nodeInfo"] = json!({"kubeletVersion": kubelet});
            if name.contains("-kcp-") {
                set_condition(
                    machine,
                    condition(
                        "UpToDate",
                        "False",
                        "Updating",
                        "* Node has kubelet v1.36.3",
                    ),
                );
            }
        });
        state
            .objects
            .get_mut(&format!("DCSMachine/{name}"))
            .unwrap()["spec"]["vmTemplateName"] = json!("node-old");
        state.now += SignedDuration::from_mins(10);
        let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
        let parts = [
            "BLOCKED",
            name,
            "kubelet v1.36.3",
            "spec.version is v1.36.4, and vmTemplateName is node-old",
        ];
        assert_eq!(
            parts.map(|part| text.contains(part)),
            [kubelet == "v1.36.3"; 4],
            "{text}"
        );
    }
}

/// A control plane Machine, and two workers.
const HELD_UP: [&str; 3] = [
    "demo-kcp-84l6s",
    "demo-md-0-sh9cw-c4hqd",
    "demo-md-0-sh9cw-j7vr4",
];

/// Gives the `DCSMachine` of a Machine a reason and `heldUpBy`. The Machine is not ready because of
/// that.
fn hold_up(state: &mut State, name: &str, reason: &str, held_up_by: &Value) {
    let machine = state.objects.get_mut(&format!("Machine/{name}")).unwrap();
    machine["status"]["nodeRef"] = json!({"name": name});
    set_condition(machine, condition("Ready", "False", "NotReady", ""));
    let infrastructure = state
        .objects
        .get_mut(&format!("DCSMachine/{name}"))
        .unwrap();
    set_condition(
        infrastructure,
        condition("VMProvisioned", "False", reason, ""),
    );
    set_condition(infrastructure, condition("Ready", "False", reason, ""));
    infrastructure["status"]["heldUpBy"] = held_up_by.clone();
}

fn why(state: &State) -> String {
    text::why(&state.explain(None).unwrap(), state.now).unwrap()
}

#[test]
fn names_a_failed_part_of_the_site_once_with_its_machines() {
    for (kind, cause) in [
        ("Host", "Host a "),
        ("Datastore", "Datastore a "),
        ("ComputeCluster", "compute cluster a "),
    ] {
        let mut state = changed("done", "Cluster/demo", |_| {});
        for (name, reason) in
            HELD_UP
                .into_iter()
                .zip(["VMNotRunning", "VMMidTransition", "TaskFailed"])
        {
            hold_up(
                &mut state,
                name,
                reason,
                &json!({"kind": kind, "name": "a", "message": "its state"}),
            );
        }
        let text = why(&state);
        assert_eq!(
            (text.matches("BLOCKED").count(), text.matches(cause).count()),
            (1, 1),
            "{text}"
        );
        assert!(
            text.contains(&format!("  Machines   {}\n", HELD_UP.join(", "))),
            "{text}"
        );
        assert!(
            text.contains("KubeadmControlPlane/demo-kcp")
                && text.contains("MachineDeployment/demo-md-0"),
            "{text}"
        );
        assert_eq!(
            json!(blockers(&state)[0])["heldUpBy"],
            json!({"kind": kind, "name": "a"})
        );
    }
}

#[test]
fn names_each_failed_host_and_what_no_host_explains() {
    let mut state = changed("done", "Cluster/demo", |_| {});
    let parts = [("Host", "a"), ("Host", "b"), ("KindOfNewerVersion", "c")];
    for (machine, (kind, name)) in HELD_UP.into_iter().zip(parts) {
        hold_up(
            &mut state,
            machine,
            "VMNotRunning",
            &json!({"kind": kind, "name": name}),
        );
    }
    let causes: Vec<_> = blockers(&state)
        .into_iter()
        .map(|blocker| blocker.cause)
        .collect();
    assert_eq!(
        causes,
        [
            "Host a has failed.",
            "Host b has failed.",
            "The VM does not run."
        ]
    );
}

#[test]
fn ignores_the_failed_host_of_a_machine_that_works_again() {
    let state = changed("done", "DCSMachine/demo-kcp-84l6s", |machine| {
        machine["status"]["heldUpBy"] = json!({"kind": "Host", "name": "a"});
    });
    assert!(why(&state).starts_with("DONE"));
}

#[test]
fn names_an_etcd_that_stays_unreachable() {
    let mut state = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition(
                "ScalingUp",
                "True",
                "ScalingUp",
                "Scaling up from 1 to 3 replicas",
            ),
        );
    });
    let mut unknown = condition(
        "EtcdClusterHealthy",
        "Unknown",
        "HealthUnknown",
        ETCD_UNREACHABLE,
    );
    unknown["lastTransitionTime"] = json!(state.now);
    set_condition(state.objects.get_mut(CONTROL_PLANE).unwrap(), unknown);
    assert!(why(&state).starts_with("MOVING"), "{}", why(&state));
    state.now += SignedDuration::from_mins(2);
    assert_eq!(blocking_conditions(&state), ["EtcdClusterHealthy"]);
}

#[test]
fn names_a_manager_that_does_not_answer_once() {
    for reason in ["Accepted", "SiteUnreachable"] {
        let status = if reason == "Accepted" {
            "True"
        } else {
            "Unknown"
        };
        let login = condition("CredentialsValid", status, reason, "");
        let mut state = changed("done", "DCSCluster/demo", |object| {
            set_condition(object, login.clone());
        });
        hold_up(&mut state, HELD_UP[0], "SiteUnreachable", &Value::Null);
        hold_up(&mut state, HELD_UP[1], "SiteUnreachable", &Value::Null);
        hold_up(
            &mut state,
            HELD_UP[2],
            "VMNotRunning",
            &json!({"kind": "Manager"}),
        );
        let found: Vec<_> = blockers(&state)
            .into_iter()
            .map(|finding| (finding.cause, Vec::from_iter(finding.machines)))
            .collect();
        assert_eq!(
            found,
            [(
                "The site does not answer.".to_owned(),
                HELD_UP.map(str::to_owned).to_vec()
            )]
        );
    }
}

#[test]
fn names_only_the_manager_while_the_loss_of_vms_is_doubted() {
    let mut state = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition("ScalingUp", "True", "ScalingUp", HAS_SERVED),
        );
    });
    let cluster = state.objects.get_mut("Cluster/demo").unwrap();
    set_condition(
        cluster,
        condition("RemoteConnectionProbe", "False", "ProbeFailed", ""),
    );
    for name in HELD_UP {
        hold_up(&mut state, name, "VMLossUnconfirmed", &Value::Null);
    }
    // Alone, these would be a lost quorum.
    for name in ["demo-kcp-fp5rf", "demo-kcp-lr6l7"] {
        hold_up(&mut state, name, "VMNotFound", &Value::Null);
    }
    let found: Vec<_> = blockers(&state)
        .into_iter()
        .map(|finding| (finding.condition, finding.reason, finding.others.len()))
        .collect();
    assert_eq!(
        found,
        [(
            "VMProvisioned".to_owned(),
            "VMLossUnconfirmed".to_owned(),
            2
        )]
    );
    assert_eq!(
        json!(blockers(&state)[0])["heldUpBy"],
        json!({"kind": "Manager"})
    );
}

#[test]
fn an_earlier_failure_does_not_hide_a_cluster_that_does_not_answer() {
    for (type_, reason) in [
        ("KeepalivedPodHealthy", "Failed"),
        ("SchedulerPodHealthy", "Failed"),
        ("NodeReady", "NodeNotReady"),
    ] {
        let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
            set_condition(machine, condition(type_, "False", reason, ""));
        });
        state.now += SignedDuration::from_mins(30);
        assert_eq!(blockers(&state)[0].condition, type_);
        set_condition(
            state.objects.get_mut("Cluster/demo").unwrap(),
            condition("RemoteConnectionProbe", "False", "ProbeFailed", ""),
        );
        assert_eq!(blockers(&state)[0].condition, "RemoteConnectionProbe");
    }
}

#[test]
fn advises_to_replace_a_machine_whose_join_was_interrupted() {
    let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
        set_condition(
            machine,
            condition("EtcdMemberHealthy", "False", "NotHealthy", LEARNER_TO_VOTER),
        );
        set_condition(
            machine,
            condition("NodeKubeadmLabelsAndTaintsSet", "False", "NotSet", ""),
        );
    });
    state.now += SignedDuration::from_mins(6);
    let cure = blockers(&state).remove(0).cure.unwrap();
    assert!(
        cure.contains("lost power meanwhile, delete the Machine"),
        "{cure}"
    );
}
