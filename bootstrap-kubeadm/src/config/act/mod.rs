//! Effects of the `KubeadmConfig` controller.

mod certificates;
mod init_lock;
mod tokens;

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kubeadm::api::spec::KubeadmConfigSpec;
use manager::{
    BlockingExecutor, ErrorCategory, EventRecorder, Manager, ObjectKey, Outcome, ReconcileError,
    Writer,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    clock::Clock,
    fault,
    random::Random,
    secrets::SecretCache,
    workload::WorkloadClusters,
};
use serde_json::{Value, json};

use super::{
    Settings,
    certificates::{Certificates, CertificatesError, MachineRole, find_certificates},
    data_secret::{self, ExistingSecret},
    decide::Step,
    discovery::{self, DiscoveryStep},
    observe::{DataSecret, Facts},
    references::{self, ReferenceError, ResolvedReferences},
    render,
    status::{self, Report, Warning},
};
use tokens::TokenRefresh;

/// Names of all effects. Crash points are named after them.
pub const EFFECTS: &[&str] = &[
    "label-referenced-secret",
    "take-init-lock",
    "remove-stale-lock",
    "release-init-lock",
    "create-certificates",
    "take-over-certificates",
    "record-endpoint",
    "record-revision",
    "create-token",
    "record-discovery",
    "create-data-secret",
    "replace-data-secret",
    "own-data-secret",
    "extend-token",
    "write-status",
];

/// Requeue interval while another machine initializes the control plane.
const WAIT_FOR_INIT: Duration = Duration::from_secs(15);
/// Requeue interval while the endpoint, a Secret or a key of a Secret is missing.
const WAIT_FOR_INPUT: Duration = Duration::from_secs(10);
/// Requeue interval after a write to the spec, until the cache contains it.
const WAIT_FOR_RECORD: Duration = Duration::from_millis(50);

/// Executes the steps of the `KubeadmConfig` controller.
pub struct Actor {
    writer: Writer,
    secrets: SecretCache,
    workload: WorkloadClusters,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    blocking_executor: BlockingExecutor,
    settings: Settings,
    events: EventRecorder,
    /// UIDs of clusters whose init lock has been released.
    released_locks: BoundedCache<String>,
    /// UIDs of clusters that own their certificates.
    certificate_owners: BoundedCache<String>,
}

impl Actor {
    /// Creates an actor with the clients and caches of a manager.
    pub fn new(manager: &Manager, settings: Settings) -> Self {
        Self {
            writer: manager.writer(),
            secrets: manager.secrets(),
            workload: manager
                .workload()
                .dropping_unused_after(tokens::UNUSED_CLIENT),
            clock: manager.clock(),
            random: manager.random(),
            blocking_executor: manager.blocking_executor(),
            settings,
            events: manager.events(),
            released_locks: BoundedCache::new(MAX_OBJECTS),
            certificate_owners: BoundedCache::new(MAX_OBJECTS),
        }
    }

    /// Executes a step and adds the resulting conditions to the report.
    pub async fn act(
        &self,
        facts: &Facts,
        step: Step,
        report: &mut Report,
    ) -> Result<Outcome, ReconcileError> {
        match step {
            Step::Deleting | Step::Paused => Ok(Outcome::AwaitChange),
            Step::WaitForInfrastructure => {
                report.set_waiting_for_infrastructure();
                Ok(Outcome::AwaitChange)
            }
            Step::RestoreStatus { secret } => {
                report.set_data_secret(secret);
                report.set_certificates_available();
                Ok(Outcome::AwaitChange)
            }
            Step::Complete => {
                report.set_data_secret_available();
                report.set_certificates_available();
                Ok(Outcome::AwaitChange)
            }
            Step::RefreshToken => {
                report.set_certificates_available();
                match self.refresh_token(facts, report).await? {
                    // Bootstrap data of a pool follows its token and its spec, as the pool may
                    // create further machines.
                    TokenRefresh::Valid if facts.owner.is_pool => {
                        self.join(facts, false, report).await
                    }
                    TokenRefresh::Valid => Ok(Outcome::Requeue(self.settings.token_ttl / 3)),
                    TokenRefresh::Replaced => Ok(Outcome::Requeue(WAIT_FOR_RECORD)),
                }
            }
            Step::WaitForControlPlane => {
                report.set_waiting_for_control_plane(
                    "Waiting for Cluster control plane to be initialized",
                );
                // The Cluster is watched.
                Ok(Outcome::AwaitChange)
            }
            Step::Init => self.init(facts, report).await,
            Step::Restore => self.restore(facts, report).await,
            Step::Join { control_plane } => self.join(facts, control_plane, report).await,
        }
    }

