//! Gives a directory of `e2e/toolchain` another version of upstream's module.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

use super::{MODULES, download, go};
use crate::{command, pins::Pin};

/// Returns the `go.mod` and `go.sum` that a directory needs for its pins, which each come with the
/// version that it has now. Go works on a copy, so a version that does not exist changes nothing.
pub fn files(directory: &Path, pins: &[(&Pin, String)]) -> Result<Vec<(PathBuf, String)>> {
    let copy = tempfile::tempdir()?;
    let copy = copy.path();
    for file in fs::read_dir(directory)? {
        let file = file?;
        fs::copy(file.path(), copy.join(file.file_name()))?;
    }
    let mut definition = fs::read_to_string(copy.join("go.mod"))?;
    for (pin, locked) in pins {
        definition = with_version(&definition, &pin.module, locked, &pin.version);
    }
    fs::write(copy.join("go.mod"), definition)?;
    // This also raises the libraries of which a new version needs later releases.
    let mut tidy = go(copy);
    tidy.args(["mod", "tidy"]);
    for (pin, _) in pins {
        let upstream = download(copy, &format!("{}@{}", pin.module, pin.version))
            .with_context(|| format!("cannot get {} {}", pin.name, pin.version))?;
        let mut modules = MODULES.iter().filter(|module| !module.omits.is_empty());
        if let Some(module) = modules.find(|module| module.versioned_by == pin.module) {
            module.write_main(&upstream, copy)?;
            // The libraries of the omitted packages can be missing.
            tidy.arg("-e");
        }
    }
    command::output(&mut tidy)?;
    let read = |name| Ok((directory.join(name), fs::read_to_string(copy.join(name))?));
    ["go.mod", "go.sum"].into_iter().map(read).collect()
}

/// Changes the version of a module, and of those that its project releases with it.
fn with_version(definition: &str, module: &str, old: &str, new: &str) -> String {
    let parts: Vec<_> = module.split('/').collect();
    let repository = parts[..parts.len().min(2 + usize::from(parts[0] == "github.com"))].join("/");
    // Kubernetes v1.x.y publishes its libraries as v0.x.y.
    let of_library = |version: &str| version.replacen("v1.", "v0.", 1);
    let is_kubernetes = module == "k8s.io/kubernetes";
    let change = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let has = |prefix: &str, version: &str| {
            let mut pairs = words.windows(2);
            pairs.any(|pair| pair[0].starts_with(prefix) && pair[1] == version)
        };
        if has(&repository, old) {
            line.replace(old, new)
        } else if is_kubernetes && has("k8s.io/", &of_library(old)) {
            line.replace(&of_library(old), &of_library(new))
        } else {
            line.to_owned()
        }
    };
    definition.split_inclusive('\n').map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_the_modules_of_one_project() {
        let etcd = |version| {
            format!(
                "\tgo.etcd.io/etcd/server/v3 {version}\n\tgo.etcd.io/etcd/api/v3 {version} // a\n\
                 \tgo.etcd.io/raft/v3 v3.6.0\n"
            )
        };
        let raised = with_version(
            &etcd("v3.6.0"),
            "go.etcd.io/etcd/server/v3",
            "v3.6.0",
            "v3.6.1",
        );
        assert_eq!(raised, etcd("v3.6.1"));

        let kubernetes = |patch| {
            format!(
                "require k8s.io/kubernetes v1.30.{patch}\n\tk8s.io/api => k8s.io/api v0.30.{patch}\n\
                 \tgolang.org/x/net v0.30.1\n"
            )
        };
        let raised = with_version(&kubernetes(1), "k8s.io/kubernetes", "v1.30.1", "v1.30.2");
        assert_eq!(raised, kubernetes(2));
    }
}
