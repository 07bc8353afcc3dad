//! Addresses and ports of an environment. Sandbox guests need a network namespace; memory guests
//! use loopback.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, TcpListener},
    ops::Range,
    process,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use local_cluster::ports::{self, Ports};

/// Type of the machines of the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Guests {
    /// Linux sandboxes that run the real components. They require root
    Sandbox,
    /// Models inside the simulator, which are available in seconds
    Memory,
    /// Virtual machines only. With `sandbox`, VM templates that have a disk image run in QEMU too
    Qemu,
}

/// Second octets of 127/8 for environments on loopback.
const NETWORKS: Range<u8> = 64..192;
/// An environment listens on this port of the first address of its network, so that no other one
/// uses the network.
const LOCK_PORT: u16 = 14_999;
/// Listeners on [`LOCK_PORT`], which the kernel closes when this process ends.
static LOCKS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
/// Ports for environments. They are below the ephemeral ports, which the kernel may assign at any
/// time, and above the fixed ones of Cluster API's in-memory provider.
const PORTS: Range<u16> = 20_100..32_000;
/// Ports of the site: REST, uploads, control API.
const SITE_PORTS: u16 = 3;

/// Addresses and ports of an environment, and the type of its machines.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    /// Type of the machines.
    pub guests: Guests,
    /// Ports of the management cluster.
    pub management: Ports,
    /// First port of the site.
    pub site: u16,
    /// First two octets of the addresses of machines and load balancers.
    pub prefix: [u8; 2],
}

impl Network {
    /// The network of sandbox guests, which is in a network namespace.
    pub const ISOLATED: Self = Self {
        guests: Guests::Sandbox,
        management: Ports::starting_at(6441),
        site: 7443,

        prefix: [10, 77],
    };

    /// Returns a network for these guests that no other environment uses.
    pub fn new(guests: Guests) -> Result<Self> {
        if guests != Guests::Memory {
            return Ok(Self {
                guests,
                ..Self::ISOLATED
            });
        }
        let network = lock_network()?;
        let first = ports::find_free(ports_of(network), Ports::COUNT + SITE_PORTS)?;
        Ok(Self {
            guests,
            management: Ports::starting_at(first),
            site: first + Ports::COUNT,
            prefix: [127, network],
        })
    }

    /// Returns an address by its last two octets.
    pub fn address(&self, third: u8, fourth: u8) -> Ipv4Addr {
        Ipv4Addr::new(self.prefix[0], self.prefix[1], third, fourth)
    }

    /// Address of the site's REST API and uploads. Pods on sandbox guests reach it.
    pub fn site_address(&self) -> Ipv4Addr {
        match self.guests {
            Guests::Sandbox | Guests::Qemu => self.address(0, 1),
            Guests::Memory => Ipv4Addr::LOCALHOST,
        }
    }

    /// URL of the site's REST API.
    pub fn endpoint(&self) -> String {
        format!("https://{}:{}", self.site_address(), self.site)
    }
}

fn lock_network() -> Result<u8> {
    let count = usize::from(NETWORKS.end - NETWORKS.start);
    let first = usize::try_from(process::id())? % count;
    for network in NETWORKS.cycle().skip(first).take(count) {
        let address = Ipv4Addr::new(127, network, 0, 1);
        match TcpListener::bind((address, LOCK_PORT)) {
            Ok(lock) => {
                LOCKS
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(lock);
                return Ok(network);
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("cannot listen on {address}:{LOCK_PORT}"));
            }
        }
    }
    bail!("{count} environments already use loopback")
}

/// Returns a network's share of the ports.
fn ports_of(network: u8) -> Range<u16> {
    let share = (PORTS.end - PORTS.start) / u16::from(NETWORKS.end - NETWORKS.start);
    let first = PORTS.start + u16::from(network - NETWORKS.start) * share;
    first..first + share
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environments_on_loopback_do_not_share_networks_or_ports() {
        let networks: Vec<Network> = (0..8)
            .map(|_| Network::new(Guests::Memory).unwrap())
            .collect();
        for (index, one) in networks.iter().enumerate() {
            for other in &networks[..index] {
                assert_ne!(one.prefix, other.prefix);
                assert!(one.site.abs_diff(other.site) >= Ports::COUNT + SITE_PORTS);
            }
        }
    }
}
