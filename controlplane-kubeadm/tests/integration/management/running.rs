//! Tests with control plane Machines that run.

use std::time::Duration;

use cluster_api::labels::CERTIFICATES_EXPIRY;
use controlplane_kubeadm::api::names::{
    CLEANUP_HOOK, FINALIZER, NEXT_MACHINE, REMEDIATION_FOR, REMEDIATION_IN_PROGRESS,
};
use rstest::rstest;
use serde_json::json;
use tokio::time::sleep;

use super::{
    workload::NODES,
    world::{CLUSTERS, CONFIGS, CONTROL_PLANES, INFRASTRUCTURE, MACHINES, TEMPLATES, World},
};

const DEPLOYMENTS: &str = "apps/v1/deployments";

/// Starts the provider with a control plane of this many replicas.
pub fn started(replicas: usize) -> World {
    let mut world = World::new();
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"spec": {"replicas": replicas}}),
    );
    world.start();
    world
}

fn annotation(world: &World, kind: &str, name: &str, annotation: &str) -> Option<String> {
    world.get(kind, name)["metadata"]["annotations"][annotation]
        .as_str()
        .map(str::to_owned)
}

/// Returns the names of all Machines, and whether each is being deleted.
fn machines(world: &World) -> Vec<(String, bool)> {
    let is_deleted =
        |name: &String| !world.get(MACHINES, name)["metadata"]["deletionTimestamp"].is_null();
    world
        .names(MACHINES)
        .into_iter()
        .map(|name| (name.clone(), is_deleted(&name)))
        .collect()
}

async fn wait_for_deletion(world: &World, machine: &str) {
    let deleted = (machine.to_owned(), true);
    world
        .until("the Machine is not deleted", || {
            machines(world).contains(&deleted).then_some(())
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn deletes_an_unhealthy_etcd_leader_that_cannot_be_reached() {
    let world = started(3);
    let leader = world.run_machines(3).await.remove(0);
    world.workload.etcd.lock().unreachable = Some(leader.clone());
    world.report_unhealthy(&leader);
    wait_for_deletion(&world, &leader).await;
}

#[tokio::test(start_paused = true)]
async fn reports_why_an_unhealthy_machine_cannot_be_deleted() {
    let world = started(3);
    let leader = world.run_machines(3).await.remove(0);
    world.workload.etcd.lock().refuses = true;
    world.report_unhealthy(&leader);
    // Reasons of conditions are written with a delay.
    let failed = || {
        let condition = world.condition_of(MACHINES, &leader, "OwnerRemediated");
        (condition["reason"] == "InternalError").then_some(condition)
    };
    let condition = world.until("the failure is not reported", failed).await;
    assert_eq!(condition["status"], "False");
    let message = condition["message"].as_str().unwrap();
    assert!(
        message.starts_with("Machine cannot be deleted yet") && message.contains("MoveLeader"),
        "{message}"
    );
    world.workload.etcd.lock().refuses = false;
    wait_for_deletion(&world, &leader).await;
}

#[rstest]
#[case::in_progress("2100-01-01T00:00:00Z", true)]
#[case::completed("2026-01-01T00:00:00Z", false)]
#[tokio::test(start_paused = true)]
async fn records_only_a_remediation_in_progress_on_the_new_machine(
    #[case] time: &str,
    #[case] is_kept: bool,
) {
    let world = started(1);
    world.run_machines(1).await;
    sleep(Duration::from_secs(60)).await;
    // The name of the new Machine is already recorded, so its creation cannot fail on a conflict.
    let record = json!({"machine": "cp-old", "timestamp": time, "retryCount": 2}).to_string();
    let annotations = json!({REMEDIATION_IN_PROGRESS: &record, NEXT_MACHINE: "cp-next"});
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"metadata": {"annotations": annotations}, "spec": {"replicas": 3}}),
    );
    let machine = world.new_machine().await;
    assert_eq!(
        annotation(&world, MACHINES, &machine, REMEDIATION_FOR),
        is_kept.then_some(record)
    );
}

#[rstest]
#[case::moved(true, 3)]
#[case::lost(false, 2)]
#[tokio::test(start_paused = true)]
async fn keeps_the_member_of_a_moved_machine_although_the_cache_lacks_the_pause(
    #[case] is_paused: bool,
    #[case] members: usize,
) {
    let world = started(3);
    let last = world.run_machines(3).await.remove(2);
    sleep(Duration::from_secs(60)).await;
    world.freeze_cached_clusters();
    world.patch(CLUSTERS, "c", "", json!({"spec": {"paused": is_paused}}));
    world.patch(
        MACHINES,
        &last,
        "",
        json!({"metadata": {"finalizers": null}}),
    );
    world.delete(MACHINES, &last);
    sleep(Duration::from_secs(120)).await;
    assert_eq!(world.workload.etcd.lock().view.members.len(), members);
}

