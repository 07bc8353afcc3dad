//! Files that one program of Basalt writes and another one reads. Each has one type, so that a
//! renamed field cannot switch a check off.

pub mod bundle;
mod inventory;
pub mod trial;

pub use inventory::Inventory;
