//! Runs mkosi. It and the programs that it calls come from the Debian release of the image, because those of the host
//! can be too old.

use std::{
    fs,
    path::{self, Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};
use xtask::{command, paths, progress::Progress};

use super::write;

/// Debian release, as in `infra-dcs/image/common/mkosi.conf`.
const RELEASE: &str = "trixie";

/// Packages of the tools tree.
const PACKAGES: &str = "apt-utils,ca-certificates,cpio,debian-archive-keyring,dosfstools,e2fsprogs,erofs-utils,\
grub-common,grub-pc-bin,kmod,mkosi,mtools,systemd,systemd-boot-tools,systemd-repart,zstd";

/// Keys of Debian in the tools tree.
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Returns the directory with the tools tree and downloaded packages.
pub fn cache() -> PathBuf {
    paths::cache().join("node-image")
}

/// An installation of mkosi.
pub struct Mkosi {
    tools: PathBuf,
    has_default_mirror: bool,
}

/// Results of a build.
pub struct Built {
    /// The disk in raw format.
    pub disk: PathBuf,
    /// The installed packages in mkosi's JSON format.
    pub manifest: PathBuf,
}

impl Mkosi {
    /// Installs mkosi from these mirrors, unless it is in the cache.
    pub fn install(mirrors: &[String], progress: &Progress) -> Result<Self> {
        let key = Sha256::digest(format!("{RELEASE} {PACKAGES} {mirrors:?}"));
        let tools = cache().join(format!("tools-{key:.16x}"));
        if !tools.exists() {
            let stage = progress.stage("mkosi and its tools");
            let partial = cache().join("work/tools");
            let mut bootstrap = Command::new("mmdebstrap");
            bootstrap.args(["--variant=apt", "--include", PACKAGES, "--", RELEASE]).arg(&partial).args(mirrors);
            command::run(&mut bootstrap, &stage).context(
                "cannot install packages of Debian 13; check --mirror, and update the package debian-archive-keyring",
            )?;
            // The Python of the host must find mkosi, but no other module of the tools tree.
            fs::create_dir(partial.join("python"))?;
            std::os::unix::fs::symlink("../usr/lib/python3/dist-packages/mkosi", partial.join("python/mkosi"))?;
            fs::rename(partial, &tools)?;
            stage.done("");
        }
        Ok(Self { tools, has_default_mirror: mirrors.is_empty() })
    }

    /// Builds a definition with further files and packages.
    pub fn build(
        &self,
        definition: &Path,
        trees: &[PathBuf],
        packages: &[String],
        work: &Path,
        progress: &Progress,
    ) -> Result<Built> {
        let stage = progress.stage("mkosi");
        let (sandbox, output) = (work.join("sandbox"), work.join("output"));
        let sources = fs::read_to_string(self.tools.join("etc/apt/sources.list"))?;
        write(&sandbox, "etc/apt/sources.list", signed_sources(&sources, self.has_default_mirror))?;
        // mkosi's own list has the archive of debug symbols, which mirrors lack.
        write(&sandbox, "etc/apt/sources.list.d/mkosi.sources", "")?;
        let mut mkosi = Command::new("python3");
        mkosi.env("PYTHONPATH", self.tools.join("python")).args(["-m", "mkosi", "--force"]);
        for (flag, directory) in [
            ("--directory", definition),
            ("--tools-tree", &self.tools),
            ("--sandbox-tree", &sandbox),
            ("--workspace-directory", work),
            ("--package-cache-dir", &cache().join("packages")),
            ("--output-directory", &output),
        ] {
            fs::create_dir_all(directory)?;
            mkosi.arg(flag).arg(path::absolute(directory)?);
        }
        for (index, tree) in trees.iter().enumerate() {
            // mkosi would split a path with a colon, a comma or a space.
            let link = work.join(format!("tree-{index}"));
            command::output(Command::new("cp").args(["--archive", "--reflink=auto"]).arg(tree.join(".")).arg(&link))?;
            mkosi.arg("--extra-tree").arg(path::absolute(link)?);
        }
        mkosi.args(packages.iter().map(|package| format!("--package={package}"))).arg("build");
        command::run(&mut mkosi, &stage).context("mkosi failed; check --package, --files and --guest-tools")?;
        stage.done("");
        Ok(Built { disk: output.join("image.raw"), manifest: output.join("image.manifest") })
    }
}

/// Returns the package sources of the tools tree with their keys. Debian's own mirror also has security updates.
fn signed_sources(sources: &str, is_default: bool) -> String {
    let mut signed = String::new();
    for source in sources.lines().filter_map(|line| line.strip_prefix("deb ")) {
        let options = if source.starts_with('[') { String::new() } else { format!("[signed-by={KEYRING}] ") };
        signed.push_str(&format!("deb {options}{source}\n"));
        let mirror = source.strip_suffix(&format!(" {RELEASE} main"));
        if let Some(mirror) = mirror.filter(|_| is_default && !sources.contains("-security")) {
            signed.push_str(&format!("deb {options}{mirror}-security {RELEASE}-security main\n"));
        }
    }
    signed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_mirror_gets_security_updates_added() {
        let (sources, key) = ("deb http://mirror.example/debian trixie main\n", format!("[signed-by={KEYRING}]"));
        let main = format!("deb {key} http://mirror.example/debian trixie main\n");
        let security = format!("deb {key} http://mirror.example/debian-security trixie-security main\n");
        assert_eq!(signed_sources(sources, true), format!("{main}{security}"));
        assert_eq!(signed_sources(sources, false), main);
        let own = "deb [trusted=yes] file:/srv/debian trixie main\n";
        assert_eq!(signed_sources(own, false), own);
    }
}
