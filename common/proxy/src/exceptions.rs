//! Servers to which the proxy of the environment does not apply.

use std::net::IpAddr;

use ipnet::IpNet;
use url::{Host, Url};

/// Returns whether a server is on loopback, or in a list with the syntax of `NO_PROXY`.
pub(crate) fn is_direct(server: &Url, no_proxy: &str) -> bool {
    // Unlike an entry of the list, `localhost` does not stand for the names below it.
    let is_loopback = server.domain().is_none_or(|name| name == "localhost")
        && ["localhost", "127.0.0.0/8", "::1"]
            .into_iter()
            .any(|entry| covers(entry, server));
    is_loopback
        || no_proxy
            .split(',')
            .map(str::trim)
            .any(|entry| entry == "*" || covers(entry, server))
}

fn covers(entry: &str, server: &Url) -> bool {
    let port = server.port_or_known_default().unwrap_or_default();
    // An entry with another port remains as it is, and so is neither an address nor a domain.
    let hosts = match entry.strip_suffix(&format!(":{port}")) {
        Some(host) if host.starts_with('[') || !host.contains([':', '/']) => {
            host.trim_matches(['[', ']'])
        }
        _ => entry,
    };
    match server.host() {
        Some(Host::Domain(name)) => covers_name(hosts, name),
        Some(Host::Ipv4(address)) => covers_address(hosts, address.into()),
        Some(Host::Ipv6(address)) => covers_address(hosts, address.to_canonical()),
        None => false,
    }
}

fn covers_address(hosts: &str, address: IpAddr) -> bool {
    hosts
        .parse()
        .is_ok_and(|network: IpNet| network.contains(&address))
        || hosts
            .parse()
            .is_ok_and(|single: IpAddr| single.to_canonical() == address)
}

fn covers_name(hosts: &str, name: &str) -> bool {
    let only_below = hosts.strip_prefix("*.").or_else(|| hosts.strip_prefix('.'));
    let Ok(Host::Domain(domain)) = Host::parse(only_below.unwrap_or(hosts)) else {
        return false;
    };
    name.ends_with(&format!(".{domain}")) || (only_below.is_none() && name == domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_rules_of_go() {
        for (server, no_proxy, expected) in [
            ("localhost:6443", "", true),
            ("a.localhost", "", false),
            ("127.3.2.1", "", true),
            ("[::1]", "", true),
            ("[::ffff:127.0.0.1]", "", true),
            ("10.0.0.1", "", false),
            ("10.0.0.1", "a.example, *", true),
            ("10.0.0.1", "a.example, 10.9.9.9/8", true),
            ("10.0.0.1", "10.0.1.0/24,10.*,.0.1,10.0.0.0/8:443", false),
            ("10.0.0.1:6443", "10.0.0.1", true),
            ("10.0.0.1:6443", "10.0.0.1:6443", true),
            ("10.0.0.1:6443", "10.0.0.1:443", false),
            ("[fd00::1]", "fd00::/8", true),
            ("[fd00::1]", "[fd00::1]:443", true),
            ("[fd00::1]", "fd00::1:443,[fd00::1]", false),
            ("[fd00::1:443]", "FD00::1:443", true),
            ("a.example", "A.Example", true),
            ("a.example", "a.example:443", true),
            (
                "a.example",
                "a.example:80,:443,*:443,.,https://a.example",
                false,
            ),
            ("a.example", ".a.example,*.a.example", false),
            ("api.a.example", "a.example", true),
            ("api.a.example", ".a.example", true),
            ("api.a.example", "*.a.example", true),
            ("data.example", "a.example,*a.example", false),
            ("api.站点.example", "站点.example", true),
        ] {
            let url = format!("https://{server}").parse().unwrap();
            assert_eq!(
                is_direct(&url, no_proxy),
                expected,
                "{server} in {no_proxy}"
            );
        }
    }
}
