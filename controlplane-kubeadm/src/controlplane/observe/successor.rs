//! Reads whether a new Machine could start, only when the next step depends on that.

use std::time::Duration;

use crypto::pki;
use kubeadm::{pki::Purpose, rotation::revision};
use manager::{ErrorCategory, ObjectKey, ReconcileError, secrets::text};
use operations::concurrency::Operation;

use super::{
    super::{
        ControlPlaneReconciler,
        decide::successor::{self, Need},
        facts::{Facts, FullPool},
    },
    ManagementState,
};
use crate::{
    credentials::Reader,
    replacement::{control_plane::Prerequisites, template::is_being_checked},
};

impl ControlPlaneReconciler {
    /// Completes the facts with the state of the credentials, and with the obstacle for a
    /// successor.
    pub(in crate::controlplane) async fn observe_successor(
        &self,
        observed: &ManagementState,
        facts: &mut Facts,
    ) -> Result<(), ReconcileError> {
        let cluster = ObjectKey::of(&*observed.cluster);
        let reader = Reader::live(&self.replacer.secrets, &cluster);
        let authority = self
            .secrets
            .get(
                &observed.desired,
                &Purpose::ClusterCa.secret_name(&cluster.name),
            )
            .await?;
        let rotated = authority.filter(|secret| revision(&**secret) > 0);
        // A rotation holds with two CAs after its object was deleted.
        if rotated
            .as_ref()
            .is_some_and(|secret| pki::split(&text(secret, "tls.crt")).len() > 1)
        {
            facts.running.push(Operation::Trust);
        }
        facts.successor_obstacle = match successor::need(facts) {
            Some(Need::Credentials) if rotated.is_some() || observed.rotation.is_some() => {
                reader.obstacle().await?
            }
            Some(Need::Everything { leaving }) => self
                .prerequisites(observed, reader)
                .await?
                .obstacle(Some(&leaving)),
            Some(Need::Succession) => {
                let found = self.prerequisites(observed, reader).await?;
                let names = facts.machines.iter().map(|machine| machine.name.clone());
                facts.full_pool = found.obstacle(None).map(|message| FullPool {
                    message,
                    freed_by: names
                        .filter(|name| found.obstacle(Some(name)).is_none())
                        .collect(),
                });
                found.missing
            }
            _ => None,
        };
        Ok(())
    }

    async fn prerequisites(
        &self,
        observed: &ManagementState,
        reader: Reader<'_>,
    ) -> Result<Prerequisites, ReconcileError> {
        let subject = observed
            .desired
            .subject(&observed.cluster, &observed.machines);
        let template = self
            .external_objects
            .get(subject.template, &reader.cluster.namespace)
            .await?;
        if template.is_some_and(|template| is_being_checked(&template, observed.now)) {
            let message = format!("waiting for the check of {}", subject.template.name);
            return Err(ReconcileError::new(
                ErrorCategory::Waiting(Duration::from_secs(1)),
                message,
            ));
        }
        self.replacer.prerequisites(subject, reader).await
    }
}
