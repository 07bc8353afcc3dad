//! What all steps work with.

use std::{fs, path::Path};

use anyhow::{Context, Result, bail};

use crate::{
    bundle::Bundle,
    cluster_file::ClusterFile,
    folder::{CLUSTER_FILE, Folder, SITE_FILE},
    screen::Screen,
    site_file::SiteFile,
    state::{Origin, State},
};

pub struct Installation {
    pub bundle: Bundle,
    pub folder: Folder,
    pub settings: SiteFile,
    pub cluster: ClusterFile,
    pub screen: Screen,
}

impl Installation {
    /// Locks a folder, and reads its two files.
    pub fn open(bundle: Bundle, path: &Path) -> Result<Self> {
        let folder = Folder::lock(path)?;
        let settings = read(&path.join(SITE_FILE), SiteFile::parse);
        let cluster = read(&path.join(CLUSTER_FILE), ClusterFile::parse);
        if let (Err(first), Err(second)) = (&settings, &cluster) {
            bail!("{first:#}\nerror: {second:#}");
        }
        Ok(Self {
            screen: Screen::new(&folder.logs())?,
            settings: settings?,
            cluster: cluster?,
            bundle,
            folder,
        })
    }

    /// Reads the state, which must be that of the Cluster in the file.
    pub fn state(&self) -> Result<State> {
        let state = State::load(&self.folder)?;
        if let Some(Origin { cluster, .. }) = &state.origin
            && *cluster != self.origin().cluster
        {
            bail!(
                "this folder has created the Cluster {cluster}; restore that name in {CLUSTER_FILE}"
            );
        }
        Ok(state)
    }

    pub fn origin(&self) -> Origin {
        Origin {
            cluster: self.cluster.key(),
            share: self.settings.share.address.to_string(),
            providers: self
                .bundle
                .required_providers()
                .map(|provider| format!("{} {}", provider.label, provider.version))
                .collect(),
        }
    }
}

fn read<T>(path: &Path, parse: fn(&str) -> Result<T>) -> Result<T> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    parse(&text).with_context(|| path.display().to_string())
}
