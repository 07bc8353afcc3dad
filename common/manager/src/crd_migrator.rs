//! Migrates objects to the storage version of their CRD, so that older versions can be removed from
//! the CRD.
//!
//! The API server stores an object in the storage version when it is written, and refuses to remove
//! a version that `status.storedVersions` of the CRD contains. The leader therefore writes all
//! objects without a change, and then reduces `storedVersions` to the storage version. It also
//! removes managed fields of versions that are not served: server-side apply fails for objects that
//! have them.
//!
//! Progress is not recorded, so an interrupted migration starts over. The API server does not store
//! an object again if its content is the same.

use std::{collections::HashMap, sync::Arc, time::Duration};

use k8s_openapi::{
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, ObjectMeta},
};
use kube::{
    Api, Client, ResourceExt,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams},
    core::Object,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    ErrorCategory, ObjectKey, ReconcileError, cli::MigrationPhases, error::is_not_found,
    random::Random, shutdown::Shutdown,
};

/// Objects per page of a list.
const PAGE_SIZE: u32 = 100;
/// Delay before a failed migration is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Number of objects after which the progress is logged.
const PROGRESS_INTERVAL: usize = 500;

/// A CRD without its schemas, which are large.
type Crd = Object<CrdSpec, CrdStatus>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CrdSpec {
    group: String,
    names: CrdNames,
    versions: Vec<CrdVersion>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CrdNames {
    kind: String,
    plural: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CrdVersion {
    name: String,
    served: bool,
    storage: bool,
    #[serde(default)]
    subresources: Value,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CrdStatus {
    stored_versions: Vec<String>,
}

/// Migrates the objects of some CRDs. All their kinds are namespaced.
pub(crate) struct CrdMigrator {
    pub(crate) client: Client,
    /// Names of the CRDs.
    pub(crate) crds: &'static [&'static str],
    pub(crate) phases: MigrationPhases,
    /// Interval at which the CRDs are checked for changes.
    pub(crate) sync_period: Duration,
    pub(crate) random: Arc<dyn Random>,
}

impl CrdMigrator {
    /// Migrates all CRDs, and each again when it has changed, until the shutdown begins.
    pub(crate) async fn run(self, shutdown: Shutdown) {
        tokio::select! {
            biased;
            () = shutdown.stop.cancelled() => {}
            () = self.migrate_changed_crds() => {}
        }
    }

    async fn migrate_changed_crds(&self) {
        // Generation of each CRD that was migrated.
        let mut migrated = HashMap::new();
        loop {
            let mut pause = self.sync_period;
            for &crd in self.crds {
                match self.migrate(crd, migrated.get(crd).copied()).await {
                    Ok(generation) => drop(migrated.insert(crd, generation)),
                    Err(error) if error.is_rejected() => tracing::warn!(
                        crd, %error,
                        "Cannot migrate objects to the storage version. Apply the CRDs and the \
                         ClusterRole of this provider, or skip the migration with \
                         --skip-crd-migration-phases.",
                    ),
                    Err(error) => {
                        tracing::warn!(
                            crd,
                            %error,
                            "Cannot migrate objects to the storage version. Retrying."
                        );
                        pause = pause.min(RETRY_DELAY);
                    }
                }
            }
            tokio::time::sleep(self.random.with_jitter(pause)).await;
        }
    }

    /// Migrates the objects of a CRD unless it has the generation `migrated`. Returns its
    /// generation.
    async fn migrate(&self, name: &str, migrated: Option<i64>) -> Result<i64, ReconcileError> {
        let crds = Api::<Crd>::all_with(
            self.client.clone(),
            &ApiResource::erase::<CustomResourceDefinition>(&()),
        );
        let crd = crds.get(name).await?;
        let generation = crd.metadata.generation.unwrap_or_default();
        if migrated == Some(generation) {
            return Ok(generation);
        }
        let Some(migration) = Migration::new(&crd, self.phases) else {
            return Ok(generation);
        };
        let version = &migration.resource.version;
        let writes = self.list_writes(&migration).await?;
        if !writes.is_empty() {
            tracing::info!(
                crd = name,
                version,
                objects = writes.len(),
                "Migrating objects to the storage version."
            );
        }
        let mut rejected = None;
        for (done, (key, write)) in writes.iter().enumerate() {
            if done > 0 && done % PROGRESS_INTERVAL == 0 {
                tracing::info!(
                    crd = name,
                    done,
                    objects = writes.len(),
                    "Migrating objects to the storage version."
                );
            }
            match self.write(&migration, key, write).await {
                Ok(()) => {}
                // Other objects may be accepted.
                Err(error) if error.is_rejected() || error.category == ErrorCategory::Conflict => {
                    rejected.get_or_insert(error.context(&key.to_string()));
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(error) = rejected {
            return Err(error);
        }
        if migration.is_storage_outdated {
            // If the storage version has changed since the CRD was read, this is a conflict.
            let resource_version = &crd.metadata.resource_version;
            let status = json!({
                "metadata": {"resourceVersion": resource_version},
                "status": {"storedVersions": [version]},
            });
            crds.patch_status(name, &PatchParams::default(), &Patch::Merge(status))
                .await?;
            tracing::info!(
                crd = name,
                version,
                "All objects are stored in the storage version."
            );
        }
        Ok(generation)
    }

    /// Lists all objects, and returns those that must be written.
    async fn list_writes(
        &self,
        migration: &Migration,
    ) -> Result<Vec<(ObjectKey, Write)>, ReconcileError> {
        let objects = Api::<DynamicObject>::all_with(self.client.clone(), &migration.resource);
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        let mut writes = Vec::new();
        loop {
            let page = objects.list_metadata(&parameters).await?;
            writes.extend(page.items.iter().filter_map(|object| {
                let key = ObjectKey::new(object.namespace().unwrap_or_default(), object.name_any());
                Some((key, migration.write(&object.metadata)?))
            }));
            parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if parameters.continue_token.is_none() {
                return Ok(writes);
            }
        }
    }

    async fn write(
        &self,
        migration: &Migration,
        key: &ObjectKey,
        write: &Write,
    ) -> Result<(), ReconcileError> {
        let objects = Api::<DynamicObject>::namespaced_with(
            self.client.clone(),
            &key.namespace,
            &migration.resource,
        );
        let parameters = PatchParams::default();
        let written = match write {
            // Webhooks are not called for the status, so they cannot change or refuse the object.
            Write::Unchanged if migration.has_status => {
                objects
                    .patch_status(&key.name, &parameters, &Patch::Merge(json!({})))
                    .await
            }
            Write::Unchanged => {
                objects
                    .patch(&key.name, &parameters, &Patch::Merge(json!({})))
                    .await
            }
            Write::ManagedFields(patch) => {
                objects
                    .patch(&key.name, &parameters, &Patch::Merge(patch))
                    .await
            }
        };
        match written {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            // Another client has written the object.
            Err(kube::Error::Api(status)) if status.code == 409 && *write == Write::Unchanged => {
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The migration that a CRD requires.
#[derive(Debug)]
struct Migration {
    /// The resource in its storage version.
    resource: ApiResource,
    has_status: bool,
    /// Whether objects may be stored in other versions.
    is_storage_outdated: bool,
    /// API versions whose managed fields are kept; `None` if all are.
    served: Option<Vec<String>>,
}

/// A write that migrates an object.
#[derive(Debug, PartialEq)]
enum Write {
    /// An empty patch, which stores the object in the storage version.
    Unchanged,
    /// A patch that replaces the managed fields. It fails with a conflict if the object has
    /// changed.
    ManagedFields(Value),
}

impl Migration {
    /// Returns `None` if the objects of the CRD need no migration.
    fn new(crd: &Crd, phases: MigrationPhases) -> Option<Self> {
        let CrdSpec {
            group,
            names,
            versions,
        } = &crd.spec;
        let storage = versions.iter().find(|version| version.storage)?;
        let stored = crd
            .status
            .as_ref()
            .map(|status| status.stored_versions.as_slice())
            .unwrap_or_default();
        let served = versions
            .iter()
            .filter(|version| version.served)
            .map(|version| format!("{group}/{}", version.name));
        let migration = Self {
            resource: ApiResource::from_gvk_with_plural(
                &GroupVersionKind::gvk(group, &storage.name, &names.kind),
                &names.plural,
            ),
            has_status: storage.subresources.get("status").is_some(),
            is_storage_outdated: phases.storage_version && stored != [storage.name.as_str()],
            served: phases.managed_fields.then(|| served.collect()),
        };
        (migration.is_storage_outdated || migration.served.is_some()).then_some(migration)
    }

    /// Returns the write that an object requires.
    fn write(&self, object: &ObjectMeta) -> Option<Write> {
        if let Some(managed_fields) =
            self.served_managed_fields(object.managed_fields.as_deref().unwrap_or_default())
        {
            let metadata = json!({
                "resourceVersion": object.resource_version,
                "managedFields": managed_fields,
            });
            return Some(Write::ManagedFields(json!({"metadata": metadata})));
        }
        self.is_storage_outdated.then_some(Write::Unchanged)
    }

    /// Returns the managed fields without those of versions that are not served; `None` if
    /// there are none to remove.
    fn served_managed_fields(
        &self,
        entries: &[ManagedFieldsEntry],
    ) -> Option<Vec<ManagedFieldsEntry>> {
        let served = self.served.as_ref()?;
        let is_served = |entry: &&ManagedFieldsEntry| {
            entry
                .api_version
                .as_ref()
                .is_some_and(|version| served.contains(version))
        };
        let kept: Vec<_> = entries.iter().filter(is_served).cloned().collect();
        if kept.len() == entries.len() {
            return None;
        }
        if kept.is_empty() {
            // The API server ignores an empty list. An object without managed fields would get an
            // entry for all its fields at the next apply, and fields that are no longer applied
            // would not be removed.
            return Some(vec![ManagedFieldsEntry {
                api_version: Some(self.resource.api_version.clone()),
                fields_v1: Some(FieldsV1(json!({"f:metadata": {"f:name": {}}}))),
                ..entries.first()?.clone()
            }]);
        }
        Some(kept)
    }
}

#[cfg(test)]
mod tests;
