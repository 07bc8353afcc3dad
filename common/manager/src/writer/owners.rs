//! Checks new owners of an object. After a restore, a stale cache has an owner's earlier UID, and
//! the garbage collector would delete what it is made to own.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{
    Api,
    api::{ApiResource, DynamicObject, GroupVersionKind},
};

use super::Writer;
use crate::{ErrorCategory, ReconcileError};

impl Writer {
    /// Fails with a conflict unless the API server has each of the owners that an object does not
    /// have yet. A new controller must also not be in deletion: a user may have deleted it without
    /// its dependents, and they would be deleted with it after all.
    pub async fn confirm_owners(
        &self,
        object: &ObjectMeta,
        owners: &[OwnerReference],
    ) -> Result<(), ReconcileError> {
        let is_new = |owner: &&OwnerReference| {
            object
                .owner_references
                .iter()
                .flatten()
                .all(|known| known.uid != owner.uid)
        };
        for OwnerReference {
            api_version,
            kind,
            name,
            uid,
            controller,
            ..
        } in owners.iter().filter(is_new)
        {
            let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
            let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
            let namespace = object.namespace.as_deref().unwrap_or_default();
            let api =
                Api::<DynamicObject>::namespaced_with(self.client().clone(), namespace, &resource);
            let can_own = |found: &ObjectMeta| {
                found.uid.as_ref() == Some(uid)
                    && (found.deletion_timestamp.is_none() || *controller != Some(true))
            };
            let found = api.get_metadata_opt(name).await?;
            if !found.is_some_and(|found| can_own(&found.metadata)) {
                return Err(ReconcileError::new(
                    ErrorCategory::Conflict,
                    format!("{kind} {name} was deleted or replaced"),
                ));
            }
        }
        Ok(())
    }
}
