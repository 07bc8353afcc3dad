//! Tests of answers that only some sites and releases give.

use dcs_adapter::{
    check::{Severity, findings},
    service::Service,
};
use dcs_proto::{
    MachineError,
    error::{Reason, STALE_PASSWORD},
    v1::{self, TaskState, machine_service_server::MachineService},
};
use serde_json::{Value, json};
use tonic::Request;

use super::{
    at, media, open, opening, read, seen, service, sessions,
    stub::{Reply, Stub},
    write,
};

const VM: &str = "urn:sites:S:vms:i-1";

/// Logs in twice at a site that refuses it. Returns the error and the number of logins that the
/// site has seen.
async fn refused_login(reply: Reply) -> (MachineError, usize) {
    let stub = Stub::start(move |call| call.is("POST", "/session").then(|| reply.clone())).await;
    let service = service();
    open(&service, opening(&stub)).await.unwrap_err();
    (
        open(&service, opening(&stub)).await.unwrap_err(),
        stub.logins(),
    )
}

#[tokio::test]
async fn delays_logins_of_a_user_who_must_change_the_password() {
    let (error, logins) = refused_login(Reply::refusal(400, "10000041")).await;
    assert!(
        error.is_about(STALE_PASSWORD) && error.message.contains("create the user again"),
        "{error:?}"
    );
    assert_eq!((error.reason, logins), (Reason::Credentials, 1));
}

#[tokio::test]
async fn names_the_type_that_a_user_needs() {
    let (error, logins) = refused_login(Reply::refusal(400, "10100380")).await;
    assert!(
        error.message.contains("interface interconnection"),
        "{error:?}"
    );
    assert_eq!((error.reason, logins), (Reason::Credentials, 1));
}

#[tokio::test]
async fn delays_logins_after_an_unknown_refusal_of_the_user() {
    let (error, logins) = refused_login(Reply::refusal(400, "10109999")).await;
    assert_eq!((error.reason, logins), (Reason::Credentials, 1));
}

#[tokio::test]
async fn names_the_port_if_the_portal_answers_a_login() {
    let (error, _) = refused_login(Reply::Response(
        401,
        Vec::new(),
        json!({"errorCode": "10000002"}).to_string(),
    ))
    .await;
    assert!(
        error.message.starts_with("endpoint: ") && error.message.contains("7443"),
        "{error}"
    );
    assert_eq!((error.reason, error.retry_after), (Reason::Invalid, None));
}

fn disk(bus: &str, sequence: u32, name: &str, is_independent: bool) -> Value {
    json!({"pciType": bus, "sequenceNum": sequence, "diskName": name, "indepDisk": is_independent,
        "volumeUrn": format!("urn:sites:S:volumes:{name}")})
}

#[tokio::test]
async fn lists_the_disks_on_the_bus_of_the_system_disk_first() {
    for (bus, other_bus, system, is_block_storage) in [
        ("VIRTIO", "SCSI", "node-0001", false),
        ("SCSI", "VIRTIO", "renamed", false),
        ("SCSI", "VIRTIO", "node-0001", true),
        ("VIRTIO", "SCSI", "renamed", true),
    ] {
        let disks = [
            disk(other_bus, 1, "claim", true),
            disk(other_bus, 2, "second-claim", true),
            disk(bus, 2, "data", is_block_storage),
            disk(bus, 1, system, is_block_storage),
        ];
        let vm = json!({"urn": VM, "name": "node", "vmConfig": {"disks": disks}});
        let stub =
            Stub::start(move |call| call.is("GET", "/vms/i-1").then(|| Reply::json(vm.clone())))
                .await;
        let (service, session) = at(&stub).await;
        let names: Vec<_> = read(&service, &session)
            .await
            .unwrap()
            .disks
            .into_iter()
            .map(|disk| disk.name)
            .collect();
        assert_eq!(names, [system, "data", "claim", "second-claim"], "{bus}");
    }
}

#[tokio::test]
async fn deletes_no_vm_with_a_volume_in_the_first_slot_or_one_that_is_being_attached() {
    for (bus, sequence, is_attached) in [("SCSI", 1, true), ("VIRTIO", 4, false)] {
        let stub = Stub::start(move |call| {
            let mut disks = vec![disk("VIRTIO", 1, "node-0001", false)];
            if is_attached || call.query("listAllDisksStatus") == "1" {
                disks.push(disk(bus, sequence, "pool-48fbf301", true));
            }
            match (call.method.as_str(), call.path.rsplit('/').next()?) {
                ("GET", "i-1") => Some(Reply::json(
                    json!({"urn": VM, "vmConfig": {"disks": disks}}),
                )),
                ("GET", name @ "pool-48fbf301") => Some(Reply::json(json!({"name": name}))),
                ("DELETE", _) => Some(Reply::task(1)),
                _ => None,
            }
        })
        .await;
        let (service, session) = at(&stub).await;
        let request = v1::DeleteMachineRequest {
            session,
            urn: VM.into(),
            ..Default::default()
        };
        let deleted = seen(service.delete_machine(Request::new(request)).await);
        assert_eq!(
            deleted.map_err(|error| error.reason),
            Err(Reason::Conflict),
            "{bus}"
        );
    }
}

