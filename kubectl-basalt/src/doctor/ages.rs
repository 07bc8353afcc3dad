//! Checks of what gets worse with time alone.

use jiff::{SignedDuration, Timestamp};

use super::{Finding, Level};
use crate::{
    ages::{Kubernetes, NodeImage, day},
    cluster::ClusterView,
    object::condition,
};

/// Age from which a node image is reported, and remaining support from which a version is.
const QUARTER: SignedDuration = SignedDuration::from_hours(90 * 24);

fn warning(message: String) -> Finding {
    Finding::new(Level::Warning, message)
}

pub(super) fn support(view: &ClusterView<'_>, now: Timestamp) -> Option<Finding> {
    let Kubernetes {
        version,
        support_ends,
        is_unsupported,
    } = Kubernetes::of(view, now)?;
    let state = match support_ends {
        _ if is_unsupported => "gets no more corrections".to_owned(),
        Some(end) if end < day(now + QUARTER) => format!("gets corrections only until {end}"),
        _ => return None,
    };
    Some(warning(format!("Kubernetes {version} {state}; upgrade it")))
}

pub(super) fn node_image(view: &ClusterView<'_>, now: Timestamp) -> Option<Finding> {
    let NodeImage { built, vm_template } = NodeImage::of(view)?;
    let age = now.duration_since(built);
    (age > QUARTER).then(|| {
        warning(format!(
            "the node image {vm_template} is {} days old, and gets no updates; build a new one, and name it as the VM template",
            age.as_hours() / 24
        ))
    })
}

pub(super) fn etcd_size(view: &ClusterView<'_>) -> Option<Finding> {
    let reported = condition(view.control_plane()?, "EtcdNearlyFull")?.message;
    Some(warning(format!(
        "{reported}; the runbook \"Full etcd\" shows what uses the space"
    )))
}
