//! Types and rules of the Cluster API contract that all providers share: core kinds, conditions,
//! labels, owner references, pausing, versions and CRDs. This crate performs no I/O.

pub mod conditions;
pub mod crd;
pub mod etcd;
mod field_error;
pub mod ipam;
pub mod labels;
pub mod messages;
pub mod owner;
pub mod paused;
pub mod readings;
pub mod runtime;
pub mod v1beta2;
pub mod version;

pub use field_error::FieldError;
