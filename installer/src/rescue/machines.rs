//! Gives up Machines whose VMs are gone.

use anyhow::Result;
use backup::transfer;
use cluster_api::labels::{EXCLUDE_DRAINING, EXCLUDE_VOLUME_WAIT};
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams},
};
use kubectl_basalt::{access::read, object::text};
use serde_json::json;

use crate::{kubernetes::Kubernetes, probe, store::Store, waiting};

/// Their Nodes go first, so that the pods of providers start elsewhere at once.
pub async fn delete(
    management: &Kubernetes<'_>,
    store: &Store<'_>,
    names: &[String],
) -> Result<()> {
    let installation = management.installation;
    let api = management.api(&read::MACHINE);
    let annotations = json!({EXCLUDE_DRAINING: "", EXCLUDE_VOLUME_WAIT: ""});
    waiting::retry(&installation.screen, async || {
        let own = probe::connect(store).await?;
        let nodes = Api::<Node>::all(own.client.clone());
        let mut machines = api.list(&ListParams::default()).await?.items;
        machines.retain(|machine| names.contains(&machine.name_any()));
        for node in nodes.list(&ListParams::default()).await? {
            // A new machine can have the name of a lost one, but not its provider ID.
            let id = node
                .spec
                .as_ref()
                .and_then(|spec| spec.provider_id.as_deref());
            if machines
                .iter()
                .any(|machine| Some(text(machine, "/spec/providerID")) == id)
            {
                nodes
                    .delete(&node.name_any(), &DeleteParams::default())
                    .await?;
            }
        }
        for name in machines.iter().map(ResourceExt::name_any) {
            transfer::patch(
                &api,
                &name,
                json!({"metadata": {"annotations": annotations}}),
            )
            .await?;
            api.delete(&name, &DeleteParams::default()).await?;
            installation
                .screen
                .detail(&format!("Machine {name} is being replaced"));
        }
        Ok(())
    })
    .await
}
