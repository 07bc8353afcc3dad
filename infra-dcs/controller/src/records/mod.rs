//! What the controllers store in annotations, and pure functions of it. Unlike a status, records
//! survive a move.

pub mod disks;
pub mod encryption;
pub(crate) mod format;
pub mod ip_claims;
pub mod machine;
pub mod management;
pub mod nics;
pub mod recent_calls;
pub mod requests;
pub mod restart;
pub mod rules;
pub mod unwritten;
pub mod volumes;