    /// Writes the status, unless the controller continues at once: then the next reconcile writes a
    /// newer one.
    pub async fn write_status(
        &self,
        facts: &Facts,
        report: &Report,
        complete: bool,
    ) -> Result<(), ReconcileError> {
        if complete && report.continues_at_once() {
            return Ok(());
        }
        if let Some(Warning { reason, message }) = report.warning() {
            self.events
                .warning(facts.config.as_ref(), "GenerateBootData", reason, message)
                .await;
        }
        let status = report.to_status(facts, complete, self.clock.now());
        fault::around(
            "write-status",
            self.writer
                .apply_status(facts.config.as_ref(), &status, &[]),
        )
        .await
    }

    /// Returns whether the Secret with the bootstrap data exists, and repairs its owner reference
    /// and its label. Only reads its metadata. Once per cluster, also repairs the owners of its
    /// certificates.
    pub async fn check_data_secret(&self, facts: &Facts) -> Result<DataSecret, ReconcileError> {
        let cluster = facts.cluster.uid().unwrap_or_default();
        if facts.cluster.spec.control_plane_ref.is_none()
            && self.certificate_owners.get(&cluster).is_none()
        {
            self.adopt_certificates(facts).await?;
            self.certificate_owners.insert(cluster, ());
        }
        let secrets = self
            .writer
            .api::<Secret>(&facts.config.namespace().unwrap_or_default());
        let Some(found) = secrets.get_metadata_opt(&facts.config.name_any()).await? else {
            return Ok(DataSecret::Lost);
        };
        match data_secret::repair(&found.metadata, facts) {
            Ok(None) => {}
            Ok(Some(change)) => {
                let secret = Secret {
                    metadata: found.metadata,
                    ..Secret::default()
                };
                fault::around(
                    "own-data-secret",
                    self.writer.merge(&secret, json!({"metadata": change})),
                )
                .await?;
            }
            // The machine can use the data regardless of the Secret's owner.
            Err(reason) => tracing::debug!(
                reason,
                "The Secret with the bootstrap data has another controller."
            ),
        }
        Ok(DataSecret::Present)
    }

    /// Reads the values that the spec refers to, and labels their Secrets so that they move with
    /// the cluster.
    async fn resolve(&self, facts: &Facts) -> Result<ResolvedReferences, ReferenceError> {
        let resolved = references::resolve(facts, &self.secrets, self.writer.client()).await?;
        let patch = json!({"metadata": {"labels": {cluster_api::labels::MOVE: ""}}});
        for name in &resolved.unmoved {
            let key = ObjectKey::of(facts.config.as_ref()).with_name(name);
            let labelled = self.writer.merge_unchecked::<Secret>(&key, &patch);
            // A policy that protects the Secret must not keep machines from booting.
            if let Err(error) = fault::around("label-referenced-secret", labelled).await {
                tracing::warn!(
                    %error,
                    secret = name,
                    "Cannot label a Secret, so clusterctl move leaves it behind."
                );
            }
        }
        Ok(resolved)
    }

    async fn init(&self, facts: &Facts, report: &mut Report) -> Result<Outcome, ReconcileError> {
        let resolved = match self.resolve(facts).await {
            Ok(resolved) => resolved,
            Err(error) => return missing_reference(error, report),
        };
        // Validate before taking the lock: an invalid config must not keep other machines from
        // initializing the cluster.
        render::init(facts, &facts.config.spec.0, &[], &resolved)
            .map_err(|error| refuse(&error, report))?;
        let is_managed = facts.cluster.spec.control_plane_ref.is_some();
        let found = if is_managed {
            Some(find_certificates(facts, MachineRole::Init, &self.secrets).await)
        } else {
            None
        };
        if let Some(Err(missing)) = found {
            return missing_certificates(missing, is_managed, report);
        }
        if !self.acquire_lock(facts, report).await? {
            return Ok(Outcome::Requeue(WAIT_FOR_INIT));
        }
        if self.is_already_initialized(facts).await? {
            self.return_lock(facts).await;
            report.set_waiting_for_control_plane(
                "Waiting for the cache to show that the control plane is initialized",
            );
            return Ok(Outcome::Requeue(WAIT_FOR_RECORD));
        }
        let outcome = self.create_cluster(facts, &resolved, found, report).await;
        if !self.may_create_cluster(facts, &outcome).await {
            self.return_lock(facts).await;
        }
        outcome
    }

    /// Needs no lock, because the control plane provider chooses the machine, and never creates
    /// certificates.
    async fn restore(&self, facts: &Facts, report: &mut Report) -> Result<Outcome, ReconcileError> {
        let resolved = match self.resolve(facts).await {
            Ok(resolved) => resolved,
            Err(error) => return missing_reference(error, report),
        };
        let (certificates, spec) = match self.current_certificates(facts, MachineRole::Init).await {
            Ok(found) => found,
            Err(missing) => return missing_certificates(missing, true, report),
        };
        self.store_init(facts, &spec, &certificates, &resolved, report)
            .await
    }

