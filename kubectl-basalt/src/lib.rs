//! Finds out why a Cluster API cluster on DCS is not moving: the cause among many symptoms, and who
//! has to act.
//!
//! Except for [`access`], [`new`] and [`support`], everything here is a pure function of objects
//! that were read before. Objects are untyped, so that fields and kinds of newer versions do not
//! matter.

#![forbid(unsafe_code)]

pub mod access;
pub mod add_ons;
pub mod addresses;
pub mod ages;
pub mod cause;
pub mod class;
pub mod cluster;
pub mod doctor;
pub mod images;
pub mod inventory;
pub mod login;
pub mod manifest;
pub mod network_policies;
pub mod new;
pub mod object;
pub mod orphans;
pub mod outdated;
pub mod overview;
pub mod plan;
mod pods;
pub mod providers;
pub mod recovery;
pub mod registry;
pub mod report;
pub mod spelling;
pub mod support;
pub mod text;
pub mod tree;
pub mod watch;
