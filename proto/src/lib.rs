//! The machine service between the DCS controller and its adapter: generated messages, client and
//! server, typed errors, credentials, and a check for breaking changes.

pub mod compatibility;
pub mod console;
pub mod credentials;
pub mod error;
mod object_kind;
pub mod owner;

/// Generated code of the package `dcs.machine.v1`.
#[allow(missing_docs, clippy::all, clippy::pedantic, unused_qualifications)]
pub mod v1 {
    tonic::include_proto!("dcs.machine.v1");
}

pub use error::MachineError;

/// Number of tries to attach a boot medium to a stopped VM. If all fail, callers start the VM and
/// attach it then. One failure is not enough, because some guests look for the medium only once.
pub const ATTACHMENTS_BEFORE_START: u32 = 3;

/// Encoded descriptor set of the current version of the service.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Label of the namespace `kube-system` that replaces its UID as the ID of the management cluster
/// in owner marks. A cluster that starts from the etcd snapshot of another has the same UID.
pub const MANAGEMENT_ID_LABEL: &str = "infrastructure.cluster.x-k8s.io/management-cluster-id";
