//! The unpacked bundle, as `cargo xtask bundle` writes it.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest;
use formats::bundle::{INDEX, Index, Provider, ProviderKind};
use local_cluster::process::Programs;

pub struct Bundle {
    pub root: PathBuf,
    pub index: Index,
}

impl Bundle {
    pub fn beside_this_program() -> Result<Self> {
        let mut root = env::current_exe()?;
        root.pop();
        let index = fs::read(root.join(INDEX)).with_context(|| {
            format!(
                "{} lacks {INDEX}; leave this program in the bundle of `cargo xtask bundle`",
                root.display()
            )
        })?;
        Ok(Self {
            root,
            index: serde_json::from_slice(&index).context(INDEX)?,
        })
    }

    pub fn programs(&self) -> Programs {
        Programs::ending_with_parent(&self.root.join("bin"))
    }

    /// Returns the providers that every management cluster needs.
    pub fn required_providers(&self) -> impl Iterator<Item = &Provider> {
        self.index
            .providers
            .iter()
            .filter(|provider| provider.kind != ProviderKind::AddOn)
    }

    /// Returns the files of the node image. The descriptor is last.
    pub fn node_image_files(&self) -> [PathBuf; 3] {
        ["-vda.vhd", ".mf", ".ovf"].map(|ending| {
            self.root
                .join(format!("node-image/{}{ending}", self.index.node_image))
        })
    }

    /// Compares all files with their checksums.
    pub fn verify(&self) -> Result<()> {
        let sums = fs::read_to_string(self.root.join("SHA256SUMS"))
            .context("cannot read SHA256SUMS of the bundle")?;
        let damaged: Vec<_> = sums
            .lines()
            .filter_map(|line| line.split_once("  "))
            .filter(|(sum, name)| !sha256(&self.root.join(name)).is_ok_and(|found| found == *sum))
            .map(|(_, name)| name)
            .collect();
        ensure!(
            damaged.is_empty(),
            "copy and unpack the bundle again, because these files are missing or damaged: {}",
            damaged.join(", ")
        );
        Ok(())
    }
}

fn sha256(path: &Path) -> io::Result<String> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let mut hash = digest::Context::new(&digest::SHA256);
    while !file.fill_buf()?.is_empty() {
        hash.update(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(hex::encode(hash.finish()))
}
