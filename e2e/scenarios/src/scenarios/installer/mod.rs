//! Scenarios of `cargo xtask bundle` and `basalt-install`. They use the site of the environment,
//! but not its management cluster.

mod bundle;
pub mod contrary_site;
pub mod first_cluster;
pub mod kills;
pub mod later_bundle;
pub mod lossless;
mod planted;
mod records;
pub mod rescue;
mod share;
mod steps;
mod terminal;
pub mod volumes;
pub mod whole_site;
mod workstation;
pub mod years;

use xtask::needs::Need;

pub use self::workstation::add_share;
use super::scenario::{Variant, When};

/// A scenario with what every installation needs, and these further needs.
macro_rules! installation {
    ($($need:expr),*) => {
        Variant::sandbox(When::Soak).needing(&[
            Need::AddOns,
            Need::Registry,
            Need::Release,
            Need::ManagementImages,
            $($need),*
        ])
    };
}

pub const VARIANT: Variant = installation!();
pub const VOLUMES: Variant = installation!(Need::Volumes);
pub const YEARS: Variant = installation!(Need::FirstBundle, Need::Minio, Need::PreviousKubernetes);
pub const FROM_LAST_BUNDLE: Variant = installation!(Need::LastBundle, Need::PreviousKubernetes);
pub const FROM_FIRST_BUNDLE: Variant = installation!(
    Need::FirstBundle,
    Need::Minio,
    Need::Backup,
    Need::PreviousKubernetes
);
