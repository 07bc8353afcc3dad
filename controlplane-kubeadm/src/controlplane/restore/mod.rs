//! Restores and repairs: `observe`, `decide` and `act` for each `EtcdRestore`. They are part of the
//! reconcile of their control plane, so that none of its other steps runs at the same time.
//! `controller` gives them their owner, and reports those that no control plane reconciles.

mod act;
pub(super) mod controller;
mod decide;
mod history;
mod observe;

pub use self::act::EFFECTS;
pub(super) use self::{
    decide::{Decision, decide},
    history::ProbeHistory,
};
