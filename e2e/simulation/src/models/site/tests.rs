use serde_json::json;

use super::*;
use crate::{
    kinds::DCS_POOL,
    world::{World, testing},
};

/// Returns the rule that an action at an empty site violates.
fn violated_rule(action: impl FnOnce(&World, &Site)) -> Option<&'static str> {
    testing::violated_rule(Duration::from_secs(1), async |world| {
        let site = Site::new(
            world.store("site"),
            Arc::clone(&world.workload),
            world.random.stream("site"),
            world.pause_flag(),
        );
        for name in ["m", "n"] {
            let spec = json!({"vmTemplateName": "t", "ipHostPoolRef": {"name": "pool"}});
            let metadata = json!({"name": name, "finalizers": [MACHINE_FINALIZER]});
            world
                .user
                .create(DCS_MACHINE, json!({"metadata": metadata, "spec": spec}));
        }
        let claims = json!({dcs_controller::records::ip_claims::ANNOTATION: "{\"10.0.0.5\": {}}"});
        let finalizers = [dcs_controller::api::POOL_FINALIZER];
        let metadata = json!({"name": "pool", "finalizers": finalizers, "annotations": claims});
        world.user.create(
            DCS_POOL,
            json!({"metadata": metadata, "spec": {"pool": []}}),
        );
        action(world, &site);
        site.check(&["10.0.0.1".to_owned()])
            .unwrap_or_else(|violation| world.journal.report(violation));
    })
}

/// Creates a stopped VM for a `DCSMachine`.
fn create_vm(site: &Site, machine: &str, name: &str) -> String {
    let resource = format!("ns/{machine}");
    let owner = Some(v1::Owner {
        uid: machine.to_owned(),
        resource,
        ..v1::Owner::default()
    });
    let request = v1::CreateMachineRequest {
        name: name.to_owned(),
        attempt: name.to_owned(),
        owner,
        ..v1::CreateMachineRequest::default()
    };
    let task = site.create(request, false).unwrap();
    let mut state = site.state.lock();
    state.tasks.clear();
    state.set_state(&task.entity_urn, PowerState::Stopped);
    task.entity_urn
}

fn create_volume(site: &Site, name: &str) -> String {
    let owner = Some(v1::Owner {
        resource: "ns/pool/10.0.0.5/0".to_owned(),
        ..v1::Owner::default()
    });
    let request = v1::CreateVolumeRequest {
        name: name.to_owned(),
        owner,
        ..v1::CreateVolumeRequest::default()
    };
    let urn = site.create_volume(request, false).entity_urn;
    let state = &mut *site.state.lock();
    state.tasks.clear();
    state
        .volumes
        .values_mut()
        .for_each(|volume| volume.owner = None);
    urn
}

fn attach(site: &Site, volume_urn: &str, machine_urn: &str) {
    let volume_urn = volume_urn.to_owned();
    let machine_urn = machine_urn.to_owned();
    let request = v1::AttachVolumeRequest {
        volume_urn,
        machine_urn,
        ..v1::AttachVolumeRequest::default()
    };
    drop(site.attach_volume(&request, false));
}

fn delete_volume(site: &Site, urn: &str) {
    let request = v1::DeleteVolumeRequest {
        urn: urn.to_owned(),
        ..v1::DeleteVolumeRequest::default()
    };
    drop(site.delete_volume(&request, false));
}

/// Deletes a volume that belongs to the pool entry with this address.
fn delete_of_entry(world: &World, site: &Site, urn: &str, ip: &str) {
    let disk = json!([{"ip": ip, "slot": 0, "volumeUrn": urn}]);
    world
        .user
        .merge_status(DCS_POOL, "pool", json!({"persistentDiskStatus": disk}));
    site.state
        .lock()
        .volumes
        .values_mut()
        .for_each(|volume| volume.owner = Some(v1::Owner::default()));
    delete_volume(site, urn);
}

