//! Tests of the check of the owner, for every method of the service.

use dcs_adapter::service::Service;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, FOREIGN_MEDIUM, FOREIGN_VOLUME, Reason},
    v1::{self, Owner, machine_service_server::MachineService},
};
use prost::Message;
use prost_types::FileDescriptorSet;
use serde_json::{Value, json};
use tonic::Request;

use super::{
    at, owner, seen,
    stub::{Call, Reply, Stub},
};

/// Methods that have no owner, because they neither change an object nor read its content.
const OPEN: &[&str] = &[
    "OpenSession",
    "GetSite",
    "ResolvePlacement",
    "ListComputeClusters",
    "GetSiteHealth",
    "CheckInventory",
    "GetMachine",
    "FindMachines",
    "FindVolumes",
    "GetTask",
    "WatchTasks",
];

/// Methods that check the owner: the kind of resource that calls them, and the type of the object
/// that they refuse.
const CHECKED: &[(&str, Kind, &str)] = &[
    ("CreateMachine", Kind::Machine, FOREIGN_MACHINE),
    ("MoveMachine", Kind::Machine, FOREIGN_MACHINE),
    ("PowerOn", Kind::Machine, FOREIGN_MACHINE),
    ("PowerOff", Kind::Machine, FOREIGN_MACHINE),
    ("ResetMachine", Kind::Machine, FOREIGN_MACHINE),
    ("DeleteMachine", Kind::Machine, FOREIGN_MACHINE),
    ("MarkMachine", Kind::Machine, FOREIGN_MACHINE),
    ("GetConsole", Kind::Machine, FOREIGN_MACHINE),
    ("AttachBootMedia", Kind::Machine, FOREIGN_MACHINE),
    ("DetachBootMedia", Kind::Machine, FOREIGN_MACHINE),
    ("DeleteBootMedia", Kind::Machine, FOREIGN_MEDIUM),
    ("GrowDisk", Kind::Disk, FOREIGN_MACHINE),
    ("AttachVolume", Kind::Disk, FOREIGN_MACHINE),
    ("DetachVolume", Kind::Disk, FOREIGN_MACHINE),
    ("CreateVolume", Kind::Disk, FOREIGN_VOLUME),
    ("AdoptVolume", Kind::Disk, FOREIGN_VOLUME),
    ("MarkVolume", Kind::Disk, FOREIGN_VOLUME),
    ("DeleteVolume", Kind::Disk, FOREIGN_VOLUME),
    ("PutExclusionRule", Kind::Cluster, FOREIGN_MACHINE),
    ("GetExclusionRule", Kind::Cluster, FOREIGN_MACHINE),
    ("DeleteExclusionRule", Kind::Cluster, FOREIGN_MACHINE),
];

/// Methods that cannot reach the object of another owner, because the owner is a part of its name.
const SEPARATED: &[&str] = &["PutBootMedia"];

const VM: &str = "urn:sites:S:vms:i-1";
const SECOND_VM: &str = "urn:sites:S:vms:i-2";
const VOLUME: &str = "urn:sites:S:volumes:7";
const ATTEMPT: &str = "0b7c1f0e-8d2f-4a39-9c1a-2f6d3b5a9e10";
const MARK: &str =
    "capi-dcs ns/m uid=u1 cluster=ns/c management=mc attempt=0b7c1f0e-8d2f-4a39-9c1a-2f6d3b5a9e10";
const FOREIGN_MARK: &str =
    "capi-dcs other/m uid=u9 cluster=other/c management=mc attempt=0b7c1f0e-other";
const DISK: &str = "ns/pool/10.0.0.7/0";

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Machine,
    Disk,
    Cluster,
}

impl Kind {
    /// Returns the owner of this kind in a namespace. Its UID is the same in all of them.
    fn of(self, namespace: &str) -> Owner {
        let name = match self {
            Self::Machine => "m",
            Self::Disk => "pool/10.0.0.7/0",
            Self::Cluster => "c",
        };
        Owner {
            resource: format!("{namespace}/{name}"),
            cluster: format!("{namespace}/c"),
            ..owner()
        }
    }
}

