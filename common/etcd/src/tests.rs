//! Tests of the client against a real etcd.

use std::fs;

use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm::EcdsaP256};
use jiff::{SignedDuration, Timestamp};

use crate::{
    Alarm, ConnectOptions, Error, EtcdTimeouts, issue_client,
    testing::{Fixture, eventually, free_address, releases},
};

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn reads_members_and_transfers_leadership_of_a_real_etcd() {
    for release in releases() {
        let fixture = Fixture::new(&release);
        let first = fixture.start(1).await.remove(0);
        let (mut client, view) = fixture.view(&first, |_| true).await;
        assert!(
            view.is_leader("n1") && !view.members[0].learner && view.members[0].alarms.is_empty()
        );
        let old = view.members[0].id;
        assert!(matches!(client.remove(old, "n1").await, Err(Error::OnlyMember(id)) if id == old));

        // The certificate need not have the name of the Node, but the member must.
        let other = fixture
            .connect(first.client(), "n9")
            .await
            .unwrap()
            .view()
            .await;
        assert!(matches!(other, Err(Error::Connect { .. })));

        // A learner that never started has no name. It can be removed, and a second removal
        // succeeds too.
        client.add(free_address(), true).await.unwrap();
        let view = client.view().await.unwrap();
        let learner = view
            .members
            .iter()
            .find(|member| member.learner)
            .unwrap()
            .clone();
        assert!(learner.name.is_empty() && view.members.len() == 2);
        client.remove(learner.id, "").await.unwrap();
        client.remove(learner.id, "").await.unwrap();
        assert_eq!(client.view().await.unwrap().members.len(), 1);

        // A second voter becomes the leader, and the first is removed.
        let hosts = [
            (first.name.clone(), first.address),
            ("n2".to_owned(), free_address()),
        ];
        client.add(hosts[1].1, false).await.unwrap();
        let mut second = fixture.member(&hosts[1], &hosts, "existing");
        second.start();
        let (mut through_second, view) = fixture
            .view(&second, |view| {
                view.member("n2").is_some() && view.is_leader("n1")
            })
            .await;
        // A member that has just started cannot become the leader yet.
        eventually(async || client.move_leader(view.member("n2").unwrap().id).await).await;
        assert!(through_second.view().await.unwrap().is_leader("n2"));
        // etcd refuses to remove a member until all members have been connected for some seconds.
        eventually(async || through_second.remove(old, "n1").await).await;
        let left = through_second.view().await.unwrap();
        assert_eq!(
            left.members
                .iter()
                .map(|member| member.name.as_str())
                .collect::<Vec<_>>(),
            ["n2"]
        );
    }
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn refuses_a_server_certificate_of_another_ca() {
    let release = releases().remove(0);
    let fixture = Fixture::new(&release);
    let members = fixture.start(1).await;
    let connected = Fixture::new(&release)
        .connect(members[0].client(), "n1")
        .await;
    assert!(matches!(connected, Err(Error::Connect { .. })));
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn stops_and_resumes_writes_and_reports_a_member_without_a_quorum() {
    for release in releases() {
        let fixture = Fixture::new(&release);
        let mut members = fixture.start(2).await;
        let (mut client, _) = fixture.view(&members[0], |view| view.leader != 0).await;
        client.put("/r/maps/a/large", &[0; 99]).await.unwrap();
        client.put("/r/maps/b/small", &[0; 9]).await.unwrap();
        client.refuse_writes().await.unwrap();
        assert!(client.put("/r/late", b"").await.is_err());
        let status = client.status().await.unwrap();
        assert!(status.has_quorum && status.alarms == [Alarm::NoSpace]);
        assert!(0 < status.space.in_use && !status.space.is_nearly_full());
        let sizes = client.folder_sizes("/r").await.unwrap();
        assert_eq!(sizes, [("maps/a".into(), 99), ("maps/b".into(), 9)]);
        for _ in 0..2 {
            client.compact().await.unwrap();
        }
        client.accept_writes().await.unwrap();
        client.put("/r/late", b"").await.unwrap();

        members[1].kill();
        let alone = client.status().await.unwrap();
        assert!(!alone.has_quorum && alone.revision == status.revision + 1);
    }
}

#[tokio::test]
#[ignore = "needs etcd; the api tier runs it"]
async fn accepts_an_expired_certificate_only_on_request_and_only_of_its_ca() {
    let release = releases().remove(0);
    let mut fixture = Fixture::new(&release);
    let member = fixture.start(1).await.remove(0);
    fixture.view(&member, |_| true).await;
    let config = CertificateConfig {
        name: "n1",
        organisations: &[],
        dns: &[],
        addresses: &[member.address.into()],
        server: true,
        client: true,
    };
    let past = Timestamp::now() - SignedDuration::from_hours(48);
    let expired = pki::issue_for(1, &fixture.ca, &config, EcdsaP256, past).unwrap();
    fs::write(fixture.folder().join("n1.crt"), &expired.certificate).unwrap();
    fs::write(fixture.folder().join("n1.key"), &expired.key).unwrap();
    assert!(fixture.connect(member.client(), "n1").await.is_err());

    let client = issue_client(&fixture.ca, Timestamp::now()).unwrap();
    for (authority, is_trusted) in [
        (Fixture::new(&release).ca, false),
        (fixture.ca.clone(), true),
    ] {
        fixture.options =
            ConnectOptions::accepting_expired(&authority, &client, EtcdTimeouts::default())
                .unwrap();
        let connected = fixture.connect(member.client(), "n1").await;
        assert_eq!(connected.is_ok(), is_trusted);
    }
}
