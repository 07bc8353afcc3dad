//! Faults of machines whose address comes from an IPAM provider. The cases play that provider.

use serde_json::json;

use super::{
    case::{Case, Cure, REPLACE_MACHINE},
    story::{ADDED, OTHER_FINALIZER, Story},
};
use crate::kinds::{self, ADDRESS, ADDRESS_CLAIM, DCS_MACHINE, DEFINITION, MACHINE};

const FREE: &str = "10.0.0.77";

pub(super) const CASES: &[Case] = &[
    Case::new_machine(
        DCS_MACHINE,
        "IPAMNotInstalled",
        refer_to_ipam,
        |story, _| {
            install(story);
            Ok(())
        },
    )
    .until_next_wait(),
    Case::new_machine(DCS_MACHINE, "WaitingForIPAddress", has_claim, ASSIGN).after(use_ipam),
    Case::new_machine(
        DCS_MACHINE,
        "IPAddressClaimFailed",
        |story| {
            let full = json!({
                "type": "Ready",
                "status": "False",
                "reason": "PoolExhausted",
                "message": "the pool is full",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            });
            has_claim(story)
                .then(|| {
                    story
                        .store()
                        .merge_status(ADDRESS_CLAIM, ADDED, json!({"conditions": [full]}));
                })
                .is_some()
        },
        ASSIGN,
    )
    .after(use_ipam),
    Case::new_machine(
        DCS_MACHINE,
        "IPAddressClaimConflict",
        |story| {
            story.store().create(
                ADDRESS_CLAIM,
                json!({"metadata": {"name": ADDED}, "spec": {}}),
            );
            true
        },
        |story, _| story.delete(ADDRESS_CLAIM, ADDED),
    )
    .after(use_ipam)
    .until_next_wait(),
    Case::new_machine(
        DCS_MACHINE,
        "IPAddressNotSupported",
        |story| assign(story, "fd00::1"),
        REPLACE_MACHINE,
    )
    .after(use_ipam),
    Case::new_machine(
        DCS_MACHINE,
        "IPAddressChanged",
        |story| runs(story) && story.change(ADDRESS, ADDED, json!({"address": "10.0.0.78"})),
        REPLACE_MACHINE,
    )
    .after(use_ipam),
    Case::new_machine(
        DCS_MACHINE,
        "IPAddressClaimDeleted",
        |story| {
            runs(story)
                && story.damage(
                    ADDRESS_CLAIM,
                    ADDED,
                    json!({"metadata": {"finalizers": null}}),
                )
                && story.delete(ADDRESS_CLAIM, ADDED).is_ok()
        },
        REPLACE_MACHINE,
    )
    .after(use_ipam),
    Case::new_machine(
        DCS_MACHINE,
        "WaitingForIPAddressRelease",
        |story| {
            if !runs(story) {
                return false;
            }
            story.store().add_finalizer(
                ADDRESS_CLAIM,
                &story.get(ADDRESS_CLAIM, ADDED),
                OTHER_FINALIZER,
            );
            story.delete(MACHINE, ADDED).is_ok()
        },
        |story, _| story.remove_finalizers(ADDRESS_CLAIM, ADDED),
    )
    .after(use_ipam),
];

const ASSIGN: Cure = |story, _| {
    assign(story, FREE);
    Ok(())
};

fn install(story: &Story<'_>) {
    for kind in [ADDRESS_CLAIM, ADDRESS] {
        story
            .store()
            .within("")
            .create(DEFINITION, kinds::definition(&kind));
    }
}

fn refer_to_ipam(story: &Story<'_>) -> bool {
    let pool = json!({"apiGroup": ADDRESS.group, "kind": "InClusterIPPool", "name": "nodes"});
    story.change(DCS_MACHINE, ADDED, json!({"ipHostPoolRef": pool}))
}

fn use_ipam(story: &Story<'_>) {
    install(story);
    refer_to_ipam(story);
}

fn has_claim(story: &Story<'_>) -> bool {
    story.store().get(ADDRESS_CLAIM, ADDED).is_some()
}

/// Assigns an address once. Returns false while the claim does not exist.
fn assign(story: &Story<'_>, address: &str) -> bool {
    if has_claim(story) && story.store().get(ADDRESS, ADDED).is_none() {
        let spec = json!({"address": address, "prefix": 24, "gateway": "10.0.0.1"});
        story
            .store()
            .create(ADDRESS, json!({"metadata": {"name": ADDED}, "spec": spec}));
        story.store().merge_status(
            ADDRESS_CLAIM,
            ADDED,
            json!({"addressRef": {"name": ADDED}, "conditions": null}),
        );
    }
    has_claim(story)
}

/// Returns whether the machine runs with an address, which is assigned on the way.
fn runs(story: &Story<'_>) -> bool {
    assign(story, FREE) && story.has_node(ADDED)
}
