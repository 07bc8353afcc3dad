//! The flag `--record`: saves the calls of a command in a form that can be passed on, so that the
//! simulator can be compared with a real site.

mod redact;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Args;
use serde::{Deserialize, Serialize};

pub use self::redact::{is_constant, is_id};
pub use crate::vrm::Exchange;
use crate::{error::Error, session::Sessions, vrm::Recorder};

/// The calls of a command, without secrets, and with names and addresses replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// Version of the adapter that made the calls.
    pub adapter_version: String,
    /// The calls, in the order in which they ended.
    pub exchanges: Vec<Exchange>,
}

impl Record {
    /// Returns the file of the record in a directory.
    pub fn file(directory: &Path) -> PathBuf {
        directory.join("record.json")
    }

    /// Reads the record in a directory.
    pub fn load(directory: &Path) -> Result<Self, String> {
        let file = Self::file(directory);
        let text = fs::read_to_string(&file)
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        serde_json::from_str(&text)
            .map_err(|error| format!("{} is not a record of a check: {error}", file.display()))
    }

    /// Writes the record to a directory, which is created if it is missing.
    pub fn save(&self, directory: &Path) -> Result<(), String> {
        let file = Self::file(directory);
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::other);
        let written = fs::create_dir_all(directory).and_then(|()| fs::write(&file, text? + "\n"));
        written.map_err(|error| format!("--record: cannot write {}: {error}", file.display()))
    }
}

/// The flag with which a command saves its calls.
#[derive(Args)]
pub struct Destination {
    /// When the command ends, save its requests to the site and the responses in this directory,
    /// without secrets, and with names and addresses replaced. `basalt-dcs-simulator compare` reads
    /// them
    #[arg(long = "record", value_name = "DIR")]
    directory: Option<PathBuf>,
}

impl Destination {
    /// Starts a recording if the flag is set. A directory that cannot be written must show before
    /// the site is changed.
    pub(crate) fn start(&self, sessions: &Sessions) -> Result<Option<(&Path, Recording)>, String> {
        let Some(directory) = &self.directory else {
            return Ok(None);
        };
        Record::default().save(directory)?;
        Ok(Some((directory, Recording::start(sessions))))
    }

    /// Runs a command, and saves its calls however it ends.
    pub(crate) async fn around(
        &self,
        sessions: Sessions,
        command: impl AsyncFnOnce(Sessions) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let recording = self.start(&sessions).map_err(Error::Input)?;
        let ended = command(sessions).await;
        let saved = recording.map_or(Ok(()), |(directory, recording)| {
            recording.finish().save(directory)
        });
        ended.and(saved.map_err(Error::Input))
    }
}

/// A record that is being made.
pub struct Recording(Recorder);

impl Recording {
    /// Records the calls of all sessions.
    pub fn start(sessions: &Sessions) -> Self {
        sessions.recorder.start();
        Self(sessions.recorder.clone())
    }

    /// Returns the record.
    pub fn finish(self) -> Record {
        Record {
            adapter_version: env!("CARGO_PKG_VERSION").to_owned(),
            exchanges: redact::exchanges(self.0.stop()),
        }
    }
}
