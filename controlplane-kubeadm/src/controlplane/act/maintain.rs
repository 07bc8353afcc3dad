//! Maintains a control plane whose Machines match its spec: upgrades the add-ons to its version and
//! records the expiry of certificates.

use std::time::Duration;

use cluster_api::labels::CERTIFICATES_EXPIRY;
use crypto::pki;
use manager::{ObjectKey, Outcome, ReconcileError, fault};
use serde_json::json;

use super::super::{
    AddOnsCheck, ControlPlaneReconciler,
    observe::{ManagementState, WorkloadInspection},
    requeue::may_be_starting,
};
use crate::{
    api::names::{SKIP_CORE_DNS, SKIP_KUBE_PROXY},
    controlplane::status::report::ReconcileReport,
    workload::{
        self, AddOns,
        probe::{Request, Server},
    },
};

/// How long add-ons that are up to date are not read again, unless the spec changes or the cluster
/// was unreachable.
const ADD_ONS_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Requeue interval after a failed upgrade of the add-ons.
const ADD_ONS_RETRY: Duration = Duration::from_secs(60);
/// Requeue interval while the API server is unreachable.
const API_SERVER_RETRY: Duration = Duration::from_secs(10);

impl ControlPlaneReconciler {
    /// Upgrades the add-ons and records the expiry of certificates.
    pub(in crate::controlplane) async fn maintain(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
    ) -> Result<Outcome, ReconcileError> {
        if !inspection.initialized {
            return Ok(Outcome::AwaitChange);
        }
        let Some(client) = &inspection.client else {
            return Ok(Outcome::AwaitChange);
        };
        let cluster = observed.desired.cluster_configuration();
        let add_ons = AddOns {
            version: observed.desired.version.clone(),
            repository: cluster
                .map(|cluster| cluster.image_repository.clone())
                .unwrap_or_default(),
            dns: cluster.and_then(|cluster| cluster.dns.clone()),
            skip_kube_proxy: observed.annotation(SKIP_KUBE_PROXY).is_some(),
            skip_core_dns: observed.annotation(SKIP_CORE_DNS).is_some() || cluster.is_none(),
        };
        let desired_add_ons = format!("{add_ons:?}");
        let now = self.clock.monotonic();
        let is_up_to_date = self.retained.lock().get(key).is_some_and(|retained| {
            retained.add_ons.as_ref().is_some_and(|check| {
                check.desired == desired_add_ons
                    && now.saturating_sub(check.at) < ADD_ONS_CHECK_INTERVAL
            })
        });
        let mut outcome = Outcome::AwaitChange;
        if !is_up_to_date {
            match fault::around("keep-add-ons", workload::upgrade_add_ons(client, &add_ons)).await {
                Ok(()) => {
                    let check = AddOnsCheck {
                        at: now,
                        desired: desired_add_ons,
                    };
                    self.retained.lock().entry(key.clone()).or_default().add_ons = Some(check);
                }
                // No other step depends on the add-ons, so a failure does not end the reconcile.
                Err(error) if error.is_unreachable() => {
                    tracing::debug!(%error, "Cannot read the add-ons yet.");
                    outcome = Outcome::Requeue(API_SERVER_RETRY);
                }
                Err(error) => {
                    tracing::warn!(%error, "Cannot upgrade the add-ons.");
                    report.add_ons = Some(error.to_string());
                    outcome = Outcome::Requeue(ADD_ONS_RETRY);
                }
            }
        }
        if observed.annotation(SKIP_CORE_DNS).is_none() && inspection.workload.is_ok() {
            outcome = outcome.requeue_within(self.spread_dns(key, observed, client).await);
        }
        let is_complete = self.record_certificate_expiry(observed, inspection).await?;
        if inspection.workload.is_ok() && self.read_kubelets_if_due(key, observed, client).await? {
            report.expiring = self.check_expiry(key, observed).await?;
        }
        // An API server has not registered yet or is restarting, so retry soon.
        let is_starting = !is_complete
            && observed
                .machines
                .iter()
                .any(|machine| may_be_starting(machine, observed.now));
        Ok(outcome.requeue_within(is_starting.then_some(API_SERVER_RETRY)))
    }

    /// Records the expiry of certificates in annotations. Returns whether all certificates could be
    /// read.
    pub(in crate::controlplane) async fn record_certificate_expiry(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
    ) -> Result<bool, ReconcileError> {
        let (Some(client), Ok(workload)) = (&inspection.client, &inspection.workload) else {
            return Ok(false);
        };
        let mut is_complete = true;
        for (config, node) in observed.without_expiry(workload) {
            let server = Server::component("kube-apiserver", &node, config.spec.0.bind_port());
            let answer = self
                .actor
                .pods
                .ask(client, &server, None, Request::Nothing)
                .await
                .map_err(|error| error.to_string());
            match answer.and_then(|answer| {
                pki::expiry(&answer.certificate).map_err(|error| error.to_string())
            }) {
                Ok(expiry) => {
                    let expiry = expiry.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
                    let write = self
                        .actor
                        .annotate(&*config, json!({CERTIFICATES_EXPIRY: expiry}));
                    fault::around("note-certificate-expiry", write).await?;
                }
                Err(error) => {
                    tracing::debug!(
                        %error,
                        node,
                        "Cannot read the certificate of the API server yet."
                    );
                    is_complete = false;
                }
            }
        }
        Ok(is_complete)
    }
}
