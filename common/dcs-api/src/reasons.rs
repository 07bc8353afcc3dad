//! Reasons of conditions. The name of a variant is its text in the API, so it must not change.
//! `kubectl-basalt/conditions.yaml` has the meaning and the cure of each.

use std::fmt;

use cluster_api::conditions::ConditionUpdate;

/// What an object waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// The state is as desired.
    Nothing,
    /// A step that every such object takes.
    Step,
    /// The site, another object or a retry. The wait can end without a person.
    Others,
    /// Only a person can end the wait.
    Person,
}

/// What the provider knows of a reason.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// Its text in the API.
    pub name: &'static str,
    /// Who must act.
    pub waits_for: WaitsFor,
    /// Action of the warning Event that repeats the condition, if there is one.
    pub event: Option<&'static str>,
}

/// Declares an enum from groups of variants, each with who must act and the action of its Event.
macro_rules! reasons {
    ($(#[$doc:meta])+ $name:ident { $(($waits_for:ident, $event:expr): $($reason:ident),+;)+ }) => {
        $(#[$doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "conditions.yaml describes them")]
        pub enum $name { $($($reason,)+)+ }

        impl $name {
            /// Descriptions of all reasons.
            pub const ALL: &[Description] = &[$($(Self::$reason.description(),)+)+];

            /// Returns its text, who must act, and its Event.
            pub const fn description(self) -> Description {
                match self {
                    $($(Self::$reason => Description {
                        name: stringify!($reason),
                        waits_for: WaitsFor::$waits_for,
                        event: $event,
                    },)+)+
                }
            }

            /// Parses a stored reason. Another release or implementation may have written it.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($(stringify!($reason) => Some(Self::$reason),)+)+
                    _ => None,
                }
            }

            /// Returns the reason of a condition.
            pub fn of(condition: &ConditionUpdate) -> Option<Self> {
                Self::parse(&condition.reason)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(self.description().name)
            }
        }

        impl From<$name> for String {
            fn from(reason: $name) -> Self {
                reason.to_string()
            }
        }
    };
}

reasons! {
    /// Reason of a condition of a `DCSMachine`.
    MachineReason {
        (Nothing, None):
            Attached, Claimed, Detached, Joined, Provisioned, Ready, Uploaded;
        (Step, None):
            Attaching, AttachingMedia, Creating, Deleting, Detaching, DetachingMedia, Moving,
            Starting, Stopped, WaitingForBootstrapData, WaitingForClusterInfrastructure,
            WaitingForDeployPermit, WaitingForOwner, WaitingForStop;
        (Others, None):
            AttachedElsewhere, ClaimPending, ClusterNotFound, CreationCancelled, DeletingSpareVM,
            DiskError, DiskMissing, GrowingDisk, NotFound, OutcomeUnknown, Provisioning, SiteBusy,
            SiteThrottled, SiteUnreachable, TaskFailed, WaitingForDrain, WaitingForFinalizers,
            WaitingForIPAddress, WaitingForIPAddressRelease, WaitingForNode, WaitingForPool,
            WaitingForReleaseDelay;
        (Others, Some("Preparing")):
            AddressUnknown, IPPoolExhausted;
        (Others, Some("Placing")):
            PlacementStalled, QuotaExceeded;
        (Others, Some("Booting")):
            NodeNotJoined;
        (Others, Some("Running")):
            Conflict, CreateFailed, Restarting, UnexpectedResponse, VMLossUnconfirmed,
            VMStateUnknown;
        (Others, Some("Stopping")):
            AssumedOff, ForcedStop, VMMidTransition;
        (Person, None):
            EntryChanged;
        (Person, Some("Reading")):
            RecordUnreadable;
        (Person, Some("Preparing")):
            AddressDiffers, AddressesContradict, CredentialsInvalid, CredentialsMissing,
            DCSClusterNotFound, DuplicateIP, EntryRemoved, IPAMNotInstalled, IPAddressChanged,
            IPAddressClaimConflict, IPAddressClaimDeleted, IPAddressClaimFailed,
            IPAddressNotSupported, IPConflict, IdentityNotFound, LockedOut, NamespaceNotAllowed,
            PasswordChangeRequired, PoolDeleting, PoolNotFound, SiteNotFound;
        (Person, Some("Placing")):
            Ambiguous, AmbiguousName, ComputeClusterNotFound, DatastoreNotFound, DiskNotSupported,
            FolderNotFound, InsufficientCapacity, NotAllowedByIdentity, PlacementFailed,
            PortGroupNotFound, SwitchNotFound, SystemDiskTooSmall, VMTemplateNotFound,
            VMTemplateWithoutCDROM;
        (Person, Some("Booting")):
            BootFailed, BootMediumRemains, BootstrapRenderError, DatastoreNotUploadable,
            EncryptionKeyChanged, EncryptionKeyMissing, HostUploadUnreachable,
            MediaShareUnreachable, SecretInvalid, SecretNotFound;
        (Person, Some("Running")):
            DiskTooSmall, DuplicateVM, Invalid, SiteRefused, Unsupported, VMNameConflict,
            VMNotFound, VMNotRunning, VMStopped;
        (Person, Some("CheckingOwner")):
            LeftToOtherManagementCluster, ManagementClusterDisputed, OtherManagementClusterChosen,
            TakeoverNotAllowed, VMClaimDisputed, VMOfAnother;
        (Person, Some("Stopping")):
            DrainSkipped, InUse;
    }
}

