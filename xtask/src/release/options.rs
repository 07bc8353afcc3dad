//! The options of `cargo xtask release`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use xtask::providers::{DEFAULT_REGISTRY, RELEASED};

use super::binaries::Architecture;

/// Options of `cargo xtask release`.
#[derive(Args)]
pub struct Options {
    /// Providers to release [default: all]
    #[arg(value_name = "PROVIDER", value_parser = RELEASED.map(|provider| provider.directory))]
    pub providers: Vec<String>,
    /// Registry and path of the images in the manifests, such as registry.example.com/basalt
    #[arg(long, default_value = DEFAULT_REGISTRY)]
    registry: String,
    /// Directory to write to. Files of earlier releases are kept, so that `clusterctl upgrade`
    /// finds them [default: target/releases in the repository]
    #[arg(long, value_name = "DIR")]
    pub output: Option<PathBuf>,
    /// Architectures of the images [default: all that Rust's standard library and a C compiler are
    /// installed for]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub architectures: Vec<Architecture>,
    /// Write only the manifests. They name digests only for the images that the directory has
    #[arg(long, conflicts_with = "architectures")]
    pub manifests_only: bool,
    /// Take the debug builds of the tests, and the shared libraries of this machine. Such a release
    /// is ready in minutes, and only for tests
    #[arg(long, requires_all = ["output", "without_demo"])]
    #[arg(conflicts_with_all = ["architectures", "manifests_only", "etcd", "sign_key"])]
    pub debug: bool,
    /// Do not build the image of the internal load balancer, which needs mmdebstrap and Debian's
    /// packages
    #[arg(long)]
    pub without_load_balancer: bool,
    /// Debian mirror for that image, as a URL or as a line of sources.list. Can be repeated
    /// [default: Debian's own, with security updates]
    #[arg(long, env = "BASALT_DEBIAN_MIRROR", value_name = "MIRROR")]
    pub mirror: Vec<String>,
    /// Directory with upstream's archives of etcd 3.5, 3.6 and 3.7 and their checksum files, for
    /// the add-on for backups [default: build the pinned versions from source]
    #[arg(long, value_name = "DIR")]
    pub etcd: Option<PathBuf>,
    /// Certificate authority in PEM format that the images trust besides the public ones. Can be
    /// repeated
    #[arg(long, value_name = "FILE")]
    pub ca: Vec<PathBuf>,
    /// Do not build the archive of the demo, which needs builds of Kubernetes and the simulator
    #[arg(long)]
    pub without_demo: bool,
    /// Sign SHA256SUMS with cosign and this private key, which is a file or the URI of a key
    /// management service. `COSIGN_PASSWORD` has the password of a file
    #[arg(long, value_name = "KEY")]
    pub sign_key: Option<String>,
}

impl Options {
    /// Returns the prefix of the names of the images.
    pub fn registry(&self) -> Result<&str> {
        let registry = self.registry.trim_end_matches('/');
        ensure!(
            is_registry(registry),
            "--registry {registry:?} must be a host and a path in lower case, such as \
             registry.example.com/basalt"
        );
        Ok(registry)
    }
}

/// Returns whether images can have this prefix.
fn is_registry(name: &str) -> bool {
    let (host, path) = name.split_once('/').unwrap_or((name, "path"));
    let is_valid = |part: &str, separators: &str| {
        let is_allowed = |letter: char| {
            letter.is_ascii_lowercase() || letter.is_ascii_digit() || separators.contains(letter)
        };
        !part.is_empty() && part.chars().all(is_allowed)
    };
    is_valid(host, ".-:") && path.split('/').all(|part| is_valid(part, ".-_"))
}

#[cfg(test)]
mod tests {
    use super::is_registry;

    #[test]
    fn accepts_only_prefixes_of_image_names_as_registry() {
        for name in [
            "registry.invalid",
            "localhost:5000",
            "registry.example.com:5000/team_a/basalt",
        ] {
            assert!(is_registry(name), "{name}");
        }
        for name in [
            "",
            "https://example.com",
            "example.com/Basalt",
            "example.com//a",
            "example.com/a:v1",
            "a b",
        ] {
            assert!(!is_registry(name), "{name}");
        }
    }
}
