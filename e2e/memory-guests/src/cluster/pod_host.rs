//! What the process of a static pod gets from its machine.

use super::Clusters;
use crate::{files::Files, leaving::Leaving, vm::Vm};

/// See the [module](self).
pub struct PodHost<'a> {
    pub vm: &'a Vm,
    pub files: &'a Files,
    pub leaving: &'a Leaving,
    pub clusters: &'a Clusters,
    /// Certificate of the authority that the kubelet trusts, in PEM.
    pub authority: &'a str,
}
