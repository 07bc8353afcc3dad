use std::sync::Weak;

use rstest::rstest;

use super::*;
use crate::{faults::RunSize, scenarios};

fn scenario(name: &str) -> &'static Scenario {
    scenarios::ALL
        .iter()
        .find(|scenario| scenario.name == name)
        .unwrap()
}

#[rstest]
#[case("bootstrap")]
#[case("control-plane")]
#[case("dcs")]
fn repeats_world_of_same_seed(#[case] name: &str) {
    for seed in 0..3 {
        let first = one(scenario(name), seed, None);
        let second = one(scenario(name), seed, None);
        // Compared one by one, because a failure should show the first difference only.
        for (first, second) in first.entries.iter().zip(&second.entries) {
            assert_eq!(first, second, "{name} {seed}");
        }
        let summary = |run: &Run| {
            (
                run.entries.len(),
                run.progress,
                run.duration,
                run.violation.clone(),
            )
        };
        assert_eq!(summary(&first), summary(&second));
    }
}

/// In this world, the copied records do not name their objects, and the VMs have no marks.
#[test]
fn a_copy_puts_no_vm_of_the_original_into_its_rule() {
    let run = one(scenario("dcs"), 6370, Some(&BTreeSet::from([8])));
    assert_eq!(run.violation, None);
    let mut entries = run.entries.iter();
    assert!(entries.any(|entry| &*entry.actor == "neighbour"));
    assert!(entries.any(|entry| entry.action == "site: MarkMachine"));
}

#[test]
fn frees_memory_of_finished_world() {
    static JOURNAL: Mutex<Weak<Journal>> = Mutex::new(Weak::new());
    let observed = Scenario {
        run: |world| {
            *JOURNAL.lock() = Arc::downgrade(&world.journal);
            (scenario("bootstrap").run)(world)
        },
        ..*scenario("bootstrap")
    };
    assert!(one(&observed, 1, None).entries.len() > 10);
    assert_eq!(JOURNAL.lock().strong_count(), 0);
}

#[test]
fn finds_a_secret_in_the_logs_of_later_worlds_too() {
    let careless = Scenario {
        run: |world| {
            world.journal.add_secret("hunter2");
            tracing::debug!(password = "hunter2", "logging in");
            Box::pin(async { Ok(()) })
        },
        ..*scenario("bootstrap")
    };
    for seed in [0, LOG_INTERVAL] {
        let violation = one(&careless, seed, None).violation;
        assert_eq!(violation.map(|found| found.rule), Some("no secrets"));
    }
}

#[test]
fn removes_faults_that_a_failure_does_not_need() {
    const IMPOSSIBLE: Scenario = Scenario {
        name: "impossible",
        size: RunSize {
            calls: 10,
            events: 100,
            duration: Duration::from_secs(10),
            instances: 1,
        },
        worlds: 1,
        mistakes: Vec::new,
        effects: Vec::new,
        run: |world| {
            Box::pin(async move {
                world
                    .wait_until("converges", Duration::from_secs(60), || {
                        Err("always fails".to_owned())
                    })
                    .await
            })
        },
    };
    let seed = (0..1000)
        .find(|seed| plan(&IMPOSSIBLE, *seed).faults().len() > 3)
        .unwrap();
    let all = plan(&IMPOSSIBLE, seed);
    assert_eq!(
        all.only(&BTreeSet::from([0, 2])).faults(),
        [all.faults()[0], all.faults()[2]]
    );
    let failed = one(&IMPOSSIBLE, seed, None);
    assert_eq!(
        failed.violation.as_ref().map(|violation| violation.rule),
        Some("converges")
    );
    let (kept, smallest) = minimize(&IMPOSSIBLE, &failed);
    assert!(kept.is_empty() && smallest.violation.is_some(), "{kept:?}");
}