/// A site with a VM, a second one without a mark, a volume, a boot medium and a rule, and what
/// requests name there.
#[derive(Clone)]
struct Site {
    description: String,
    second_description: &'static str,
    group: &'static str,
    volume_mark: &'static str,
    rule_members: &'static [&'static str],
    file: &'static str,
    /// Path of the medium in requests.
    medium: &'static str,
    /// URN of the volume in requests.
    volume: &'static str,
}

impl Default for Site {
    fn default() -> Self {
        Self {
            description: MARK.to_owned(),
            second_description: "",
            group: "u1",
            volume_mark: DISK,
            rule_members: &[VM],
            file: "ns_m-0b7c1f0e.iso",
            medium: "8@ns_m-0b7c1f0e.iso",
            volume: VOLUME,
        }
    }
}

impl Site {
    fn described(description: &str) -> Self {
        Self {
            description: description.to_owned(),
            ..Self::default()
        }
    }

    fn answer(&self, call: &Call) -> Option<Reply> {
        let vm = json!({"urn": VM, "uuid": ATTEMPT, "name": "node", "description": self.description,
            "group": self.group, "status": "stopped"});
        let volume = json!({
            "urn": VOLUME,
            "name": "data",
            "indepDisk": true,
            "persistentDisk": true,
            "customProperties": {"capi-dcs": self.volume_mark, "capi-dcs-management": "mc"},
        });
        let members: Vec<_> = self
            .rule_members
            .iter()
            .map(|urn| json!({"urn": urn}))
            .collect();
        Some(
            match (
                call.method.as_str(),
                call.path.strip_prefix("/service/sites/S/")?,
            ) {
                ("GET", "vms") if call.query("scope").is_empty() => call.page("vms", &[vm]),
                ("GET", "vms/i-1") => Reply::json(vm),
                ("GET", "vms/i-2") => {
                    Reply::json(json!({"name": "second", "description": self.second_description}))
                }
                ("GET", "volumes") => call.page("volumes", &[volume]),
                ("GET", "volumes/7") => Reply::json(volume),
                ("GET", "datastores/8/file") => {
                    call.page("files", &[json!({"id": 5, "name": self.file})])
                }
                ("GET", "clusters/1") => Reply::json(json!({
                    "drsSetting": {
                        "drsRules": [{"ruleName": "cp", "ruleType": 2, "vms": members}],
                    },
                })),
                ("GET", _) => return None,
                _ => Reply::json(json!({"taskUrn": "urn:sites:S:tasks:1"})),
            },
        )
    }

    /// Calls a method. Returns its result, and the requests that are not plain reads.
    async fn call(
        &self,
        method: &str,
        owner: Option<Owner>,
    ) -> (Result<(), MachineError>, Vec<Call>) {
        let site = self.clone();
        let stub = Stub::start(move |call| site.answer(call)).await;
        let (service, session) = at(&stub).await;
        let result = self.send(&service, session, method, owner).await;
        (
            result,
            stub.calls(|call| call.method != "GET" && !call.path.ends_with("/session")),
        )
    }

    /// Returns the type of the object that a method refuses, after it has checked that a refused
    /// call has no effect.
    async fn refusal(&self, method: &str, owner: Owner) -> Option<String> {
        let (result, sent) = self.call(method, Some(owner)).await;
        let error = result.err()?;
        assert!(
            error.reason == Reason::Conflict && sent.is_empty(),
            "{method}: {error:?} after {sent:?}"
        );
        Some(
            error
                .resource
                .map(|resource| resource.kind)
                .unwrap_or_default(),
        )
    }