/// Expands a disk at a site that answers with an error code, at once or at the end of a task.
async fn grow(code: &'static str, has_task: bool) -> Result<v1::Task, MachineError> {
    let stub = Stub::start(move |call| match call.path.rsplit('/').next()? {
        "expandvol" => Some(if has_task {
            Reply::task(1)
        } else {
            Reply::refusal(400, code)
        }),
        "1" => Some(Reply::json(json!({"status": "failed", "reason": code}))),
        _ => None,
    })
    .await;
    let (service, session) = at(&stub).await;
    let request = v1::GrowDiskRequest {
        session: session.clone(),
        machine_urn: VM.into(),
        ..Default::default()
    };
    let task = seen(service.grow_disk(Request::new(request)).await)?;
    Ok(if has_task {
        next_end(&service, session).await
    } else {
        task
    })
}

async fn next_end(service: &Service, session: String) -> v1::Task {
    let mut ends = service
        .watch_tasks(Request::new(v1::WatchTasksRequest { session }))
        .await
        .unwrap()
        .into_inner();
    futures_util::StreamExt::next(&mut ends)
        .await
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn reports_expansion_that_the_guest_sees_after_a_stop() {
    for has_task in [false, true] {
        let task = grow("10420181", has_task).await.unwrap();
        assert_eq!(
            (task.state(), task.needs_power_cycle, task.failure),
            (TaskState::Done, true, None)
        );
    }
}

#[tokio::test]
async fn names_the_cure_of_a_refused_expansion() {
    for (code, cure) in [
        ("10420077", "Replace the machine"),
        ("10300324", "Delete the snapshot"),
    ] {
        let error = grow(code, false).await.unwrap_err();
        assert!(
            error.reason == Reason::Conflict && error.message.contains(cure),
            "{error:?}"
        );
        let failure = grow(code, true).await.unwrap().failure.unwrap();
        assert!(
            failure.reason() == Reason::Conflict && failure.message.contains(cure),
            "{failure:?}"
        );
    }
}

#[tokio::test]
async fn follows_a_task_whose_uri_lacks_the_first_slash() {
    let stub = Stub::start(|call| match call.path.as_str() {
        "/service/sites/S/vms/i-1/action/start" => {
            Some(Reply::json(json!({"taskUri": "service/sites/S/tasks/1"})))
        }
        "/service/sites/S/tasks/1" => Some(Reply::json(json!({"status": "success"}))),
        _ => None,
    })
    .await;
    let (service, session) = at(&stub).await;
    let id = write(&service, &session).await.unwrap().id;
    assert_eq!(id, "/service/sites/S/tasks/1");
    assert_eq!(next_end(&service, session).await.state(), TaskState::Done);
}

#[tokio::test]
async fn reads_a_list_whose_key_has_another_case() {
    let stub = Stub::start(|call| match call.path.rsplit('/').next()? {
        "dvswitchs" => Some(Reply::json(
            json!({"dvSwitchs": [{"urn": "urn:sites:S:dvswitchs:7", "name": "dvs"}]}),
        )),
        "portgroups" => Some(call.page("portgroups", &[json!({"name": "nodes"})])),
        _ => None,
    })
    .await;
    let found = findings(&sessions(), opening(&stub), 1).await;
    let groups = found
        .iter()
        .find(|finding| finding.subject == "port groups")
        .unwrap();
    assert_eq!(
        (groups.severity, groups.message.as_str()),
        (Severity::Ok, "dvs/nodes")
    );
}

#[tokio::test]
async fn names_the_share_if_the_site_does_not_understand_an_upload() {
    for reply in [
        Reply::html(404),
        Reply::refusal(400, "19999999"),
        Reply::json(json!({"ticket": "t"})),
    ] {
        let stub =
            Stub::start(move |call| call.is("POST", "/applyUpload").then(|| reply.clone())).await;
        let (service, session) = at(&stub).await;
        let error = media::put(&service, &session).await.unwrap_err();
        assert_eq!(
            error.message.matches("set mediaShare").count(),
            1,
            "{error}"
        );
    }
}

#[tokio::test]
async fn refuses_a_huge_answer() {
    let huge = Reply::json(json!({"urn": VM, "description": "x".repeat(9 << 20)}));
    let stub = Stub::start(move |call| call.is("GET", "/vms/i-1").then(|| huge.clone())).await;
    let (service, session) = at(&stub).await;
    let error = read(&service, &session).await.map(drop).unwrap_err();
    assert!(
        error.reason == Reason::Unsupported && error.message.contains("8 MiB"),
        "{error:?}"
    );
}

#[tokio::test]
async fn refuses_a_list_that_is_too_long() {
    let stub = Stub::start(|call| {
        let page = || {
            format!(
                r#"{{"total": 12, "volumes": [{{"name": "{}"}}]}}"#,
                "x".repeat(7 << 20)
            )
        };
        call.is("GET", "/volumes")
            .then(|| Reply::Response(200, Vec::new(), page()))
    })
    .await;
    let (service, session) = at(&stub).await;
    let request = v1::FindVolumesRequest {
        session,
        name: "data".into(),
        ..Default::default()
    };
    let error = seen(service.find_volumes(Request::new(request)).await).unwrap_err();
    assert!(
        error.reason == Reason::Unsupported && error.message.contains("64 MiB"),
        "{error:?}"
    );
}
