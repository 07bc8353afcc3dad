//! Tests of name resolution: it is exact, although the filters of VRM are not.

use dcs_adapter::service::Service;
use dcs_proto::v1::{
    ComputeCluster, CreateMachineRequest, DatastoreReference, DiskSpec, ListComputeClustersRequest,
    NetworkReference, Placement, Reason, Reference, ResolvePlacementRequest, WatchTasksRequest,
    machine_service_server::MachineService,
};
use serde_json::{Value, json};
use tonic::Request;

use super::{
    at, seen,
    stub::{Call, Reply, Stub},
};

fn item(urn: &str, name: &str) -> Value {
    json!({
        "urn": format!("urn:sites:S:{urn}"),
        "name": name,
        "status": "NORMAL",
        "actualFreeSizeGB": 100,
    })
}

/// Scripts lists that contain the requested object and others with similar names.
fn site(call: &Call) -> Option<Reply> {
    let templates = [
        item("vms:i-1", "Node"),
        item("vms:i-2", "node"),
        item("vms:i-3", "node-2"),
        item("vms:i-4", "two"),
        item("vms:i-5", "two"),
        item("vms:i-6", "plain"),
    ];
    let folders = |parent: &str| match parent {
        "urn:sites:S" => vec![item("folders:1", "a"), item("folders:2", "A")],
        "urn:sites:S:folders:1" => vec![item("folders:3", "b")],
        _ => vec![],
    };
    match call.path.strip_prefix("/service/sites/S")? {
        "/vms" => Some(call.page("vms", &templates)),
        "/vms/i-6" => Some(Reply::json(
            json!({"urn": "urn:sites:S:vms:i-6", "name": "plain", "isTemplate": false}),
        )),
        path if path.starts_with("/vms/") => Some(Reply::json(json!({
            "urn": format!("urn:sites:S:vms:{}", &path[5..]),
            "name": "node",
            "isTemplate": true,
            "clusterUrn": "urn:sites:S:clusters:1",
            "vmConfig": {
                "disks": [{
                    "sequenceNum": 1,
                    "quantityGB": 40,
                    "datastoreUrn": "urn:sites:S:datastores:1",
                }],
                "nics": [{"portGroupUrn": "urn:sites:S:dvswitchs:1:portgroups:9"}],
            },
        }))),
        "/clusters" => Some(Reply::json(
            json!({"clusters": [item("clusters:1", "compute"), item("clusters:2", "compute-b")]}),
        )),
        "/folder" => Some(call.page("folders", &folders(&call.query("parentObjUrn")))),
        "/dvswitchs" => Some(Reply::json(
            json!({"dvSwitchs": [item("dvswitchs:1", "dvs"), item("dvswitchs:2", "DVS")]}),
        )),
        "/dvswitchs/1/portgroups" => Some(call.page(
            "portGroups",
            &[
                item("dvswitchs:1:portgroups:1", "vlan1"),
                item("dvswitchs:1:portgroups:2", "vlan10"),
            ],
        )),
        "/dvswitchs/2/portgroups" => Some(call.page(
            "portGroups",
            &[
                item("dvswitchs:2:portgroups:3", "vlan10"),
                item("dvswitchs:2:portgroups:4", "vlan2"),
            ],
        )),
        "/datastores" => Some(call.page(
            "datastores",
            &[item("datastores:1", "ds"), item("datastores:2", "ds-2")],
        )),
        _ => None,
    }
}

fn named(name: &str) -> Reference {
    Reference {
        name: name.into(),
        urn: String::new(),
    }
}

fn network(switch: &str, group: &str) -> NetworkReference {
    NetworkReference {
        switch_name: switch.into(),
        port_group_name: group.into(),
        port_group_urn: String::new(),
    }
}

fn everything() -> ResolvePlacementRequest {
    ResolvePlacementRequest {
        session: String::new(),
        template: Some(named("node")),
        compute_cluster: Some(named("compute")),
        folder: Some(named("a/b")),
        networks: vec![network("dvs", "vlan1")],
        datastores: vec![DatastoreReference {
            name: "ds".into(),
            needed_gib: 40,
            ..DatastoreReference::default()
        }],
    }
}

async fn resolve(service: &Service, session: &str, request: ResolvePlacementRequest) -> Placement {
    let request = ResolvePlacementRequest {
        session: session.into(),
        ..request
    };
    seen(service.resolve_placement(Request::new(request)).await).unwrap()
}

