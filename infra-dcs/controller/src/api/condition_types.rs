//! Condition types that this provider adds to those of Cluster API.

/// The machine has claimed a pool entry.
pub const CLAIMED: &str = "IPSlotClaimed";
/// The boot medium has been uploaded.
pub const MEDIA: &str = "BootstrapISOReady";
/// The VM has been created and is running.
pub const PROVISIONED: &str = "VMProvisioned";
/// The boot medium has been detached from the VM.
pub const DETACHED: &str = "CDROMDetached";
/// The VM is being stopped.
pub const STOP_PENDING: &str = "VMStopPending";
/// The guest has booted. False if the boot failed or takes too long.
pub const BOOTED: &str = "GuestBooted";
/// The persistent disks are attached to the VM.
pub const DISKS: &str = "PersistentDisksReady";
/// Only reported as false: the VM has other network settings than its pool entry.
pub const NETWORK: &str = "NetworkUpToDate";
/// Only reported as false: the boot medium may still exist.
pub const MEDIA_DELETED: &str = "BootMediumDeleted";
/// The site accepts the credentials.
pub const CREDENTIALS: &str = "CredentialsValid";