    async fn send(
        &self,
        service: &Service,
        session: String,
        method: &str,
        owner: Option<Owner>,
    ) -> Result<(), MachineError> {
        macro_rules! send {
            ($function:ident, $request:ident { $($field:ident: $value:expr),* }) => {{
                #[allow(clippy::needless_update, reason = "some requests have no further fields")]
                let request = v1::$request { session, owner, $($field: $value.into(),)* ..Default::default() };
                seen(service.$function(Request::new(request)).await).map(drop)
            }};
        }
        let store = "urn:sites:S:datastores:8";
        let cluster = "urn:sites:S:clusters:1";
        let volume = self.volume;
        match method {
            "CreateMachine" => send! { create_machine, CreateMachineRequest {
                attempt: ATTEMPT, name: "node"
            } },
            "MoveMachine" => send! { move_machine, MoveMachineRequest { urn: VM } },
            "PowerOn" => send! { power_on, PowerOnRequest { urn: VM } },
            "PowerOff" => send! { power_off, PowerOffRequest { urn: VM } },
            "ResetMachine" => send! { reset_machine, ResetMachineRequest { urn: VM } },
            "DeleteMachine" => send! { delete_machine, DeleteMachineRequest { urn: VM } },
            "MarkMachine" => send! { mark_machine, MarkMachineRequest {
                urn: VM, take_over: true
            } },
            "GetConsole" => send! { get_console, GetConsoleRequest { urn: VM } },
            "AttachBootMedia" => send! { attach_boot_media, AttachBootMediaRequest {
                machine_urn: VM, path: self.medium
            } },
            "DetachBootMedia" => send! { detach_boot_media, DetachBootMediaRequest {
                machine_urn: VM
            } },
            "DeleteBootMedia" => send! { delete_boot_media, DeleteBootMediaRequest {
                path: self.medium, datastore_urn: store
            } },
            "GrowDisk" => send! { grow_disk, GrowDiskRequest {
                machine_urn: VM, volume_urn: volume
            } },
            "AttachVolume" => send! { attach_volume, AttachVolumeRequest {
                machine_urn: VM, volume_urn: volume
            } },
            "DetachVolume" => send! { detach_volume, DetachVolumeRequest {
                machine_urn: VM, volume_urn: volume
            } },
            "CreateVolume" => send! { create_volume, CreateVolumeRequest {
                name: "data", size_gib: 1_u64
            } },
            "AdoptVolume" => send! { adopt_volume, AdoptVolumeRequest {
                urn: volume, name: "data"
            } },
            "MarkVolume" => send! { mark_volume, MarkVolumeRequest {
                urn: volume, take_over: true
            } },
            "DeleteVolume" => send! { delete_volume, DeleteVolumeRequest {
                urn: volume, name: "data"
            } },
            "PutExclusionRule" => send! { put_exclusion_rule, PutExclusionRuleRequest {
                compute_cluster_urn: cluster, name: "cp", machine_urns: [SECOND_VM.to_owned()]
            } },
            "GetExclusionRule" => send! { get_exclusion_rule, GetExclusionRuleRequest {
                compute_cluster_urn: cluster, name: "cp"
            } },
            "DeleteExclusionRule" => send! { delete_exclusion_rule, DeleteExclusionRuleRequest {
                compute_cluster_urn: cluster, name: "cp"
            } },
            "PutBootMedia" => send! { put_boot_media, PutBootMediaRequest {
                datastore_urn: store,
                file_name: self.file,
                format: v1::MediaFormat::Ignition,
                user_data: "{}"
            } },
            _ => unreachable!("add a request for {method}"),
        }
    }
}

#[test]
fn classifies_every_method_of_the_service() {
    let file = FileDescriptorSet::decode(dcs_proto::DESCRIPTORS)
        .unwrap()
        .file
        .remove(0);
    let service = file
        .service
        .iter()
        .find(|service| service.name() == "MachineService")
        .unwrap();
    for method in &service.method {
        let name = method.name();
        let input = method.input_type().rsplit('.').next().unwrap();
        let request = file
            .message_type
            .iter()
            .find(|message| message.name() == input)
            .unwrap();
        let has_owner = request.field.iter().any(|field| field.name() == "owner");
        let is_checked =
            SEPARATED.contains(&name) || CHECKED.iter().any(|(checked, ..)| *checked == name);
        assert!(
            is_checked != OPEN.contains(&name),
            "add {name} to CHECKED or, if it reads no content, to OPEN"
        );
        assert_eq!(
            has_owner, is_checked,
            "only the requests of checked methods have an owner: {name}"
        );
    }
    assert_eq!(
        service.method.len(),
        OPEN.len() + CHECKED.len() + SEPARATED.len()
    );
}

#[tokio::test]
async fn refuses_every_call_of_a_copy_in_another_namespace() {
    for (method, kind, expected) in CHECKED {
        assert_eq!(
            Site::default()
                .refusal(method, kind.of("copy"))
                .await
                .as_deref(),
            Some(*expected),
            "{method}"
        );
    }
}

