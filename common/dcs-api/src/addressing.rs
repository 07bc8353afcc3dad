//! Finds addresses and ranges that are each valid, but contradict each other. Webhooks and the
//! machine controller report them. Values that cannot be parsed are left to the validation of their
//! field.

use std::net::IpAddr;

use cluster_api::v1beta2::Cluster;
use ipnet::IpNet;
use kube::ResourceExt;

use crate::{
    NETWORK_PLUGIN, Paths,
    cluster::{LoadBalancer, LoadBalancerType},
    machine::NetworkConfig,
    pool::{Nic, ipv6_subnet},
};

const PODS: &str = "spec.clusterNetwork.pods";
const SERVICES: &str = "spec.clusterNetwork.services";
/// Prefix length of the part of the IPv4 pod range that Kubernetes gives each node by default.
const NODE_PREFIX: u8 = 24;

/// The kind of a contradiction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An address already has another purpose in its subnet.
    Taken,
    /// The ranges of pods and Services overlap.
    Ranges,
    /// An address is in the range with this field name.
    InRange(&'static str),
    /// It works in some networks, for example with further routes.
    Doubtful,
}

/// Two settings that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// Its kind.
    pub kind: Kind,
    /// The first setting, if it is a field of a pool entry.
    pub field: Option<String>,
    /// Names the values, and the settings other than `field`.
    pub message: String,
}

impl Contradiction {
    /// Returns a message that names both settings. `pool` is the source of the machine's addresses.
    pub fn describe(&self, pool: &impl std::fmt::Display) -> String {
        let place = self
            .field
            .as_ref()
            .map(|field| format!("{field} in {pool}: "))
            .unwrap_or_default();
        format!("{place}{}", self.message)
    }
}

/// The address of a NIC in one IP family.
pub struct Interface {
    /// Field with the address.
    pub field: String,
    /// The address with its prefix length.
    pub subnet: IpNet,
    /// Field with the gateway, and its address.
    pub gateway: Option<(String, IpAddr)>,
}

/// Returns the NICs with the prefix of their fields, starting with the primary one.
fn nics(network: &NetworkConfig) -> Vec<(String, Nic)> {
    let NetworkConfig {
        ip,
        ipv6,
        ipv6_gateway,
        mask,
        gateway,
        dns,
        addition_nic,
        ..
    } = network.clone();
    let primary = Nic {
        dns,
        gateway,
        ip,
        ipv6,
        ipv6_gateway,
        mask,
        ..Nic::default()
    };
    let others = addition_nic
        .into_iter()
        .enumerate()
        .map(|(index, nic)| (format!("additionNic[{index}]."), nic));
    [(String::new(), primary)]
        .into_iter()
        .chain(others)
        .collect()
}

/// Returns the addresses of all NICs.
pub fn interfaces(network: &NetworkConfig) -> Vec<Interface> {
    let mut found = Vec::new();
    for (prefix, nic) in nics(network) {
        let ipv4 = nic
            .ip
            .zip(nic.mask)
            .and_then(|(ip, mask)| format!("{ip}/{mask}").parse().ok());
        let ipv6 = nic.ipv6.and_then(|text| ipv6_subnet(&text)).map(IpNet::V6);
        for (subnet, field, gateway, gateway_field) in [
            (ipv4, "ip", nic.gateway, "gateway"),
            (ipv6, "ipv6", nic.ipv6_gateway, "ipv6Gateway"),
        ] {
            let gateway = gateway
                .and_then(|text| Some((format!("{prefix}{gateway_field}"), text.parse().ok()?)));
            found.extend(subnet.map(|subnet| Interface {
                field: format!("{prefix}{field}"),
                subnet,
                gateway,
            }));
        }
    }
    found
}

fn dns_servers(network: &NetworkConfig) -> Vec<(String, IpAddr)> {
    let mut found = Vec::new();
    for (prefix, nic) in nics(network) {
        let servers = nic
            .dns
            .iter()
            .flat_map(|list| list.split(';'))
            .filter_map(|text| text.trim().parse().ok());
        found.extend(servers.map(|server| (format!("{prefix}dns"), server)));
    }
    found
}

fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(other) || other.contains(one)
}

/// Returns whether a subnet has a network and a broadcast address, which hosts do not use.
fn has_broadcast(subnet: &IpNet) -> bool {
    matches!(subnet, IpNet::V4(subnet) if subnet.prefix_len() < 31)
}

/// Returns whether an address is the broadcast address of a subnet.
pub fn is_broadcast(address: IpAddr, subnet: &IpNet) -> bool {
    has_broadcast(subnet) && address == subnet.broadcast()
}

