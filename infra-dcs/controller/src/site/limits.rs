//! Compares a request to the site with the limits of a `DCSClusterIdentity`. The request also has
//! what a machine inherits from its pool entry and its Machine.

pub use dcs_api::limits::LimitCheck;
use dcs_proto::v1;

/// Checks the compute cluster and the port groups that a machine requests.
pub fn check_request(limits: &mut LimitCheck<'_>, request: &v1::ResolvePlacementRequest) {
    if let Some(v1::Reference { name, urn }) = &request.compute_cluster {
        let reference = if urn.is_empty() { name } else { urn };
        limits.compute_cluster("the failure domain or compute cluster", reference);
    }
    if request.networks.is_empty() {
        limits.port_group("NIC 1", "");
    }
    for (network, number) in request.networks.iter().zip(1..) {
        let v1::NetworkReference {
            switch_name,
            port_group_name,
            port_group_urn,
        } = network;
        let reference = match (port_group_urn.as_str(), port_group_name.as_str()) {
            ("", "") => String::new(),
            ("", name) => format!("{switch_name}/{name}"),
            (urn, _) => urn.to_owned(),
        };
        limits.port_group(&format!("NIC {number}"), &reference);
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::{api::DCSClusterIdentity, site::request};

    #[rstest]
    #[case::within(json!({}), Some("blue"), json!({"additionNic": [{}]}), "")]
    #[case::failure_domain(
        json!({}),
        Some("red"),
        json!({}),
        "the failure domain or compute cluster"
    )]
    #[case::switch_of_entry(json!({}), None, json!({"dvSwitchName": "red"}), "NIC 1")]
    #[case::second_nic(
        json!({}),
        None,
        json!({"additionNic": [{"portGroupName": "red"}]}),
        "NIC 2"
    )]
    #[case::nic_of_template(json!({"vmConfig": {"portGroupName": null}}), None, json!({}), "NIC 1")]
    #[case::first_nic_of_template(
        json!({"vmConfig": {"portGroupName": null}}),
        None,
        json!({"additionNic": [{"portGroupName": "pg"}]}),
        "NIC 1"
    )]
    fn checks_what_a_machine_inherits(
        #[case] patch: Value,
        #[case] failure_domain: Option<&str>,
        #[case] network: Value,
        #[case] expected: &str,
    ) {
        let limits = json!({"computeClusters": ["blue"], "portGroups": ["dvs/pg"]});
        let identity = json!({"secretName": "s", "site": "S", "limits": limits});
        let identity = DCSClusterIdentity::new("blue", from_value(identity).unwrap());
        let mut spec = json!({
            "vmTemplateName": "node",
            "ipHostPoolRef": {"name": "pool"},
            "vmConfig": {
                "dcsMachineCpuSpec": {"quantity": 4},
                "dcsMachineMemorySpec": {"quantity": 8192},
                "dvSwitchName": "dvs",
                "portGroupName": "pg",
            },
        });
        json_patch::merge(&mut spec, &patch);
        let request = request::placement(
            &from_value(spec).unwrap(),
            failure_domain,
            Some(&from_value(network).unwrap()),
        );
        let mut limits = LimitCheck::new(&identity).unwrap();
        check_request(&mut limits, &request);
        let fields: Vec<_> = limits.take().into_iter().map(|error| error.field).collect();
        assert_eq!(fields.join(" "), expected);
    }
}
