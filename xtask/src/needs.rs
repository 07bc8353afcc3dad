//! What scenarios need in addition to an environment. `e2e run --needs` prints it, and
//! `cargo xtask test` provides it.

use clap::ValueEnum;

/// A package or a build that only some scenarios use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Need {
    /// For the commands of the manual.
    Jq,
    /// Argo CD.
    ArgoCd,
    /// The Cluster API Operator.
    Operator,
    /// kube-state-metrics.
    StateMetrics,
    /// Prometheus, `HAProxy` and Redis.
    Servers,
    /// skopeo, and a container registry.
    Registry,
    /// NFS-Ganesha.
    NfsServer,
    /// Flux's kustomize-controller.
    Flux,
    /// The images of the optional add-ons of the cluster templates.
    AddOns,
    /// The image of the node plugin for volumes, and one that writes to them.
    Volumes,
    /// Cluster API's in-memory provider.
    InMemoryProvider,
    /// Cluster API's end-to-end specs.
    ClusterApiSpecs,
    /// age, and the programs of etcd for the add-on.
    Backup,
    /// An S3 server, of which Debian has no package.
    Minio,
    /// The conformance tests of Kubernetes and their images. Their busybox replaces the smaller one
    /// of the add-ons.
    KubernetesTests,
    /// The programs of earlier releases.
    EarlierReleases,
    /// What builds the bundle of the first release that has one.
    FirstBundle,
    /// The images and packages of `cargo xtask release`.
    Release,
    /// The providers and the plugin of a release for arm64, and an emulator.
    Arm64,
    /// The images of core Cluster API, metrics-server and cert-manager, and Helm for its manifest.
    ManagementImages,
    /// Guest images with the newest minor version of Kubernetes.
    NextKubernetes,
    /// The node image.
    NodeImage,
    /// An ordinary image with cloud-init.
    PlainImage,
    /// QEMU, and a Debian system with Debian's kernel.
    DebianHost,
}

impl Need {
    /// Returns the program, that must be installed on the host.
    pub fn program(self) -> Option<&'static str> {
        match self {
            Self::Arm64 => Some("qemu-aarch64"),
            Self::Jq => Some("jq"),
            Self::Registry => Some("skopeo"),
            Self::Backup => Some("age"),
            Self::Minio => Some("minio"),
            Self::ManagementImages => Some("helm"),
            _ => None,
        }
    }
}
