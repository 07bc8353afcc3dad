//! Builds third-party binaries from Go modules: Kubernetes, etcd, core Cluster API, containerd,
//! CoreDNS and flannel.
//!
//! Each directory in `e2e/toolchain/` contains a `go.mod` and `go.sum`, which have upstream's
//! modules as Go `tool` dependencies, in the versions of [`crate::pins`]. Binaries are cached by
//! the content of these files and the build settings. Programs for users are built by [`exact`]
//! instead.

pub mod cluster_api;
pub mod conformance;
pub mod etcd;
pub mod exact;
mod installed;
pub mod neighbours;
pub mod raise;
pub mod runc;
mod selection;

use std::{
    fs, iter,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

pub use self::selection::{Needs, Nodes, Selection, USER_ASSETS};
use crate::{command, paths, progress::Progress, proxy};

/// Oldest version of Go that builds all pinned modules.
pub const MINIMUM_GO: &str = "1.26.8";

/// What a build is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// For tests and the demo: compiles faster.
    Debug,
    /// For images and benchmarks: fully optimised.
    Release,
}

impl Build {
    /// Returns the flags of Go's compiler, of which the last that matches a package applies. The
    /// linker would drop debug information. Inlining takes a fifth of the time of a build, and
    /// gains little outside the libraries that encode and send objects.
    fn go_flags(self) -> Vec<String> {
        let inlined = [
            "std",
            "k8s.io/apimachinery/...",
            "google.golang.org/...",
            "golang.org/x/...",
        ];
        let all = if self == Self::Debug {
            "-gcflags=all=-dwarf=false -l"
        } else {
            "-gcflags=all=-dwarf=false"
        };
        iter::once(all.to_owned())
            .chain(inlined.map(|packages| format!("-gcflags={packages}=-dwarf=false")))
            .collect()
    }
}

/// A Go module that is pinned in `e2e/toolchain/`, and the binaries built from it.
pub struct Module {
    /// Directory in `e2e/toolchain/`.
    pub folder: &'static str,
    /// Go module whose version is set in the binaries.
    pub versioned_by: &'static str,
    /// What the linker adds, mostly the version.
    stamp: Stamp,
    tags: &'static str,
    /// Names of the binaries and their Go packages.
    pub binaries: &'static [(&'static str, &'static str)],
    /// Packages that are removed from the imports of the module's `main.go`.
    omits: &'static [&'static str],
}

