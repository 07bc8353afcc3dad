//! Validates `DCSCluster`s and their templates.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use kube::ResourceExt;
use kubeadm::api::validation::is_subdomain;

use super::{DNS_LABEL, Errors, ValidationResult, is_dns_label, load_balancer, template_metadata};
use crate::{
    DCSCluster, DCSClusterSpec, DCSClusterTemplate, Paths, cluster::LoadBalancerType,
    service_addresses,
};

/// Validates a `DCSCluster`.
pub fn cluster(old: Option<&DCSCluster>, new: &DCSCluster) -> ValidationResult {
    let mut errors = cluster_alone(new).of_update(new, old, cluster_alone);
    if let Some(old) = old {
        fixed_when_provisioned(old, new, &mut errors);
        if let Some(problem) = abandoned_volumes(old, &new.spec) {
            errors.add("spec.volumes", problem);
        }
    }
    errors.into_result(
        load_balancer::warning(&new.spec.control_plane_load_balancer)
            .into_iter()
            .collect(),
    )
}

fn cluster_alone(new: &DCSCluster) -> Errors {
    let mut errors = Errors::default();
    let spec = &new.spec;
    let balancer = &new.spec.control_plane_load_balancer;
    name(&new.name_any(), &mut errors);
    cluster_spec(spec, "spec", &mut errors);
    addresses_for_services(spec, &Paths::FIELDS, &mut errors);
    volumes(spec, &Paths::FIELDS, &mut errors);
    if balancer.type_ == LoadBalancerType::Internal && balancer.host.parse::<Ipv4Addr>().is_err() {
        errors.add(
            "spec.controlPlaneLoadBalancer.host",
            "must be an IPv4 address when type is internal",
        );
    } else if balancer.host.parse::<IpAddr>().is_err() && !is_subdomain(&balancer.host) {
        let message = format!(
            "{:?} must be an IP address or a DNS name, without a scheme or port",
            balancer.host
        );
        errors.add("spec.controlPlaneLoadBalancer.host", message);
    }
    if let Some(endpoint) = &spec.control_plane_endpoint
        && (endpoint.host != balancer.host || endpoint.port != balancer.port)
    {
        errors.add(
            "spec.controlPlaneEndpoint",
            format!(
                "must be the same as controlPlaneLoadBalancer, {}:{}",
                balancer.host, balancer.port
            ),
        );
    }
    errors
}

pub(super) fn name(name: &str, errors: &mut Errors) {
    if !is_dns_label(name) {
        errors.add("metadata.name", format!("{name:?} {DNS_LABEL}"));
    }
}

pub(super) fn volumes(spec: &DCSClusterSpec, paths: &Paths, errors: &mut Errors) {
    if spec
        .volumes
        .as_ref()
        .is_some_and(|volumes| volumes.storage().next().is_none())
    {
        errors.add(paths.volumes, "must list datastores or datastoreClusters");
    }
}

/// Describes why the volumes of a stored cluster cannot be switched off.
pub fn abandoned_volumes(stored: &DCSCluster, new: &DCSClusterSpec) -> Option<String> {
    let count = stored.status.as_ref()?.volumes?.count;
    (count > 0 && stored.spec.volumes.is_some() && new.volumes.is_none()).then(|| {
        format!(
            "cannot be removed, because {count} volumes could then not follow their pods; delete \
             them first, or set totalGB to 0"
        )
    })
}