#[tokio::test]
async fn accepts_every_call_after_a_move_and_on_objects_without_mark() {
    let unmarked = Site {
        volume_mark: "",
        ..Site::described("created by another provider")
    };
    for (method, kind, _) in CHECKED {
        let mut moved = Owner {
            uid: "u2".into(),
            ..kind.of("ns")
        };
        // The controller decides whether a volume that it finds by name is from before a move.
        if *method != "CreateVolume" {
            moved.management_cluster = "next".into();
        }
        assert_eq!(
            Site::default().refusal(method, moved.clone()).await,
            None,
            "{method}"
        );
        assert_eq!(unmarked.refusal(method, moved).await, None, "{method}");
    }
}

#[tokio::test]
async fn checks_no_request_without_owner() {
    let needs_owner = [
        "CreateMachine",
        "MarkMachine",
        "CreateVolume",
        "AdoptVolume",
        "MarkVolume",
        "DeleteVolume",
    ];
    for (method, ..) in CHECKED {
        let (result, _) = Site::described(&format!("{MARK} rival=mc2"))
            .call(method, None)
            .await;
        assert_eq!(
            result.is_err(),
            needs_owner.contains(method),
            "{method}: {result:?}"
        );
    }
}

#[tokio::test]
async fn only_reads_and_marks_a_vm_with_a_rival() {
    let site = Site::described(&format!("{MARK} rival=mc2"));
    let keep_the_vm = [
        "CreateMachine",
        "MarkMachine",
        "GetConsole",
        "GetExclusionRule",
    ];
    for (method, kind, _) in CHECKED
        .iter()
        .filter(|(_, _, object)| *object == FOREIGN_MACHINE)
    {
        let expected = (!keep_the_vm.contains(method)).then(String::new);
        assert_eq!(
            site.refusal(method, kind.of("ns")).await,
            expected,
            "{method}"
        );
    }
}

#[tokio::test]
async fn writes_mark_and_rival_and_keeps_what_an_administrator_has_set() {
    let rival = Owner {
        rival_management_cluster: "mc2".into(),
        uid: "u2".into(),
        ..owner()
    };
    let with_rival = format!("{} rival=mc2", MARK.replace("u1", "u2"));
    let taken_over = Site {
        group: "databases",
        ..Site::described("of the team")
    };
    for (site, owner, expected) in [
        (
            taken_over,
            owner(),
            json!({"description": format!("{MARK} -- of the team")}),
        ),
        (
            Site::default(),
            rival,
            json!({"description": with_rival, "group": "u2"}),
        ),
        (
            Site::described(&format!("{MARK} rival=mc2 -- of the team")),
            owner(),
            json!({"description": format!("{MARK} -- of the team"), "group": "u1"}),
        ),
    ] {
        let (result, sent) = site.call("MarkMachine", Some(owner)).await;
        assert_eq!((result, &sent[0].body), (Ok(()), &expected));
    }
}

#[tokio::test]
async fn takes_over_only_on_request_and_no_template() {
    for (is_template, take_over) in [(false, false), (true, true)] {
        let vm = json!({"urn": VM, "name": "node", "isTemplate": is_template});
        let stub =
            Stub::start(move |call| call.is("GET", "/vms/i-1").then(|| Reply::json(vm.clone())))
                .await;
        let (service, session) = at(&stub).await;
        let request = v1::MarkMachineRequest {
            session,
            urn: VM.into(),
            owner: Some(owner()),
            take_over,
        };
        let error = seen(service.mark_machine(Request::new(request)).await).unwrap_err();
        assert_eq!(
            (error.reason, stub.count("PUT", "/vms/i-1")),
            (Reason::Conflict, 0)
        );
    }
}