#[test]
fn reports_two_vms_of_one_machine_or_address() {
    let create = |site: &Site, machines: [&str; 2]| {
        [("a", machines[0]), ("b", machines[1])]
            .map(|(name, machine)| create_vm(site, machine, name))
    };
    assert_eq!(
        violated_rule(|_, site| drop(create(site, ["m", "n"]))),
        None
    );
    assert_eq!(
        violated_rule(|_, site| drop(create(site, ["m", "m"]))),
        Some("one VM")
    );
    let run = |addresses: [&str; 2]| {
        violated_rule(|_, site| {
            for (urn, address) in create(site, ["m", "n"]).into_iter().zip(addresses) {
                let mut state = site.state.lock();
                state.set_state(&urn, PowerState::Running);
                state
                    .networks
                    .insert(urn, format!("\"{address}\"").into_bytes());
            }
        })
    };
    assert_eq!(run(["10.0.0.1", "10.0.0.11"]), None);
    assert_eq!(run(["10.0.0.1", "10.0.0.1"]), Some("one VM"));
}

#[test]
fn reports_volume_that_is_attached_twice_or_deleted_in_use() {
    let with_volume = |action: fn(&World, &Site, [&str; 3])| {
        violated_rule(|world, site| {
            let a = create_vm(site, "m", "a");
            let b = create_vm(site, "n", "b");
            let volume = create_volume(site, "data");
            action(world, site, [&a, &b, &volume]);
        })
    };
    assert_eq!(
        with_volume(|_, site, [a, _, volume]| attach(site, volume, a)),
        None
    );
    let attach_twice = |_: &World, site: &Site, [a, b, volume]: [&str; 3]| {
        attach(site, volume, a);
        attach(site, volume, b);
    };
    assert_eq!(with_volume(attach_twice), Some("safe volumes"));
    let delete_attached = |_: &World, site: &Site, [a, _, volume]: [&str; 3]| {
        attach(site, volume, a);
        delete_volume(site, volume);
    };
    assert_eq!(with_volume(delete_attached), Some("safe volumes"));
    assert_eq!(
        with_volume(|_, site, [.., foreign]| delete_volume(site, foreign)),
        Some("data")
    );

    assert_eq!(
        with_volume(|world, site, [.., volume]| delete_of_entry(world, site, volume, "10.0.0.6")),
        None
    );
    assert_eq!(
        with_volume(|world, site, [.., volume]| delete_of_entry(world, site, volume, "10.0.0.5")),
        Some("safe volumes")
    );
}

#[test]
fn reports_vm_and_volume_of_object_without_finalizer() {
    let without_finalizer = |kind, name: &'static str, create: fn(&Site)| {
        violated_rule(|world, site| {
            world
                .user
                .merge(kind, name, json!({"metadata": {"finalizers": null}}));
            create(site);
        })
    };
    assert_eq!(
        without_finalizer(DCS_MACHINE, "m", |site| drop(create_vm(site, "n", "a"))),
        None
    );
    assert_eq!(
        without_finalizer(DCS_MACHINE, "m", |site| drop(create_vm(site, "m", "a"))),
        Some("finalizer first")
    );
    assert_eq!(
        without_finalizer(DCS_POOL, "pool", |site| drop(create_volume(site, "data"))),
        Some("finalizer first")
    );
}

#[test]
fn reports_calls_without_an_owner_for_another_namespace_too_often_or_in_a_dispute() {
    let calls = |namespace: Option<&str>, calls_by_process: &[usize], rival: &str| {
        violated_rule(|_, site| {
            let urn = create_vm(site, "m", "a");
            site.contest_for(rival);
            let owner = |namespace| v1::Owner {
                resource: format!("{namespace}/m"),
                management_cluster: "mc".to_owned(),
                ..v1::Owner::default()
            };
            let caller = namespace.map(owner);
            for &calls in calls_by_process {
                let changes = calls::Changes::default();
                (0..calls).for_each(|_| site.check_change(&changes, caller.as_ref(), &[&urn]));
            }
        })
    };
    assert_eq!(calls(Some("ns"), &[10], ""), None);
    assert_eq!(calls(Some("ns"), &[10, 10], ""), None);
    assert_eq!(calls(Some("ns"), &[1, 11], ""), Some("backoff"));
    assert_eq!(calls(Some("ns"), &[1], "rival"), Some("dispute"));
    assert_eq!(
        [calls(None, &[1], ""), calls(Some(NEIGHBOUR), &[1], "")],
        [Some("owner"); 2]
    );
}
