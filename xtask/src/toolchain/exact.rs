//! Builds for node images and releases, which have exactly the libraries of upstream's `go.mod`.
//!
//! `e2e/toolchain` pins only the version and the checksum of upstream's module for them. The module
//! in which they are built is derived from the `go.mod` and `go.sum` in upstream's, so Go verifies
//! each library with upstream's checksum.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{
    Build, Module, etcd, go, go_build, module,
    runc::{C_TOOLS, RUNC},
};
use crate::{command, packages, paths, progress::Progress};

/// Directories in `e2e/toolchain` that pin a version of Kubernetes.
pub const KUBERNETES: [&str; 3] = ["kubernetes", "kubernetes-previous", "kubernetes-oldest"];

/// The commit that these programs report. Their version is upstream's, because Cluster API compares
/// it.
pub const MARK: &str = "basalt-build";

/// Programs of one upstream module, with the build tags of upstream's releases.
pub struct Exact {
    module: Module,
    /// Variable for [`MARK`].
    commit: &'static str,
}

impl Exact {
    /// Returns the programs of nodes from one of the directories [`KUBERNETES`].
    pub fn kubernetes(folder: &str) -> Result<Self> {
        let binaries = &[
            ("kubeadm", "k8s.io/kubernetes/cmd/kubeadm"),
            ("kubelet", "k8s.io/kubernetes/cmd/kubelet"),
            ("kubectl", "k8s.io/kubernetes/cmd/kubectl"),
        ];
        let module = Module {
            tags: "selinux notest grpcnotrace",
            binaries,
            ..*module(folder)?
        };
        Ok(Self {
            module,
            commit: "k8s.io/component-base/version.gitCommit",
        })
    }

    /// Returns containerd with its shim and its client.
    pub fn containerd() -> Result<Self> {
        let module = Module {
            tags: "urfave_cli_no_docs",
            ..*module("containerd")?
        };
        Ok(Self {
            module,
            commit: "github.com/containerd/containerd/v2/version.Revision",
        })
    }

    /// Returns runc. On a node, it uses the C libraries of the image.
    pub fn runc() -> Self {
        Self {
            module: RUNC,
            commit: "main.gitCommit",
        }
    }

    /// Returns the programs of a release of etcd, each of which is a module.
    pub fn etcd(release: &Module) -> impl Iterator<Item = Self> {
        etcd::PROGRAMS.chunks(1).map(|binaries| Self {
            module: Module {
                versioned_by: binaries[0].1,
                binaries,
                ..*release
            },
            commit: "go.etcd.io/etcd/api/v3/version.GitSHA",
        })
    }

