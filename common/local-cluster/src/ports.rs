//! The ports of a management cluster on loopback.

use std::{
    net::{Ipv4Addr, TcpListener},
    ops::Range,
};

use anyhow::{Context, Result};

use crate::providers::{ALL, BACKUP};

/// etcd's two ports, and that of the API server.
const OF_CONTROL_PLANE: u16 = 3;
/// Webhooks, health and diagnostics.
const PER_MANAGER: u16 = 3;
const MANAGERS: u16 = 5;

/// Consecutive ports.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    first: u16,
}

impl Ports {
    /// Their number.
    pub const COUNT: u16 = OF_CONTROL_PLANE + MANAGERS * PER_MANAGER;

    /// Returns the ports from this one on.
    pub const fn starting_at(first: u16) -> Self {
        Self { first }
    }

    pub(crate) fn etcd_url(self) -> String {
        format!("https://127.0.0.1:{}", self.first)
    }

    pub(crate) fn etcd_peer_url(self) -> String {
        format!("https://127.0.0.1:{}", self.first + 1)
    }

    pub(crate) fn api_server(self) -> u16 {
        self.first + 2
    }

    pub(crate) fn api_server_url(self) -> String {
        format!("https://127.0.0.1:{}", self.api_server())
    }

    /// Returns the webhook port of the manager in a namespace. Those for health and diagnostics
    /// follow.
    pub fn webhook(self, namespace: &str) -> Result<u16> {
        let found = ALL
            .iter()
            .chain([&BACKUP])
            .zip(0..MANAGERS)
            .find(|(provider, _)| provider.namespace == namespace);
        let (_, index) =
            found.with_context(|| format!("no provider has the namespace {namespace}"))?;
        Ok(self.first + OF_CONTROL_PLANE + index * PER_MANAGER)
    }
}

/// Returns the first of `count` consecutive free ports. The range should be below the ephemeral
/// ports, which the kernel may assign at any time.
pub fn find_free(range: Range<u16>, count: u16) -> Result<u16> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let found =
        (range.start..=range.end - count).find(|&first| (first..first + count).all(is_free));
    found.with_context(|| format!("loopback has no {count} consecutive free ports in {range:?}"))
}