fn has_route(interfaces: &[Interface], address: IpAddr) -> bool {
    let leads_there = |interface: &Interface| {
        let has_default_route =
            interface.gateway.is_some() && interface.subnet.addr().is_ipv4() == address.is_ipv4();
        has_default_route || interface.subnet.contains(&address)
    };
    address.is_loopback() || interfaces.iter().any(leads_there)
}

#[derive(Default)]
struct Found {
    contradictions: Vec<Contradiction>,
}

impl Found {
    fn add(&mut self, kind: Kind, field: Option<&str>, message: String) {
        self.contradictions.push(Contradiction {
            kind,
            field: field.map(str::to_owned),
            message,
        });
    }
}

/// Returns the contradictions among the addresses of one machine.
pub fn of_entry(network: &NetworkConfig) -> Vec<Contradiction> {
    let interfaces = interfaces(network);
    let mut found = Found::default();
    for (index, interface) in interfaces.iter().enumerate() {
        let Interface {
            field,
            subnet,
            gateway,
        } = interface;
        let address = subnet.addr();
        let range = subnet.trunc();
        let of_mask = format!("address of the subnet {range} that the mask defines");
        if is_broadcast(address, subnet) {
            found.add(
                Kind::Taken,
                Some(field),
                format!("{address} is the broadcast {of_mask}"),
            );
        } else if has_broadcast(subnet) && address == subnet.network() {
            found.add(
                Kind::Doubtful,
                Some(field),
                format!("{address} is the network {of_mask}"),
            );
        }
        if let Some((gateway_field, gateway)) = gateway {
            if *gateway == address {
                found.add(
                    Kind::Taken,
                    Some(field),
                    format!("{address} is also the address in {gateway_field}"),
                );
            } else if is_broadcast(*gateway, subnet) {
                found.add(
                    Kind::Taken,
                    Some(gateway_field),
                    format!("{gateway} is the broadcast {of_mask}"),
                );
            } else if gateway.is_ipv4() && !subnet.contains(gateway) {
                found.add(
                    Kind::Doubtful,
                    Some(gateway_field),
                    format!("{gateway} is outside {field} {subnet}"),
                );
            }
        }
        if let Some(other) = interfaces
            .iter()
            .take(index)
            .find(|other| overlap(&other.subnet, subnet))
        {
            let kind = if other.subnet.addr() == address {
                Kind::Taken
            } else {
                Kind::Doubtful
            };
            found.add(
                kind,
                Some(field),
                format!("{subnet} overlaps {} {}", other.field, other.subnet),
            );
        }
    }
    for (field, server) in dns_servers(network)
        .into_iter()
        .filter(|(_, server)| !has_route(&interfaces, *server))
    {
        found.add(
            Kind::Doubtful,
            Some(&field),
            format!("{server} is in no subnet of a NIC, and no gateway is set"),
        );
    }
    found.contradictions
}

/// Returns the contradictions among the addresses of a machine and those of its cluster.
pub fn of_machine(
    network: &NetworkConfig,
    cluster: &Cluster,
    balancer: &LoadBalancer,
    is_control_plane: bool,
    paths: &Paths,
) -> Vec<Contradiction> {
    let mut found = Found {
        contradictions: of_entry(network),
    };
    compare_ranges(network, cluster, balancer, paths, &mut found);
    compare_endpoint(network, balancer, is_control_plane, paths, &mut found);
    found.contradictions
}

/// Returns the ranges of pods and Services, each with its field.
pub fn ranges(cluster: &Cluster) -> Vec<(&'static str, IpNet)> {
    let network = cluster.spec.cluster_network.clone().unwrap_or_default();
    let mut found = Vec::new();
    for (field, ranges) in [(PODS, network.pods), (SERVICES, network.services)] {
        let blocks = ranges.unwrap_or_default().cidr_blocks;
        found.extend(
            blocks
                .iter()
                .filter_map(|block| Some((field, block.parse().ok()?))),
        );
    }
    found
}

