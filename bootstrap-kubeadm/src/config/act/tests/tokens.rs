//! Tests how bootstrap tokens are extended and rotated.

use super::*;

#[rstest]
#[case::fresh(100, false)]
#[case::after_a_sixth(160, true)]
#[case::expired(2000, true)]
#[tokio::test]
async fn extends_token_after_a_sixth_of_its_ttl(#[case] age: i64, #[case] extended: bool) {
    let world = World::of_worker(json!({}));
    world.reconcile_until_stable().await;
    let token = world.recorded_token();
    world.put_token(&token, age);
    world.writes();
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(TTL / 3));
    assert_eq!(condition(&status, "Ready"), ("True", ""));
    let path = format!("{TOKENS}/{}", token.secret_name());
    let expected = if extended {
        vec![format!("PUT {path}")]
    } else {
        vec![]
    };
    assert_eq!(world.writes(), expected);
    let end: Timestamp = text(&world.servers.get(&path).unwrap()["data"]["expiration"])
        .parse()
        .unwrap();
    assert_eq!(
        end > Timestamp::now() + SignedDuration::from_secs(890),
        extended
    );
}

#[tokio::test]
async fn reports_deleted_token_of_machine_without_replacing_it() {
    let world = World::of_worker(json!({}));
    world.reconcile_until_stable().await;
    let token = world.recorded_token();
    world
        .servers
        .remove(&format!("{TOKENS}/{}", token.secret_name()));
    let (outcome, status) = world.reconcile().await;
    assert!(matches!(
        outcome.unwrap_err().category,
        ErrorCategory::Waiting(_)
    ));
    assert!(
        condition(&status, "DataSecretAvailable")
            .1
            .ends_with("delete the Machine to replace it")
    );
    assert!(world.servers.list(TOKENS).is_empty() && world.recorded_token() == token);
    // The token was restored, so the error disappears.
    world.put_token(&token, 0);
    assert_eq!(condition(&world.reconcile().await.1, "Ready"), ("True", ""));
}

#[tokio::test]
async fn reports_invalid_token_expiration() {
    let world = World::of_worker(json!({}));
    world.reconcile_until_stable().await;
    let path = format!("{TOKENS}/{}", world.recorded_token().secret_name());
    let mut secret = world.servers.get(&path).unwrap();
    secret["data"]["expiration"] = bytes("soon");
    world.servers.put(&path, secret);
    let (_, status) = world.reconcile().await;
    assert!(
        condition(&status, "DataSecretAvailable")
            .1
            .contains("expiration is not a time")
    );
}

#[rstest]
#[case::machines_not_joined(0, 500, false)]
#[case::young(1, 400, false)]
#[case::after_half(1, 500, true)]
#[tokio::test]
async fn rotates_pool_token_after_half_its_ttl(
    #[case] nodes: usize,
    #[case] age: i64,
    #[case] replaced: bool,
) {
    let world = pool(nodes).await;
    let before = world.boot_data();
    let token = world.recorded_token();
    world.put_token(&token, age);
    world.reconcile().await.0.unwrap();
    assert_eq!(
        world.reconcile().await.0.unwrap(),
        Outcome::Requeue(TTL / 3)
    );
    assert_eq!(world.recorded_token() != token, replaced);
    assert_eq!(world.boot_data() != before, replaced);
    assert!(world.boot_data().contains(&world.recorded_token().expose()));
    let old = world
        .servers
        .get(&format!("{TOKENS}/{}", token.secret_name()));
    assert!(
        old.is_some(),
        "machines that are booting still join with it"
    );
}

#[tokio::test]
async fn replaces_deleted_pool_token_after_crash_at_every_write() {
    for failure in [Failure::Rejected, Failure::ResponseLost] {
        for write in 0.. {
            let world = pool(0).await;
            let token = world.recorded_token();
            world
                .servers
                .remove(&format!("{TOKENS}/{}", token.secret_name()));
            world.servers.fail_at(write, failure);
            for _ in 0..2 {
                let _ = world.reconcile().await;
            }
            let failed = world.servers.stop_failing();
            for _ in 0..3 {
                let _ = world.reconcile().await;
            }
            let fresh = world.recorded_token();
            assert!(
                fresh != token && world.boot_data().contains(&fresh.expose()),
                "{failure:?} {write}"
            );
            assert!(
                world
                    .servers
                    .get(&format!("{TOKENS}/{}", fresh.secret_name()))
                    .is_some()
            );
            if !failed {
                break;
            }
        }
    }
}
