//! Reads or generates the encryption configuration of a new control plane machine.

use std::sync::Arc;

use cluster_api::labels;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use manager::{ReconcileError, fault, secrets};
use zeroize::Zeroizing;

use super::boot_data::format_of;
use crate::{
    api::{DCSMachine, MachineReason, condition_types},
    controllers::{
        encryption::{self, Candidates, KEY, Source},
        machine::{
            MachineContext, MachineReconciler,
            decide::{Blocked, blocked},
        },
    },
    guest::{self, ENCRYPTION_PATH},
    records::{encryption::KeysInUse, machine::MachineRecord},
    site::StepError,
};

/// The encryption configuration of a new machine.
pub(super) struct Encryption {
    /// The configuration to add to the boot data, unless the boot data has it already.
    pub(super) to_add: Option<Zeroizing<String>>,
    /// The record of its keys.
    pub(super) keys: KeysInUse,
}

impl MachineReconciler {
    /// Returns the encryption configuration of the cluster. `file` is the one in the machine's boot
    /// data.
    ///
    /// The Secret is read from the API server, not from the cache, so that the next machine gets
    /// rotated keys.
    pub(super) async fn encryption(
        &self,
        context: &MachineContext,
        file: Option<Zeroizing<String>>,
    ) -> Result<Encryption, StepError<Blocked>> {
        let refuse = |reason: MachineReason, message: String| {
            Err(blocked(condition_types::MEDIA, reason, message).into())
        };
        let Some(cluster) = context.cluster.as_deref() else {
            return refuse(
                MachineReason::ClusterNotFound,
                "the Cluster of the machine does not exist".to_owned(),
            );
        };
        let reference = context
            .infra
            .as_ref()
            .and_then(|infra| infra.spec.encryption_provider_config_ref.as_ref());
        let name = reference.map_or_else(
            || encryption::secret_name(cluster),
            |reference| reference.name.clone(),
        );
        let mut secret = self.secrets.get_live(&context.key.with_name(&name)).await?;
        if secret.is_none() && reference.is_some() {
            return refuse(
                MachineReason::SecretNotFound,
                format!("Secret {name} of encryptionProviderConfigRef does not exist"),
            );
        }
        let is_generated =
            reference.is_none() && secret.as_deref().is_some_and(encryption::is_generated);
        let file = file.as_ref().map(|file| file.as_str());
        let candidates = Candidates {
            file,
            secret: secret
                .as_deref()
                .map(|secret| text_of(secret).unwrap_or_default()),
            is_generated,
        };
        let peers = self.booted_peers(context);
        let mut in_use = Vec::new();
        for peer in &peers {
            in_use.push(self.keys_of(context, peer, candidates).await?);
        }
        let mut source =
            encryption::choose(candidates, &in_use, cluster.is_control_plane_initialized());
        if matches!(source, Source::Missing | Source::Changed)
            && !self.may_encrypt(context, &peers).await?
        {
            source = encryption::choose(candidates, &[], false);
        }
        match source {
            Source::Files => {
                return Ok(Encryption {
                    to_add: None,
                    keys: KeysInUse::of(file.unwrap_or_default(), true),
                });
            }
            Source::Missing => {
                return refuse(
                    MachineReason::EncryptionKeyMissing,
                    encryption::describe_missing(cluster),
                );
            }
            Source::Changed
                if secret
                    .as_deref()
                    .is_none_or(|secret| text_of(secret).is_some()) =>
            {
                let message = format!(
                    "the encryption configuration lacks the key that the control plane machines \
                     use; add the key from their {ENCRYPTION_PATH} to Secret {name}, or to that \
                     file in the KubeadmControlPlane if they got it from there"
                );
                return refuse(MachineReason::EncryptionKeyChanged, message);
            }
            Source::New => {
                let new = encryption::new_secret(cluster)?;
                let uid = cluster.uid().unwrap_or_default();
                let created = fault::around(
                    "machine-create-encryption-secret",
                    self.writer.create_secret(&new, &uid),
                );
                secret = Some(Arc::new(created.await?));
            }
            Source::Secret | Source::Changed => {}
        }
        match secret.as_deref().and_then(text_of) {
            Some(text) => Ok(Encryption {
                to_add: Some(Zeroizing::new(text.to_owned())),
                keys: KeysInUse::of(text, false),
            }),
            None => refuse(
                MachineReason::SecretInvalid,
                format!("Secret {name} does not have the key {KEY}"),
            ),
        }
    }

    /// Returns the other control plane machines that have got their boot data.
    fn booted_peers(&self, context: &MachineContext) -> Vec<Arc<DCSMachine>> {
        let mut peers = self.other_machines(context);
        peers.retain(|peer| {
            let has_media =
                || MachineRecord::from_machine(peer).is_ok_and(|record| record.media.is_some());
            peer.labels().contains_key(labels::CONTROL_PLANE)
                && (peer.was_provisioned() || has_media())
        });
        // The VM of a failed host can outlast a rotation of the key.
        peers.retain(|peer| {
            !self
                .caches
                .owner_of(peer)
                .is_some_and(|owner| owner.is_assumed_off())
        });
        peers
    }

    /// Returns the keys of another control plane machine.
    ///
    /// Without a record of them, a machine of this provider has the file of its boot data if there
    /// is one. Other implementations of this API replace that file, so only a Secret can have their
    /// key.
    async fn keys_of(
        &self,
        context: &MachineContext,
        peer: &DCSMachine,
        candidates: Candidates<'_>,
    ) -> Result<KeysInUse, ReconcileError> {
        let media = MachineRecord::from_machine(peer)
            .ok()
            .and_then(|record| record.media);
        match media.map(|media| media.encryption) {
            Some(Some(recorded)) => return Ok(recorded),
            None if !candidates.is_generated => return Ok(KeysInUse::default()),
            _ => {}
        }
        let name = self
            .caches
            .owner_of(peer)
            .and_then(|owner| owner.spec.bootstrap.data_secret_name.clone());
        let bootstrap = match name {
            Some(name) => self.secrets.get(&context.key.with_name(name)).await?,
            None => None,
        };
        let Some(bootstrap) = bootstrap else {
            return Ok(KeysInUse {
                from_files: candidates.file.is_some(),
                keys: Vec::new(),
            });
        };
        let value = secrets::value(&bootstrap, "value").unwrap_or_default();
        let file = format_of(&bootstrap)
            .ok()
            .and_then(|format| guest::encryption_file(format, value));
        Ok(file
            .map(|file| KeysInUse::of(&file, true))
            .unwrap_or_default())
    }

    /// Returns whether the API server of this machine or of another one may encrypt.
    async fn may_encrypt(
        &self,
        context: &MachineContext,
        peers: &[Arc<DCSMachine>],
    ) -> Result<bool, ReconcileError> {
        let owners: Vec<_> = peers
            .iter()
            .map(|peer| self.caches.owner_of(peer))
            .chain([context.owner.clone()])
            .collect();
        for owner in owners {
            let Some(owner) = owner else { return Ok(true) };
            if encryption::may_encrypt(encryption::config_of(&self.writer, &owner).await?.as_ref())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn text_of(secret: &Secret) -> Option<&str> {
    std::str::from_utf8(secrets::value(secret, KEY)?).ok()
}