fn compare_ranges(
    network: &NetworkConfig,
    cluster: &Cluster,
    balancer: &LoadBalancer,
    paths: &Paths,
    found: &mut Found,
) {
    let interfaces = interfaces(network);
    let ranges = ranges(cluster);
    let has_flannel = cluster
        .labels()
        .get(NETWORK_PLUGIN)
        .is_some_and(|plugin| plugin == "flannel");
    for (setting, range) in &ranges {
        let named = format!("{setting} {range} of Cluster {}", cluster.name_any());
        let services = ranges
            .iter()
            .filter(|(other, _)| *setting == PODS && *other == SERVICES);
        for (_, services) in services.filter(|(_, services)| overlap(range, services)) {
            found.add(
                Kind::Ranges,
                None,
                format!("{SERVICES} {services} overlaps {named}"),
            );
        }
        // Other plugins can put pods into the subnet of the nodes, and leave out the addresses in
        // use.
        let is_underlay = *setting == PODS
            && !has_flannel
            && interfaces
                .iter()
                .any(|interface| interface.subnet.contains(range));
        let kind = if is_underlay {
            Kind::Doubtful
        } else {
            Kind::InRange(setting)
        };
        for Interface {
            field,
            subnet,
            gateway,
        } in &interfaces
        {
            let gateway = gateway
                .as_ref()
                .filter(|(_, gateway)| range.contains(gateway));
            if range.contains(&subnet.addr()) {
                found.add(
                    kind,
                    Some(field),
                    format!("{} is in {named}", subnet.addr()),
                );
            } else if let Some((field, gateway)) = gateway {
                found.add(kind, Some(field), format!("{gateway} is in {named}"));
            } else if overlap(subnet, range) {
                found.add(
                    Kind::Doubtful,
                    Some(field),
                    format!("the subnet of {subnet} overlaps {named}"),
                );
            }
        }
        if let Some(host) = balancer
            .host
            .parse::<IpAddr>()
            .ok()
            .filter(|host| range.contains(host))
        {
            found.add(kind, None, format!("{} {host} is in {named}", paths.host));
        }
        // A node can use the DNS Service of its cluster.
        for (field, server) in dns_servers(network)
            .into_iter()
            .filter(|(_, server)| range.contains(server))
        {
            found.add(
                Kind::Doubtful,
                Some(&field),
                format!("{server} is in {named}"),
            );
        }
        if range.addr().is_ipv6()
            && interfaces
                .iter()
                .all(|interface| interface.subnet.addr().is_ipv4())
        {
            found.add(
                Kind::Doubtful,
                Some("ipv6"),
                format!("it is not set, but {named} is an IPv6 range"),
            );
        }
    }
}

fn compare_endpoint(
    network: &NetworkConfig,
    balancer: &LoadBalancer,
    is_control_plane: bool,
    paths: &Paths,
    found: &mut Found,
) {
    let interfaces = interfaces(network);
    let servers = dns_servers(network);
    let named = format!("{} {}", paths.host, balancer.host);
    let Ok(host) = balancer.host.parse::<IpAddr>() else {
        if servers.is_empty() {
            found.add(
                Kind::Doubtful,
                Some("dns"),
                format!("it is not set, but {named} is a name"),
            );
        }
        return;
    };
    let is_virtual = balancer.type_ == LoadBalancerType::Internal;
    for Interface {
        field,
        subnet,
        gateway,
    } in &interfaces
    {
        if is_broadcast(host, subnet) {
            found.add(
                Kind::Taken,
                Some(field),
                format!("{named} is the broadcast address of {subnet}"),
            );
        }
        // An external load balancer can be the router.
        if let Some((field, _)) = gateway
            .as_ref()
            .filter(|(_, gateway)| is_virtual && *gateway == host)
        {
            found.add(
                Kind::Taken,
                Some(field),
                format!("it is also the virtual IP address, {named}"),
            );
        }
    }
    if let Some((field, _)) = servers
        .iter()
        .find(|(_, server)| is_virtual && *server == host)
    {
        found.add(
            Kind::Doubtful,
            Some(field),
            format!("it has the virtual IP address, {named}"),
        );
    }
    let is_local = interfaces
        .iter()
        .any(|interface| interface.subnet.contains(&host));
    if is_virtual
        && is_control_plane
        && !is_local
        && let Some(primary) = interfaces.first()
    {
        let message = format!(
            "the machine serves {named}, which is outside its subnet {}",
            primary.subnet.trunc()
        );
        found.add(Kind::Doubtful, Some(&primary.field), message);
    } else if !has_route(&interfaces, host) {
        let field = if host.is_ipv4() {
            "gateway"
        } else {
            "ipv6Gateway"
        };
        found.add(
            Kind::Doubtful,
            Some(field),
            format!("it is not set, but {named} is in no subnet of a NIC"),
        );
    }
}

