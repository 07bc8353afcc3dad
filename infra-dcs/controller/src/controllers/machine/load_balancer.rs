//! Chooses the image that serves the virtual address of a cluster whose spec names none.
//!
//! Such a cluster may serve the address by other means: with a static pod of the user, or with the
//! pods of another implementation of this API. A second server would compete with them. So the
//! first control plane machine decides whether the default image is used, and later ones follow the
//! machines that exist.

use cluster_api::labels;
use kube::ResourceExt;

use crate::{
    api::{
        DCSMachine,
        cluster::{LoadBalancer, LoadBalancerType},
    },
    records::machine::MachineRecord,
};

/// Returns the image for a new control plane machine if the spec needs one. `others` are the other
/// machines of the cluster, and `has_own_pod` returns whether the machine's boot data serves the
/// address.
pub(super) fn default_image<'a>(
    balancer: &LoadBalancer,
    default: Option<&str>,
    others: impl IntoIterator<Item = &'a DCSMachine>,
    has_own_pod: impl FnOnce() -> bool,
) -> Option<String> {
    if balancer.type_ != LoadBalancerType::Internal || balancer.image.is_some() {
        return None;
    }
    let has_boot_data = |machine: &DCSMachine| {
        let media = MachineRecord::from_machine(machine)
            .ok()
            .and_then(|record| record.media);
        (media.is_some() || machine.was_provisioned())
            .then(|| media.and_then(|media| media.load_balancer_image))
    };
    let control_plane = others
        .into_iter()
        .filter(|machine| machine.labels().contains_key(labels::CONTROL_PLANE));
    let images: Vec<Option<String>> = control_plane.filter_map(has_boot_data).collect();
    let default = default.map(str::to_owned);
    if images.is_empty() {
        let default = default?;
        return (!has_own_pod()).then_some(default);
    }
    images
        .into_iter()
        .flatten()
        .max()
        .map(|used| default.unwrap_or(used))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::{
        api::DCSMachineSpec,
        records::machine::{ANNOTATION, Media},
    };

    /// Returns a control plane machine whose boot medium has this default image.
    fn booted(image: Option<&str>) -> DCSMachine {
        let media = Some(Media {
            load_balancer_image: image.map(str::to_owned),
            ..Media::default()
        });
        let record = MachineRecord {
            media,
            ..MachineRecord::default()
        };
        let mut machine = waiting();
        machine
            .annotations_mut()
            .insert(ANNOTATION.to_owned(), record.to_annotation());
        machine
    }

    fn waiting() -> DCSMachine {
        let mut machine = DCSMachine::new("other", DCSMachineSpec::default());
        machine
            .labels_mut()
            .insert(labels::CONTROL_PLANE.to_owned(), String::new());
        machine
    }

    fn taken_over() -> DCSMachine {
        let mut machine = waiting();
        machine.spec.provider_id = Some("dcs://other".to_owned());
        machine
    }

    #[rstest]
    #[case::first(Some("new"), vec![], false, Some("new"))]
    #[case::first_to_boot(Some("new"), vec![waiting()], false, Some("new"))]
    #[case::own_pod(Some("new"), vec![], true, None)]
    #[case::no_default(None, vec![], false, None)]
    #[case::upgraded_provider(Some("new"), vec![booted(Some("old"))], true, Some("new"))]
    #[case::default_removed(None, vec![booted(Some("old"))], false, Some("old"))]
    #[case::existing_cluster(Some("new"), vec![booted(None)], false, None)]
    #[case::taken_over_cluster(Some("new"), vec![taken_over()], false, None)]
    fn follows_first_control_plane_machine(
        #[case] default: Option<&str>,
        #[case] others: Vec<DCSMachine>,
        #[case] has_own_pod: bool,
        #[case] expected: Option<&str>,
    ) {
        let internal = LoadBalancer {
            type_: LoadBalancerType::Internal,
            ..LoadBalancer::default()
        };
        assert_eq!(
            default_image(&internal, default, &others, || has_own_pod).as_deref(),
            expected
        );
        for other in [
            LoadBalancer::default(),
            LoadBalancer {
                image: Some("own".to_owned()),
                ..internal
            },
        ] {
            assert_eq!(
                default_image(&other, default, &others, || has_own_pod),
                None
            );
        }
    }
}