    /// Generates the bootstrap data for the machine that initializes the cluster. No other machine
    /// may do so.
    async fn create_cluster(
        &self,
        facts: &Facts,
        resolved: &ResolvedReferences,
        found: Option<Result<Certificates, CertificatesError>>,
        report: &mut Report,
    ) -> Result<Outcome, ReconcileError> {
        let is_managed = found.is_some();
        let found = match found {
            Some(found) => found,
            None => self.find_or_create_certificates(facts).await,
        };
        let certificates = match found {
            Ok(found) => found,
            Err(missing) => return missing_certificates(missing, is_managed, report),
        };
        self.store_init(facts, &facts.config.spec.0, &certificates, resolved, report)
            .await
    }

    async fn store_init(
        &self,
        facts: &Facts,
        spec: &KubeadmConfigSpec,
        certificates: &Certificates,
        resolved: &ResolvedReferences,
        report: &mut Report,
    ) -> Result<Outcome, ReconcileError> {
        self.certificate_owners
            .insert(facts.cluster.uid().unwrap_or_default(), ());
        report.set_certificates_available();
        let rendered = render::init(facts, spec, certificates, resolved);
        self.record_endpoint(facts, report).await?;
        self.store_data_secret(facts, rendered, resolved, report)
            .await?;
        Ok(Outcome::AwaitChange)
    }

    /// Whether the machine has its bootstrap data, or may still get it without changes by the user.
    /// Otherwise, the lock is released for another machine. If the API server did not respond, the
    /// data may exist or be written late.
    async fn may_create_cluster(
        &self,
        facts: &Facts,
        outcome: &Result<Outcome, ReconcileError>,
    ) -> bool {
        let is_refused = match outcome {
            Ok(outcome) => *outcome != Outcome::AwaitChange,
            Err(error) => {
                error.is_rejected()
                    || matches!(
                        error.category,
                        ErrorCategory::Terminal | ErrorCategory::Waiting(_)
                    )
            }
        };
        if !is_refused {
            return true;
        }
        let secrets = self
            .writer
            .api::<Secret>(&facts.config.namespace().unwrap_or_default());
        match secrets.get_opt(&facts.config.name_any()).await {
            Ok(found) => found.is_some_and(|secret| data_secret::is_of(&secret, facts)),
            Err(_) => true,
        }
    }

    /// Records the endpoint of the new cluster in the spec, where users and other providers read
    /// it.
    async fn record_endpoint(
        &self,
        facts: &Facts,
        report: &mut Report,
    ) -> Result<(), ReconcileError> {
        let Some(endpoint) = facts.endpoint() else {
            return Ok(());
        };
        if facts
            .cluster_configuration()
            .control_plane_endpoint
            .is_empty()
        {
            let spec = json!({"clusterConfiguration": {"controlPlaneEndpoint": endpoint}});
            let record = self.writer.merge_spec(facts.config.as_ref(), &spec);
            let recorded = fault::around("record-endpoint", record).await?;
            report.set_observed_generation(recorded.metadata.generation);
        }
        Ok(())
    }

    async fn join(
        &self,
        facts: &Facts,
        control_plane: bool,
        report: &mut Report,
    ) -> Result<Outcome, ReconcileError> {
        let resolved = match self.resolve(facts).await {
            Ok(resolved) => resolved,
            Err(error) => return missing_reference(error, report),
        };
        // Validate before creating a token, so that an invalid config does not create tokens.
        render::join(facts, &facts.config.spec.0, &[], &resolved, control_plane)
            .map_err(|error| refuse(&error, report))?;
        let role = if control_plane {
            MachineRole::JoinControlPlane
        } else {
            MachineRole::JoinWorker
        };
        let certificates = match find_certificates(facts, role, &self.secrets).await {
            Ok(found) => found,
            Err(missing) => return missing_certificates(missing, true, report),
        };
        report.set_certificates_available();
        if let Some(again) = self
            .complete_discovery(facts, &certificates, control_plane, report)
            .await?
        {
            return Ok(Outcome::Requeue(again));
        }
        let (certificates, spec) = match self.current_certificates(facts, role).await {
            Ok(found) => found,
            Err(missing) => return missing_certificates(missing, true, report),
        };
        let rendered = render::join(facts, &spec, &certificates, &resolved, control_plane);
        self.store_data_secret(facts, rendered, &resolved, report)
            .await?;
        self.release_lock(facts).await;
        Ok(Outcome::Requeue(self.settings.token_ttl / 3))
    }

