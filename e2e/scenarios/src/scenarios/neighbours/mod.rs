//! Real programs of other projects, with the configurations that Basalt ships or documents.

pub mod argo_cd;
pub mod arm64;
mod common;
pub mod haproxy;
pub mod monitoring;
pub mod operator;
mod prometheus;