/// The member list was read before, when the Machine had no member.
#[tokio::test(start_paused = true)]
async fn keeps_a_deleted_machine_that_just_joined_until_its_etcd_member_is_removed() {
    let world = started(3);
    world.run_machines(2).await;
    let joining = world.new_machine().await;
    world.patch(
        MACHINES,
        &joining,
        "",
        json!({"metadata": {"finalizers": [cluster_api::labels::MACHINE_FINALIZER]}}),
    );
    world.delete(MACHINES, &joining);
    sleep(Duration::from_secs(10)).await;
    {
        let mut etcd = world.workload.etcd.lock();
        etcd.gains_member = true;
        etcd.refuses = true;
    }
    world.report(&joining, "Deleting", "True", "WaitingForPreTerminateHook");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.workload.etcd.lock().view.members.len(), 3);
    assert!(annotation(&world, MACHINES, &joining, CLEANUP_HOOK).is_some());
    world.workload.etcd.lock().refuses = false;
    let is_released = || {
        annotation(&world, MACHINES, &joining, CLEANUP_HOOK)
            .is_none()
            .then_some(())
    };
    world.until("the hook is not removed", is_released).await;
    assert_eq!(world.workload.etcd.lock().view.members.len(), 2);
}

#[rstest]
#[case::with_max_surge_1(1)]
#[case::with_max_surge_0(0)]
#[tokio::test(start_paused = true)]
async fn blocks_a_rollout_while_the_infrastructure_template_is_missing(#[case] max_surge: u32) {
    let world = started(3);
    world.run_machines(3).await;
    sleep(Duration::from_secs(60)).await;
    let before = machines(&world);
    let config = world.workload.kubeadm_config();
    let template = world.get(TEMPLATES, "t");
    world.delete(TEMPLATES, "t");
    let rollout =
        json!({"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": max_surge}}});
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"spec": {"version": "v1.36.4", "rollout": rollout}}),
    );
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        (machines(&world), world.workload.kubeadm_config()),
        (before.clone(), config.clone())
    );
    world.create(
        TEMPLATES,
        json!({"metadata": {"name": "t"}, "spec": template["spec"]}),
    );
    world
        .until("the rollout does not begin", || {
            (machines(&world) != before).then_some(())
        })
        .await;
    assert_ne!(world.workload.kubeadm_config(), config);
}

#[tokio::test(start_paused = true)]
async fn continues_after_a_failed_coredns_upgrade() {
    let world = started(1);
    let labels = json!({"k8s-app": "kube-dns"});
    let containers =
        json!([{"name": "coredns", "image": "registry.k8s.io/coredns/coredns:v1.12.1"}]);
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    world.workload.objects.create(
        DEPLOYMENTS,
        json!({"metadata": {"name": "coredns"}, "spec": spec}),
    );
    let status = json!({"status": {"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1}});
    let objects = &world.workload.objects;
    objects.patch(DEPLOYMENTS, "coredns", "status", status);
    let set_tag = |tag: &str| {
        let cluster = json!({"clusterConfiguration": {"dns": {"imageTag": tag}}});
        world.patch(
            CONTROL_PLANES,
            "cp",
            "",
            json!({"spec": {"kubeadmConfigSpec": cluster}}),
        );
    };
    set_tag("v1.11.3");
    let machine = world.run_machines(1).await.remove(0);
    sleep(Duration::from_secs(60)).await;
    assert!(annotation(&world, CONFIGS, &machine, CERTIFICATES_EXPIRY).is_some());
    set_tag("v1.11.1");
    sleep(Duration::from_secs(60)).await;
    let control_plane = world.get(CONTROL_PLANES, "cp");
    let message = world.condition("Available")["message"].to_string();
    assert!(
        message.contains("CoreDNS cannot be downgraded from v1.12.1 to v1.11.1"),
        "{message}"
    );
    assert_eq!(
        control_plane["status"]["observedGeneration"],
        control_plane["metadata"]["generation"]
    );
}

/// After a move to another management cluster, only this shows that the Machine may hold the
/// cluster's data.
#[tokio::test(start_paused = true)]
async fn records_the_certificate_expiry_of_the_first_machine_immediately() {
    let world = started(3);
    let first = world.run_machines(1).await.remove(0);
    world.new_machine().await;
    assert!(annotation(&world, CONFIGS, &first, CERTIFICATES_EXPIRY).is_some());
}

#[tokio::test(start_paused = true)]
async fn scales_up_without_further_reads_and_without_conflicts() {
    let world = started(3);
    world.run_machines(3).await;
    sleep(Duration::from_secs(60)).await;
    let count = |request: &str, failed| {
        world
            .requests
            .lock()
            .iter()
            .filter(|logged| logged.0 == request && logged.1 == failed)
            .count()
    };
    // The metadata of the template, and its content.
    assert_eq!(count("get simmachinetemplates", false), 2);
    // Before the cluster counts as initialized.
    assert_eq!(count("list machines", false), 1);
    assert_eq!(count("patch kubeadmcontrolplanes", true), 0);
    assert_eq!(annotation(&world, CONTROL_PLANES, "cp", NEXT_MACHINE), None);
}

/// Core has not copied the name of the data to the Machine in either case.
#[rstest]
#[tokio::test(start_paused = true)]
async fn polls_secrets_only_until_the_boot_data_exists(#[values(false, true)] exists: bool) {
    let world = started(1);
    let machines = world.run_machines(1).await;
    let status = json!({"initialization": {"dataSecretCreated": exists}});
    world.patch(CONFIGS, &machines[0], "status", json!({"status": status}));
    let status = json!({"initialization": {"controlPlaneInitialized": true}});
    world.patch(CLUSTERS, "c", "status", json!({"status": status}));
    sleep(Duration::from_secs(120)).await;

    world.requests.lock().clear();
    sleep(Duration::from_secs(300)).await;
    let requests = world.requests.lock();
    let reads = requests
        .iter()
        .filter(|(request, _)| request == "get secrets");
    // The hourly read of the cluster's Secrets may fall into this time.
    assert_eq!(reads.count() < 10, exists, "{requests:?}");
}

/// That process may have created a Machine without recording its name, as the provider of Cluster
/// API does.
#[rstest]
#[case::new(&[], 0)]
#[case::taken_over(&[FINALIZER], 1)]
#[tokio::test(start_paused = true)]
async fn lists_machines_before_the_first_one_after_another_process(
    #[case] finalizers: &[&str],
    #[case] lists: usize,
) {
    let mut world = World::new();
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"metadata": {"finalizers": finalizers}}),
    );
    world.start();
    world.new_machine().await;
    let requests = world.requests.lock();
    let before = requests
        .iter()
        .take_while(|(request, _)| request != "patch machines");
    assert_eq!(
        before
            .filter(|(request, _)| request == "list machines")
            .count(),
        lists
    );
}