#[tokio::test]
async fn resolves_exact_names() {
    let stub = Stub::start(site).await;
    let (service, session) = at(&stub).await;
    let found = resolve(&service, &session, everything()).await;
    assert!(found.unresolved.is_empty(), "{:?}", found.unresolved);
    let template = found.template.unwrap();
    assert_eq!(
        (template.urn.as_str(), template.system_disk_gib),
        ("urn:sites:S:vms:i-2", 40)
    );
    assert_eq!(found.compute_cluster_urn, "urn:sites:S:clusters:1");
    assert_eq!(found.folder_urn, "urn:sites:S:folders:3");
    assert_eq!(
        found.port_group_urns,
        ["urn:sites:S:dvswitchs:1:portgroups:1"]
    );
    assert_eq!(found.datastore_urns, ["urn:sites:S:datastores:1"]);
}

/// Returns requests, each with the kind and name of the object that is not resolved, and why.
fn unresolvable() -> [(ResolvePlacementRequest, &'static str, &'static str, Reason); 9] {
    let store = |name: &str, needed_gib| DatastoreReference {
        name: name.into(),
        needed_gib,
        ..DatastoreReference::default()
    };
    [
        (
            ResolvePlacementRequest {
                template: Some(named("nod")),
                ..everything()
            },
            "VM template",
            "nod",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                template: Some(named("two")),
                ..everything()
            },
            "VM template",
            "two",
            Reason::Ambiguous,
        ),
        (
            ResolvePlacementRequest {
                template: Some(named("plain")),
                ..everything()
            },
            "VM template",
            "plain",
            Reason::Invalid,
        ),
        (
            ResolvePlacementRequest {
                compute_cluster: Some(named("comp")),
                ..everything()
            },
            "compute cluster",
            "comp",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                folder: Some(named("a/c")),
                ..everything()
            },
            "folder",
            "a/c",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                networks: vec![network("dv", "vlan1")],
                ..everything()
            },
            "switch",
            "dv",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                networks: vec![network("dvs", "vlan")],
                ..everything()
            },
            "port group",
            "vlan",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                datastores: vec![store("dss", 1)],
                ..everything()
            },
            "datastore",
            "dss",
            Reason::NotFound,
        ),
        (
            ResolvePlacementRequest {
                datastores: vec![store("ds", 101)],
                ..everything()
            },
            "datastore",
            "ds",
            Reason::Capacity,
        ),
    ]
}

#[tokio::test]
async fn reports_missing_and_ambiguous_names() {
    let stub = Stub::start(site).await;
    let (service, session) = at(&stub).await;
    for (request, kind, name, reason) in unresolvable() {
        let unresolved = resolve(&service, &session, request).await.unresolved;
        assert_eq!(unresolved.len(), 1, "{unresolved:?}");
        let found = &unresolved[0];
        assert_eq!(
            (found.kind.as_str(), found.name.as_str(), found.reason()),
            (kind, name, reason)
        );
        assert_eq!(found.object_kind().to_string(), kind);
        assert!(found.message.contains(name), "{found:?}");
    }
}

fn host(number: u32, cluster: u32, state: &str) -> Value {
    json!({
        "urn": format!("urn:sites:S:hosts:{number}"),
        "name": format!("CNA-{number}"),
        "status": state,
        "isMaintaining": number == 2,
        "clusterUrn": format!("urn:sites:S:clusters:{cluster}"),
        "cpuTotalCores": 96,
        "memQuantityMB": "524288",
    })
}

#[tokio::test]
async fn reports_capacity_and_usable_hosts_of_compute_clusters() {
    let stub = Stub::start(|call| match call.path.strip_prefix("/service/sites/S")? {
        "/hosts" => Some(call.page(
            "hosts",
            &[
                host(1, 1, "normal"),
                host(2, 1, "normal"),
                host(3, 1, "fault"),
            ],
        )),
        _ => site(call),
    })
    .await;
    let (service, session) = at(&stub).await;
    let request = ListComputeClustersRequest {
        session,
        ..Default::default()
    };
    let found = seen(service.list_compute_clusters(Request::new(request)).await)
        .unwrap()
        .compute_clusters;
    let capacity = |cluster: &ComputeCluster| {
        (
            cluster.name.clone(),
            cluster.hosts,
            cluster.usable_hosts,
            cluster.cpus,
            cluster.memory_mib,
        )
    };
    let found: Vec<_> = found.iter().map(capacity).collect();
    assert_eq!(
        found,
        [
            ("compute".into(), 3, 1, 288, 1_572_864),
            ("compute-b".into(), 0, 0, 0, 0)
        ]
    );
}

/// The switch `dvs` has only hosts of the second compute cluster.
#[tokio::test]
async fn reports_port_group_that_the_compute_cluster_cannot_use() {
    let stub = Stub::start(|call| match call.path.strip_prefix("/service/sites/S")? {
        "/hosts" if call.query("scope") == "urn:sites:S:dvswitchs:1" => {
            Some(call.page("hosts", &[host(1, 2, "normal")]))
        }
        _ => site(call),
    })
    .await;
    let (service, session) = at(&stub).await;
    let unresolved = resolve(&service, &session, everything()).await.unresolved;
    assert_eq!(unresolved.len(), 1, "{unresolved:?}");
    assert!(
        unresolved[0].kind == "port group" && unresolved[0].message.contains("add the hosts"),
        "{unresolved:?}"
    );
    let other = ResolvePlacementRequest {
        compute_cluster: Some(named("compute-b")),
        ..everything()
    };
    assert!(
        resolve(&service, &session, other)
            .await
            .unresolved
            .is_empty()
    );
}

