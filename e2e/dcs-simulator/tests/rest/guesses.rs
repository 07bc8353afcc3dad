//! The installer's import and trial at sites that contradict one guess of `docs/real-sites.md`.

use std::{collections::BTreeSet, net::Ipv4Addr};

use dcs_adapter::{
    check::{
        Severity, TrialOptions,
        create::GuestOptions,
        search::{self, Search, Source},
    },
    service::Service,
};
use dcs_proto::v1::{MediaShare, OpenSessionRequest};
use formats::trial::{Outcome, Simplification, Step};
use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use crate::{
    check::sessions,
    import::{CIFS, NFS, PASSWORD, Site, descriptor, vhd},
};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Case {
    guess: String,
    reason: Option<String>,
    faults: Vec<Value>,
    policy: Option<Value>,
    no_drive: bool,
    silent_guest: bool,
    sources: Option<Vec<Way>>,
    ends: Option<End>,
    warns: Option<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Way {
    Cifs,
    Nfs,
    Upload,
}

impl Way {
    fn address(self) -> Option<String> {
        match self {
            Self::Cifs => Some("//nas/images".to_owned()),
            Self::Nfs => Some("nas:/images".to_owned()),
            Self::Upload => None,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
enum End {
    Passes(Way),
    Stops(Step),
    Import(String),
}

fn cases() -> Vec<Case> {
    serde_saphyr::from_str(include_str!("guesses.yaml")).unwrap()
}

async fn site_of(case: &Case) -> Site {
    let site = Site::new().await;
    if let Some(policy) = &case.policy {
        site.client
            .control(Method::PATCH, "/policy", policy.clone())
            .await;
    }
    for fault in &case.faults {
        site.client
            .control(Method::POST, "/faults", fault.clone())
            .await;
    }
    if case.no_drive {
        site.publish(&descriptor().replace(">15<", ">5<"), &vhd(8 << 30));
    }
    site
}

/// Runs a trial, which must leave no VM, and report a problem only if its last attempt fails.
async fn search(site: &Site, case: &Case, trial: TrialOptions) -> Outcome {
    let share = MediaShare {
        address: Way::Nfs.address().unwrap(),
        user: "hosts".to_owned(),
        key: PASSWORD.to_owned(),
    };
    let request = OpenSessionRequest {
        media_share: Some(share),
        ..site.secret(PASSWORD).session
    };
    let ways = case.sources.clone().unwrap_or(vec![Way::Nfs, Way::Upload]);
    let sources = ways
        .into_iter()
        .map(|way| way.address().map_or(Source::Upload, Source::Share));
    let options = search::OtherWays {
        sources: sources.collect(),
        simplify: true,
    };
    let search = Search {
        service: &Service::new(sessions().with_media_directory(site.share.path().to_owned())),
        request: &request,
        upload_port: site.client.simulator().upload_address.port(),
    };
    let mut found = Vec::new();
    let outcome = search
        .run(&trial, &options, |finding| found.push(finding))
        .await;
    assert_eq!(
        found
            .iter()
            .any(|finding| finding.severity == Severity::Problem),
        outcome.attempts.last().unwrap().failure.is_some(),
        "{}: {found:#?}",
        case.guess
    );
    let vms = site.client.control(Method::GET, "/vms", Value::Null).await;
    assert!(
        !vms.to_string().contains("basalt-check"),
        "{}: {vms}",
        case.guess
    );
    outcome
}

async fn play(case: &Case) {
    let Some(end) = &case.ends else { return };
    let guess = &case.guess;
    let site = site_of(case).await;
    let imported = site.import(&[NFS, "--other-url", CIFS]).await;
    if let End::Import(cure) = end {
        let error = imported.unwrap_err();
        assert!(error.contains(cure), "{guess}: {error}");
        return site.client.end().await;
    }
    // The port is reserved, and refuses connections.
    let address = Ipv4Addr::new(127, 30, 0, 10);
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((address, 0).into()).unwrap();
    let trial = TrialOptions {
        template: Some(imported.expect(guess).name),
        guest: GuestOptions {
            address: case.silent_guest.then_some(address),
            mask: Some(24),
            probe_port: socket.local_addr().unwrap().port(),
            ..GuestOptions::default()
        },
        ..TrialOptions::default()
    };
    let outcome = search(&site, case, trial).await;
    let last = outcome.attempts.last().unwrap();
    let is_expected = match (end, &last.failure) {
        (End::Passes(way), None) => {
            last.media_share == way.address() && last.simplifications.is_empty()
        }
        (End::Stops(step), Some(failure)) => failure.step == *step,
        _ => false,
    };
    assert!(is_expected, "{guess}: expected {end:?}: {outcome:#?}");
    assert_eq!(outcome.warnings.first(), case.warns.as_ref(), "{guess}");
    site.client.end().await;
}

#[test]
fn each_guess_of_the_manual_has_a_case_or_a_reason() {
    let page = include_str!("../../../../docs/real-sites.md");
    let rows = page
        .lines()
        .skip_while(|line| !line.ends_with("| Guessed |"));
    let rows = rows.skip(2).take_while(|line| line.starts_with('|'));
    let guesses: BTreeSet<_> = rows
        .flat_map(|row| row.rsplit('|').nth(1).unwrap().split(';'))
        .map(str::trim)
        .filter(|guess| !guess.is_empty())
        .collect();
    let cases = cases();
    for case in &cases {
        assert_ne!(case.ends.is_some(), case.reason.is_some(), "{}", case.guess);
    }
    assert_eq!(
        guesses,
        cases.iter().map(|case| case.guess.as_str()).collect()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_guess_leads_to_another_way_or_a_named_step() {
    for group in cases().chunks(7) {
        join_all(group.iter().map(play)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simplifies_the_clone_only_as_far_as_necessary() {
    use Simplification::{Datastore, NoDataDisks, Thin};
    let fail = json!({"task": {"fail": {"at": 50, "code": 19_999_999}}});
    let of_template = Datastore("ds-san-1".to_owned());
    for (field, text, expected) in [
        ("lacks", r#""isThin":true"#, vec![Thin]),
        ("lacks", "datastores:8", vec![Thin, of_template.clone()]),
        (
            "contains",
            r#""sequenceNum":2"#,
            vec![Thin, of_template, NoDataDisks],
        ),
    ] {
        let case = Case {
            faults: vec![json!({"path": "*/clone", field: text, "fault": fail})],
            ..Case::default()
        };
        let site = site_of(&case).await;
        let trial = TrialOptions {
            datastore: Some("ds-san-3".to_owned()),
            ..TrialOptions::default()
        };
        let last = search(&site, &case, trial).await.attempts.pop().unwrap();
        assert_eq!((last.failure, last.simplifications), (None, expected));
        site.client.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_to_the_datastore_that_a_failed_trial_has_named() {
    let case = Case {
        sources: Some(vec![Way::Upload]),
        ..Case::default()
    };
    let site = site_of(&case).await;
    let refuse = json!({"uploads": false});
    site.client
        .control(Method::PUT, "/datastores/ds-san-1", refuse)
        .await;
    let failed = search(&site, &case, TrialOptions::default()).await;
    assert_eq!(failed.iso_datastore.as_deref(), Some("ds-san-2"));
    let trial = TrialOptions {
        iso_datastore: failed.iso_datastore,
        ..TrialOptions::default()
    };
    assert_eq!(search(&site, &case, trial).await.attempts[0].failure, None);
    let files = site
        .client
        .control(Method::GET, "/files", Value::Null)
        .await;
    assert_eq!(files, json!([]));
    site.client.end().await;
}
