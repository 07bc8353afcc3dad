//! Serves the kubelet. Calls for different volumes do not wait for each other.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tonic::{Request, Response, Status};

use crate::{
    csi::{
        Capabilities, Capability, Empty, ExpandRequest, Feature, NodeInfo, PublishRequest, Rpc,
        StageRequest, Statistics, VolumeAtPath, node_server::Node,
    },
    host,
    registration::{self, PluginInfo, RegistrationStatus, registration_server::Registration},
    volume,
};

/// A VM has 25 slots for VIRTIO disks. The others are left to the disks of the machine.
const MAX_VOLUMES: i64 = 16;

type Reply<T> = Result<Response<T>, Status>;

pub struct Plugin {
    driver: String,
    node: String,
    state: PathBuf,
    /// The volumes that are being changed.
    busy: Arc<Mutex<BTreeSet<String>>>,
}

impl Plugin {
    pub fn new(driver: String, node: String, state: PathBuf) -> Self {
        Self {
            driver,
            node,
            state,
            busy: Arc::default(),
        }
    }

    /// The work continues if the kubelet stops waiting, so its next call must not run beside it.
    async fn change(
        &self,
        volume: String,
        work: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
    ) -> Reply<Empty> {
        if !self.busy.lock().insert(volume.clone()) {
            return Err(Status::aborted("an earlier call for the volume still runs"));
        }
        let busy = Arc::clone(&self.busy);
        in_thread(move || {
            let result = work();
            busy.lock().remove(&volume);
            result.map(|()| Empty {})
        })
        .await
    }
}

/// After `Unavailable`, the kubelet assumes that a mount may exist, and later unmounts it.
async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Reply<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    let result = ended.unwrap_or_else(|error| Err(error.into()));
    result
        .map(Response::new)
        .map_err(|error| Status::unavailable(format!("{error:#}")))
}

#[tonic::async_trait]
impl Registration for Plugin {
    async fn get_info(&self, _: Request<registration::Empty>) -> Reply<PluginInfo> {
        Ok(Response::new(PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: self.driver.clone(),
            supported_versions: vec!["1.0.0".to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<RegistrationStatus>,
    ) -> Reply<registration::Empty> {
        let status = request.into_inner();
        if status.plugin_registered {
            tracing::info!("The kubelet has registered the plugin.");
        } else {
            tracing::warn!(
                error = status.error,
                "The kubelet cannot register the plugin yet."
            );
        }
        Ok(Response::new(registration::Empty {}))
    }
}

#[tonic::async_trait]
impl Node for Plugin {
    async fn node_get_info(&self, _: Request<Empty>) -> Reply<NodeInfo> {
        Ok(Response::new(NodeInfo {
            node_id: self.node.clone(),
            max_volumes_per_node: MAX_VOLUMES,
        }))
    }

    async fn node_get_capabilities(&self, _: Request<Empty>) -> Reply<Capabilities> {
        let features = [
            Feature::StageUnstageVolume,
            Feature::GetVolumeStats,
            Feature::ExpandVolume,
            Feature::SingleNodeMultiWriter,
        ];
        let capabilities = features.map(|feature| Capability {
            rpc: Some(Rpc {
                r#type: feature.into(),
            }),
        });
        Ok(Response::new(Capabilities {
            capabilities: capabilities.into(),
        }))
    }

    async fn node_stage_volume(&self, request: Request<StageRequest>) -> Reply<Empty> {
        let request = request.into_inner();
        let state = self.state.clone();
        self.change(request.volume_id.clone(), move || {
            volume::stage(request, &state)
        })
        .await
    }

    async fn node_unstage_volume(&self, request: Request<VolumeAtPath>) -> Reply<Empty> {
        let request = request.into_inner();
        self.change(request.volume_id.clone(), move || {
            host::unmount(&request.path)
        })
        .await
    }

    async fn node_publish_volume(&self, request: Request<PublishRequest>) -> Reply<Empty> {
        let request = request.into_inner();
        self.change(request.volume_id.clone(), move || volume::publish(request))
            .await
    }

    async fn node_unpublish_volume(&self, request: Request<VolumeAtPath>) -> Reply<Empty> {
        let request = request.into_inner();
        self.change(request.volume_id.clone(), move || {
            volume::unpublish(request)
        })
        .await
    }

    async fn node_expand_volume(&self, request: Request<ExpandRequest>) -> Reply<Empty> {
        let request = request.into_inner();
        self.change(request.volume_id.clone(), move || volume::expand(request))
            .await
    }

    async fn node_get_volume_stats(&self, request: Request<VolumeAtPath>) -> Reply<Statistics> {
        in_thread(|| volume::usage(request.into_inner()).map(|usage| Statistics { usage })).await
    }
}
