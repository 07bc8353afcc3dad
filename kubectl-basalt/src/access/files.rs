//! Reads the files and directories that `kubectl apply --filename` reads.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use crate::manifest::{self, Document};

const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// Returns the objects of these files and directories. `-` stands for standard input.
pub fn objects(paths: &[PathBuf], is_recursive: bool) -> Result<Vec<Document>> {
    let mut documents = Vec::new();
    for path in paths {
        let context = |path: &Path| format!("cannot read {}", path.display());
        let before = documents.len();
        for file in files(path, is_recursive).with_context(|| context(path))? {
            let text = text(&file).with_context(|| context(&file))?;
            documents.extend(manifest::any_objects(&text).with_context(|| context(&file))?);
        }
        ensure!(
            documents.len() > before,
            "{} has no Kubernetes objects",
            path.display()
        );
    }
    manifest::ensure_unique(&documents)?;
    Ok(documents)
}

fn files(path: &Path, is_recursive: bool) -> io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let path = entry.path();
        let extension = path.extension().unwrap_or_default();
        if entry.file_type()?.is_dir() {
            if is_recursive {
                found.extend(files(&path, true)?);
            }
        } else if EXTENSIONS.iter().any(|known| extension == *known) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// PowerShell writes UTF-16, and begins it with a mark for the order of the bytes.
fn text(file: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    if file == Path::new("-") {
        io::stdin().read_to_end(&mut bytes)?;
    } else {
        bytes = fs::read(file)?;
    }
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).context("save it as UTF-8"),
    };
    let units: Vec<_> = bytes.as_chunks().0.iter().copied().map(unit).collect();
    Ok(String::from_utf16(&units)?)
}