reasons! {
    /// Reason of a condition of a `DCSCluster`.
    ClusterReason {
        (Nothing, None):
            Accepted, ControlPlaneHAReady, FailureDomainsReady, Ready, VolumesReady,
            WorkerAntiAffinityReady;
        (Step, None):
            Deleting, Provisioning, WaitingForCluster;
        (Others, None):
            ControlPlaneHAPending, SiteBusy, SiteError, SiteNotNormal, SiteThrottled,
            SiteUnreachable, UnexpectedResponse, VolumesUnknown, WorkerAntiAffinityPending;
        (Others, Some("KeepingRule")):
            ControlPlaneHAFailed, WorkerAntiAffinityFailed;
        (Person, None):
            Expiring, InUse, VolumesWaiting;
        (Person, Some("LoggingIn")):
            CredentialsInvalid, CredentialsMissing, IdentityNotFound, LockedOut,
            NamespaceNotAllowed, PasswordChangeRequired, SiteNotFound, SiteRefused;
        (Person, Some("ReadingFailureDomains")):
            ComputeClusterNotFound, NoUsableHosts, NotAllowedByIdentity;
    }
}

reasons! {
    /// Reason of a condition of a `DCSIpHostnamePool`, or the first word in `lastError` of a disk.
    PoolReason {
        (Nothing, None):
            Ready;
        (Step, None):
            Deleting, InProgress;
        (Others, None):
            ClusterNotFound, Conflict, CredentialsInvalid, CredentialsMissing, DCSClusterNotFound,
            LockedOut, OutcomeUnknown, QuotaExceeded, SiteBusy, SiteThrottled, SiteUnreachable,
            TaskFailed, UnexpectedResponse, VolumeLossUnconfirmed;
        (Person, None):
            AttachedElsewhere, ClaimFailed, ClaimMismatch, DiskErrors, DuplicateVolume, InUse,
            InsufficientCapacity, Invalid, ManagementClusterDisputed, NotFound, PlacementFailed,
            PropertiesNotTaken, RecordUnreadable, SequenceOutOfRange, SequenceTaken, SiteRefused,
            TakeoverNotAllowed, Unsupported, VolumeClaimDisputed, VolumeLost, VolumeOfAnother;
    }
}

reasons! {
    /// Reason of a condition of a `DCSRemediation`.
    RemediationReason {
        (Nothing, None):
            MachineHealthy;
        (Step, None):
            MachineDeleting, Restarting, WaitingForNode;
        (Others, Some("Remediating")):
            ControlPlaneMachine, DCSMachineNotFound, DCSMachinePaused, NodeNotJoined,
            RetryLimitReached, VMNotFound;
        (Person, None):
            MachineNotFound;
    }
}

reasons! {
    /// Reason of a condition of a `DCSMachineTemplate`.
    TemplateReason {
        (Nothing, None):
            Accepted;
        (Others, None):
            LoginRefused, Undecided;
        (Person, None):
            Invalid, NotAllowedByIdentity, NotFound;
    }
}

impl PoolReason {
    /// Returns `lastError` of a disk.
    pub fn error(self, message: impl fmt::Display) -> String {
        format!("{self}: {message}")
    }
}

/// The reasons of each kind.
pub const OF_KINDS: &[(&str, &[Description])] = &[
    ("DCSCluster", ClusterReason::ALL),
    ("DCSIpHostnamePool", PoolReason::ALL),
    ("DCSMachine", MachineReason::ALL),
    ("DCSMachineTemplate", TemplateReason::ALL),
    ("DCSRemediation", RemediationReason::ALL),
];
