//! Real programs of other projects, with the configurations that Basalt ships or documents.

pub mod argo_cd;
mod common;
pub mod haproxy;
pub mod monitoring;
pub mod operator;
mod prometheus;
