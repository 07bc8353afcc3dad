//! Compares the entries of a pool with each other. These are warnings, because entries can be in
//! separate networks, and belong to different clusters.

use std::collections::{BTreeMap, btree_map::Entry};

use crate::{
    addressing::{Interface, interfaces},
    pool::PoolEntry,
};

/// Returns a message with both fields for each contradiction between two entries.
pub(super) fn contradictions(entries: &[PoolEntry]) -> Vec<String> {
    let mut found = Vec::new();
    let mut addresses = BTreeMap::new();
    let mut gateways = BTreeMap::new();
    let mut subnets = BTreeMap::new();
    let mut names = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        let path = |field: &str| format!("spec.pool[{index}].{field}");
        for Interface {
            field,
            subnet,
            gateway,
        } in interfaces(&entry.network())
        {
            let field = path(&field);
            let address = subnet.addr();
            if let Some(other) = addresses.insert(address, field.clone()) {
                found.push(format!(
                    "{field}: {address} is also {other}; in the same network, the second machine \
                     waits"
                ));
            }
            gateways.extend(gateway.map(|(field, gateway)| (gateway, path(&field))));
            subnets.entry(subnet.trunc()).or_insert(field);
        }
        for (field, name) in [
            ("hostname", &entry.hostname),
            ("machineName", &entry.machine_name),
        ] {
            let Some(name) = name else { continue };
            match names.entry((field, name)) {
                Entry::Vacant(first) => _ = first.insert(path(field)),
                Entry::Occupied(other) => {
                    found.push(format!("{}: {name} is also {}", path(field), other.get()));
                }
            }
        }
    }
    for (gateway, other) in gateways {
        found.extend(
            addresses
                .get(&gateway)
                .map(|field| format!("{field}: {gateway} is also {other}")),
        );
    }
    // In this order, a subnet is followed by those that it contains.
    for ((outer, other), (inner, field)) in subnets.iter().zip(subnets.iter().skip(1)) {
        if outer.contains(inner) {
            found.push(format!(
                "{field}: its subnet {inner} is part of {outer}, that of {other}; check their \
                 masks"
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    #[rstest]
    #[case(
        json!({
            "ip": "10.0.0.8",
            "mask": "24",
            "gateway": "10.0.0.1",
            "hostname": "b",
            "machineName": "a",
        }),
        ""
    )]
    #[case(
        json!({"ip": "10.1.0.7", "mask": "24"}),
        "spec.pool[1].ip: 10.1.0.7 is also spec.pool[0].additionNic[0].ip"
    )]
    #[case(json!({"ipv6": "fd00:0::7/64"}), "spec.pool[1].ipv6: fd00::7 is also spec.pool[0].ipv6")]
    #[case(
        json!({"ip": "10.0.0.1", "mask": "24"}),
        "spec.pool[1].ip: 10.0.0.1 is also spec.pool[0].gateway"
    )]
    #[case(
        json!({"ip": "10.0.0.8", "mask": "16"}),
        "spec.pool[0].ip: its subnet 10.0.0.0/24 is part of 10.0.0.0/16, that of spec.pool[1].ip"
    )]
    #[case(json!({"hostname": "a"}), "spec.pool[1].hostname: a is also spec.pool[0].hostname")]
    fn names_both_entries(#[case] second: Value, #[case] expected: &str) {
        let first = json!({
            "ip": "10.0.0.7",
            "mask": "24",
            "gateway": "10.0.0.1",
            "ipv6": "fd00::7",
            "hostname": "a",
            "additionNic": [{"ip": "10.1.0.7", "mask": "24"}],
        });
        let found =
            contradictions(&[first, second].map(|entry| serde_json::from_value(entry).unwrap()));
        assert_eq!(found.len(), usize::from(!expected.is_empty()), "{found:?}");
        assert!(
            found.iter().all(|message| message.starts_with(expected)),
            "{found:?}"
        );
    }
}
