//! A small IPAM provider of Cluster API, which assigns the addresses of a control plane.

use std::{convert::Infallible, time::Duration};

use anyhow::{Context, Result, ensure};
use cluster_api::ipam::{GROUP, IPAddress, IPAddressClaim};
use environment::{
    cluster::{Role, Shape},
    edit,
    site::Site,
};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

/// Finalizer with which the provider releases the address of a claim.
const FINALIZER: &str = "ipam.example.com/release";
const PERIOD: Duration = Duration::from_millis(300);

/// Selects a pool of this provider for the control plane.
pub fn select(objects: &mut [Value], shape: &Shape) -> Result<()> {
    let ipam = json!({"kind": "TestPool", "dnsServers": [shape.network.address(0, 1)]});
    let pool = json!({"name": shape.name, "ipam": ipam});
    edit::override_variable(objects, Role::ControlPlane, "pool", pool)
}

/// Answers the claims of a cluster. Fails if a claim is deleted before its VM.
pub async fn serve(client: Client, site: Site, shape: Shape) -> Result<Infallible> {
    let claims: Api<IPAddressClaim> = Api::namespaced(client.clone(), &shape.namespace);
    let addresses: Api<IPAddress> = Api::namespaced(client, &shape.namespace);
    let apply = PatchParams::apply("e2e");
    let merge = PatchParams::default();
    loop {
        for claim in claims.list(&ListParams::default()).await?.items {
            let name = claim.name_any();
            let finalizers = claim.finalizers();
            if claim.metadata.deletion_timestamp.is_some() {
                let vms = site.control("vms").await?;
                let has_vm = vms
                    .as_array()
                    .into_iter()
                    .flatten()
                    .any(|vm| vm["name"] == name);
                ensure!(!has_vm, "IPAddressClaim {name} was deleted before its VM");
                if finalizers == [FINALIZER] {
                    claims
                        .patch(
                            &name,
                            &merge,
                            &Patch::Merge(json!({"metadata": {"finalizers": []}})),
                        )
                        .await?;
                }
            } else if claim.address().is_none() {
                let finalizers: Vec<_> = finalizers
                    .iter()
                    .map(String::as_str)
                    .chain([FINALIZER])
                    .collect();
                claims
                    .patch(
                        &name,
                        &merge,
                        &Patch::Merge(json!({"metadata": {"finalizers": finalizers}})),
                    )
                    .await?;
                let used = addresses.list(&ListParams::default()).await?.items.len();
                let ip = *shape
                    .control_plane_addresses()
                    .get(used)
                    .context("the pool has no free address")?;
                let owner = json!({
                    "apiVersion": format!("{GROUP}/v1beta2"),
                    "kind": "IPAddressClaim",
                    "name": name,
                    "uid": claim.uid(),
                    "controller": true,
                });
                let spec = json!({
                    "claimRef": {"name": name},
                    "poolRef": claim.spec.pool_ref,
                    "address": ip,
                    "prefix": 16,
                    "gateway": shape.network.address(0, 1),
                });
                let address = json!({"apiVersion": format!("{GROUP}/v1beta2"), "kind": "IPAddress",
                    "metadata": {"name": name, "ownerReferences": [owner]}, "spec": spec});
                addresses
                    .patch(&name, &apply, &Patch::Apply(address))
                    .await?;
                let status = json!({"status": {"addressRef": {"name": name}}});
                claims
                    .patch_status(&name, &merge, &Patch::Merge(status))
                    .await?;
            }
        }
        tokio::time::sleep(PERIOD).await;
    }
}
