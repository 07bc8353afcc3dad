//! Files of a machine: a map from absolute paths to contents. Directories exist as far as there are
//! files in them.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// See the [module](self). Clones share the same files.
#[derive(Clone, Default)]
pub struct Files(Arc<Mutex<BTreeMap<String, File>>>);

#[derive(Clone, Deserialize, Serialize)]
struct File {
    mode: u32,
    content: Content,
}

#[derive(Clone)]
struct Content(Arc<[u8]>);

impl Files {
    pub fn read(&self, path: &str) -> Option<Arc<[u8]>> {
        self.0
            .lock()
            .get(&normalized(path))
            .map(|file| Arc::clone(&file.content.0))
    }

    pub fn text(&self, path: &str) -> Option<String> {
        self.read(path)
            .map(|content| String::from_utf8_lossy(&content).into_owned())
    }

    /// The text of each file, by its path.
    pub fn texts(&self) -> BTreeMap<String, String> {
        let files = self.0.lock();
        let text = |file: &File| String::from_utf8_lossy(&file.content.0).into_owned();
        files
            .iter()
            .map(|(path, file)| (path.clone(), text(file)))
            .collect()
    }

    /// Permission bits of a file.
    pub fn mode(&self, path: &str) -> Option<u32> {
        self.0.lock().get(&normalized(path)).map(|file| file.mode)
    }

    /// Names of the files in a directory, sorted.
    pub fn list(&self, directory: &str) -> Vec<String> {
        let prefix = normalized(directory) + "/";
        let files = self.0.lock();
        let below = files
            .range(prefix.clone()..)
            .map_while(|(path, _)| path.strip_prefix(&prefix));
        below
            .filter(|name| !name.contains('/'))
            .map(str::to_owned)
            .collect()
    }

    /// Writes a file, and replaces one that exists.
    pub fn write(&self, path: &str, mode: u32, content: impl Into<Arc<[u8]>>) {
        self.0.lock().insert(
            normalized(path),
            File {
                mode,
                content: Content(content.into()),
            },
        );
    }

    /// Adds to the end of a file, which is created if it does not exist.
    pub fn append(&self, path: &str, mode: u32, content: &[u8]) {
        let present = self.read(path).unwrap_or_default();
        self.write(path, mode, [&*present, content].concat());
    }
}

/// The path without empty components.
fn normalized(path: &str) -> String {
    path.split('/')
        .filter(|part| !part.is_empty())
        .flat_map(|part| ["/", part])
        .collect()
}

impl Serialize for Files {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.lock().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Files {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|files| Self(Arc::new(Mutex::new(files))))
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(Self(
            BASE64_STANDARD
                .decode(text)
                .map_err(D::Error::custom)?
                .into(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_saved_files_by_their_normalized_path() {
        let files = Files::default();
        files.write("/etc//a/b/", 0o600, b"\xff".as_slice());
        files.write("/etc/c", 0o644, b"one".as_slice());
        files.append("/etc/c", 0o644, b" two");
        let restored: Files = serde_json::from_slice(&serde_json::to_vec(&files).unwrap()).unwrap();
        assert_eq!(
            (
                &*restored.read("/etc/a/b").unwrap(),
                restored.mode("/etc/a/b")
            ),
            (&b"\xff"[..], Some(0o600))
        );
        assert_eq!(restored.text("/etc/c").unwrap(), "one two");
        assert_eq!(
            (restored.list("/etc"), restored.list("/etc/a")),
            (vec!["c".to_owned()], vec!["b".to_owned()])
        );
    }
}
