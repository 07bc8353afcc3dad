//! The objects that a rescue keeps in the folder between its steps.

use anyhow::{Context, Result};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::clusters::Saved;
use crate::folder::{self, Folder};

const SAVED: &str = "saved.json";
const RETURNED: &str = "returned.json";

pub struct Files<'a>(pub &'a Folder);

impl Files<'_> {
    /// Returns the objects that are known to be the newest.
    pub fn saved(&self) -> Result<Saved> {
        self.read(SAVED)?
            .context("private/rescue is lost; begin again in a new folder")
    }

    pub fn set_saved(&self, saved: &Saved) -> Result<()> {
        self.write(SAVED, saved)
    }

    /// Returns all objects that the restored cluster gets, once they are chosen.
    pub fn returned(&self) -> Result<Option<Vec<Value>>> {
        self.read(RETURNED)
    }

    pub fn set_returned(&self, objects: &[Value]) -> Result<()> {
        self.write(RETURNED, &objects)
    }

    pub fn remove(&self) -> Result<()> {
        folder::remove(&self.0.rescue())
    }

    /// The parser's error is dropped, because it could quote a Secret.
    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = self.0.rescue().join(name);
        let parsed = folder::read_optional(&path)?.map(|text| serde_json::from_str(&text));
        parsed
            .transpose()
            .ok()
            .with_context(|| format!("{} is damaged", path.display()))
    }

    fn write(&self, name: &str, content: &impl Serialize) -> Result<()> {
        folder::replace(&self.0.rescue().join(name), serde_json::to_vec(content)?)
    }
}
