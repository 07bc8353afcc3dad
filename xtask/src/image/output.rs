//! Converts a built disk to the files that users get.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sha2::{Digest, Sha256};
use xtask::{command, paths, progress::Progress};

use super::{mkosi::Built, preload};

/// Writes all files of an image, and returns their paths. `tree` has its preloaded container images.
pub fn write(
    built: &Built,
    gib: u32,
    tree: &Path,
    directory: &Path,
    name: &str,
    progress: &Progress,
) -> Result<Vec<PathBuf>> {
    let stage = progress.stage("qcow2, OVF and checksums");
    fs::create_dir_all(directory).with_context(|| format!("--output: cannot create {}", directory.display()))?;
    let files = ["qcow2", "ovf", "mf", "packages", "sha256"].map(|extension| format!("{name}.{extension}"));
    let ([qcow2, ovf, manifest, packages, checksums], vhd) = (&files, &format!("{name}-vda.vhd"));
    let path = |file: &str| directory.join(file);
    // The checksums are written last, so they exist only beside complete files.
    if path(checksums).exists() {
        fs::remove_file(path(checksums))?;
    }

    let bytes = u64::from(gib) << 30;
    let disk = fs::OpenOptions::new().write(true).open(&built.disk)?;
    ensure!(disk.metadata()?.len() <= bytes, "--disk-size: the image does not fit into {gib} GiB; raise it");
    disk.set_len(bytes)?;
    // Without force_size, the size of a VHD is rounded to a disk geometry.
    for (file, format) in [(qcow2, &["qcow2"][..]), (vhd, &["vpc", "-o", "subformat=dynamic,force_size=on"])] {
        let mut convert = Command::new("qemu-img");
        convert
            .args(["convert", "-f", "raw", "-O"])
            .args(format)
            .arg(&built.disk)
            .arg(std::path::absolute(path(file))?);
        command::run(&mut convert, &stage)?;
    }
    let descriptor = fs::read_to_string(paths::workspace().join("infra-dcs/image/template.ovf"))?
        .replace("@NAME@", name)
        .replace("@FILE@", vhd)
        .replace("@FILE_BYTES@", &fs::metadata(path(vhd))?.len().to_string())
        .replace("@DISK_GIB@", &gib.to_string());
    fs::write(path(ovf), descriptor)?;
    let images = fs::read_to_string(tree.join(preload::DIRECTORY).join("names"))?;
    fs::write(path(packages), package_list(&serde_json::from_slice(&fs::read(&built.manifest)?)?, &images))?;

    let (mut ovf_lines, mut lines) = (String::new(), String::new());
    for file in [qcow2, ovf, vhd, packages] {
        let digest = sha256(&path(file))?;
        if file == ovf || file == vhd {
            ovf_lines.push_str(&format!("SHA256({file})= {digest}\n"));
        }
        lines.push_str(&format!("{digest}  {file}\n"));
    }
    fs::write(path(manifest), ovf_lines)?;
    fs::write(path(checksums), lines)?;
    stage.done("");
    Ok([qcow2, ovf, vhd, manifest, packages, checksums].map(|file| path(file)).into())
}

/// Returns a line for each Debian package and each container image.
fn package_list(manifest: &Value, images: &str) -> String {
    let packages = manifest["packages"].as_array().into_iter().flatten().map(|package| {
        let text = |key: &str| package[key].as_str().unwrap_or_default();
        format!("deb\t{}\t{}\n", text("name"), text("version"))
    });
    let images = images.lines().filter_map(|image| image.rsplit_once(':'));
    packages.chain(images.map(|(name, tag)| format!("image\t{name}\t{tag}\n"))).collect()
}

/// Returns the SHA-256 digest of a file in hexadecimal.
pub fn sha256(file: &Path) -> Result<String> {
    let mut digest = Sha256::new();
    let mut content = fs::File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
    io::copy(&mut content, &mut digest)?;
    Ok(format!("{:x}", digest.finalize()))
}