#[tokio::test]
async fn volumes_for_pods_need_both_marks_and_a_running_vm() {
    const OWN: &str = "ns/DCSCluster/c";
    let caller = Owner {
        resource: OWN.into(),
        ..owner()
    };
    let of_sibling = MARK.replace("cluster=ns/c", "cluster=ns/d");
    for (description, volume_mark, refused) in [
        ("", OWN, FOREIGN_MACHINE),
        (&of_sibling, OWN, FOREIGN_MACHINE),
        (MARK, "", FOREIGN_VOLUME),
        (MARK, DISK, FOREIGN_VOLUME),
        (MARK, "ns/DCSCluster/d", FOREIGN_VOLUME),
    ] {
        let site = Site {
            volume_mark,
            ..Site::described(description)
        };
        let mut methods = vec!["AttachVolume", "DetachVolume", "GrowDisk"];
        if refused == FOREIGN_VOLUME {
            methods.extend(["CreateVolume", "MarkVolume", "DeleteVolume"]);
        }
        for method in methods {
            let found = site.refusal(method, caller.clone()).await;
            assert_eq!(found.as_deref(), Some(refused), "{method} {volume_mark}");
        }
    }
    let stopped = Site {
        volume_mark: OWN,
        ..Site::default()
    };
    assert_eq!(stopped.refusal("DetachVolume", caller.clone()).await, None);
    let (result, sent) = stopped.call("AttachVolume", Some(caller)).await;
    assert_eq!((result.unwrap_err().reason, sent.len()), (Reason::Busy, 0));
}

#[tokio::test]
async fn only_detaches_a_foreign_volume_from_an_own_vm() {
    let marked = Site {
        volume_mark: "other/pool/10.0.0.7/0",
        ..Site::default()
    };
    let unmarked = Site {
        description: String::new(),
        ..marked.clone()
    };
    for (site, method, kind, expected) in [
        (&marked, "AttachVolume", Kind::Disk, Some(FOREIGN_VOLUME)),
        (&marked, "GrowDisk", Kind::Disk, Some(FOREIGN_VOLUME)),
        (&marked, "GrowDisk", Kind::Machine, Some(FOREIGN_VOLUME)),
        (&marked, "DetachVolume", Kind::Disk, None),
        (&marked, "DetachVolume", Kind::Machine, None),
        (&unmarked, "DetachVolume", Kind::Machine, None),
        (&unmarked, "DetachVolume", Kind::Disk, Some(FOREIGN_VOLUME)),
    ] {
        assert_eq!(
            site.refusal(method, kind.of("ns")).await.as_deref(),
            expected,
            "{method}"
        );
    }
}

/// Released controllers send the cluster without its namespace.
#[tokio::test]
async fn attaches_disk_of_shared_pool_only_to_vm_of_its_cluster() {
    for (cluster, expected) in [
        ("ns/c", None),
        ("c", None),
        ("ns/second", Some(FOREIGN_MACHINE)),
    ] {
        let disk = Owner {
            cluster: cluster.into(),
            ..Kind::Disk.of("ns")
        };
        assert_eq!(
            Site::default()
                .refusal("AttachVolume", disk)
                .await
                .as_deref(),
            expected,
            "{cluster}"
        );
    }
}

#[tokio::test]
async fn refuses_urn_of_another_kind() {
    for volume in [
        VM,
        "urn:sites:S:volumes:7:snapshots:1",
        "urn:sites:S:volumes:%2e%2e\\vms\\i-1",
    ] {
        for method in ["AdoptVolume", "DeleteVolume"] {
            let (result, sent) = Site {
                volume,
                ..Site::default()
            }
            .call(method, Some(Kind::Disk.of("copy")))
            .await;
            assert_eq!(
                (result.map_err(|error| error.reason), sent.len()),
                (Err(Reason::Invalid), 0),
                "{volume}"
            );
        }
    }
}

#[tokio::test]
async fn clones_no_vm_and_no_foreign_medium() {
    for (source, medium, expected) in [
        ("i-1", "", Reason::NotFound),
        ("i-T", "8@ns_m-0b7c1f0e.iso", Reason::Conflict),
    ] {
        let stub = Stub::start(|call| {
            let template = call
                .is("GET", "/vms/i-T")
                .then(|| Reply::json(json!({"isTemplate": true})));
            template.or_else(|| Site::default().answer(call))
        })
        .await;
        let (service, session) = at(&stub).await;
        let request = v1::CreateMachineRequest {
            session,
            attempt: "another".into(),
            owner: Some(Kind::Machine.of("copy")),
            name: "another".into(),
            template_urn: format!("urn:sites:S:vms:{source}"),
            boot_media_path: medium.into(),
            ..Default::default()
        };
        let error = seen(service.create_machine(Request::new(request)).await).unwrap_err();
        assert_eq!(
            (error.reason, stub.count("POST", "/clone")),
            (expected, 0),
            "{error}"
        );
    }
}

