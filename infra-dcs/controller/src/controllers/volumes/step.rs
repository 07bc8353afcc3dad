//! What is done next for a request.

use dcs_api::volumes::VolumeUsage;
use dcs_proto::v1::Volume;

use super::{
    inventory::Node,
    objects::{Claim, Subject},
    parameters::Parameters,
};

/// A request that is not fulfilled, and its next step.
pub(super) type Plan<'a> = (Subject<'a>, Next<'a>);

#[derive(Debug)]
pub(super) enum Next<'a> {
    /// A write to the workload cluster.
    Write(Write<'a>),
    /// A call that changes the site.
    Call(Call<'a>),
    /// A task or Kubernetes takes the next step.
    InProgress,
    /// The site must change first, so it is read again.
    Wait(String),
    /// An object must change first.
    Blocked(String),
}

#[derive(Debug)]
pub(super) enum Write<'a> {
    AddFinalizer,
    RemoveFinalizer,
    /// Lets the scheduler choose another Node for a claim.
    Reschedule,
    /// Creates the `PersistentVolume`.
    Publish(Parameters<'a>, &'a Volume),
    /// Gives a `PersistentVolume` this size in GB.
    SetCapacity(u64),
    /// Asks the kubelet to expand the file system of a claim to this size in GB.
    ExpandOnNode(&'a Claim, u64),
    SetAttached,
    /// Deletes a `PersistentVolume` whose volume is gone.
    Delete,
}

#[derive(Debug)]
pub(super) enum Call<'a> {
    Create {
        name: String,
        parameters: Parameters<'a>,
        /// A node that must reach the volume.
        node: &'a Node,
    },
    /// Expands a volume to this size in GB.
    Grow(&'a Volume, u64),
    Attach(&'a Volume, &'a Node),
    Detach(&'a Volume, &'a Node),
    /// Detaches a volume from a node that has no `VolumeAttachment`, unless its kubelet uses it.
    TakeBack(&'a Volume, &'a Node),
    Delete(&'a Volume),
}

impl Call<'_> {
    pub fn volume_name(&self) -> &str {
        match self {
            Self::Create { name, .. } => name,
            Self::Grow(volume, _)
            | Self::Attach(volume, _)
            | Self::Detach(volume, _)
            | Self::TakeBack(volume, _)
            | Self::Delete(volume) => &volume.name,
        }
    }

    /// Returns the URN of the VM that gets a task.
    pub fn vm(&self) -> Option<&str> {
        match self {
            Self::Attach(_, node) | Self::Detach(_, node) | Self::TakeBack(_, node) => {
                Some(&node.vm)
            }
            Self::Grow(volume, _) => volume.machine_urns.first().map(String::as_str),
            Self::Create { .. } | Self::Delete(_) => None,
        }
    }

    /// Returns the size that the call gives to the volume, or 0.
    pub fn size_gb(&self) -> u64 {
        match self {
            Self::Create { parameters, .. } => parameters.size_gb(),
            Self::Grow(_, size) => *size,
            _ => 0,
        }
    }

    /// Returns what the call adds to the usage of the cluster.
    pub fn growth(&self) -> Option<VolumeUsage> {
        match self {
            Self::Create { .. } => Some(VolumeUsage {
                count: 1,
                total_gb: self.size_gb(),
            }),
            Self::Grow(volume, size) => Some(VolumeUsage {
                count: 0,
                total_gb: size - volume.size_gib,
            }),
            _ => None,
        }
    }

    /// Completes "cannot".
    pub fn describe(&self) -> String {
        match self {
            Self::Create { .. } => "create the volume".to_owned(),
            Self::Grow(..) => "expand the volume".to_owned(),
            Self::Attach(_, node) => format!("attach the volume to Node {}", node.name),
            Self::Detach(_, node) | Self::TakeBack(_, node) => format!(
                "detach the volume from Node {} (replacing its Machine frees it too)",
                node.name
            ),
            Self::Delete(_) => "delete the volume".to_owned(),
        }
    }
}
