//! Validates the reference of a machine to its pool of IP addresses.

use kubeadm::api::validation::is_subdomain;

use super::{Errors, dns_servers, is_empty};
use crate::{DCSMachineSpec, machine::PoolReference};

/// Validates the reference, and the DNS servers for addresses of IPAM providers.
pub(super) fn validate(spec: &DCSMachineSpec, path: &str, errors: &mut Errors) {
    let pool = &spec.ip_host_pool_ref;
    let dns = spec
        .vm_config
        .as_ref()
        .and_then(|config| config.dns.as_ref());
    dns_servers(dns, &format!("{path}.vmConfig"), errors);
    if pool.name.is_empty() {
        errors.add(
            format!("{path}.ipHostPoolRef.name"),
            format!("must name a {}", pool.kind()),
        );
    }
    if pool.own_pool().is_some() {
        if !is_empty(dns) {
            let message = "applies only to pools of IPAM providers; set dns in the entries of the \
                           DCSIpHostnamePool";
            errors.add(format!("{path}.vmConfig.dns"), message);
        }
    } else {
        of_ipam(pool, &format!("{path}.ipHostPoolRef"), errors);
    }
}

/// Validates the kind of an IPAM provider's pool. `path` is the field of the reference.
pub(super) fn of_ipam(pool: &PoolReference, path: &str, errors: &mut Errors) {
    let field = |name: &str| format!("{path}.{name}");
    let group = pool.group();
    let kind = pool.kind();
    if is_empty(pool.api_group.as_ref()) {
        errors.add(
            field("apiGroup"),
            format!("is required for kind {kind}, such as \"ipam.cluster.x-k8s.io\""),
        );
    } else if !is_subdomain(group) {
        errors.add(
            field("apiGroup"),
            format!("{group:?} must be an API group, without a version"),
        );
    }
    if is_empty(pool.kind.as_ref()) {
        errors.add(
            field("kind"),
            format!("is required for API group {group}, such as \"InClusterIPPool\""),
        );
    } else if !kind
        .chars()
        .all(|character| character.is_ascii_alphanumeric())
    {
        errors.add(
            field("kind"),
            format!("{kind:?} must be a kind, such as \"InClusterIPPool\""),
        );
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    const GROUP: &str = "ipam.cluster.x-k8s.io";

    #[rstest]
    #[case::own(json!({"name": "p"}), "", &[])]
    #[case::explicit(
        json!({
            "name": "p",
            "kind": "DCSIpHostnamePool",
            "apiGroup": "infrastructure.cluster.x-k8s.io",
        }),
        "",
        &[]
    )]
    #[case::own_with_dns(json!({"name": "p"}), "10.0.0.2", &["vmConfig.dns"])]
    #[case::ipam(
        json!({"name": "p", "kind": "InClusterIPPool", "apiGroup": GROUP}),
        "10.0.0.2;10.0.0.3",
        &[]
    )]
    #[case::wrong_dns(
        json!({"name": "p", "kind": "InClusterIPPool", "apiGroup": GROUP}),
        "a",
        &["vmConfig.dns"]
    )]
    #[case::no_name(
        json!({"kind": "InClusterIPPool", "apiGroup": GROUP}),
        "",
        &["ipHostPoolRef.name"]
    )]
    #[case::no_group(
        json!({"name": "p", "kind": "InClusterIPPool"}),
        "",
        &["ipHostPoolRef.apiGroup"]
    )]
    #[case::no_kind(json!({"name": "p", "apiGroup": GROUP}), "", &["ipHostPoolRef.kind"])]
    #[case::version(
        json!({"name": "p", "kind": "a/b", "apiGroup": format!("{GROUP}/v1")}),
        "",
        &["ipHostPoolRef.apiGroup", "ipHostPoolRef.kind"]
    )]
    fn names_wrong_field_of_reference(
        #[case] pool: Value,
        #[case] dns: &str,
        #[case] expected: &[&str],
    ) {
        let amount = json!({"quantity": 1});
        let config =
            json!({"dcsMachineCpuSpec": amount, "dcsMachineMemorySpec": amount, "dns": dns});
        let spec = json!({"vmTemplateName": "t", "ipHostPoolRef": pool, "vmConfig": config});
        let mut errors = Errors::default();
        validate(&serde_json::from_value(spec).unwrap(), "spec", &mut errors);
        let fields: Vec<_> = errors
            .0
            .iter()
            .map(|error| error.field.trim_start_matches("spec."))
            .collect();
        assert_eq!(fields, expected);
    }
}
