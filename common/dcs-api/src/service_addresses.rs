//! The items of `serviceAddresses` of a `DCSCluster`.

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};

use super::DCSClusterSpec;

/// Maximum number of addresses of a cluster.
pub const MAXIMUM: usize = 1024;

/// Returns the first and the last address of an item, unless it is invalid.
pub fn bounds(item: &str) -> Option<RangeInclusive<IpAddr>> {
    if let Ok(subnet) = item.parse::<IpNet>() {
        // `10.0.1.100/24` is more likely one address with its mask than the whole subnet.
        return (subnet.addr() == subnet.network()).then(|| subnet.network()..=subnet.broadcast());
    }
    let (first, last) = item.split_once('-').unwrap_or((item, item));
    let first = first.trim().parse::<IpAddr>().ok()?.to_canonical();
    let last = last.trim().parse::<IpAddr>().ok()?.to_canonical();
    (first.is_ipv4() == last.is_ipv4() && first <= last).then_some(first..=last)
}

/// Returns the addresses of an item, or none if it is invalid.
pub fn of_item(item: &str) -> impl Iterator<Item = IpAddr> + use<> {
    let range: Option<IpAddrRange> = match bounds(item).map(RangeInclusive::into_inner) {
        Some((IpAddr::V4(first), IpAddr::V4(last))) => Some(Ipv4AddrRange::new(first, last).into()),
        Some((IpAddr::V6(first), IpAddr::V6(last))) => Some(Ipv6AddrRange::new(first, last).into()),
        _ => None,
    };
    range.into_iter().flatten()
}

/// Returns the addresses of a cluster.
pub fn of_cluster(spec: &DCSClusterSpec) -> BTreeSet<IpAddr> {
    spec.service_addresses
        .iter()
        .flat_map(|item| of_item(item))
        .take(MAXIMUM)
        .collect()
}
