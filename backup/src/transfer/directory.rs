//! Reads the objects that `basalt-backup export` or `clusterctl move --to-directory` has written.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::objects::text;

/// Returns the objects of a directory.
pub fn read(directory: &Path) -> Result<Vec<Value>> {
    parse(directory).with_context(|| format!("cannot read {}", directory.display()))
}

/// Both programs write JSON. The parser's error is dropped, because it could quote a Secret.
fn parse(directory: &Path) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for file in fs::read_dir(directory)? {
        let file = file?;
        let object: Value = serde_json::from_slice(&fs::read(file.path())?).unwrap_or_default();
        let has = |field| !text(&object, field).is_empty();
        ensure!(
            ["/apiVersion", "/kind", "/metadata/name"]
                .into_iter()
                .all(has),
            "{} is not an exported object in JSON",
            file.file_name().display()
        );
        objects.push(object);
    }
    Ok(objects)
}
