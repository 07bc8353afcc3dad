//! What ages in a cluster: its version of Kubernetes, its node images and its certificates.

use cluster_api::{
    readings::{Certificate, Readings},
    version::Version,
};
use jiff::{
    Timestamp,
    civil::{Date, DateTime},
    tz::TimeZone,
};
use kube::ResourceExt;
use serde::Serialize;

use crate::{cluster::ClusterView, object::text};

/// Minor versions of Kubernetes with the last days of their support.
const SUPPORT: &str = include_str!("../support.txt");

/// The oldest version of Kubernetes in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Kubernetes {
    /// Such as `v1.37.3`.
    pub version: String,
    /// The last day of its support, if this program knows it.
    pub support_ends: Option<Date>,
    /// Whether that day has passed, or the version is older than all that this program knows.
    pub is_unsupported: bool,
}

impl Kubernetes {
    /// Returns that of the Machines, or without any, that of the control plane.
    pub fn of(view: &ClusterView<'_>, now: Timestamp) -> Option<Self> {
        let objects = view
            .machines()
            .map(|machine| machine.object)
            .chain(view.control_plane());
        let versions = objects.map(|object| text(object, "/spec/version"));
        let (minor, version) = versions
            .filter_map(|version| Some((numbers(version)?, version)))
            .min()?;
        Some(Self::with_table(
            SUPPORT,
            version,
            (minor.0, minor.1),
            day(now),
        ))
    }

    fn with_table(table: &str, version: &str, minor: (u64, u64), today: Date) -> Self {
        let row = |line: &str| {
            let (series, end) = line.split_once(' ')?;
            let (major, minor, _) = numbers(&format!("{series}.0"))?;
            Some(((major, minor), end.parse::<Date>().ok()?))
        };
        let known: Vec<_> = table.lines().filter_map(row).collect();
        let support_ends = known
            .iter()
            .find(|(series, _)| *series == minor)
            .map(|(_, end)| *end);
        let is_older = known.iter().all(|(series, _)| minor < *series);
        Self {
            version: version.to_owned(),
            support_ends,
            is_unsupported: support_ends.map_or(is_older, |end| end < today),
        }
    }
}

fn numbers(version: &str) -> Option<(u64, u64, u64)> {
    Some(version.parse::<Version>().ok()?.numbers())
}

/// Returns the day in UTC.
pub fn day(time: Timestamp) -> Date {
    time.to_zoned(TimeZone::UTC).date()
}

/// The oldest node image in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeImage {
    /// The time in its build ID.
    pub built: Timestamp,
    /// The VM template from which Machines were cloned.
    pub vm_template: String,
}

impl NodeImage {
    /// Only the name of a VM template tells its age, so one without a build ID is left out.
    pub fn of(view: &ClusterView<'_>) -> Option<Self> {
        let machines = view.machines().filter_map(|machine| machine.infrastructure);
        machines
            .filter_map(|machine| Self::named(text(machine, "/spec/vmTemplateName")))
            .min()
    }

    fn named(vm_template: &str) -> Option<Self> {
        let parts: Vec<_> = vm_template.split('-').collect();
        let mut pairs = parts
            .windows(2)
            .filter(|pair| pair[0].len() == 8 && pair[1].len() == 6);
        let built =
            pairs.find_map(|pair| DateTime::strptime("%Y%m%d%H%M%S", pair.concat()).ok())?;
        Some(Self {
            built: TimeZone::UTC.to_timestamp(built).ok()?,
            vm_template: vm_template.to_owned(),
        })
    }
}

/// Returns what the control plane provider has recorded. Cluster API's own provider records only the
/// certificates of API servers, on their Machines.
pub fn readings(view: &ClusterView<'_>) -> Readings {
    let mut readings = view
        .control_plane()
        .map(|object| Readings::of(object.annotations()))
        .unwrap_or_default();
    if readings.next_certificate.is_none() {
        let ends = view
            .machines()
            .map(|machine| text(machine.object, "/status/certificatesExpiryDate"));
        let first = ends.filter_map(|end| end.parse().ok()).min();
        readings.next_certificate = first.map(|expires| Certificate {
            kind: "APIServer".to_owned(),
            expires,
        });
    }
    readings
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn a_later_version_than_the_known_ones_is_not_called_unsupported() {
        let support = |minor| {
            let found = Kubernetes::with_table(
                "# A\n1.31 2030-06-28\n1.30 2030-02-28\n",
                "",
                (1, minor),
                date(2030, 3, 1),
            );
            (found.support_ends.is_some(), found.is_unsupported)
        };
        assert_eq!(
            [29, 30, 31, 32].map(support),
            [(false, true), (true, true), (true, false), (false, false)]
        );
        assert!(Kubernetes::with_table(SUPPORT, "", (1, 20), Date::MIN).is_unsupported);
    }

    #[test]
    fn reads_the_time_in_a_build_id() {
        let built = |name| NodeImage::named(name).map(|image| image.built.to_string());
        assert_eq!(
            built("my-node-v1.30.1-20300215-101500-verified").unwrap(),
            "2030-02-15T10:15:00Z"
        );
        assert_eq!(
            [built("node-v1.30.1"), built("node-12345678-999999")],
            [None, None]
        );
    }
}
