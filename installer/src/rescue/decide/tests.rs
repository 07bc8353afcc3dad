use etcd::MemberStatus;
use jiff::Timestamp;
use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::json;

use super::{
    Request::{LeastHarm, Repair},
    Server::{Silent, Unreachable, WithoutCluster, WithoutProviders, Working},
    *,
};
use crate::{host::Machine, probe::Ports, rescue::facts::Tried, vms::Item};

const OLD: Request<'static> = Request::Snapshot("old");
const LETTERS: &str = "qfmknsudxeEoar";

/// The letters stand for a machine:
/// - whose etcd has a `q`uorum, is `f`ull, or is a `m`ember without a quorum;
/// - where only the `k`ubelet answers, or `n`othing;
/// - that is `s`topped, `u`nknown, `d`eleted, or answers although the site lacks it (`x`);
/// - whose certificates have `e`xpired with a quorum, without one (`E`), or while it is `o`ff;
/// - that is set `a`side and stopped, or `r`etained and running.
fn host(index: usize, letter: char, is_control_plane: Option<bool>) -> Host {
    let name = index.to_string();
    let status = match letter {
        's' | 'o' | 'a' => Some(Status::Stopped),
        'u' => Some(Status::Unknown),
        'd' | 'x' => None,
        _ => Some(Status::Running),
    };
    let vm = status.map(|status| Item {
        name: name.clone(),
        urn: name.clone(),
        status,
        mark: None,
        addresses: Vec::new(),
        are_tools_running: false,
    });
    let machine = is_control_plane.map(|is_control_plane| Machine {
        name,
        provider_id: String::new(),
        is_control_plane,
        is_terminated: false,
    });
    let has_etcd = "qfmeE".contains(letter) && is_control_plane != Some(false);
    let answers = "qfmkxeEr".contains(letter);
    let port = |is_open| match (is_open, answers) {
        (true, _) => Port::Open,
        (false, true) => Port::Closed,
        (false, false) => Port::Silent,
    };
    let member = MemberStatus {
        revision: index as i64,
        has_quorum: "qfe".contains(letter),
        alarms: Vec::from_iter((letter == 'f').then_some(Alarm::NoSpace)),
        ..MemberStatus::default()
    };
    let is_expired = "eEo".contains(letter) && is_control_plane != Some(false);
    Host {
        is_set_aside: "ar".contains(letter),
        address: Some([10, 0, 0, u8::try_from(index).unwrap()].into()),
        expiry: Some(if is_expired {
            Timestamp::MIN
        } else {
            Timestamp::MAX
        }),
        ports: Ports {
            etcd: port(has_etcd),
            kubelet: port(answers),
            ..Ports::default()
        },
        etcd: has_etcd.then_some(Ok(member)),
        ..Host::new(machine, vm)
    }
}

fn snapshot(name: &str, secrets: &str) -> Snapshot {
    let index = json!({
        "name": name, "time": "2027-01-31T03:00:00Z", "revision": 1, "size": 1,
        "version": "v1.36.8", "secrets": secrets,
    });
    serde_json::from_value(index).unwrap()
}

/// Three control plane Machines precede two workers, and VMs without a Machine. Positions are their
/// names.
fn facts(server: Server, letters: &str) -> Facts {
    let hosts = letters
        .char_indices()
        .map(|(index, letter)| host(index, letter, (index < 5).then_some(index < 3)));
    Facts {
        now: Timestamp::UNIX_EPOCH,
        server,
        endpoint_error: matches!(server, Silent | Unreachable).then(String::new),
        hosts: hosts.collect(),
        backups: Ok(Backups {
            snapshots: vec![snapshot("old", "Readable")],
            objects_time: Timestamp::UNIX_EPOCH,
            unreadable: None,
            earlier: vec![snapshot("earlier", "Readable")],
        }),
        tried: Tried::default(),
    }
}

fn chosen(facts: &Facts, request: Request<'_>) -> String {
    let last = |address: Option<IpAddr>| {
        address.map_or("-".to_owned(), |address| {
            address.to_string().replace("10.0.0.", "")
        })
    };
    match way(facts, request) {
        Ok(Way::Wait) => "wait".to_owned(),
        Ok(Way::Start(vms)) => format!("start {}", vms.concat()),
        Ok(Way::Restart { urns, current }) => {
            format!("restart {} save={}", urns.concat(), last(current))
        }
        Ok(Way::Compact(members)) => format!("compact {}", members.len()),
        Ok(Way::Replace(machines)) => format!("replace {}", machines.concat()),
        Ok(Way::FromOutside(rescue)) => {
            let source = match &rescue.snapshot {
                Some(snapshot) => &snapshot.name,
                None if rescue.restores_current => "current",
                None => "repair",
            };
            let [lost, stop, delete] =
                [&rescue.lost, &rescue.stop, &rescue.delete].map(|names| names.concat());
            format!(
                "{source} save={} lost={lost} stop={stop} delete={delete}",
                last(rescue.current)
            )
        }
        Err(error) => error.to_string(),
    }
}