/// Reports an IPv4 range of pods that is too small for a number of nodes, unless they get smaller
/// parts than by default.
pub fn of_size(cluster: &Cluster, nodes: usize) -> Option<String> {
    let (_, range) = ranges(cluster)
        .into_iter()
        .find(|(setting, range)| *setting == PODS && range.addr().is_ipv4())?;
    let parts = NODE_PREFIX
        .checked_sub(range.prefix_len())
        .map_or(0, |bits| 1_usize << bits);
    (parts < nodes).then(|| {
        format!(
            "{PODS} {range} of Cluster {} has a /{NODE_PREFIX} for {parts} nodes, but the cluster \
             has {nodes} machines",
            cluster.name_any()
        )
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, from_value, json};

    use super::{Kind::*, *};

    fn cluster(pods: &str, services: &str, plugin: &str) -> Cluster {
        let network =
            json!({"pods": {"cidrBlocks": [pods]}, "services": {"cidrBlocks": [services]}});
        let metadata = json!({"name": "c", "labels": {NETWORK_PLUGIN: plugin}});
        from_value(json!({"metadata": metadata, "spec": {"clusterNetwork": network}})).unwrap()
    }

    /// Returns the contradictions of a sound machine after a change, which has fields of its entry
    /// and of its cluster.
    fn found(change: &Value, is_control_plane: bool) -> Vec<Contradiction> {
        let mut all = json!({
            "ip": "10.0.1.7",
            "mask": "24",
            "gateway": "10.0.1.1",
            "dns": "10.0.0.2; 10.0.0.3",
            "pods": "10.244.0.0/16",
            "services": "10.96.0.0/12",
            "plugin": "flannel",
            "type": "internal",
            "host": "10.0.1.10",
            "port": 6443,
        });
        all.as_object_mut()
            .unwrap()
            .extend(change.as_object().unwrap().clone());
        let text = |name: &str| all[name].as_str().unwrap();
        let cluster = cluster(text("pods"), text("services"), text("plugin"));
        of_machine(
            &from_value(all.clone()).unwrap(),
            &cluster,
            &from_value(all.clone()).unwrap(),
            is_control_plane,
            &Paths::FIELDS,
        )
    }

    fn nic(ip: &str, mask: &str) -> Value {
        json!({"ip": ip, "mask": mask})
    }

    #[rstest]
    #[case::default(json!({}))]
    #[case::point_to_point(
        json!({"ip": "10.0.1.1", "mask": "31", "gateway": "10.0.1.0", "type": "external"})
    )]
    #[case::router_balances(json!({"type": "external", "host": "10.0.1.1"}))]
    #[case::no_gateway(json!({"gateway": "", "dns": "10.0.1.2;127.0.0.53"}))]
    #[case::gateway_of_second_nic(
        json!({
            "gateway": "",
            "additionNic": [{"ip": "10.1.0.7", "mask": "24", "gateway": "10.1.0.1"}],
        })
    )]
    #[case::dual_stack(json!({"ipv6": "fd00::7", "ipv6Gateway": "fe80::1", "pods": "fd01::/48"}))]
    #[case::name(json!({"type": "external", "host": "api.example.com"}))]
    fn accepts_sound_settings(
        #[case] change: Value,
        #[values(true, false)] is_control_plane: bool,
    ) {
        assert_eq!(found(&change, is_control_plane), []);
    }

    #[rstest]
    #[case(json!({"ip": "10.0.1.1"}), Taken, "ip in P: 10.0.1.1 is also the address in gateway")]
    #[case(
        json!({"ipv6": "fd00::1", "ipv6Gateway": "fd00:0::1"}),
        Taken,
        "ipv6 in P: fd00::1 is also the address in ipv6Gateway"
    )]
    #[case(
        json!({"ip": "10.0.1.255"}),
        Taken,
        "ip in P: 10.0.1.255 is the broadcast address of the subnet 10.0.1.0/24"
    )]
    #[case(json!({"gateway": "10.0.1.255"}), Taken, "gateway in P: 10.0.1.255 is the broadcast")]
    #[case(json!({"ip": "10.0.1.0"}), Doubtful, "ip in P: 10.0.1.0 is the network")]
    #[case(
        json!({"gateway": "10.0.2.1"}),
        Doubtful,
        "gateway in P: 10.0.2.1 is outside ip 10.0.1.7/24"
    )]
    #[case(
        json!({"additionNic": [nic("10.0.1.7", "16")]}),
        Taken,
        "additionNic[0].ip in P: 10.0.1.7/16 overlaps ip 10.0.1.7/24"
    )]
    #[case(
        json!({"additionNic": [nic("10.1.0.7", "24"), nic("10.1.0.8", "24")]}),
        Doubtful,
        "overlaps additionNic[0].ip"
    )]
    #[case(
        json!({"gateway": null}),
        Doubtful,
        "dns in P: 10.0.0.2 is in no subnet of a NIC, and no gateway"
    )]
    #[case(json!({"dns": "fd00::2"}), Doubtful, "dns in P: fd00::2 is in no subnet")]
    #[case(
        json!({"pods": "10.100.0.0/16"}),
        Ranges,
        "services 10.96.0.0/12 overlaps spec.clusterNetwork.pods 10.100.0.0/16"
    )]
    #[case(
        json!({"pods": "10.0.0.0/16"}),
        InRange(PODS),
        "ip in P: 10.0.1.7 is in spec.clusterNetwork.pods 10.0.0.0/16 of Cluster c"
    )]
    #[case(
        json!({"pods": "10.0.0.0/16", "plugin": "none"}),
        InRange(PODS),
        "ip in P: 10.0.1.7 is in"
    )]
    #[case(json!({"pods": "10.0.1.0/24"}), InRange(PODS), "ip in P: 10.0.1.7 is in")]
    #[case(json!({"pods": "10.0.1.0/24", "plugin": "none"}), Doubtful, "ip in P: 10.0.1.7 is in")]
    #[case(
        json!({"additionNic": [nic("10.100.0.7", "24")]}),
        InRange(SERVICES),
        "additionNic[0].ip in P: 10.100.0.7 is in"
    )]
    #[case(
        json!({"ipv6": "fd00::7", "services": "fd00::/108"}),
        InRange(SERVICES),
        "ipv6 in P: fd00::7 is in"
    )]
    #[case(json!({"services": "10.0.1.0/30"}), InRange(SERVICES), "gateway in P: 10.0.1.1 is in")]
    #[case(
        json!({"services": "10.0.1.128/25"}),
        Doubtful,
        "the subnet of 10.0.1.7/24 overlaps spec.clusterNetwork.services"
    )]
    #[case(
        json!({"type": "external", "host": "10.96.0.9"}),
        InRange(SERVICES),
        "the DCSCluster's controlPlaneLoadBalancer.host 10.96.0.9 is in"
    )]
    #[case(
        json!({"dns": "10.96.0.10"}),
        Doubtful,
        "dns in P: 10.96.0.10 is in spec.clusterNetwork.services"
    )]
    #[case(
        json!({"pods": "fd01::/48"}),
        Doubtful,
        "ipv6 in P: it is not set, but spec.clusterNetwork.pods fd01::/48"
    )]
    #[case(
        json!({"host": "10.0.1.1"}),
        Taken,
        "gateway in P: it is also the virtual IP address, the DCSCluster's controlPlaneLoadBalancer.host"
    )]
    #[case(
        json!({"host": "10.0.1.255"}),
        Taken,
        "host 10.0.1.255 is the broadcast address of 10.0.1.7/24"
    )]
    #[case(json!({"dns": "10.0.1.10"}), Doubtful, "dns in P: it has the virtual IP address")]
    #[case(
        json!({"type": "external", "host": "api", "dns": ""}),
        Doubtful,
        "dns in P: it is not set, but the DCSCluster's controlPlaneLoadBalancer.host api"
    )]
    #[case(
        json!({"type": "external", "host": "10.0.2.9", "gateway": "", "dns": ""}),
        Doubtful,
        "gateway in P: it is not set, but"
    )]
    #[case(
        json!({"type": "external", "host": "fd00::9"}),
        Doubtful,
        "ipv6Gateway in P: it is not set, but"
    )]
    fn names_both_settings(
        #[case] change: Value,
        #[case] kind: Kind,
        #[case] text: &str,
        #[values(true, false)] is_control_plane: bool,
    ) {
        let found = found(&change, is_control_plane);
        assert!(
            found[0].kind == kind && found[0].describe(&"P").contains(text),
            "{found:?}"
        );
        assert!(
            kind != Doubtful || found.iter().all(|other| other.kind == Doubtful),
            "{found:?}"
        );
    }

    #[test]
    fn doubts_virtual_address_outside_the_subnet_of_the_control_plane() {
        let change = json!({"host": "10.0.2.10"});
        assert!(
            found(&change, true)[0]
                .message
                .contains("10.0.2.10, which is outside its subnet")
        );
        assert_eq!(found(&change, false), []);
    }

    #[rstest]
    #[case("10.244.0.0/22", 4, false)]
    #[case("10.244.0.0/22", 5, true)]
    #[case("10.244.0.0/25", 1, true)]
    #[case("fd00::/48", 5, false)]
    fn reports_pod_range_without_room(
        #[case] pods: &str,
        #[case] nodes: usize,
        #[case] is_reported: bool,
    ) {
        assert_eq!(
            of_size(&cluster(pods, "", ""), nodes).is_some(),
            is_reported
        );
    }
}
