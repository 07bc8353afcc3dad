//! The outcome of `basalt-dcs-adapter check --create`, which the installer reads.

use serde::{Deserialize, Serialize};

/// The source of boot media that is no share.
pub const UPLOAD: &str = "upload";

/// What a check has tried with its VMs, and found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    /// The attempts in their order. Only the last one can have passed.
    pub attempts: Vec<Attempt>,
    /// Value for the key `profile` of the Secret.
    pub profile: Option<String>,
    /// The unverified certificates of the site and its hosts, if those of the hosts are not trusted.
    pub ca_bundle: Option<String>,
    /// A datastore that takes uploads, if the selected one does not.
    pub iso_datastore: Option<String>,
    /// The steps in which the last attempt has had a warning.
    pub warnings: Vec<Step>,
}

/// One VM of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// The address at which the hosts read the boot medium. Without one, it is uploaded.
    pub media_share: Option<String>,
    /// How the clone differs from the requested one.
    pub simplifications: Vec<Simplification>,
    /// Why the attempt has ended early.
    pub failure: Option<Failure>,
}

/// A change that makes a clone more like those that real sites have accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Simplification {
    /// All disks are thin.
    Thin,
    /// All disks are on this datastore, which is that of the VM template.
    Datastore(String),
    /// The VM has only its system disk.
    NoDataDisks,
}

/// The step that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The step.
    pub step: Step,
    /// What the site has answered, or what was missing.
    pub answer: String,
}

macro_rules! steps {
    ($($step:ident = $name:literal,)*) => {
        /// A step of a check with a VM.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Step {
            $(#[doc = $name] #[serde(rename = $name)] $step,)*
        }

        impl Step {
            /// Returns its name in findings and in the manual.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$step => $name,)*
                }
            }
        }
    };
}

steps! {
    Template = "VM template",
    ResolveNames = "resolve names",
    Address = "address",
    CloneVm = "clone VM",
    FindVm = "find VM",
    GrowDisk = "grow disk",
    MoveToFolder = "move to folder",
    CreateVolume = "create volume",
    AttachVolume = "attach volume",
    StoreMedium = "store medium",
    AttachMedium = "attach medium",
    StartVm = "start VM",
    BootGuest = "boot guest",
    ExpandVolume = "expand volume",
    DetachVolume = "detach volume",
    DetachMedium = "detach medium",
    StopVm = "stop VM",
    DeleteVm = "delete VM",
    DeleteVolume = "delete volume",
    DeleteMedium = "delete medium",
}

impl Step {
    /// Returns whether the step can fail because of the source of the boot medium. A host opens the
    /// file only when the VM starts, and only the guest shows whether it can be read.
    pub fn depends_on_medium(self) -> bool {
        matches!(
            self,
            Self::StoreMedium | Self::AttachMedium | Self::StartVm | Self::BootGuest
        )
    }
}
