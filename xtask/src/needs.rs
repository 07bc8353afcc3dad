//! What scenarios need in addition to an environment. `e2e run --needs` prints it, and `cargo xtask test` provides it.

use clap::ValueEnum;

/// A package or a build that only some scenarios use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Need {
    /// For the commands of the manual.
    Jq,
    /// For the health checks of Argo CD.
    Lua,
    /// Flux's kustomize-controller.
    Flux,
    /// The providers of the last release.
    LastRelease,
    /// The images and packages of `cargo xtask release`.
    Release,
    /// Guest images with the previous minor version of Kubernetes.
    PreviousKubernetes,
    /// The node image.
    NodeImage,
    /// An ordinary image with cloud-init.
    PlainImage,
}

impl Need {
    /// Returns the program, if a package of the host has it.
    pub fn program(self) -> Option<&'static str> {
        match self {
            Self::Jq => Some("jq"),
            Self::Lua => Some("lua5.1"),
            _ => None,
        }
    }
}