    /// Returns the names of the programs.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.module.binaries.iter().map(|(name, _)| *name)
    }

    /// Returns the path of a program for Linux on an architecture of Go. Builds it if it is not in
    /// the cache.
    pub fn program(&self, name: &str, architecture: &str, progress: &Progress) -> Result<PathBuf> {
        let found = self
            .module
            .binaries
            .iter()
            .find(|(binary, _)| *binary == name);
        let (_, package) =
            found.with_context(|| format!("{} has no program {name}", self.module.versioned_by))?;
        let directory = self.cache_dir()?.join(architecture);
        let path = directory.join(name);
        if path.is_file() {
            return Ok(path);
        }
        let mut build = go_build(&["build"], &directory, Build::Release);
        if self.module.has_c_code() {
            packages::require(C_TOOLS, progress)?;
            build.env("CGO_ENABLED", "1").arg("-buildmode=pie");
        }
        let stage = progress.stage(format!("go build {name}"));
        self.write_module(&directory)?;
        let differences = self.differences(&directory)?;
        ensure!(
            differences.is_empty(),
            "{name} would not have upstream's libraries:\n{}",
            differences.join("\n")
        );
        let part = format!(".{name}.part");
        build.env("GOOS", "linux").env("GOARCH", architecture);
        build.args([
            "-tags",
            self.module.tags,
            "-ldflags",
            &self.ldflags()?,
            "-o",
            &part,
            package,
        ]);
        command::run(&mut build, &stage).with_context(|| format!("cannot build {name}"))?;
        fs::rename(directory.join(part), &path)?;
        stage.done(self.module.version()?);
        Ok(path)
    }

    /// Writes the module in which the programs are built.
    pub fn write_module(&self, directory: &Path) -> Result<()> {
        let upstream = self.module.source_dir()?;
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        // A copy would be read-only, like all files in Go's cache.
        fs::write(directory.join("go.mod"), fs::read(upstream.join("go.mod"))?)?;
        // Upstream has no checksums of its own modules.
        let checksums = [
            fs::read(upstream.join("go.sum"))?,
            fs::read(self.module.source().join("go.sum"))?,
        ];
        fs::write(directory.join("go.sum"), checksums.concat())?;

        let mut edit = go(directory);
        edit.args(["mod", "edit", "-module=basalt.example/exact"]);
        edit.arg(format!(
            "-require={}@{}",
            self.module.versioned_by,
            self.module.version()?
        ));
        let definition = self.upstream_definition()?;
        let required = self.required(&definition)?;
        // Other directories of upstream's repository are published as modules.
        for replacement in
            list(&definition["Replace"]).filter(|entry| entry["New"]["Version"].is_null())
        {
            let path = text(&replacement["Old"]["Path"]);
            edit.arg(match required.get(path) {
                Some(version) => format!("-replace={path}={path}@{version}"),
                None => format!("-dropreplace={path}"),
            });
        }
        command::output(&mut edit).map(drop)
    }

    /// Describes each library that a build in this directory would link in another version than
    /// upstream's `go.mod` has. Compiles nothing.
    pub fn differences(&self, directory: &Path) -> Result<Vec<String>> {
        const FORMAT: &str = "{{with .Module}}{{.Path}} {{(or .Replace .).Version}}{{end}}";
        let required = self.required(&self.upstream_definition()?)?;
        let mut resolve = go(directory);
        resolve.env("GOOS", "linux").env(
            "CGO_ENABLED",
            if self.module.has_c_code() { "1" } else { "0" },
        );
        resolve.args([
            "list",
            "-mod=readonly",
            "-deps",
            "-tags",
            self.module.tags,
            "-f",
            FORMAT,
        ]);
        let output =
            command::output(resolve.args(self.module.binaries.iter().map(|(_, package)| package)))?;
        let linked: BTreeSet<_> = output
            .lines()
            .filter_map(|line| line.split_once(' '))
            .collect();
        let differences = linked.into_iter().filter_map(|(path, version)| {
            let expected = required.get(path).map_or("none", String::as_str);
            (version != expected)
                .then(|| format!("{path} is {version}, and upstream has {expected}"))
        });
        Ok(differences.collect())
    }

    /// Returns the content of upstream's `go.mod`.
    fn upstream_definition(&self) -> Result<Value> {
        let mut print = go(&self.module.source());
        print
            .args(["mod", "edit", "-json"])
            .arg(self.module.source_dir()?.join("go.mod"));
        Ok(serde_json::from_str(&command::output(&mut print)?)?)
    }

    /// Returns the versions of upstream's module and of its libraries.
    fn required(&self, definition: &Value) -> Result<BTreeMap<String, String>> {
        let own = self.module.version()?;
        let mut versions = BTreeMap::from([(self.module.versioned_by.to_owned(), own.clone())]);
        for library in list(&definition["Require"]) {
            versions.insert(
                text(&library["Path"]).to_owned(),
                text(&library["Version"]).to_owned(),
            );
        }
        for replacement in list(&definition["Replace"]) {
            let path = text(&replacement["Old"]["Path"]).to_owned();
            if let Some(version) = replacement["New"]["Version"].as_str() {
                versions.insert(path, version.to_owned());
            } else if text(&replacement["New"]["Path"]).starts_with("./staging/") {
                // Kubernetes v1.x.y publishes these as v0.x.y.
                versions.insert(path, own.replacen("v1.", "v0.", 1));
            }
        }
        Ok(versions)
    }

    fn ldflags(&self) -> Result<String> {
        // Upstream's word for sources that are not a checkout.
        let flags = self
            .module
            .ldflags()?
            .replace("gitTreeState=clean", "gitTreeState=archive");
        Ok(format!("{flags} -X {}={MARK}", self.commit))
    }

    /// Returns a directory that also depends on the release of Go, so that its security updates
    /// reach the programs.
    fn cache_dir(&self) -> Result<PathBuf> {
        let Module {
            folder,
            versioned_by,
            tags,
            ..
        } = self.module;
        let compiler = command::output(go(&self.module.source()).args(["env", "GOVERSION"]))?;
        let inputs = [
            versioned_by,
            &self.module.version()?,
            tags,
            &self.ldflags()?,
            &compiler,
        ]
        .join(" ");
        Ok(paths::cache()
            .join("toolchain")
            .join(format!("{folder}-exact-{:.16x}", Sha256::digest(inputs))))
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
