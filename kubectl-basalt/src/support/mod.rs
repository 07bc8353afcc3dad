//! The archive that users attach to the report of a problem.

mod archive;
mod cluster;
mod redaction;
mod sites;

pub use self::{
    archive::{Archive, LOG_LIMIT},
    cluster::add_cluster,
    sites::{adapter_arguments, add_site, add_sites},
};
