//! The objects of a workload cluster, from each source.

use std::net::Ipv4Addr;

use anyhow::Result;
use serde_json::{Value, json};
use xtask::fleet::name;

use crate::{
    cluster::{BootFormat, Role, Shape, Source},
    edit, example,
    kinds::{CLUSTER, CLUSTER_RESOURCE_SET, POOL, TEMPLATE},
    published::fill,
};

impl Shape {
    /// Returns all that a user applies for the cluster, beginning with its namespace.
    pub fn objects(&self) -> Result<Vec<Value>> {
        match self.source {
            Source::Class => self.of_class(),
            Source::Plain => self.plain(),
            Source::Published => self.published(),
        }
    }

    /// Returns a cluster of the class with all add-ons, and a persistent disk for each worker.
    pub fn with_add_ons(&self, service_address: Ipv4Addr) -> Result<Vec<Value>> {
        let mut objects = self.of_class()?;
        for add_on in ["storage", "metallb", "network-policies"] {
            let labels = edit::add_on_labels(&objects, add_on)?;
            let cluster = edit::first(&mut objects, CLUSTER)?;
            for (key, value) in labels.as_object().into_iter().flatten() {
                cluster["metadata"]["labels"][key] = value.clone();
            }
        }
        let mut production = example::in_namespace(&example::read("production", self)?, self)?;
        objects.push(edit::first(&mut production, CLUSTER_RESOURCE_SET)?.take());
        edit::set_variable(&mut objects, "serviceAddresses", json!([service_address]))?;
        edit::add_data_disks(&mut objects, self, Role::Worker)?;
        Ok(objects)
    }

    fn of_class(&self) -> Result<Vec<Value>> {
        let mut objects = example::prerequisites(self)?;
        objects.extend(example::in_namespace(&example::basic(self)?, self)?);
        if self.boot != BootFormat::Ignition {
            edit::set_variable(&mut objects, "boot", json!({"format": name(self.boot)}))?;
        }
        Ok(objects)
    }

    fn plain(&self) -> Result<Vec<Value>> {
        let mut objects = self.of_kinds(&["Namespace", "Secret", POOL.name, TEMPLATE.name])?;
        // Three machines fill the pool.
        let surge = u8::from(self.control_plane < 3);
        let mut values = self.values();
        for (placeholder, value) in [
            ("boot-format", name(self.boot)),
            ("control-plane-replicas", self.control_plane.to_string()),
            ("control-plane-surge", surge.to_string()),
            ("worker-replicas", self.workers.to_string()),
        ] {
            values.insert(placeholder.to_owned(), value);
        }
        let text = fill(include_str!("../manifests/plain.yaml"), &values)?;
        objects.extend(example::in_namespace(&text, self)?);
        Ok(objects)
    }

    /// Returns some kinds of the published manifests, without persistent disks. Each pool has three
    /// entries, and the first entry has a second NIC.
    pub(crate) fn of_kinds(&self, kinds: &[&str]) -> Result<Vec<Value>> {
        let mut objects = Self {
            workers: 1,
            ..self.clone()
        }
        .published()?;
        objects.retain(|object| kinds.iter().any(|kind| object["kind"] == *kind));
        for entry in objects.iter_mut().flat_map(edit::entries) {
            entry["persistentDisk"] = json!([]);
        }
        Ok(objects)
    }
}