#[tokio::test]
async fn stores_medium_under_the_namespace_of_its_owner() {
    for (owner, expected) in [
        (Some(Kind::Machine.of("copy")), "copy_ns_m-0b7c1f0e.iso"),
        (None, "m.iso"),
    ] {
        let file = if owner.is_some() {
            Site::default().file
        } else {
            "m.iso"
        };
        let (_, sent) = Site {
            file,
            ..Site::default()
        }
        .call("PutBootMedia", owner.clone())
        .await;
        let names: Vec<&Value> = sent
            .iter()
            .filter_map(|call| call.body.get("fileName"))
            .collect();
        assert_eq!(names, [expected]);
        assert!(
            owner.is_none() || sent.iter().all(|call| call.method != "DELETE"),
            "the other file is kept"
        );
    }
}

#[tokio::test]
async fn uses_only_own_media_also_of_earlier_releases() {
    for (medium, description, expected) in [
        ("8@m-0b7c1f0e.iso", MARK, None),
        ("8@m-0b7c1f0e.iso", "", None),
        ("8@m-0b7c1f0e.iso", FOREIGN_MARK, Some(FOREIGN_MEDIUM)),
        ("8@another-0b7c1f0e.iso", MARK, Some(FOREIGN_MEDIUM)),
        ("8@installer.iso", MARK, Some(FOREIGN_MEDIUM)),
        ("8@ns_m/../other_m-0b7c1f0e.iso", MARK, Some(FOREIGN_MEDIUM)),
        ("nas:/boot/other_m-0b7c1f0e.iso", MARK, Some(FOREIGN_MEDIUM)),
    ] {
        let site = Site {
            medium,
            ..Site::described(description)
        };
        assert_eq!(
            site.refusal("DeleteBootMedia", owner()).await.as_deref(),
            expected,
            "{medium}"
        );
        if description != FOREIGN_MARK {
            assert_eq!(
                site.refusal("AttachBootMedia", owner()).await.as_deref(),
                expected,
                "{medium}"
            );
        }
    }
}

#[tokio::test]
async fn deletes_only_own_medium_by_its_name() {
    for (file, namespace, expected) in [
        ("ns_m-0b7c1f0e.iso", "ns", 1),
        ("m-0b7c1f0e.iso", "ns", 1),
        ("ns_m-0b7c1f0e.iso", "copy", 0),
        ("m-0b7c1f0e.iso", "copy", 0),
    ] {
        let site = Site {
            file,
            medium: "m-0b7c1f0e.iso",
            ..Site::default()
        };
        let (result, sent) = site
            .call("DeleteBootMedia", Some(Kind::Machine.of(namespace)))
            .await;
        assert_eq!(
            (result, sent.len()),
            (Ok(()), expected),
            "{file} in {namespace}"
        );
    }
}

/// The VMs of a rule may have been replaced, retained or deleted, and an administrator may have
/// added another.
#[tokio::test]
async fn keeps_rule_with_its_cluster_whatever_became_of_its_vms() {
    let retained = "capi-dcs ns/deleted uid=u0 cluster=ns/earlier management=earlier attempt=a";
    for site in [
        Site::described(retained),
        Site {
            rule_members: &[],
            ..Site::default()
        },
        Site {
            rule_members: &["urn:sites:S:vms:i-deleted"],
            ..Site::default()
        },
        Site {
            rule_members: &[VM, SECOND_VM],
            second_description: MARK,
            ..Site::described(FOREIGN_MARK)
        },
    ] {
        for method in ["PutExclusionRule", "DeleteExclusionRule"] {
            let (result, sent) = site.call(method, Some(Kind::Cluster.of("ns"))).await;
            assert_eq!(
                (result, sent.len()),
                (Ok(()), 1),
                "{method} with {:?}",
                site.rule_members
            );
        }
    }
    let site = Site {
        second_description: FOREIGN_MARK,
        ..Site::default()
    };
    assert_eq!(
        site.refusal("PutExclusionRule", Kind::Cluster.of("ns"))
            .await
            .as_deref(),
        Some(FOREIGN_MACHINE)
    );
}
