//! The addresses of a machine, according to its record.

use super::{ip_claims, machine::MachineRecord};
use crate::api::DCSMachine;

/// An IP address, and its network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nic {
    /// IPv4 address.
    pub address: String,
    /// URN of the port group, if it is known.
    pub port_group: Option<String>,
}

/// Returns the NICs of a machine that have an address, starting with the primary one.
pub fn nics(machine: &DCSMachine) -> Vec<Nic> {
    let record = MachineRecord::from_machine(machine).ok();
    let Some(network) = ip_claims::recorded_network(machine, record.as_ref()) else { return Vec::new() };
    let port_groups = record.and_then(|record| record.placement).unwrap_or_default().port_groups;
    let addresses = [network.ip].into_iter().chain(network.addition_nic.into_iter().map(|nic| nic.ip));
    let nic = |(index, address): (usize, Option<String>)| {
        let port_group = port_groups.get(index).filter(|urn| !urn.is_empty()).cloned();
        Some(Nic { address: address.filter(|address| !address.is_empty())?, port_group })
    };
    addresses.enumerate().filter_map(nic).collect()
}
