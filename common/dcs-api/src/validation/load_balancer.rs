//! Validation rules for the component that serves the address of the API server.

use crate::{
    Paths,
    cluster::{LoadBalancer, LoadBalancerType},
};

/// Port on which API servers listen unless kubeadm's `localAPIEndpoint.bindPort` is set.
pub const API_SERVER_PORT: i32 = 6443;

/// Warns about a virtual address for which the provider has no image. `has_default` is whether it
/// has a default image.
pub fn missing_image(balancer: &LoadBalancer, has_default: bool, paths: &Paths) -> Option<String> {
    (balancer.type_ == LoadBalancerType::Internal && balancer.image.is_none() && !has_default).then(
        || {
            format!(
                "{}.image: without it, the provider does not serve the virtual IP address; set it \
                 or the provider's flag --load-balancer-image, or add a static pod to files of the \
                 KubeadmControlPlane",
                paths.endpoint
            )
        },
    )
}

/// Warns about settings that need others outside the `DCSCluster`, or have no effect.
pub fn warning(balancer: &LoadBalancer) -> Option<String> {
    let (field, message) = match (balancer.type_, &balancer.image) {
        (LoadBalancerType::Internal, _) if balancer.port != API_SERVER_PORT => (
            "port",
            "must also be set as localAPIEndpoint.bindPort in initConfiguration and \
             joinConfiguration.controlPlane of the KubeadmControlPlane",
        ),
        (LoadBalancerType::External, Some(_)) => ("image", "is ignored when type is external"),
        _ => return None,
    };
    Some(format!("spec.controlPlaneLoadBalancer.{field}: {message}"))
}

/// Returns whether new machines serve the address in the same way as existing ones. They can use
/// another image, or the first one: the machines of another implementation of this API serve the
/// address with a pod that new ones do not get.
pub fn is_same(before: &LoadBalancer, after: &LoadBalancer) -> bool {
    let image = if after.image.is_some() {
        &before.image
    } else {
        &after.image
    };
    *before
        == LoadBalancer {
            image: image.clone(),
            ..after.clone()
        }
}
