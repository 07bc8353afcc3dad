//! Serves the kubelet. Calls for different volumes do not wait for each other.

use std::{collections::BTreeSet, fs, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Notify;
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
/// Has a lower number, if those leave fewer slots. The provider or the user writes it.
const VOLUME_SLOTS: &str = "/etc/volume-slots";

type Reply<T> = Result<Response<T>, Status>;

pub struct Plugin {
    driver: String,
    node: String,
    state: PathBuf,
    /// The volumes that are being changed.
    busy: Arc<Mutex<BTreeSet<String>>>,
    refused: Notify,
}

impl Plugin {
    pub fn new(driver: String, node: String, state: PathBuf) -> Self {
        Self {
            driver,
            node,
            state,
            busy: Arc::default(),
            refused: Notify::new(),
        }
    }

    /// Returns when the kubelet has failed to register the plugin. Before Kubernetes 1.36, it tries
    /// again only with a new socket.
    pub async fn wait_for_refusal(&self) {
        self.refused.notified().await;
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

async fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Reply<T> {
    let ended = tokio::task::spawn_blocking(work).await;
    let result = ended.unwrap_or_else(|error| Err(error.into()));
    result.map(Response::new).map_err(|error| status_of(&error))
}

/// After `Unavailable`, the kubelet assumes that a mount may exist, and later unmounts it. After
/// `FailedPrecondition`, the kubelet starts the pod with the old size.
fn status_of(error: &anyhow::Error) -> Status {
    if error.is::<volume::OldSize>() {
        Status::failed_precondition(error.to_string())
    } else {
        Status::unavailable(format!("{error:#}"))
    }
}

/// Returns the number of volumes to announce. For Kubernetes, 0 would mean that there is no limit.
fn max_volumes(slots: Option<&str>) -> i64 {
    let slots = slots.and_then(|text| text.trim().parse().ok());
    slots.unwrap_or(MAX_VOLUMES).clamp(1, MAX_VOLUMES)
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
            tracing::warn!(error = status.error, "The registration has failed.");
            self.refused.notify_one();
        }
        Ok(Response::new(registration::Empty {}))
    }
}

#[tonic::async_trait]
impl Node for Plugin {
    async fn node_get_info(&self, _: Request<Empty>) -> Reply<NodeInfo> {
        Ok(Response::new(NodeInfo {
            node_id: self.node.clone(),
            max_volumes_per_node: max_volumes(fs::read_to_string(VOLUME_SLOTS).ok().as_deref()),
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn only_a_failed_registration_ends_the_plugin() {
        let plugin = Plugin::new(String::new(), String::new(), PathBuf::new());
        for plugin_registered in [true, false] {
            let status = RegistrationStatus {
                plugin_registered,
                error: String::new(),
            };
            let request = Request::new(status);
            plugin.notify_registration_status(request).await.unwrap();
            let ended = tokio::time::timeout(Duration::ZERO, plugin.wait_for_refusal()).await;
            assert_eq!(ended.is_ok(), !plugin_registered);
        }
    }

    #[test]
    fn announces_the_slots_that_the_disks_of_the_machine_leave() {
        let files = [None, Some("2\n"), Some("0"), Some("20"), Some("two")];
        assert_eq!(files.map(max_volumes), [16, 2, 1, 16, 16]);
    }

    #[test]
    fn a_size_that_the_node_does_not_see_lets_the_pod_start() {
        let of_size = |size| volume::wait_for_size(2, Duration::ZERO, || Ok(size));
        assert!(of_size(2).is_ok());
        let status = status_of(&of_size(1).unwrap_err());
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(
            status_of(&anyhow::anyhow!("mount")).code(),
            Code::Unavailable
        );
    }
}
