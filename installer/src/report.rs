//! The archive after a failure: that of `kubectl basalt report`, with the logs of this computer.

use std::{
    fs::{self, File},
    io::{Read, Seek, SeekFrom},
    path::Path,
};

use anyhow::{Context, Result};
use kubectl_basalt::{
    access::sites,
    object::Objects,
    support::{self, Archive, LOG_LIMIT},
};
use local_cluster::process;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    adapter::{self, Adapter, RECORD_FILE},
    installation::Installation,
    kubernetes::Kubernetes,
    state,
};

pub const FILE: &str = "report.tar.gz";

/// Adds what only running clusters and the site can tell.
pub async fn collect(
    archive: &mut Archive,
    installation: &Installation,
    temporary: Option<&Kubernetes<'_>>,
    adapter: Option<&Adapter<'_>>,
) {
    let Installation {
        folder, cluster, ..
    } = installation;
    let own = if folder.kubeconfig().exists() {
        archive.note_error("cluster", Kubernetes::own(installation).await)
    } else {
        None
    };
    let mut objects = Objects::new(Vec::new());
    for (name, access) in [("cluster", own.as_ref()), ("temporary", temporary)] {
        let Some(access) = access else { continue };
        let read =
            support::add_cluster(archive, name, &access.client, Some(&cluster.namespace)).await;
        if let Some(read) = archive.note_error(name, read)
            && read.of_kind("Machine").next().is_some()
        {
            objects = read;
        }
        if let Ok(secret) = access.secrets().get(cluster.credentials_secret()).await {
            archive.hide_login(&secret);
        }
    }
    support::add_site(archive, "site.json", site(adapter, &objects).await);
}

/// Adds the files of this computer, and writes the archive. The adapter of the temporary cluster
/// saves its record when it ends.
pub fn write(archive: &mut Archive, installation: &Installation) -> Result<()> {
    let Installation { bundle, folder, .. } = installation;
    archive.add(
        &format!("site-record/{RECORD_FILE}"),
        record(&folder.records()),
    );
    archive.add(
        formats::bundle::INDEX,
        end_of(&bundle.root.join(formats::bundle::INDEX)),
    );
    archive.add(state::FILE, end_of(&folder.private.join(state::FILE)));
    for log in fs::read_dir(folder.logs())? {
        let log = log?;
        archive.add(
            &format!("logs/{}", log.file_name().display()),
            end_of(&log.path()),
        );
    }
    archive.write(&folder.path.join(FILE))
}

/// Joins the records of all commands.
fn record(records: &Path) -> Result<String> {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Record {
        adapter_version: String,
        exchanges: Vec<Value>,
    }

    let mut joined = Record::default();
    for directory in fs::read_dir(records).context("the site was not called")? {
        // A killed adapter can leave an incomplete file.
        let file = fs::read(directory?.path().join(RECORD_FILE)).unwrap_or_default();
        let record: Record = serde_json::from_slice(&file).unwrap_or_default();
        joined.adapter_version = joined.adapter_version.max(record.adapter_version);
        joined.exchanges.extend(record.exchanges);
    }
    Ok(serde_json::to_string_pretty(&joined)?)
}

async fn site(adapter: Option<&Adapter<'_>>, objects: &Objects) -> Result<String> {
    let Adapter {
        installation,
        secret,
    } = adapter.context("this run has not logged in")?;
    let mut report = adapter::command(installation);
    process::output(
        report.args(support::adapter_arguments(objects)),
        Some(&sites::as_input(secret)?),
    )
    .await
}

/// Returns the last whole lines of a file. A part of a secret would not be recognized.
fn end_of(path: &Path) -> Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(LOG_LIMIT.into());
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes)
        .split_inclusive('\n')
        .skip(usize::from(start > 0))
        .collect())
}