    /// Completes the discovery settings of a joining machine in the spec. After a write, returns
    /// the time until the next reconcile, which reads the settings back before using them. So a
    /// stale cache cannot lead to a second token.
    async fn complete_discovery(
        &self,
        facts: &Facts,
        certificates: &Certificates,
        control_plane: bool,
        report: &mut Report,
    ) -> Result<Option<Duration>, ReconcileError> {
        let ca = certificates
            .first()
            .map(|(_, pair)| pair.certificate.as_str())
            .unwrap_or_default();
        let discovery =
            match discovery::next_step(facts, ca).map_err(|error| refuse(&error, report))? {
                DiscoveryStep::Complete => return Ok(None),
                DiscoveryStep::WaitForEndpoint => {
                    report.set_waiting("Waiting for Cluster spec.controlPlaneEndpoint to be set");
                    return Ok(Some(WAIT_FOR_INPUT));
                }
                DiscoveryStep::Record(discovery) => discovery,
                DiscoveryStep::CreateToken => {
                    // Check for permanent errors first, to avoid creating a token that is never
                    // used.
                    discovery::with_token(facts, ca, "").map_err(|error| refuse(&error, report))?;
                    let token = self.create_token(facts).await.inspect_err(|error| {
                        report.set_waiting(format!("Waiting for the workload cluster: {error}"));
                    })?;
                    discovery::with_token(facts, ca, &token.expose())
                        .map_err(|error| refuse(&error, report))?
                }
            };
        let mut join = json!({"discovery": discovery});
        if control_plane {
            join["controlPlane"] = json!({});
        }
        self.record_join(facts, join).await?;
        report.continue_at_once();
        Ok(Some(WAIT_FOR_RECORD))
    }

    /// Merges changes into `joinConfiguration` in the spec.
    async fn record_join(&self, facts: &Facts, join: Value) -> Result<(), ReconcileError> {
        let spec = json!({"joinConfiguration": join});
        fault::around(
            "record-discovery",
            self.writer.merge_spec(facts.config.as_ref(), &spec),
        )
        .await
        .map(drop)
    }

    async fn store_data_secret(
        &self,
        facts: &Facts,
        rendered: Result<Vec<u8>, render::Error>,
        resolved: &ResolvedReferences,
        report: &mut Report,
    ) -> Result<(), ReconcileError> {
        let created = rendered.and_then(|value| data_secret::new_secret(facts, value));
        let mut secret = created.map_err(|error| refuse(&error, report))?;
        data_secret::record_copies(&mut secret, resolved);
        if fault::around("create-data-secret", self.writer.create(&secret))
            .await?
            .is_none()
        {
            let secrets = self
                .writer
                .api::<Secret>(&facts.config.namespace().unwrap_or_default());
            let existing = secrets.get(&secret.name_any()).await?;
            match data_secret::compare(&existing, &secret) {
                ExistingSecret::UpToDate => {}
                ExistingSecret::Outdated => {
                    secret.metadata.resource_version = existing.metadata.resource_version;
                    fault::around("replace-data-secret", self.writer.replace_secret(&secret))
                        .await?;
                }
                ExistingSecret::Conflicting(reason) => {
                    report.set_failed(&reason);
                    return Err(ReconcileError::new(
                        ErrorCategory::Waiting(WAIT_FOR_INPUT),
                        reason,
                    ));
                }
            }
        }
        report.set_stored(facts.config.name_any());
        Ok(())
    }
}

fn missing_reference(
    error: ReferenceError,
    report: &mut Report,
) -> Result<Outcome, ReconcileError> {
    match error {
        ReferenceError::Api(error) => Err(error),
        ReferenceError::Missing(problem) => {
            report.set_failed(problem);
            Ok(Outcome::Requeue(WAIT_FOR_INPUT))
        }
    }
}

fn missing_certificates(
    missing: CertificatesError,
    is_managed: bool,
    report: &mut Report,
) -> Result<Outcome, ReconcileError> {
    match missing {
        CertificatesError::Api(error) => Err(error),
        missing => {
            report.set_certificates_missing(missing.to_string(), !is_managed);
            // A Secret that does not exist is usually about to be created, so do not emit an event.
            if !matches!(missing, CertificatesError::NotFound(_)) {
                report.add_warning(status::CERTIFICATES_UNUSABLE, missing.to_string());
            }
            Ok(Outcome::Requeue(WAIT_FOR_INPUT))
        }
    }
}

/// Reports why bootstrap data cannot be generated. Errors in the object are terminal until it
/// changes. Errors in a Secret are retried, as changes to Secrets do not trigger a reconcile.
fn refuse(error: &render::Error, report: &mut Report) -> ReconcileError {
    report.set_failed(error.to_string());
    let category = match error {
        render::Error::Secret(_) => ErrorCategory::Waiting(WAIT_FOR_INPUT),
        _ => ErrorCategory::Terminal,
    };
    ReconcileError::new(category, error.to_string())
}

#[cfg(test)]
mod tests;
