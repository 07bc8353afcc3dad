//! Shows to which machine the clients in a test's network send the packets for an address.

use std::fs;

/// Returns the text of the kernel's ARP table.
pub fn table() -> String {
    fs::read_to_string("/proc/net/arp").unwrap_or_default()
}

/// Returns the MAC address that serves an IP address, from the text of the kernel's ARP table.
pub fn holder<'a>(table: &'a str, address: &str) -> Option<&'a str> {
    const RESOLVED: &str = "0x2";
    table.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        match columns[..] {
            [ip, _, RESOLVED, mac, ..] if ip == address => Some(mac),
            _ => None,
        }
    })
}

/// Whether two ARP tables name different holders. An entry that has expired shows no move.
pub fn has_moved(address: &str, before: &str, after: &str) -> bool {
    let holders = holder(before, address).zip(holder(after, address));
    holders.is_some_and(|(old, new)| old != new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_known_holder_of_exactly_this_address_is_a_move() {
        let table = |flags: &str, mac: &str| {
            format!(
                "IP address  HW type  Flags    HW address         Mask  Device\n\
                 192.0.2.10  0x1      0x2      02:00:00:00:00:0a  *     bridge\n\
                 192.0.2.1   0x1      {flags}  {mac}              *     bridge\n"
            )
        };
        let before = table("0x2", "02:00:00:00:00:01");
        let moved = |after: &str| has_moved("192.0.2.1", &before, after);
        assert!(moved(&table("0x2", "02:00:00:00:00:02")));
        assert!(!moved(&before));
        assert!(!moved(&table("0x0", "00:00:00:00:00:00")));
        assert!(!moved(""));
    }
}
