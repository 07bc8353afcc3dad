//! The adapter's `check --create` at a site.

use std::{fs, num::NonZeroU32};

use dcs_adapter::{
    check::{Finding, Severity, TrialOptions, create, findings},
    profile::{Feature, Profile},
    service::Service,
    session::Sessions,
    vrm::Rate,
};
use dcs_proto::v1::{MediaShare, OpenSessionRequest};
use dcs_simulator::site::inventory::SiteFile;
use reqwest::Method;
use serde_json::{Value, json};

use crate::client::Client;

pub fn sessions() -> Sessions {
    Sessions::new(
        String::new(),
        false,
        Rate::per_second(NonZeroU32::new(100).unwrap()),
    )
}

pub fn opening(client: &Client, settings: OpenSessionRequest) -> OpenSessionRequest {
    OpenSessionRequest {
        endpoint: format!("https://{}", client.simulator().address),
        user: "basalt".into(),
        key: "Basalt@12345".into(),
        ca_bundle: fs::read_to_string(client.simulator().ca.as_ref().unwrap()).unwrap(),
        ..settings
    }
}

/// Runs a check, which must leave nothing at the site.
async fn run(client: &Client, settings: OpenSessionRequest) -> (Vec<Finding>, Option<Profile>) {
    run_with(
        client,
        settings,
        &TrialOptions {
            folder: Some("kubernetes".into()),
            ..TrialOptions::default()
        },
    )
    .await
}

pub async fn run_with(
    client: &Client,
    settings: OpenSessionRequest,
    options: &TrialOptions,
) -> (Vec<Finding>, Option<Profile>) {
    let count = async || {
        client
            .control(Method::GET, "/vms", Value::Null)
            .await
            .as_array()
            .unwrap()
            .len()
    };
    let vms = count().await;
    let directory = client.data_dir().join("share");
    fs::create_dir_all(&directory).unwrap();
    let volumes = client.control(Method::GET, "/volumes", Value::Null).await;
    let service = Service::new(sessions().with_media_directory(directory.clone()));
    let request = opening(client, settings);
    let mut found: Vec<Finding> = Vec::new();
    let ended = create::run(&service, request, options, |finding| found.push(finding)).await;
    assert_eq!(count().await, vms, "the VM is deleted");
    assert_eq!(
        client.control(Method::GET, "/files", Value::Null).await,
        json!([])
    );
    assert_eq!(fs::read_dir(directory).unwrap().count(), 0);
    assert_eq!(
        client.control(Method::GET, "/volumes", Value::Null).await,
        volumes
    );
    (found, ended.profile)
}

/// Starts a site with a share in which checks store their medium.
pub async fn with_share(mut share: Value) -> (Client, tempfile::TempDir) {
    let mut site = SiteFile::built_in().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("share");
    share["directory"] = json!(link);
    site.shares = vec![serde_json::from_value(share).unwrap()];
    let client = Client::on(site).await;
    fs::create_dir(client.data_dir().join("share")).unwrap();
    std::os::unix::fs::symlink(client.data_dir().join("share"), link).unwrap();
    (client, directory)
}

