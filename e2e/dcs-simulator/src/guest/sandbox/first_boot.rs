//! Provides the medium in the CD-ROM drive to Ignition or cloud-init, because the kernel cannot
//! mount it.
//!
//! Ignition runs once, before the first boot. cloud-init reads a config drive from a directory at
//! each boot.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use guest_platform::{GuestSpec, iso};
use rustix::mount::{MountFlags, mount, mount_bind, mount_bind_recursive};
use serde::{Deserialize, Serialize};

use super::launch::Launch;

/// Label of an Ignition medium.
const IGNITION_LABEL: &str = "ignition";
/// Ignition configuration on the medium.
const IGNITION_FILE: &str = "ignition/config.ign";
/// User data on a config drive.
const USER_DATA: &str = "openstack/latest/user_data";
/// Labels of a config drive.
const CONFIG_DRIVE_LABELS: [&str; 2] = ["config-2", "CONFIG-2"];
/// Directory in which cloud-init finds the content of a config drive.
const SEED: &str = "var/lib/cloud/seed/config_drive";
/// File in the directory of a VM that has booted before.
const DONE: &str = "first-boot-done";

/// Medium in the CD-ROM drive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Medium {
    /// None, or one without configuration.
    None,
    /// Path of the Ignition configuration.
    Ignition(PathBuf),
    /// Directory with the content of a config drive.
    ConfigDrive(PathBuf),
}

/// Whether the VM cannot boot yet. The first boot of the node image waits for a medium.
pub fn waits_for_medium(spec: &GuestSpec, vm_dir: &Path) -> bool {
    spec.cdrom.is_none() && spec.image.starts_with("basalt-node-") && !vm_dir.join(DONE).exists()
}

/// Extracts an ISO image to an empty directory.
pub fn extract(image: Option<&Path>, dir: &Path) -> Result<Medium> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    let Some(image) = image else {
        return Ok(Medium::None);
    };
    let content = iso::read(image).with_context(|| image.display().to_string())?;
    fs::create_dir_all(dir)?;
    // The content includes private keys.
    fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    for (path, bytes) in &content.files {
        let path = dir.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&path, bytes)?;
    }
    match content.label.as_str() {
        label if label.eq_ignore_ascii_case(IGNITION_LABEL) => {
            let document = dir.join(IGNITION_FILE);
            if !document.is_file() {
                bail!("medium `{label}` has no file {IGNITION_FILE}");
            }
            Ok(Medium::Ignition(document))
        }
        label if CONFIG_DRIVE_LABELS.contains(&label) => {
            if !dir.join("openstack").is_dir() {
                bail!("medium `{label}` has no directory openstack");
            }
            // The image stands for those with Ignition and for those with cloud-init, of which only
            // the first read JSON.
            let user_data = dir.join(USER_DATA);
            let is_json = fs::read(&user_data).is_ok_and(|bytes| bytes.starts_with(b"{"));
            Ok(if is_json {
                Medium::Ignition(user_data)
            } else {
                Medium::ConfigDrive(dir.to_owned())
            })
        }
        label => {
            eprintln!("The guest does not read media with the label `{label}`.");
            Ok(Medium::None)
        }
    }
}

/// Provides the medium to a VM whose system disk is mounted at `root`.
pub fn provide(launch: &Launch, vm_dir: &Path, root: &Path) -> Result<()> {
    let done = vm_dir.join(DONE);
    match &launch.medium {
        Medium::Ignition(document) if !done.exists() => {
            apply_ignition(&launch.image_root, vm_dir, root, document)?;
        }
        Medium::ConfigDrive(tree) => mount_config_drive(tree, root)?,
        _ => {}
    }
    // Images for Ignition have no cloud-init. Once it has read a config drive, it also runs at
    // boots without one.
    let disabled = root.join("etc/cloud/cloud-init.disabled");
    match &launch.medium {
        Medium::ConfigDrive(_) => match fs::remove_file(&disabled) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        },
        _ if done.exists() => {}
        _ => fs::write(&disabled, "")?,
    }
    fs::write(done, "")?;
    Ok(())
}

fn mount_config_drive(tree: &Path, root: &Path) -> Result<()> {
    let seed = root.join(SEED);
    fs::create_dir_all(&seed)?;
    fs::set_permissions(&seed, Permissions::from_mode(0o700))?;
    mount_bind(tree, &seed).context("config drive")
}

/// Runs the Ignition of the image, as the initial RAM disk of a real machine does.
fn apply_ignition(image_root: &Path, vm_dir: &Path, root: &Path, document: &Path) -> Result<()> {
    let initial = vm_dir.join("initial");
    fs::create_dir_all(&initial)?;
    mount_bind(image_root, &initial).context("initial root")?;
    for dir in ["run", "tmp"] {
        mount(
            "tmpfs",
            initial.join(dir),
            "tmpfs",
            MountFlags::empty(),
            Some(c"mode=755"),
        )?;
    }
    mount(
        "proc",
        initial.join("proc"),
        "proc",
        MountFlags::empty(),
        None,
    )?;
    mount_bind_recursive("/dev", initial.join("dev"))?;
    fs::create_dir_all(initial.join("run/sysroot"))?;
    mount_bind_recursive(root, initial.join("run/sysroot"))?;
    fs::copy(document, initial.join("run/config.ign"))?;
    for stage in ["fetch", "files"] {
        let mut command = Command::new("chroot");
        command
            .arg(&initial)
            .arg("/usr/lib/dracut/modules.d/30ignition/ignition")
            .args([
                "-platform=file",
                "-root=/run/sysroot",
                "-config-cache=/run/ignition.json",
                "-neednet=/run/neednet",
            ])
            .args(["-log-to-stdout", &format!("-stage={stage}")])
            .env("IGNITION_CONFIG_FILE", "/run/config.ign")
            // As in the node image.
            .env("IGNITION_WRITE_AUTHORIZED_KEYS_FRAGMENT", "false")
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        let output = command.output().context("cannot start chroot")?;
        let log = String::from_utf8_lossy(&output.stdout);
        fs::write(vm_dir.join(format!("ignition-{stage}.log")), log.as_bytes())?;
        if !output.status.success() {
            // Ignition prints the whole configuration after the errors.
            let errors: Vec<&str> = log
                .lines()
                .filter(|line| line.contains("CRITICAL") || line.contains("rror"))
                .collect();
            let errors = if errors.is_empty() {
                log.lines().rev().take(3).collect()
            } else {
                errors
            };
            for line in &errors {
                println!("{line}");
            }
            bail!("ignition, stage {stage}: {}", errors.join("; "));
        }
        println!("ignition: stage {stage} done");
    }
    preset_units(&initial, root)
}

/// Enables the units of Ignition's presets, which systemd does in the first boot of a real machine.
fn preset_units(initial: &Path, root: &Path) -> Result<()> {
    let presets = fs::read_to_string(root.join("etc/systemd/system-preset/20-ignition.preset"))
        .unwrap_or_default();
    let units: Vec<&str> = presets
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter(|(verb, _)| matches!(*verb, "enable" | "disable"))
        .map(|(_, unit)| unit.trim())
        .collect();
    if units.is_empty() {
        return Ok(());
    }
    let output = Command::new("chroot")
        .arg(initial)
        .args(["systemctl", "--root=/run/sysroot", "preset"])
        .args(&units)
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .output()
        .context("cannot start chroot")?;
    if !output.status.success() {
        bail!(
            "cannot enable {}: {}",
            units.join(", "),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}
