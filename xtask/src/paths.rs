//! Paths of the workspace, its build output and the cache.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use anyhow::{Context, Result};

use crate::root;

/// Directory with all files of the steps that run through sudo.
pub const SYSTEM_STATE: &str = "/var/lib/basalt";

/// Variable that names the [`cache`].
pub const CACHE_VARIABLE: &str = "BASALT_CACHE_DIR";

/// Variable that names another root than the workspace that this binary was built from. The archive
/// of the demo sets it, and has the few files that the demo reads under their usual paths.
pub const ROOT_VARIABLE: &str = "BASALT_ROOT";

/// Path of the running program. Read it before the first build: when cargo has replaced the file,
/// the kernel reports a path that does not exist.
pub static THIS_PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| env::current_exe().unwrap_or_else(|_| target().join("debug/xtask")));

/// Root of the workspace.
pub fn workspace() -> PathBuf {
    if let Some(root) = env::var_os(ROOT_VARIABLE) {
        return PathBuf::from(root);
    }
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}

/// Cargo's target directory: `CARGO_TARGET_DIR`, or `target/` in the workspace.
pub fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| workspace().join("target"), |dir| workspace().join(dir))
}

/// Cache for third-party binaries and guest images, which take minutes to build. All checkouts
/// share it. It is `BASALT_CACHE_DIR`, `$XDG_CACHE_HOME/basalt` or `~/.cache/basalt`, in this
/// order.
pub fn cache() -> PathBuf {
    if let Some(dir) = env::var_os(CACHE_VARIABLE) {
        return PathBuf::from(dir);
    }
    let base = env::var_os("XDG_CACHE_HOME").map_or_else(
        || {
            env::var_os("HOME")
                .map_or_else(|| PathBuf::from("/var/cache"), PathBuf::from)
                .join(".cache")
        },
        PathBuf::from,
    );
    base.join("basalt")
}

/// Cache for what only root can build.
pub fn cache_of_root() -> PathBuf {
    if root::uses_sudo() || root::is_through_sudo() {
        SYSTEM_STATE.into()
    } else {
        cache()
    }
}

/// Directory with the disk images that QEMU guests boot. It is a share of the simulated site.
pub fn image_share() -> PathBuf {
    cache().join("image-share")
}

/// File with the full name of an image in [`image_share`], which ends with its build ID.
pub fn image_name(image: &str) -> PathBuf {
    image_share().join(format!("{image}.name"))
}

/// Directory with the logs and state of a run: `target/e2e/<name>`.
pub fn run_dir(name: &str) -> PathBuf {
    if root::is_through_sudo() {
        return system_run_dir(name);
    }
    target().join("e2e").join(name)
}

/// The same for a run through sudo.
pub fn system_run_dir(name: &str) -> PathBuf {
    Path::new(SYSTEM_STATE).join("e2e").join(name)
}

/// Directory in which the simulated site of the demo keeps the disks of its VMs.
pub fn demo_disks() -> PathBuf {
    run_dir("demo").join("site/disks")
}

/// Removes a directory with its contents, if it exists.
pub fn remove_directory(path: &Path) -> Result<()> {
    if path.exists() {
        fs::remove_dir_all(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

/// Directory to which `cargo xtask release` writes by default.
pub fn releases() -> PathBuf {
    workspace().join("target/releases")
}

/// Directory to which `cargo xtask image` writes by default.
pub fn node_images() -> PathBuf {
    workspace().join("target/image")
}

/// Directory of the release that tests install. The user's own releases stay as they are.
pub fn test_release() -> PathBuf {
    target().join("test-release")
}