#[rstest]
#[case::first(0)]
#[case::second(1)]
#[tokio::test(start_paused = true)]
async fn replaces_a_deleted_machine_under_a_new_name_from_the_corrected_template(
    #[case] running: usize,
) {
    let world = started(3);
    world.run_machines(running).await;
    let stuck = world.new_machine().await;
    world.delete(TEMPLATES, "t");
    world.create(
        TEMPLATES,
        json!({"metadata": {"name": "t"}, "spec": {"template": {"spec": {"size": 2}}}}),
    );
    world.delete(MACHINES, &stuck);
    sleep(Duration::from_secs(5)).await;
    world.patch(
        MACHINES,
        &stuck,
        "",
        json!({"metadata": {"finalizers": null}}),
    );
    let replacement = world.new_machine().await;
    assert_ne!(replacement, stuck);
    assert_eq!(world.get(INFRASTRUCTURE, &replacement)["spec"]["size"], 2);
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn remediates_whether_or_not_core_accepts_taints(#[values("accepted", "refused")] key: &str) {
    let world = started(3);
    let machine = world.run_machines(3).await.remove(2);
    let taints = json!([{"key": key, "effect": "NoSchedule", "propagation": "Always"}]);
    let spec = json!({"machineTemplate": {"spec": {"taints": taints}}});
    world.patch(CONTROL_PLANES, "cp", "", json!({"spec": spec}));
    sleep(Duration::from_secs(60)).await;
    let message = world.condition("Available")["message"].to_string();
    let is_reported = message.contains("MachineTaintPropagation");
    assert_eq!(is_reported, key == "refused", "{message}");
    let is_tainted = world.get(MACHINES, &machine)["spec"]["taints"] == taints;
    assert_eq!(is_tainted, key == "accepted");
    world.report_unhealthy(&machine);
    wait_for_deletion(&world, &machine).await;
}

#[tokio::test(start_paused = true)]
async fn sets_taints_when_core_begins_to_accept_them() {
    let world = started(1);
    let machine = world.run_machines(1).await.remove(0);
    let taints = json!([{"key": "refused", "effect": "NoSchedule", "propagation": "Always"}]);
    let spec = json!({"machineTemplate": {"spec": {"taints": taints}}});
    world.patch(CONTROL_PLANES, "cp", "", json!({"spec": spec}));
    let is_tainted = || world.get(MACHINES, &machine)["spec"]["taints"] == taints;
    sleep(Duration::from_secs(900)).await;
    assert!(!is_tainted());
    super::world::ACCEPTS_ALL_TAINTS.set(true);
    sleep(Duration::from_secs(900)).await;
    assert!(is_tainted());
}

#[tokio::test(start_paused = true)]
async fn doubts_the_members_of_silent_nodes_and_dials_another_one() {
    let world = started(3);
    let mut names = world.run_machines(3).await;
    names.sort();
    for name in &names[..2] {
        let status = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
        world.workload.objects.patch(NODES, name, "status", status);
    }
    sleep(Duration::from_secs(120)).await;
    assert_eq!(world.condition("EtcdClusterHealthy")["status"], "Unknown");
    assert_eq!(world.condition("Available")["status"], "True");
    assert_eq!(world.workload.etcd.lock().dialled.last(), names.last());
}
