//! What the cases do to objects and at the site. Faults bypass the webhooks, as a restore or an
//! older release does. Cures pass them.

use std::sync::Arc;

use dcs_proto::{MachineError, error::Reason};
use kube_model::Propagation;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    journal::{Done, Violation},
    kinds::{DCS_MACHINE, DCS_POOL, MACHINE, SECRET},
    models::site::{Defect, Site},
    scenarios::{dcs, user::User},
    store::{Kind, Store, flag, items, text},
};

/// Machine that is added before the fault, so that the cluster always has something to do.
pub(super) const ADDED: &str = "m-9";
/// Finalizer of a controller that does not run.
pub(super) const OTHER_FINALIZER: &str = "example.com/backup";

pub(super) struct Story<'a> {
    pub(super) user: User<'a>,
    pub(super) site: Arc<Site>,
    /// A backup of the object that the fault has changed.
    saved: Mutex<Arc<Value>>,
}

impl<'a> Story<'a> {
    pub(super) fn new(user: User<'a>, site: Arc<Site>) -> Self {
        Self {
            user,
            site,
            saved: Mutex::default(),
        }
    }

    pub(super) fn store(&self) -> &Store {
        &self.user.world.user
    }

    pub(super) fn get(&self, kind: Kind, name: &str) -> Arc<Value> {
        self.store().get(kind, name).unwrap_or_default()
    }

    pub(super) fn has_node(&self, machine: &str) -> bool {
        !text(&self.get(MACHINE, machine), "/status/nodeRef/name").is_empty()
    }

    /// Harms a provisioned `DCSMachine`, and returns whether there is one. Before that, a lost VM is
    /// created again, and a stopped one has another reason.
    pub(super) fn with_ready_machine(&self, harm: impl FnOnce(&Value)) -> bool {
        let machines = self.store().list(DCS_MACHINE);
        let ready = machines
            .iter()
            .find(|machine| flag(machine, "/status/ready"));
        ready.inspect(|machine| harm(machine)).is_some()
    }

    pub(super) fn address_of(&self, machine: &str) -> String {
        let machine = self.get(DCS_MACHINE, machine);
        let record = machine["metadata"]["annotations"]
            [dcs_controller::records::machine::ANNOTATION]
            .as_str();
        text(
            &serde_json::from_str(record.unwrap_or_default()).unwrap_or_default(),
            "/network/ip",
        )
        .to_owned()
    }

    pub(super) fn save(&self, kind: Kind, name: &str) {
        *self.saved.lock() = self.get(kind, name);
    }

    pub(super) fn saved(&self) -> Arc<Value> {
        Arc::clone(&self.saved.lock())
    }

    /// Saves an object, and merges a patch into it.
    pub(super) fn damage(&self, kind: Kind, name: &str, patch: Value) -> bool {
        self.save(kind, name);
        self.store().merge(kind, name, patch);
        true
    }

    pub(super) fn change(&self, kind: Kind, name: &str, spec: Value) -> bool {
        self.damage(kind, name, json!({"spec": spec}))
    }

    /// Returns the entries of the pool after a change of that with an address.
    pub(super) fn entries_with(&self, ip: &str, change: impl Fn(&mut Value)) -> Value {
        let mut entries: Vec<_> = items(&self.get(DCS_POOL, "pool"), "/spec/pool")
            .cloned()
            .collect();
        entries
            .iter_mut()
            .filter(|entry| entry["ip"] == ip)
            .for_each(change);
        entries.retain(|entry| !entry.is_null());
        json!({"pool": entries})
    }

    pub(super) fn change_added_entry(&self, change: impl Fn(&mut Value)) -> bool {
        self.change(
            DCS_POOL,
            "pool",
            self.entries_with(&self.address_of(ADDED), change),
        )
    }

    pub(super) fn add_entry(&self) -> Done {
        let new = json!({"ip": "10.0.0.99", "mask": "24", "gateway": "10.0.0.1"});
        self.user.edit(DCS_POOL, "pool", |spec| {
            spec["pool"]
                .as_array_mut()
                .into_iter()
                .for_each(|all| all.push(new.clone()));
        })
    }

    /// Replaces or removes fields of a spec.
    pub(super) fn edit(&self, kind: Kind, name: &str, fields: Value) -> Done {
        self.user.edit(kind, name, |spec| {
            let Some(spec) = spec.as_object_mut() else {
                return;
            };
            spec.extend(fields.as_object().cloned().unwrap_or_default());
            spec.retain(|_, value| !value.is_null());
        })
    }

    pub(super) fn delete(&self, kind: Kind, name: &str) -> Done {
        let is_accepted = self.user.delete(kind, name, Propagation::Background);
        is_accepted
            .then_some(())
            .ok_or_else(|| Violation::new("advice", format!("the deletion of {name} is refused")))
    }

    /// Deletes a Machine and creates another from a correct template, as a `MachineSet` does.
    pub(super) fn replace_machine(&self, name: &str) -> Done {
        self.delete(MACHINE, name)?;
        dcs::create_machine(self.store(), "m-7");
        Ok(())
    }

    /// Saves a Secret, and deletes it.
    pub(super) fn lose_secret(&self, name: &str) -> bool {
        self.save(SECRET, name);
        self.store().delete(SECRET, name);
        true
    }

    /// Writes the data of the saved Secret to one with this name.
    pub(super) fn restore_secret(&self, name: &str) -> Done {
        self.store()
            .create(SECRET, json!({"metadata": {"name": name}}));
        self.user.edit_object(SECRET, name, |secret| {
            secret["data"] = self.saved()["data"].clone();
        })
    }

    pub(super) fn restore_annotations(&self, kind: Kind, name: &str) -> Done {
        self.user.edit_object(kind, name, |object| {
            object["metadata"]["annotations"] = self.saved()["metadata"]["annotations"].clone();
        })
    }

    pub(super) fn remove_finalizers(&self, kind: Kind, name: &str) -> Done {
        self.user.edit_object(kind, name, |object| {
            object["metadata"]["finalizers"] = json!([]);
        })
    }

    pub(super) fn break_site(&self, defect: Defect) -> bool {
        self.site.add_defect(defect);
        true
    }

    /// Refuses all later calls of a method because of a resource of this type.
    pub(super) fn refuse(
        &self,
        method: &'static str,
        reason: Reason,
        resource: Option<&str>,
    ) -> bool {
        let error = MachineError::new(reason, "injected error");
        self.site.refuse(
            method,
            resource.map_or(error.clone(), |kind| error.about(kind, "missing")),
        );
        true
    }

    /// Lets a method fail with an error that the adapter does not know.
    pub(super) fn surprise(&self, method: &'static str) -> bool {
        let error = MachineError::new(Reason::Busy, "injected error");
        self.site.refuse(method, error.unexpected());
        true
    }
}
