//! Repairs of real etcd clusters.

use super::*;
use crate::testing::{self, Fixture, eventually, free_address, releases};

/// Finds a member by its URL. One that was killed right after its first start can lack the names
/// of members until it has a leader again.
fn id_of(member: &testing::Member, peer: &Peer) -> u64 {
    let urls = [format!("https://{}", member.peer())];
    let Some(listed) = peer.members.iter().find(|listed| listed.urls == urls) else {
        panic!("{urls:?} is not in {:?}", peer.members);
    };
    listed.id
}

async fn read(fixture: &Fixture, member: &testing::Member) -> (Peer, u64) {
    let peer = eventually(async || Peer::read(member.peer(), &fixture.options).await).await;
    let own = id_of(member, &peer);
    (peer, own)
}

async fn position(fixture: &Fixture, of: &testing::Member, lost: &testing::Member) -> LogPosition {
    let (peer, own) = read(fixture, of).await;
    let lost = id_of(lost, &peer);
    eventually(async || {
        peer.log_position(own, lost)
            .await
            .ok()
            .flatten()
            .ok_or("the member has a leader")
    })
    .await
}

/// Starts a cluster, and returns its members with the leader first.
async fn start(fixture: &Fixture, count: usize) -> (Vec<testing::Member>, EtcdClient) {
    let mut members = fixture.start(count).await;
    let (_, view) = fixture.view(&members[0], |view| view.leader != 0).await;
    members.sort_by_key(|member| !view.is_leader(&member.name));
    let (client, _) = fixture.view(&members[0], |_| true).await;
    (members, client)
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn keeps_uncommitted_write_of_one_survivor_in_three() {
    for (release, restarts) in releases()
        .iter()
        .flat_map(|release| [(release, false), (release, true)])
    {
        let fixture = Fixture::new(release);
        let (mut members, mut client) = start(&fixture, 3).await;
        eventually(async || client.add(free_address(), true).await).await;
        client.put("committed", b"1").await.unwrap();
        members[1..].iter_mut().for_each(testing::Member::kill);
        // The leader writes this to its log, and then notices that it is alone.
        assert!(
            timeout(Duration::from_secs(3), client.put("uncommitted", b"2"))
                .await
                .is_err()
        );
        if restarts {
            members[0].kill();
            members[0].start();
        }
        assert!(position(&fixture, &members[0], &members[1]).await.index > 0);

        // The second repair is that of a process which crashed before it recorded the first.
        for _ in 0..2 {
            let (peer, own) = read(&fixture, &members[0]).await;
            peer.repair(own, members[0].client(), &[own]).await.unwrap();
        }
        members[0].kill();
        members[0].start();
        let (mut client, _) = fixture
            .view(&members[0], |view| view.members.len() == 1)
            .await;
        assert_eq!(client.get("committed").await.unwrap().unwrap(), b"1");
        assert_eq!(
            client.get("uncommitted").await.unwrap().unwrap(),
            b"2",
            "{release:?}, restarts: {restarts}"
        );
        client.put("later", b"3").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn keeps_newer_log_of_two_survivors_in_five() {
    for release in releases() {
        let fixture = Fixture::new(&release);
        let (mut members, mut client) = start(&fixture, 5).await;
        members[1].kill();
        client.put("missed", b"1").await.unwrap();
        members.iter_mut().for_each(testing::Member::kill);
        members[..2].iter_mut().for_each(testing::Member::start);
        let newer = position(&fixture, &members[0], &members[2]).await;
        assert!(newer > position(&fixture, &members[1], &members[2]).await);

        let (peer, own) = read(&fixture, &members[0]).await;
        let (_, other) = read(&fixture, &members[1]).await;
        peer.repair(own, members[0].client(), &[own, other])
            .await
            .unwrap();
        let (mut client, _) = fixture
            .view(&members[1], |view| view.members.len() == 2)
            .await;
        assert_eq!(client.get("missed").await.unwrap().unwrap(), b"1");
        client.put("later", b"2").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn finds_no_log_position_while_there_is_a_leader() {
    for release in releases() {
        let fixture = Fixture::new(&release);
        let (members, mut client) = start(&fixture, 3).await;
        let (leader, first) = read(&fixture, &members[0]).await;
        let (follower, second) = read(&fixture, &members[1]).await;
        assert_eq!(leader.log_position(first, second).await.unwrap(), None);
        assert_eq!(follower.log_position(second, first).await.unwrap(), None);
        eventually(async || client.put("key", b"1").await).await;
        let closed = Peer::read((free_address(), crate::PEER_PORT).into(), &fixture.options).await;
        assert!(matches!(closed, Err(Error::Closed(_))));
    }
}