#[track_caller]
fn expect(facts: &Facts, request: Request<'_>, expected: &str) {
    let chosen = chosen(facts, request);
    let is_refusal = way(facts, request).is_err();
    assert!(
        chosen == expected || is_refusal && chosen.contains(expected),
        "{chosen}"
    );
}

#[test]
fn proposes_the_least_harm() {
    for (server, vms, expected) in [
        (Working, "qqqkks", "wait"),
        (Working, "qqqdd", "replace 34"),
        (Working, "xxxxx", "the site does not list it"),
        (WithoutProviders, "fffkk", "compact 3"),
        (Silent, "fffkk", "compact 3"),
        (Silent, "sssssa", "start 01234"),
        (Silent, "dddsssss", "start 34567"),
        (Silent, "sddkk", "start 0"),
        (Silent, "qqqkk", "restart 012 save=2"),
        (Silent, "nndkk", "restart 01 save=-"),
        (Silent, "nnnnn", "check the route"),
        (Unreachable, "qqqkk", "the cluster works"),
        (Silent, "mddkd", "repair save=0 lost=124 stop= delete="),
        (Silent, "mudkk", "is unknown"),
        (Silent, "eeekk", "current save=2 lost= stop= delete="),
        (
            Silent,
            "dddkkeee",
            "current save=7 lost=012 stop= delete=567",
        ),
        (Silent, "Eddkk", "current save=0 lost=12 stop= delete="),
        (Silent, "Eookk", "Expired certificates"),
        (
            WithoutCluster,
            "qqqkk",
            "current save=2 lost= stop=012 delete=",
        ),
        (Silent, "ddddd", "old save=- lost=01234 stop= delete="),
        (Silent, "dddkkk", "may have the newest data"),
        (Silent, "dddkka", "retained"),
    ] {
        expect(&facts(server, vms), LeastHarm, expected);
    }
}

#[test]
fn restores_the_current_data_only_after_a_restart() {
    for (vms, expected) in [
        ("qqqkk", "current save=2 lost= stop=012 delete="),
        ("mmmkk", "current save=2 lost= stop=012 delete="),
        ("mmkkk", "may still have the newest data"),
    ] {
        let mut facts = facts(Silent, vms);
        facts.tried.restart = true;
        expect(&facts, LeastHarm, expected);
    }
}

#[test]
fn names_the_runbook_before_the_snapshot_for_an_expired_cluster_that_is_off() {
    let refusal = chosen(&facts(Silent, "oooss"), LeastHarm);
    let (_, rest) = refusal.split_once("Expired certificates").unwrap();
    assert!(rest.contains("--snapshot old, which loses all writes after 2027"));
}

#[test]
fn restarts_for_the_endpoint_only_if_the_workers_lack_it_too() {
    for (has_heartbeat, expected) in [(true, "wait"), (false, "restart 012 save=2")] {
        let mut facts = facts(Working, "qqqkk");
        facts.endpoint_error = Some(String::new());
        for host in &mut facts.hosts {
            host.has_heartbeat = Some(has_heartbeat);
        }
        expect(&facts, LeastHarm, expected);
        expect(&facts, OLD, "needs a route");
    }
}

#[test]
fn keeps_a_machine_whose_node_lives_although_the_site_lacks_its_vm() {
    let mut facts = facts(Working, "qqqdd");
    facts.hosts[4].has_heartbeat = Some(true);
    expect(&facts, LeastHarm, "the VM of Machine 4 answers");
}

#[test]
fn compares_no_revisions_of_different_clusters() {
    let mut facts = facts(Silent, "eddkke");
    facts.hosts[5].etcd = Some(Ok(MemberStatus {
        cluster: 1,
        ..MemberStatus::default()
    }));
    expect(&facts, LeastHarm, "2 different etcd clusters");
}