/// Returns the failed steps of a check.
async fn check(client: &Client, media_share: Option<MediaShare>) -> Vec<String> {
    let (found, _) = run(
        client,
        OpenSessionRequest {
            media_share,
            ..OpenSessionRequest::default()
        },
    )
    .await;
    let failed = found
        .into_iter()
        .filter(|finding| finding.severity != Severity::Ok);
    failed
        .map(|finding| format!("{}: {}", finding.subject, finding.message))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_both_ways_to_provide_boot_media() {
    let address = "//nas/media";
    let (client, _directory) =
        with_share(json!({"address": address, "user": "hosts", "password": "p"})).await;
    let login = |address: &str, key: &str| {
        Some(MediaShare {
            address: address.into(),
            user: "hosts".into(),
            key: key.into(),
        })
    };
    for release in ["fc881", "r6"] {
        client
            .control(Method::PATCH, "/policy", json!({"release": release}))
            .await;
        for media_share in [None, login(address, "p")] {
            assert_eq!(
                check(&client, media_share).await,
                Vec::<String>::new(),
                "{release}"
            );
        }
    }
    for (media_share, expected) in [
        (login(address, "wrong"), "10800109"),
        (login("//other/media", "p"), "10800108"),
    ] {
        let failed = check(&client, media_share).await;
        assert!(
            failed.len() == 1 && failed[0].contains("attach") && failed[0].contains(expected),
            "{failed:?}"
        );
    }
    client
        .control(
            Method::PUT,
            "/datastores/ds-san-1",
            json!({"uploads": false}),
        )
        .await;
    let failed = check(&client, None).await;
    assert!(
        failed.len() == 1 && failed[0].starts_with("store medium"),
        "{failed:?}"
    );
    assert!(
        failed[0].contains("datastore ds-san-2 takes boot media"),
        "{failed:?}"
    );
    client.end().await;
}

pub fn has(found: &[Finding], subject: &str, text: &str) -> bool {
    found
        .iter()
        .any(|finding| finding.subject == subject && finding.message.contains(text))
}

fn with(profile: &Profile) -> OpenSessionRequest {
    OpenSessionRequest {
        profile: profile.to_string(),
        ..OpenSessionRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_how_a_site_behaves() {
    let client = Client::on(SiteFile::built_in().unwrap()).await;
    for (is_able, clone, volume) in [
        (true, "together with", "is running"),
        (false, "after", "need a new machine"),
    ] {
        let policy = json!({
            "cloneGrowsDisks": is_able,
            "cloneTakesFolder": is_able,
            "diskHotPlug": is_able,
            "diskHotUnplug": is_able,
            "diskHotExpand": is_able,
            "reference810": !is_able,
        });
        client.control(Method::PATCH, "/policy", policy).await;
        let (found, profile) = run(&client, OpenSessionRequest::default()).await;
        for (subject, text) in [
            ("find VM", "by the requested UUID"),
            ("grow disk", "after"),
            ("move to folder", clone),
            ("attach volume", volume),
            (
                "expand volume",
                if is_able {
                    "is running"
                } else {
                    "only after a stop"
                },
            ),
            (
                "detach volume",
                if is_able { "is running" } else { "10300569" },
            ),
        ] {
            assert!(has(&found, subject, text), "{subject}: {found:#?}");
        }
        assert_eq!(profile.unwrap().unsupported, [].into());
    }
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn profile_avoids_refused_calls_until_the_site_is_upgraded() {
    let client = Client::on(SiteFile::built_in().unwrap()).await;
    client
        .control(Method::PATCH, "/policy", json!({"release": "r6"}))
        .await;
    let profile = run(&client, OpenSessionRequest::default()).await.1.unwrap();
    let unsupported = [
        Feature::VirtioDisks,
        Feature::FileProtocol,
        Feature::MediaOnStopped,
    ]
    .into();
    assert_eq!(
        profile,
        Profile {
            site_version: "6.5.1".into(),
            unsupported
        }
    );
    let (found, refused) = run(&client, with(&profile)).await;
    assert_eq!(refused.unwrap().unsupported, [].into(), "{found:#?}");

    let outdated = Profile {
        site_version: "6.3.0".into(),
        ..profile.clone()
    };
    assert_eq!(
        run(&client, with(&outdated)).await.1,
        Some(profile),
        "everything is tried again"
    );
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_site_needs_a_share() {
    let client = Client::on(SiteFile::built_in().unwrap()).await;
    for number in 1..=3 {
        client
            .control(
                Method::PUT,
                &format!("/datastores/ds-san-{number}"),
                json!({"uploads": false}),
            )
            .await;
    }
    let (found, profile) = run(&client, OpenSessionRequest::default()).await;
    assert!(
        has(
            &found,
            "store medium",
            "no datastore takes boot media: set mediaShare"
        ),
        "{found:#?}"
    );
    let (found, _) = run(&client, with(&profile.unwrap())).await;
    assert!(
        has(&found, "store medium", "according to the profile"),
        "{found:#?}"
    );
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_the_port_of_the_portal() {
    let client = Client::new().await;
    let request = OpenSessionRequest {
        endpoint: format!("https://{}", client.simulator().upload_address),
        ..opening(&client, OpenSessionRequest::default())
    };
    let found = findings(&sessions(), request, 0).await;
    assert!(
        has(&found, "login", "use the port of the API"),
        "{found:#?}"
    );
    client.end().await;
}
