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
/// Only reported as false: the VM is not changed, because it is not certain that it belongs to this
/// machine alone.
pub const OWNED: &str = "VMOwned";
/// The site accepts the credentials.
pub const CREDENTIALS: &str = "CredentialsValid";
/// Only reported as true: a certificate in the `caBundle` of the site expires soon.
pub const EXPIRING: &str = "CertificatesExpiring";
/// The control plane VMs run on different hosts.
pub const CONTROL_PLANE_HA: &str = "ControlPlaneHAReady";
/// The selected workers run on different hosts.
pub const ANTI_AFFINITY: &str = "WorkerAntiAffinityReady";
/// The compute clusters that are selected as failure domains are usable.
pub const FAILURE_DOMAINS: &str = "FailureDomainsReady";
/// No volume for a pod waits for anything but a running step.
pub const VOLUMES: &str = "VolumesReady";

/// Conditions that are removed when they no longer apply.
pub const OPTIONAL: &[&str] = &[
    super::STALLED,
    NETWORK,
    OWNED,
    STOP_PENDING,
    DISKS,
    EXPIRING,
    CONTROL_PLANE_HA,
    ANTI_AFFINITY,
    FAILURE_DOMAINS,
    VOLUMES,
];