/// Machines are created in groups, so placement data is read once for all of them.
#[tokio::test]
async fn shares_cached_responses_between_machines() {
    let stub = Stub::start(site).await;
    let (service, session) = at(&stub).await;
    let all = (0..5).map(|_| resolve(&service, &session, everything()));
    for found in futures_util::future::join_all(all).await {
        assert!(found.unresolved.is_empty());
    }
    for list in [
        "/vms",
        "/vms/i-2",
        "/clusters",
        "/dvswitchs",
        "/portgroups",
        "/datastores",
    ] {
        assert_eq!(stub.count("GET", list), 1, "{list}");
    }
}

/// Scripts two members of a datastore cluster. The emptier one refuses disks, either at once or by
/// a failed task.
#[tokio::test]
async fn selects_other_datastore_after_lack_of_space() {
    for at_once in [true, false] {
        let stub = Stub::start(move |call| {
            let member = |number: u32, free: u32| {
                json!({
                    "urn": format!("urn:sites:S:datastores:{number}"),
                    "name": format!("ds-{number}"),
                    "status": "NORMAL",
                    "actualFreeSizeGB": free,
                    "datastoreClusterName": "dsc",
                })
            };
            match call.path.strip_prefix("/service/sites/S")? {
                "/datastores" => Some(call.page("datastores", &[member(1, 900), member(2, 300)])),
                "/vms/i-2/action/clone" if at_once => Some(Reply::refusal(400, "10410003")),
                "/vms/i-2/action/clone" => Some(Reply::task(5)),
                "/tasks/5" => Some(Reply::json(json!({
                    "uri": "/service/sites/S/tasks/5",
                    "status": "failed",
                    "reason": "10420037",
                }))),
                "/vms" if !call.query("uuid").is_empty() => Some(call.page("vms", &[])),
                _ => site(call),
            }
        })
        .await;
        let (service, session) = at(&stub).await;
        let place = async || {
            let store = DatastoreReference {
                cluster_name: "dsc".into(),
                needed_gib: 40,
                ..Default::default()
            };
            let request = ResolvePlacementRequest {
                datastores: vec![store],
                ..everything()
            };
            resolve(&service, &session, request)
                .await
                .datastore_urns
                .remove(0)
        };
        let first = place().await;
        assert_eq!(first, "urn:sites:S:datastores:1");
        let clone = CreateMachineRequest {
            session: session.clone(),
            attempt: "a".into(),
            owner: Some(super::owner()),
            name: "new".into(),
            template_urn: "urn:sites:S:vms:i-2".into(),
            disks: vec![DiskSpec {
                sequence: 1,
                datastore_urn: first,
                system: true,
                ..Default::default()
            }],
            ..CreateMachineRequest::default()
        };
        let sent = seen(service.create_machine(Request::new(clone)).await);
        assert_eq!(sent.is_err(), at_once, "{sent:?}");
        if !at_once {
            // A new task is not polled yet. The watcher receives its result.
            let watch = WatchTasksRequest {
                session: session.clone(),
            };
            let mut ends = service
                .watch_tasks(Request::new(watch))
                .await
                .unwrap()
                .into_inner();
            futures_util::StreamExt::next(&mut ends)
                .await
                .unwrap()
                .unwrap();
        }
        assert_eq!(place().await, "urn:sites:S:datastores:2", "{at_once}");
    }
}

#[tokio::test]
async fn resolves_networks_without_switch_or_port_group() {
    let (service, session) = at(&Stub::start(site).await).await;
    let networks = vec![
        network("", ""),
        network("", "vlan2"),
        network("", "vlan10"),
        network("dvs", "vlan2"),
    ];
    let request = ResolvePlacementRequest {
        session,
        networks,
        compute_cluster: None,
        ..everything()
    };
    let found = seen(service.resolve_placement(Request::new(request)).await).unwrap();
    let urns = [
        "urn:sites:S:dvswitchs:1:portgroups:9",
        "urn:sites:S:dvswitchs:2:portgroups:4",
        "",
        "",
    ];
    assert_eq!(found.port_group_urns, urns);
    assert!(
        found.unresolved[0]
            .message
            .ends_with("have this name; set dvSwitchName"),
        "{found:?}"
    );
    assert!(
        found.unresolved[1]
            .message
            .contains("on switch dvs; correct"),
        "{found:?}"
    );
}
