//! What scenarios need in addition to an environment. `cargo xtask test` provides it.

use serde::{Deserialize, Serialize};

/// A package or a build that only some scenarios use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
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
    /// Velero, and its images.
    Velero,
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
    /// What builds the bundle of the last release.
    LastBundle,
    /// The images and packages of `cargo xtask release`.
    Release,
    /// The providers and the plugin of a release for arm64, and an emulator.
    Arm64,
    /// The images of core Cluster API, metrics-server and cert-manager, and Helm for its manifest.
    ManagementImages,
    /// Guest images with the previous minor version of Kubernetes.
    PreviousKubernetes,
    /// The node image.
    NodeImage,
    /// An ordinary image with cloud-init.
    PlainImage,
    /// QEMU, and a Debian system with Debian's kernel.
    DebianHost,
}

/// A program that must be installed on the host. A test is skipped without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    /// Its name in `PATH`.
    pub name: &'static str,
    /// The packages that provide it, if Debian has any.
    pub packages: &'static [&'static str],
}

impl Program {
    /// Returns a program with these packages.
    pub const fn new(name: &'static str, packages: &'static [&'static str]) -> Self {
        Self { name, packages }
    }
}

impl Need {
    /// Returns the programs that must be installed on the host.
    pub fn programs(self) -> Vec<Program> {
        match self {
            Self::Arm64 => vec![
                Program::new("qemu-aarch64", &["qemu-user"]),
                Program::new(
                    "aarch64-linux-gnu-gcc",
                    &["gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"],
                ),
            ],
            Self::Jq => vec![Program::new("jq", &["jq"])],
            Self::Registry => vec![Program::new("skopeo", &["skopeo"])],
            Self::Backup => vec![Program::new("age", &["age"])],
            Self::Minio => vec![Program::new("minio", &[])],
            Self::ManagementImages => vec![Program::new("helm", &[])],
            Self::DebianHost => vec![
                Program::new("qemu-system-x86_64", &["qemu-system-x86"]),
                Program::new("mke2fs", &["e2fsprogs"]),
                Program::new("genisoimage", &["genisoimage"]),
            ],
            _ => Vec::new(),
        }
    }
}