pub(super) fn addresses_for_services(spec: &DCSClusterSpec, paths: &Paths, errors: &mut Errors) {
    let endpoint = spec.control_plane_load_balancer.host.parse::<IpAddr>().ok();
    let mut seen = BTreeSet::new();
    for (index, item) in spec.service_addresses.iter().enumerate() {
        let field = format!("{}[{index}]", paths.service_addresses);
        if service_addresses::bounds(item).is_none() {
            let forms = "an IP address, a range such as 10.0.1.100-10.0.1.119, or a subnet such \
                         as 10.0.1.128/28";
            errors.add(&field, format!("{item:?} must be {forms}"));
        }
        let problem = service_addresses::of_item(item).find_map(|address| {
            if Some(address) == endpoint {
                Some(format!(
                    "{address} is also {}; use other addresses",
                    paths.host
                ))
            } else if seen.len() == service_addresses::MAXIMUM {
                Some(format!(
                    "a cluster has at most {} addresses; use a smaller range",
                    service_addresses::MAXIMUM
                ))
            } else {
                (!seen.insert(address))
                    .then(|| format!("{address} is also in an earlier item; list it once"))
            }
        });
        if let Some(problem) = problem {
            errors.add(field, problem);
        }
    }
}

/// Validates the fields that clusters and cluster templates have in common.
fn cluster_spec(spec: &DCSClusterSpec, path: &str, errors: &mut Errors) {
    let balancer = &spec.control_plane_load_balancer;
    if spec.secret_name().is_none() && spec.identity_name().is_none() {
        let message = "must name the Secret with the site's credentials, unless identityRef names \
                       an identity";
        errors.add(format!("{path}.credentialSecretRef.name"), message);
    }
    if spec.network_type != "kube-ovn" {
        let message = format!(
            "{:?} is not supported; use \"kube-ovn\" with any network plugin, because the \
             provider installs none",
            spec.network_type
        );
        errors.add(format!("{path}.networkType"), message);
    }
    if balancer.type_ == LoadBalancerType::Internal
        && !balancer.vrid.is_some_and(|vrid| (1..=255).contains(&vrid))
    {
        errors.add(
            format!("{path}.controlPlaneLoadBalancer.vrid"),
            "must be 1 to 255 when type is internal",
        );
    }
}

/// Validates a `DCSClusterTemplate`. Addresses are not validated, because patches of the
/// ClusterClass set them. `old` is `None` for dry runs, which may change the spec.
pub fn cluster_template(
    old: Option<&DCSClusterTemplate>,
    new: &DCSClusterTemplate,
) -> ValidationResult {
    let alone = |template: &DCSClusterTemplate| {
        let mut errors = Errors::default();
        cluster_spec(
            &template.spec.template.spec,
            "spec.template.spec",
            &mut errors,
        );
        template_metadata(template.spec.template.metadata.as_ref(), &mut errors);
        errors
    };
    let mut errors = alone(new).of_update(new, old, alone);
    if old.is_some_and(|old| old.spec.template.spec != new.spec.template.spec) {
        errors.add(
            "spec.template.spec",
            "cannot be changed; create another template and refer to it in the ClusterClass",
        );
    }
    errors.into_result(Vec::new())
}

/// Rejects changes of fields on which existing machines depend.
fn fixed_when_provisioned(old: &DCSCluster, new: &DCSCluster, errors: &mut Errors) {
    let status = old.status.clone().unwrap_or_default();
    if status.ready != Some(true) {
        return;
    }
    let before = &old.spec;
    let after = &new.spec;
    for (field, same) in [
        (
            "spec.controlPlaneLoadBalancer",
            load_balancer::is_same(
                &before.control_plane_load_balancer,
                &after.control_plane_load_balancer,
            ),
        ),
        (
            "spec.controlPlaneEndpoint",
            before.control_plane_endpoint.is_none()
                || before.control_plane_endpoint == after.control_plane_endpoint,
        ),
        (
            "spec.encryptionProviderConfigRef",
            before.encryption_provider_config_ref == after.encryption_provider_config_ref,
        ),
        (
            "spec.networkType",
            before.network_type == after.network_type,
        ),
        (
            "spec.site",
            before.site.is_none() || before.site == after.site,
        ),
    ] {
        if !same {
            errors.add(
                field,
                "cannot be changed once the infrastructure is ready; create another cluster \
                 instead",
            );
        }
    }
}
