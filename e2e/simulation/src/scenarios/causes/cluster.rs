//! Faults that a Cluster or its `DCSCluster` reports.

use std::time::Duration;

use cluster_api::labels::{CONTROL_PLANE, DEPLOYMENT_NAME};
use crypto::pki::{EncryptionAlgorithm, generate_ca};
use dcs_controller::api::ANTI_AFFINITY;
use dcs_proto::error::{Reason, STALE_PASSWORD};
use jiff::SignedDuration;
use manager::clock::Clock;
use serde_json::{Value, json};

use super::{
    case::{AT_THE_SITE, Case},
    story::{ADDED, Story},
};
use crate::{
    journal::{Done, Violation},
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, MACHINE, SECRET},
    models::{
        Backend,
        site::{COMPUTE_CLUSTER, Defect},
    },
    scenarios::dcs,
    scenarios::volumes,
};

const PUT_RULE: &str = "PutExclusionRule";
const WORKERS: [&str; 2] = ["m-8", ADDED];

pub(super) const CASES: &[Case] = &[
    Case::anytime(
        CLUSTER,
        "Paused",
        |story| story.change(CLUSTER, "c", json!({"paused": true})),
        |story, _| story.edit(CLUSTER, "c", json!({"paused": false})),
    ),
    Case::anytime(
        DCS_CLUSTER,
        "CredentialsInvalid",
        |story| story.damage(SECRET, "login", json!({"stringData": {"authKey": "wrong"}})),
        |story, _| story.restore_secret("login"),
    ),
    Case::anytime(
        DCS_CLUSTER,
        "CredentialsMissing",
        |story| {
            story.change(
                DCS_CLUSTER,
                "c",
                json!({"credentialSecretRef": {"name": "missing"}}),
            );
            story.save(SECRET, "login");
            true
        },
        |story, _| story.restore_secret("missing"),
    ),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        |story| {
            volumes::start(story.user.world, &story.site, 1).create_claim("data", 2, "m-0");
            true
        },
        |story, _| {
            story.edit(
                DCS_CLUSTER,
                "c",
                json!({"volumes": {"datastores": ["ds"], "totalGB": 2}}),
            )
        },
    ),
    Case::running(
        DCS_CLUSTER,
        "Expiring",
        |story| trust(story, 30).is_ok(),
        |story, _| trust(story, 300),
    )
    .in_status(),
    Case::anytime(
        DCS_CLUSTER,
        "LockedOut",
        |story| refuse_login(story, Reason::LockedOut, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_CLUSTER,
        "SiteNotFound",
        |story| refuse_login(story, Reason::NotFound, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_CLUSTER,
        "PasswordChangeRequired",
        |story| refuse_login(story, Reason::Credentials, Some(STALE_PASSWORD)),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_CLUSTER,
        "UnexpectedResponse",
        |story| {
            story.site.restart();
            story.surprise("OpenSession")
        },
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_CLUSTER,
        "SiteUnreachable",
        |story| {
            story.site.stop_responding(Duration::from_secs(24 * 3600));
            true
        },
        AT_THE_SITE,
    ),
    Case::running(
        DCS_CLUSTER,
        "SiteNotNormal",
        |story| story.break_site(Defect::Abnormal),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_CLUSTER,
        "ComputeClusterNotFound",
        |story| use_domain(story, "missing"),
        |story, _| story.edit(DCS_CLUSTER, "c", json!({"failureDomains": null})),
    ),
    Case::running(
        DCS_CLUSTER,
        "NoUsableHosts",
        |story| story.break_site(Defect::NoHosts) && use_domain(story, COMPUTE_CLUSTER),
        AT_THE_SITE,
    ),
    Case::running(
        DCS_CLUSTER,
        "SiteError",
        |story| {
            story.refuse("ListComputeClusters", Reason::Invalid, None)
                && use_domain(story, COMPUTE_CLUSTER)
        },
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_CLUSTER,
        "ControlPlaneHAFailed",
        refuse_rule,
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_CLUSTER,
        "ControlPlaneHAFailed",
        refuse_rule,
        |story, _| {
            story.edit(
                DCS_CLUSTER,
                "c",
                json!({"controlPlaneHA": {"enabled": false}}),
            )
        },
    ),
    Case::new_machine(
        DCS_CLUSTER,
        "WorkerAntiAffinityFailed",
        |story| {
            story.change(
                DCS_CLUSTER,
                "c",
                json!({"controlPlaneHA": {"enabled": false}}),
            );
            dcs::create_machine(story.store(), WORKERS[0]);
            separate_workers(story, json!("true"));
            story.add_entry().is_ok() && story.refuse(PUT_RULE, Reason::Invalid, None)
        },
        |story, _| {
            separate_workers(story, Value::Null);
            Ok(())
        },
    ),
    Case::running(
        DCS_CLUSTER,
        "WaitingForCluster",
        |story| {
            story.store().create(
                DCS_CLUSTER,
                json!({
                    "metadata": {"name": "d"},
                    "spec": story.get(DCS_CLUSTER, "c")["spec"],
                }),
            );
            true
        },
        |story, _| {
            story.store().create(
                CLUSTER,
                json!({
                    "metadata": {"name": "d"},
                    "spec": {"infrastructureRef": DCS_CLUSTER.reference("d")},
                }),
            );
            Ok(())
        },
    )
    .in_status(),
    Case::running(
        DCS_CLUSTER,
        "InUse",
        |story| story.delete(DCS_CLUSTER, "c").is_ok(),
        |story, _| story.delete(CLUSTER, "c"),
    ),
    Case::running(
        DCS_CLUSTER,
        "InUse",
        |story| story.delete(DCS_CLUSTER, "c").is_ok(),
        |story, _| {
            let manifest = story.user.manifest(DCS_CLUSTER, "c").unwrap_or_default();
            story.remove_finalizers(DCS_CLUSTER, "c")?;
            story.store().create(DCS_CLUSTER, manifest);
            Ok(())
        },
    ),
];

fn refuse_login(story: &Story<'_>, reason: Reason, resource: Option<&str>) -> bool {
    story.site.restart();
    story.refuse("OpenSession", reason, resource)
}

/// Sets `caBundle` to a CA of a year, of which these days are left.
fn trust(story: &Story<'_>, days: i64) -> Done {
    let issued =
        story.store().journal().clock().now() - SignedDuration::from_hours(24 * (365 - days));
    let authority = generate_ca("site", EncryptionAlgorithm::EcdsaP256, 365, issued);
    let authority = authority.map_err(|error| Violation::new("harness", error.to_string()))?;
    story.store().merge(
        SECRET,
        "login",
        json!({"stringData": {"caBundle": authority.certificate}}),
    );
    Ok(())
}

fn use_domain(story: &Story<'_>, name: &str) -> bool {
    story.change(
        DCS_CLUSTER,
        "c",
        json!({"failureDomains": [{"name": name}]}),
    )
}

fn refuse_rule(story: &Story<'_>) -> bool {
    story.change(
        DCS_CLUSTER,
        "c",
        json!({"controlPlaneHA": {"enabled": true}}),
    ) && story.refuse(PUT_RULE, Reason::Invalid, None)
}

/// Makes two machines workers of one `MachineDeployment`, whose template has this value of the
/// anti-affinity annotation.
fn separate_workers(story: &Story<'_>, value: Value) {
    let metadata = json!({
        "labels": {CONTROL_PLANE: null, DEPLOYMENT_NAME: "md"},
        "annotations": {ANTI_AFFINITY: value},
    });
    for (kind, name) in WORKERS
        .into_iter()
        .flat_map(|name| [(MACHINE, name), (DCS_MACHINE, name)])
    {
        story
            .store()
            .merge(kind, name, json!({"metadata": metadata}));
    }
}
