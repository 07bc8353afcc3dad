//! Faults in which it is not certain who owns a VM or volume, or whether it exists.

use std::collections::BTreeMap;

use dcs_controller::records::{
    disks, machine,
    management::{LEAVE_TO, TAKE_OVER_FROM},
    requests::CONFIRM_LOST,
};
use serde_json::{Value, json};

use super::{
    case::{AT_THE_SITE, Case},
    identity::{refer_to_identity, set_identity},
    story::{ADDED, Story},
};
use crate::{
    journal::Done,
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE},
    models::site::Defect,
    scenarios::clusterctl_move::without_status,
    store::{Kind, text},
};

const RIVAL: &str = "rival";
const COPY: &str = "z-copy";

pub(super) const CASES: &[Case] = &[
    Case::running(
        DCS_MACHINE,
        "VMLossUnconfirmed",
        |story| story.break_site(Defect::DeniesAll),
        AT_THE_SITE,
    )
    .in_status(),
    Case::running(
        DCS_MACHINE,
        "VMLossUnconfirmed",
        |story| {
            story.store().set_conditions(
                MACHINE,
                &story.get(MACHINE, ADDED),
                &[("NodeReady", "True", "Ready")],
            );
            story
                .site
                .remove_vm(text(&story.get(DCS_MACHINE, ADDED), "/spec/vmUrn"));
            story.replace_machine(ADDED).is_ok()
        },
        |story, problem| {
            annotate(
                story,
                DCS_MACHINE,
                &problem.name,
                CONFIRM_LOST,
                problem.last_urn(),
            )
        },
    )
    .in_status(),
    Case::running(
        DCS_POOL,
        "VolumeLossUnconfirmed",
        |story| story.break_site(Defect::DeniesAll),
        AT_THE_SITE,
    )
    .with_disks()
    .in_status(),
    Case::running(
        DCS_MACHINE,
        "VMOfAnother",
        |story| copy_machine(story, true),
        |story, _| story.delete(DCS_MACHINE, COPY),
    )
    .in_status(),
    Case::running(
        DCS_MACHINE,
        "VMClaimDisputed",
        |story| {
            story.site.remove_marks();
            copy_machine(story, false)
        },
        |story, _| story.delete(DCS_MACHINE, COPY),
    ),
    Case::running(
        DCS_POOL,
        "VolumeClaimDisputed",
        claim_detached_volume,
        |story, _| {
            story
                .remove_finalizers(DCS_POOL, COPY)
                .and(story.delete(DCS_POOL, COPY))
        },
    )
    .with_disks(),
    Case::running(
        DCS_MACHINE,
        "TakeoverNotAllowed",
        |story| {
            story.site.remove_marks();
            set_identity(story, json!({})).is_ok() && refer_to_identity(story)
        },
        |story, _| set_identity(story, json!({"allowTakeover": true})),
    ),
    Case::running(
        DCS_MACHINE,
        "ManagementClusterDisputed",
        |story| {
            story.site.mark_for(RIVAL);
            true
        },
        |story, _| annotate(story, DCS_CLUSTER, "c", TAKE_OVER_FROM, RIVAL),
    ),
    Case::running(
        DCS_MACHINE,
        "OtherManagementClusterChosen",
        lose_dispute,
        |story, _| annotate(story, DCS_CLUSTER, "c", LEAVE_TO, RIVAL),
    )
    .in_status()
    .until_next_wait(),
    Case::running(
        DCS_MACHINE,
        "LeftToOtherManagementCluster",
        |story| annotate(story, DCS_CLUSTER, "c", LEAVE_TO, RIVAL).is_ok(),
        |story, _| {
            // Any call that changes a VM is now a violation.
            story.site.contest_for(RIVAL);
            story.delete(CLUSTER, "c")
        },
    )
    .with_disks(),
];

fn annotate(story: &Story<'_>, kind: Kind, name: &str, annotation: &str, value: &str) -> Done {
    story.user.edit_object(kind, name, |object| {
        object["metadata"]["annotations"][annotation] = json!(value);
    })
}

/// Returns an object with another name, and without owners.
fn copy_of(story: &Story<'_>, kind: Kind, name: &str) -> Value {
    let mut copy = without_status(&story.get(kind, name), &BTreeMap::new());
    (
        copy["metadata"]["name"],
        copy["metadata"]["ownerReferences"],
    ) = (json!(COPY), json!([]));
    copy
}

fn copy_machine(story: &Story<'_>, has_record: bool) -> bool {
    let mut copy = copy_of(story, DCS_MACHINE, ADDED);
    if !has_record {
        copy["metadata"]["annotations"] = json!({machine::ANNOTATION: "{\"version\": 1}"});
    }
    story.store().create(DCS_MACHINE, copy);
    true
}

/// At a site without custom properties, a second pool gets an edited copy of the records. A worker
/// is then replaced.
fn claim_detached_volume(story: &Story<'_>) -> bool {
    story.break_site(Defect::KeepsNoVolumeMarks);
    let mut copy = copy_of(story, DCS_POOL, "pool");
    let records = copy["metadata"]["annotations"][disks::ANNOTATION]
        .as_str()
        .unwrap_or_default();
    copy["metadata"]["annotations"] =
        json!({disks::ANNOTATION: records.replace("ns/pool/", &format!("ns/{COPY}/"))});
    copy["spec"]["pool"] = json!([{"ip": "10.0.0.99", "mask": "24", "gateway": "10.0.0.1"}]);
    copy["metadata"]["annotations"][cluster_api::labels::PAUSED] = json!("");
    story.store().create(DCS_POOL, copy);
    story.replace_machine(ADDED).is_ok()
}

/// A person chooses the other management cluster as soon as this one has contested all VMs.
fn lose_dispute(story: &Story<'_>) -> bool {
    let is_contested = story
        .site
        .check_marks(|mark| mark.rival_management_cluster == RIVAL)
        .is_ok();
    let has_recorded = |machine: &Value| {
        machine["metadata"]["annotations"]
            .to_string()
            .contains(RIVAL)
    };
    let is_lost = is_contested
        && story
            .store()
            .list(DCS_MACHINE)
            .iter()
            .all(|machine| has_recorded(machine));
    let is_untouched = story.site.check_marks(|mark| {
        mark.management_cluster != RIVAL && mark.rival_management_cluster.is_empty()
    });
    if is_lost || is_untouched.is_ok() {
        story.site.mark_for(RIVAL);
    }
    is_lost
}