#[test]
fn flags_choose_another_way_if_it_is_possible() {
    let earlier = Request::Snapshot("earlier");
    for (server, vms, request, expected) in [
        (
            Silent,
            "kusks",
            Repair,
            "repair save=- lost=12 stop= delete=",
        ),
        (Silent, "kkskk", Repair, "most control plane VMs run"),
        (Silent, "mddkkm", Repair, "newer than the stored objects"),
        (Working, "qqqkk", OLD, "old save=- lost= stop= delete="),
        (Working, "nnnkk", OLD, "open their ports"),
        (
            WithoutProviders,
            "fffkk",
            OLD,
            "old save=2 lost= stop=012 delete=",
        ),
        (
            Silent,
            "qqskkksr",
            OLD,
            "old save=1 lost= stop=015 delete=5",
        ),
        (Silent, "oooss", OLD, "old save=- lost= stop= delete="),
        (Silent, "nnnnn", OLD, "check the route"),
        (
            Working,
            "qqqkk",
            Request::Snapshot("other"),
            "no such snapshot",
        ),
        (Working, "qqqkk", earlier, "an earlier cluster"),
        (
            Silent,
            "ddddd",
            earlier,
            "earlier save=- lost=01234 stop= delete=",
        ),
    ] {
        expect(&facts(server, vms), request, expected);
    }
}

#[test]
fn without_backups_it_only_starts_vms() {
    for (vms, expected) in [("dddddsk", "start 5"), ("ddddd", "needs the backups")] {
        let facts = Facts {
            backups: Err(String::new()),
            ..facts(Silent, vms)
        };
        expect(&facts, LeastHarm, expected);
    }
}

fn any_facts() -> impl Strategy<Value = Facts> {
    // Many deleted VMs make the destructive ways frequent.
    let letters = prop::sample::select(
        LETTERS
            .chars()
            .chain("ddddddkkm".chars())
            .collect::<Vec<_>>(),
    );
    let servers = [
        Silent,
        Silent,
        Silent,
        Unreachable,
        WithoutCluster,
        WithoutProviders,
        Working,
    ];
    let server = prop::sample::select(servers.to_vec());
    (
        server,
        prop::collection::vec(letters, 5..8),
        any::<[bool; 5]>(),
    )
        .prop_map(
            |(server, letters, [start, restart, compaction, is_unreadable, is_defective])| {
                let mut facts = facts(server, &String::from_iter(letters));
                facts.tried = Tried {
                    start,
                    restart,
                    compaction,
                };
                let backups = facts.backups.as_mut().unwrap();
                backups.unreadable = is_unreadable.then(String::new);
                if is_defective {
                    backups.snapshots.insert(0, snapshot("new", "Unreadable"));
                }
                facts
            },
        )
}

/// Returns whether anything shows that a host has, or may have, data of etcd.
fn may_hold_data(host: &Host) -> bool {
    let is_worker = host
        .machine
        .as_ref()
        .is_some_and(|machine| !machine.is_control_plane);
    !is_worker && (host.vm.is_some() || host.ports.is_any_open())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 50_000,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_proposal_without_a_flag_loses_data_that_may_exist(facts in any_facts()) {
        let with_urn = |urn: &String| &facts.hosts[urn.parse::<usize>().unwrap()];
        let holders: Vec<_> = facts.hosts.iter().filter(|host| may_hold_data(host)).collect();
        let kept = || holders.iter().filter(|host| !host.is_set_aside);
        let Ok(way) = way(&facts, LeastHarm) else { return Ok(()) };
        prop_assert!(facts.hosts.iter().all(|host| host.vm.is_some() || !host.ports.is_any_open()));
        match way {
            Way::Wait | Way::Compact(_) => {}
            Way::Start(urns) | Way::Restart { urns, .. } => {
                for host in urns.iter().map(with_urn) {
                    prop_assert!(!host.is_set_aside && host.expiry > Some(facts.now));
                }
            }
            Way::Replace(names) => prop_assert!(names.iter().all(|name| with_urn(name).vm.is_none())),
            Way::FromOutside(rescue) if rescue.restores_current => {
                let source = kept().find(|host| host.address == rescue.current);
                let source = source.and_then(|host| host.member()).unwrap();
                let is_not_newer = |host: &&Host| host.member().is_some_and(|other| other.revision <= source.revision);
                prop_assert!(source.has_quorum || kept().all(is_not_newer));
                prop_assert!(rescue.stop.iter().all(|urn| with_urn(urn).expiry > Some(facts.now)));
                prop_assert!(rescue.delete.iter().all(|urn| !with_urn(urn).is_set_aside));
            }
            Way::FromOutside(rescue) if rescue.is_restore() => {
                let backups = facts.backups.as_ref().unwrap();
                prop_assert!(holders.is_empty() && facts.server == Silent && backups.unreadable.is_none());
                prop_assert_eq!(&rescue.snapshot.unwrap().name, &backups.snapshots[0].name);
            }
            Way::FromOutside(repair) => {
                for host in kept() {
                    let machine = host.machine.as_ref();
                    prop_assert!(machine.is_some_and(|machine| !repair.lost.contains(&machine.name)));
                }
            }
        }
    }
}
