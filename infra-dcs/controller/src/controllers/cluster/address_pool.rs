//! The Secret from which a `ClusterResourceSet` of the templates configures `MetalLB`.
//!
//! If the templates contained the addresses themselves, the add-on would get them even if the
//! webhook refused the `DCSCluster`, and would not follow the variable of a ClusterClass.

use cluster_api::{labels, v1beta2::Cluster};
use dcs_api::add_ons;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{Resource, ResourceExt, api::ObjectMeta};
use serde_json::json;

use crate::api::{DCSCluster, service_addresses};

/// An address for documentation (RFC 5737). The add-on ignores an empty pool, and would keep the
/// previous addresses.
const UNUSED: &str = "192.0.2.0/32";

/// Returns the desired Secret, if the cluster needs one.
pub(super) fn secret(cluster: &Cluster, infra: &DCSCluster) -> Option<Secret> {
    let bounds = infra
        .spec
        .service_addresses
        .iter()
        .filter_map(|item| service_addresses::bounds(item));
    let ranges: Vec<_> = bounds
        .map(|range| format!("{}-{}", range.start(), range.end()))
        .collect();
    let spec = if !ranges.is_empty() {
        json!({"addresses": ranges, "autoAssign": true})
    } else if add_ons::METALLB.is_on(cluster.labels()) {
        json!({"addresses": [UNUSED], "autoAssign": false})
    } else {
        return None;
    };
    let pool = json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": "default", "namespace": "metallb-system"},
        "spec": spec,
    });
    Some(Secret {
        metadata: ObjectMeta {
            name: Some(add_ons::address_secret(&cluster.name_any())),
            namespace: cluster.namespace(),
            labels: Some([(labels::CLUSTER_NAME.to_owned(), cluster.name_any())].into()),
            owner_references: cluster.owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        type_: Some("addons.cluster.x-k8s.io/resource-set".to_owned()),
        data: Some(
            [(
                "pool.json".to_owned(),
                ByteString(pool.to_string().into_bytes()),
            )]
            .into(),
        ),
        ..Secret::default()
    })
}