#[derive(Clone, Copy)]
enum Stamp {
    None,
    /// Sets `gitVersion`, `gitMajor`, `gitMinor` and `gitTreeState` in this package. Cluster API
    /// rejects the version of an API server without them, and kubeadm compares its own version with
    /// that of the kubelet.
    Git(&'static str),
    /// Sets one variable to the whole version.
    Variable(&'static str),
    /// Includes the C libraries.
    Static,
}

/// The tag with which Cluster API is released. It selects how `k8s.io/apimachinery` stores managed
/// fields in memory, so a module without it would compile all libraries of Kubernetes again.
const SHARED_TAG: &str = "fieldsv1string";

const ETCD: Module = Module {
    folder: "etcd",
    versioned_by: "go.etcd.io/etcd/server/v3",
    stamp: Stamp::None,
    tags: "",
    binaries: &[
        ("etcd", "go.etcd.io/etcd/server/v3"),
        ("etcdctl", "go.etcd.io/etcd/etcdctl/v3"),
    ],
    omits: &[],
};

const KUBERNETES: Module = Module {
    folder: "kubernetes",
    versioned_by: "k8s.io/kubernetes",
    stamp: Stamp::Git("k8s.io/component-base/version"),
    tags: SHARED_TAG,
    binaries: &[
        ("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
        ("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver"),
        (
            "kube-controller-manager",
            "k8s.io/kubernetes/cmd/kube-controller-manager",
        ),
        ("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
        ("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
        ("kube-scheduler", "k8s.io/kubernetes/cmd/kube-scheduler"),
        ("kube-proxy", "k8s.io/kubernetes/cmd/kube-proxy"),
    ],
    omits: &[],
};

/// The previous minor version of Kubernetes, for node images and the scenarios of upgrades.
const PREVIOUS_KUBERNETES: Module = Module {
    folder: "kubernetes-previous",
    ..KUBERNETES
};

/// The minor version before that, for node images.
const OLDEST_KUBERNETES: Module = Module {
    folder: "kubernetes-oldest",
    ..KUBERNETES
};

/// The modules of environments, in the order of their builds.
pub const MODULES: &[Module] = &[
    ETCD,
    KUBERNETES,
    Module {
        folder: "cluster-api",
        versioned_by: "sigs.k8s.io/cluster-api",
        stamp: Stamp::Git("sigs.k8s.io/cluster-api/version"),
        tags: SHARED_TAG,
        binaries: &[
            ("capi-manager", "sigs.k8s.io/cluster-api/core"),
            ("clusterctl", "sigs.k8s.io/cluster-api/cmd/clusterctl"),
            (
                "capi-kubeadm-bootstrap-manager",
                "sigs.k8s.io/cluster-api/bootstrap/kubeadm",
            ),
            (
                "capi-kubeadm-control-plane-manager",
                "sigs.k8s.io/cluster-api/controlplane/kubeadm",
            ),
        ],
        omits: &[],
    },
    Module {
        folder: "containerd",
        versioned_by: "github.com/containerd/containerd/v2",
        stamp: Stamp::Variable("github.com/containerd/containerd/v2/version.Version"),
        // The first tag is `SHARED_TAG`. The others leave out what the guests do not use.
        tags: "fieldsv1string no_btrfs no_devmapper no_zfs no_aufs no_tracing nri_no_wasm",
        binaries: &[
            (
                "containerd",
                "github.com/containerd/containerd/v2/cmd/containerd",
            ),
            (
                "containerd-shim-runc-v2",
                "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
            ),
            ("ctr", "github.com/containerd/containerd/v2/cmd/ctr"),
        ],
        omits: &[],
    },
    Module {
        folder: "coredns",
        versioned_by: "github.com/coredns/coredns",
        stamp: Stamp::None,
        tags: SHARED_TAG,
        binaries: &[("coredns", ".")],
        omits: &[],
    },
    Module {
        folder: "flannel",
        versioned_by: "github.com/flannel-io/flannel",
        stamp: Stamp::Variable("github.com/flannel-io/flannel/pkg/version.Version"),
        tags: SHARED_TAG,
        binaries: &[("flanneld", "github.com/flannel-io/flannel")],
        // The templates use VXLAN. These backends need cgo, and the SDK of a cloud that not every
        // module proxy serves.
        omits: &["pkg/backend/udp", "pkg/backend/tencentvpc"],
    },
];

/// Ignition's validator, for tests of bootstrap data.
const IGNITION: Module = Module {
    folder: "ignition",
    versioned_by: "github.com/coreos/ignition/v2",
    stamp: Stamp::None,
    tags: "",
    binaries: &[],
    omits: &[],
};

/// The controller with which Flux applies manifests, for the GitOps scenario.
const FLUX: Module = Module {
    folder: "flux",
    versioned_by: "github.com/fluxcd/kustomize-controller",
    binaries: &[(
        "kustomize-controller",
        "github.com/fluxcd/kustomize-controller",
    )],
    ..IGNITION
};

/// cert-manager behind a small `main`. Bundles have the release of this version.
const CERT_MANAGER: Module = Module {
    folder: "cert-manager",
    versioned_by: "github.com/cert-manager/cert-manager",
    tags: SHARED_TAG,
    binaries: &[("cert-manager", ".")],
    ..IGNITION
};

/// The optional add-ons of the cluster templates. Each program has the name of its image.
const ADD_ONS: Module = Module {
    folder: "add-ons",
    versioned_by: "go.universe.tf/metallb",
    tags: SHARED_TAG,
    binaries: &[
        ("controller", "go.universe.tf/metallb/controller"),
        ("speaker", "go.universe.tf/metallb/speaker"),
        (
            "local-path-provisioner",
            "github.com/rancher/local-path-provisioner",
        ),
        (
            "kube-network-policies",
            "sigs.k8s.io/kube-network-policies/cmd",
        ),
    ],
    ..IGNITION
};

/// The newest version of an add-on whose first version [`ADD_ONS`] has.
const NETWORK_POLICIES: Module = Module {
    folder: "network-policies",
    versioned_by: "sigs.k8s.io/kube-network-policies",
    binaries: &[(
        "kube-network-policies",
        "sigs.k8s.io/kube-network-policies/cmd/kube-network-policies/standard",
    )],
    ..ADD_ONS
};

/// The add-on that only the scenarios of the installer need.
const METRICS_SERVER: Module = Module {
    folder: "metrics-server",
    versioned_by: "sigs.k8s.io/metrics-server",
    binaries: &[(
        "metrics-server",
        "sigs.k8s.io/metrics-server/cmd/metrics-server",
    )],
    ..IGNITION
};

/// Velero, and the programs of the image of its plugin for S3.
const VELERO: Module = Module {
    folder: "velero",
    versioned_by: "github.com/vmware-tanzu/velero",
    stamp: Stamp::Variable("github.com/vmware-tanzu/velero/pkg/buildinfo.Version"),
    binaries: &[
        ("velero", "github.com/vmware-tanzu/velero/cmd/velero"),
        (
            "velero-restore-helper",
            "github.com/vmware-tanzu/velero/cmd/velero-restore-helper",
        ),
        (
            "velero-plugin-for-aws",
            "github.com/vmware-tanzu/velero-plugin-for-aws/velero-plugin-for-aws",
        ),
        (
            "cp-plugin",
            "github.com/vmware-tanzu/velero-plugin-for-aws/hack/cp-plugin",
        ),
    ],
    ..IGNITION
};

impl Module {
    fn source(&self) -> PathBuf {
        paths::workspace().join("e2e/toolchain").join(self.folder)
    }

    /// Returns the version of the module in `go.mod`, such as `v1.36.3`.
    pub fn version(&self) -> Result<String> {
        let file = self.source().join("go.mod");
        required_version(&self.go_mod()?, self.versioned_by)
            .map(str::to_owned)
            .with_context(|| format!("{} does not require {}", file.display(), self.versioned_by))
    }

    /// Returns the version of a package, because one `go.mod` can pin several products. A package
    /// of our own has the version of the module.
    fn package_version(&self, package: &str) -> Result<String> {
        let text = self.go_mod()?;
        let mut parents = iter::successors(Some(package), |path| Some(path.rsplit_once('/')?.0));
        match parents.find_map(|module| required_version(&text, module)) {
            Some(version) => Ok(version.to_owned()),
            None => self.version(),
        }
    }

    fn go_mod(&self) -> Result<String> {
        let file = self.source().join("go.mod");
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
    }

    /// Returns the source directory in Go's module cache. Downloads the module if it is missing.
    pub fn source_dir(&self) -> Result<PathBuf> {
        download(&self.source(), self.versioned_by)
    }

    fn has_c_code(&self) -> bool {
        self.folder == runc::RUNC.folder
    }

    fn ldflags(&self) -> Result<String> {
        let version = self.version()?;
        let stamps = match self.stamp {
            Stamp::None => String::new(),
            Stamp::Static => " -linkmode=external -extldflags=-static".to_owned(),
            Stamp::Variable(variable) => format!(" -X {variable}={version}"),
            Stamp::Git(package) => {
                let mut numbers = version.trim_start_matches('v').split('.');
                let major = numbers.next().unwrap_or_default();
                let minor = numbers.next().unwrap_or_default();
                format!(
                    " -X {package}.gitVersion={version} -X {package}.gitMajor={major} -X \
                     {package}.gitMinor={minor} -X {package}.gitTreeState=clean"
                )
            }
        };
        Ok(format!("-s -w{stamps}"))
    }

    /// Returns the cache directory for binaries of exactly these sources and settings.
    fn cache_dir(&self, build: Build) -> Result<PathBuf> {
        let mut digest = Sha256::new();
        for file in ["go.mod", "go.sum"] {
            digest.update(fs::read(self.source().join(file))?);
        }
        digest.update(fs::read(self.source().join("main.go")).unwrap_or_default());
        digest.update(self.ldflags()?);
        digest.update(self.tags);
        digest.update(self.omits.concat());
        if build == Build::Debug {
            digest.update(build.go_flags().concat());
        }
        let hex: String = digest
            .finalize()
            .iter()
            .take(8)
            .map(|byte| format!("{byte:02x}"))
            .collect();
        Ok(paths::cache()
            .join("toolchain")
            .join(format!("{}-{hex}", self.folder)))
    }

    /// Returns the path of a binary. Builds it if it is not in the cache.
    fn cached(
        &self,
        binary: &str,
        package: &str,
        build: Build,
        progress: &Progress,
    ) -> Result<PathBuf> {
        let dir = self.cache_dir(build)?;
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let path = dir.join(binary);
        if !path.is_file() {
            self.build(binary, package, &dir, build, progress)?;
        }
        Ok(path)
    }

    fn build(
        &self,
        binary: &str,
        package: &str,
        into: &Path,
        profile: Build,
        progress: &Progress,
    ) -> Result<()> {
        let stage = progress.stage(format!("go build {binary}"));
        let part = into.join(format!(".{binary}.part"));
        let mut build = go_build(go_subcommand(binary), &self.source(), profile);
        build
            .args(["-tags", self.tags, "-ldflags", &self.ldflags()?, "-o"])
            .arg(&part);
        build.envs(self.has_c_code().then_some(("CGO_ENABLED", "1")));
        build.arg(if self.omits.is_empty() {
            package.into()
        } else {
            self.write_main(&self.source_dir()?, into)?
        });
        command::run(&mut build, &stage)
            .with_context(|| format!("building {binary} from {}", self.folder))?;
        fs::rename(&part, into.join(binary))?;
        stage.done(self.package_version(package)?);
        Ok(())
    }

    /// Writes the `main.go` of upstream's sources without the omitted imports to a directory, and
    /// returns its path.
    fn write_main(&self, upstream: &Path, dir: &Path) -> Result<PathBuf> {
        let mut source = fs::read_to_string(upstream.join("main.go"))?;
        for package in self.omits {
            source = source.replace(&format!("\t_ \"{}/{package}\"\n", self.versioned_by), "");
        }
        let path = dir.join("main.go");
        fs::write(&path, source)?;
        Ok(path)
    }
}

/// Returns the version in which the text of a `go.mod` requires a module.
pub fn required_version<'a>(definition: &'a str, module: &str) -> Option<&'a str> {
    let lines = definition.lines();
    lines
        .map(|line| line.trim().trim_start_matches("require "))
        .filter_map(|line| line.strip_prefix(module)?.strip_prefix(' '))
        .find_map(|rest| rest.split_whitespace().next())
}

/// Returns the sources of a module, in the version after its `@`, or else in the one that
/// `directory` requires. Downloads them if they are missing.
fn download(directory: &Path, module: &str) -> Result<PathBuf> {
    // With `-json`, a failure would have its cause only in the standard output.
    command::output(go(directory).args(["mod", "download", module]))?;
    let described = command::output(go(directory).args(["mod", "download", "-json", module]))?;
    let described: serde_json::Value = serde_json::from_str(&described)?;
    let sources = described["Dir"].as_str().map(PathBuf::from);
    sources.with_context(|| format!("Go names no directory of {module}"))
}

/// Returns a short command of Go in the directory of a module.
fn go(directory: &Path) -> Command {
    let mut go = Command::new("go");
    proxy::restore(&mut go)
        .current_dir(directory)
        .env("GOTOOLCHAIN", "local")
        .env("GOFLAGS", "-buildvcs=false");
    go
}

/// Returns a build of Go in the directory of a module, with the settings that all builds share.
fn go_build(subcommand: &[&str], module: &Path, profile: Build) -> Command {
    let mut build = command::background("go");
    build
        .current_dir(module)
        .env("CGO_ENABLED", "0")
        .env("GOTOOLCHAIN", "local")
        .env("GOFLAGS", "-buildvcs=false")
        // Most runs of the compiler end below this limit, and then collect no garbage at all.
        .env("GOGC", "off")
        .env("GOMEMLIMIT", "1500MiB")
        .args(subcommand)
        .args(["-v", "-mod=readonly", "-trimpath"])
        .args(profile.go_flags());
    // Packages alone keep a few cores busy, and threads within a compiler would cost a tenth more
    // CPU time.
    if thread::available_parallelism().is_ok_and(|cores| cores.get() <= 4) {
        build.args(["-toolexec", "env GOMAXPROCS=1"]);
    }
    build
}

/// Returns the source directory of the module pinned in `e2e/toolchain/<folder>`. Downloads it if
/// it is missing.
pub fn source_of(folder: &str) -> Result<PathBuf> {
    module(folder)?.source_dir()
}

/// Returns the version of the module pinned in `e2e/toolchain/<folder>`, such as `v1.36.3`.
pub fn version_of(folder: &str) -> Result<String> {
    module(folder)?.version()
}

fn module(folder: &str) -> Result<&'static Module> {
    let module = MODULES
        .iter()
        .chain([
            &PREVIOUS_KUBERNETES,
            &OLDEST_KUBERNETES,
            &etcd::PREVIOUS,
            &FLUX,
            &ADD_ONS,
            &NETWORK_POLICIES,
            &CERT_MANAGER,
            &METRICS_SERVER,
            &VELERO,
            &runc::RUNC,
        ])
        .find(|module| module.folder == folder);
    module.with_context(|| format!("{folder} is not pinned under e2e/toolchain"))
}

/// Returns the path of `ignition-validate`. Builds it if it is not in the cache.
pub fn ignition_validate(progress: &Progress) -> Result<PathBuf> {
    IGNITION.cached(
        "ignition-validate",
        "github.com/coreos/ignition/v2/validate",
        Build::Debug,
        progress,
    )
}

/// Returns a directory with the previous Kubernetes and its etcd. Builds the missing programs,
/// which takes minutes.
pub fn previous_kubernetes(progress: &Progress) -> Result<PathBuf> {
    let kubernetes = PREVIOUS_KUBERNETES
        .binaries
        .iter()
        .map(|binary| (&PREVIOUS_KUBERNETES, binary));
    let programs = kubernetes
        .chain([(&etcd::PREVIOUS, &ETCD.binaries[0])])
        .map(|(module, (name, package))| {
            Ok((name, module.cached(name, package, Build::Debug, progress)?))
        });
    link(&programs.collect::<Result<Vec<_>>>()?)
}

/// Returns the path of Flux's `kustomize-controller`. Builds it if it is not in the cache.
pub fn flux(progress: &Progress) -> Result<PathBuf> {
    program(FLUX.folder, "kustomize-controller", Build::Debug, progress)
}

/// Returns the path of `kubectl`. Builds it if it is not in the cache.
pub fn kubectl(progress: &Progress) -> Result<PathBuf> {
    program(KUBERNETES.folder, "kubectl", Build::Debug, progress)
}

/// Returns the path of a program of the module pinned in `e2e/toolchain/<folder>`. Builds it if it
/// is not in the cache.
pub fn program(folder: &str, name: &str, build: Build, progress: &Progress) -> Result<PathBuf> {
    let module = module(folder)?;
    let found = module.binaries.iter().find(|(binary, _)| *binary == name);
    let (binary, package) =
        found.with_context(|| format!("{name} is not pinned in e2e/toolchain/{folder}"))?;
    module.cached(binary, package, build, progress)
}

/// Returns how Go builds a binary. One whose name ends with `.test` consists of the tests of its
/// package.
fn go_subcommand(binary: &str) -> &'static [&'static str] {
    if Path::new(binary)
        .extension()
        .is_some_and(|suffix| suffix == "test")
    {
        &["test", "-c", "-vet=off"]
    } else {
        &["build"]
    }
}

/// Creates a directory with symbolic links. Its name depends on their targets, so that concurrent
/// runs with other binaries are not affected.
pub fn link(chosen: &[(impl AsRef<str>, PathBuf)]) -> Result<PathBuf> {
    let mut digest = Sha256::new();
    for (binary, path) in chosen {
        digest.update(binary.as_ref());
        digest.update(path.as_os_str().as_encoded_bytes());
    }
    let hex: String = digest
        .finalize()
        .iter()
        .take(6)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let bin = paths::cache().join("toolchain").join(format!("bin-{hex}"));
    for (binary, path) in chosen {
        let link = bin.join(binary.as_ref());
        fs::create_dir_all(link.parent().unwrap_or(&bin))?;
        if fs::read_link(&link).ok().as_ref() != Some(path) {
            if link.is_symlink() {
                fs::remove_file(&link)?;
            }
            std::os::unix::fs::symlink(path, &link)
                .with_context(|| format!("cannot link {}", link.display()))?;
        }
    }
    Ok(bin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_has_the_version_of_its_own_product() {
        let speaker = ADD_ONS.package_version("go.universe.tf/metallb/speaker");
        assert_eq!(speaker.unwrap(), ADD_ONS.version().unwrap());
        let provisioner = ADD_ONS.package_version("github.com/rancher/local-path-provisioner");
        assert_ne!(provisioner.unwrap(), ADD_ONS.version().unwrap());
        let own_main = CERT_MANAGER.package_version(".");
        assert_eq!(own_main.unwrap(), CERT_MANAGER.version().unwrap());
    }
}
