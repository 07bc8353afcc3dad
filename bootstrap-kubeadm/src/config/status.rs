//! Builds the status of a `KubeadmConfig` from the conditions that a reconcile reports.

use cluster_api::{
    conditions::{
        self, ConditionUpdate, Status, types,
        v1beta1::{self, Condition, Severity},
    },
    paused,
};
use jiff::Timestamp;
use kube::Resource;
use kubeadm::api::v1beta2::{Initialization, KubeadmConfigStatus};
use serde_json::{Value, json};

use super::observe::Facts;

/// Condition type: the bootstrap data exists.
pub const DATA_SECRET_AVAILABLE: &str = "DataSecretAvailable";
/// Condition type: the certificates of the cluster exist.
pub const CERTIFICATES_AVAILABLE: &str = "CertificatesAvailable";

manager::event_reasons! {
    /// The bootstrap token expired or does not exist, so the machine can no longer join.
    BOOTSTRAP_TOKEN_NOT_USABLE = "BootstrapTokenNotUsable";
    /// A Secret with certificates of the cluster is invalid.
    CERTIFICATES_UNUSABLE = "CertificatesUnusable";
    /// The bootstrap data cannot be generated from the spec and the objects that it refers to.
    DATA_SECRET_GENERATION_FAILED = "DataSecretGenerationFailed";
    /// The `ConfigMap` that names the Machine that initializes the control plane is invalid.
    INIT_LOCK_UNREADABLE = "InitLockUnreadable";
}

/// Conditions that a reconcile reports. All others keep their previous state.
#[derive(Clone, Debug)]
pub struct Report {
    conditions: Vec<ConditionUpdate>,
    /// Conditions in the v1beta1 format, and their previous state.
    v1beta1: Vec<Condition>,
    v1beta1_before: Vec<Condition>,
    secret: Option<String>,
    /// Generation after the reconcile changed the spec, if it did.
    generation: Option<i64>,
    continues_at_once: bool,
    has_stored_data: bool,
    warning: Option<Warning>,
}

/// A warning event about a problem that a user must fix.
#[derive(Clone, Debug)]
pub struct Warning {
    /// Reason of the event.
    pub reason: &'static str,
    /// Its note.
    pub message: String,
}

impl Report {
    /// Creates a report with the current conditions of the object.
    pub fn new(facts: &Facts) -> Self {
        let known = [DATA_SECRET_AVAILABLE, CERTIFICATES_AVAILABLE]
            .iter()
            .filter_map(|type_| conditions::get(facts.config.conditions(), type_));
        let secret = if facts.config.is_data_secret_created()
            && let Some(status) = &facts.config.status
            && !status.data_secret_name.is_empty()
        {
            Some(status.data_secret_name.clone())
        } else {
            None
        };
        let deprecated = facts
            .config
            .status
            .as_ref()
            .and_then(|status| status.deprecated.as_ref());
        let v1beta1_before = v1beta1::in_deprecated_status(deprecated);
        let mut v1beta1 = v1beta1_before.clone();
        v1beta1.retain(|condition| condition.type_ != types::READY);
        Self {
            conditions: known.map(ConditionUpdate::from).collect(),
            v1beta1,
            v1beta1_before,
            secret,
            generation: None,
            continues_at_once: false,
            has_stored_data: false,
            warning: None,
        }
    }

    fn set(&mut self, condition: ConditionUpdate, v1beta1: Condition) {
        self.conditions
            .retain(|known| known.type_ != condition.type_);
        self.conditions.push(condition);
        self.v1beta1.retain(|known| known.type_ != v1beta1.type_);
        self.v1beta1.push(v1beta1);
    }

    fn set_data_secret_missing(
        &mut self,
        message: String,
        severity: Severity,
        v1beta1_reason: &str,
    ) {
        let v1beta1 =
            Condition::new_false(DATA_SECRET_AVAILABLE, severity, v1beta1_reason, &message);
        self.set(
            ConditionUpdate::new(DATA_SECRET_AVAILABLE, false, "NotAvailable", message),
            v1beta1,
        );
    }

    /// Reports that the bootstrap data is waiting for the infrastructure of the cluster.
    pub fn set_waiting_for_infrastructure(&mut self) {
        let message =
            "Waiting for Cluster status.initialization.infrastructureProvisioned to be true";
        self.set_data_secret_missing(
            message.to_owned(),
            Severity::Info,
            "WaitingForClusterInfrastructure",
        );
    }

    /// Reports that the bootstrap data is waiting for another machine that initializes the control
    /// plane.
    pub fn set_waiting_for_control_plane(&mut self, message: impl Into<String>) {
        self.set_data_secret_missing(
            message.into(),
            Severity::Info,
            "WaitingForControlPlaneAvailable",
        );
    }

    /// Reports that the bootstrap data is waiting, with a message that names the missing object or
    /// value.
    pub fn set_waiting(&mut self, message: impl Into<String>) {
        self.set_data_secret_missing(
            message.into(),
            Severity::Warning,
            "DataSecretGenerationFailed",
        );
    }

    /// Reports that the bootstrap data cannot be generated until a user fixes a problem. Also emits
    /// an event.
    pub fn set_failed(&mut self, message: impl Into<String>) {
        let message = message.into();
        self.add_warning(DATA_SECRET_GENERATION_FAILED, &message);
        self.set_waiting(message);
    }

    /// Reports that this reconcile has stored the bootstrap data in a Secret.
    pub fn set_stored(&mut self, secret: String) {
        self.has_stored_data = true;
        self.set_data_secret(secret);
    }

    /// Whether this reconcile has stored the bootstrap data.
    pub fn has_stored_data(&self) -> bool {
        self.has_stored_data
    }

    /// Adds a warning event about a problem that a user must fix.
    pub fn add_warning(&mut self, reason: &'static str, message: impl Into<String>) {
        self.warning = Some(Warning {
            reason,
            message: message.into(),
        });
    }

    /// Returns the warning event.
    pub fn warning(&self) -> Option<&Warning> {
        self.warning.as_ref()
    }

    /// Reports that the bootstrap data exists, but its machine can no longer join with it.
    pub fn set_token_not_usable(&mut self, message: impl Into<String>) {
        let message = message.into();
        self.add_warning(BOOTSTRAP_TOKEN_NOT_USABLE, &message);
        let v1beta1 = Condition::new_false(
            DATA_SECRET_AVAILABLE,
            Severity::Error,
            "BootstrapTokenNotUsable",
            &message,
        );
        self.set(
            ConditionUpdate::new(
                DATA_SECRET_AVAILABLE,
                false,
                "BootstrapTokenNotUsable",
                message,
            ),
            v1beta1,
        );
    }

    /// Reports that the certificates exist.
    pub fn set_certificates_available(&mut self) {
        let v1beta1 = Condition::new_true(CERTIFICATES_AVAILABLE);
        self.set(
            ConditionUpdate::new_true(CERTIFICATES_AVAILABLE, "Available"),
            v1beta1,
        );
    }

    /// Reports that certificates are missing. `is_managed_here` is set if this provider creates
    /// them.
    pub fn set_certificates_missing(&mut self, message: impl Into<String>, is_managed_here: bool) {
        let message = message.into();
        let (severity, reason) = if is_managed_here {
            (Severity::Warning, "CertificatesGenerationFailed")
        } else {
            (Severity::Error, "CertificatesCorrupted")
        };
        let v1beta1 = Condition::new_false(CERTIFICATES_AVAILABLE, severity, reason, &message);
        self.set(
            ConditionUpdate::new(
                CERTIFICATES_AVAILABLE,
                Status::Unknown,
                "InternalError",
                message,
            ),
            v1beta1,
        );
    }

    /// Reports the Secret with the bootstrap data.
    pub fn set_data_secret(&mut self, name: impl Into<String>) {
        self.secret = Some(name.into());
        self.set_data_secret_available();
    }

    /// Reports that the bootstrap data is still available.
    pub fn set_data_secret_available(&mut self) {
        let v1beta1 = Condition::new_true(DATA_SECRET_AVAILABLE);
        self.set(
            ConditionUpdate::new_true(DATA_SECRET_AVAILABLE, "Available"),
            v1beta1,
        );
    }

    /// Sets the observed generation, after the reconcile itself has changed the spec.
    pub fn set_observed_generation(&mut self, generation: Option<i64>) {
        self.generation = generation;
    }

    /// Marks the reconcile as incomplete: it only ends to read back its own write, and continues at
    /// once.
    pub fn continue_at_once(&mut self) {
        self.continues_at_once = true;
    }

    /// Whether the next reconcile follows at once.
    pub fn continues_at_once(&self) -> bool {
        self.continues_at_once
    }

    /// Builds the complete status. `complete` is set if the reconcile succeeded.
    pub fn to_status(&self, facts: &Facts, complete: bool, now: Timestamp) -> KubeadmConfigStatus {
        let generation = self.generation.or(facts.config.metadata.generation);
        let before = facts.config.status.clone().unwrap_or_default();
        let paused = paused::condition(Some(&facts.cluster), facts.config.meta());
        // Nothing else is known of a paused config, which has no status after a move.
        if paused::is_paused(Some(&facts.cluster), facts.config.meta()) {
            let mut conditions = before.conditions.clone();
            conditions.retain(|condition| condition.type_ != paused.type_);
            conditions.extend(conditions::update_conditions(
                &before.conditions,
                vec![paused],
                generation,
                now,
            ));
            return KubeadmConfigStatus {
                conditions,
                ..before
            };
        }
        let mut conditions = self.conditions.clone();
        conditions.extend([self.ready(), paused]);
        KubeadmConfigStatus {
            conditions: conditions::update_conditions(
                &before.conditions,
                conditions,
                generation,
                now,
            ),
            initialization: self.secret.as_ref().map(|_| Initialization {
                data_secret_created: Some(true),
            }),
            data_secret_name: self.secret.clone().unwrap_or_default(),
            observed_generation: if complete {
                generation
            } else {
                before.observed_generation
            },
            deprecated: self.deprecated(before.deprecated, now),
        }
    }

    /// Returns the deprecated v1beta1 status. Fields other than the conditions are kept.
    fn deprecated(&self, before: Option<Value>, now: Timestamp) -> Option<Value> {
        let Some(ready) = v1beta1::summarize(&self.v1beta1) else {
            return before;
        };
        let mut conditions = self.v1beta1.clone();
        conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
        conditions.insert(0, ready);
        // Upstream's provider also changes the transition time with severity, reason and message.
        let details = |condition: &Condition| {
            (
                condition.severity,
                condition.reason.clone(),
                condition.message.clone(),
            )
        };
        let mut unchanged = self.v1beta1_before.clone();
        unchanged.retain(|old| {
            conditions
                .iter()
                .any(|new| new.type_ == old.type_ && details(new) == details(old))
        });
        let mut all = before.unwrap_or_default();
        all["v1beta1"]["conditions"] =
            json!(v1beta1::update_conditions(&unchanged, conditions, now));
        Some(all)
    }

    fn ready(&self) -> ConditionUpdate {
        let mut worst = Status::True;
        let mut lines = Vec::new();
        for type_ in [DATA_SECRET_AVAILABLE, CERTIFICATES_AVAILABLE] {
            let found = self
                .conditions
                .iter()
                .find(|condition| condition.type_ == type_);
            let (status, text) = match found {
                Some(condition) if condition.message.is_empty() => {
                    (condition.status, condition.reason.clone())
                }
                Some(condition) => (condition.status, condition.message.clone()),
                None => (
                    Status::Unknown,
                    format!("Condition {type_} not yet reported"),
                ),
            };
            if status != Status::True {
                lines.push(format!("* {type_}: {text}"));
            }
            worst = match (worst, status) {
                (Status::False, _) | (_, Status::False) => Status::False,
                (Status::Unknown, _) | (_, Status::Unknown) => Status::Unknown,
                _ => Status::True,
            };
        }
        let reason = match worst {
            Status::True => "Ready",
            Status::False => "NotReady",
            Status::Unknown => "ReadyUnknown",
        };
        ConditionUpdate::new(types::READY, worst, reason, lines.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::decide::tests::facts, *};

    fn condition<'a>(status: &'a KubeadmConfigStatus, type_: &str) -> (&'a str, &'a str, &'a str) {
        let found = conditions::get(&status.conditions, type_).unwrap();
        (
            found.status.as_str(),
            found.reason.as_str(),
            found.message.as_str(),
        )
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Returns the same facts with this status.
    fn showing(facts: &Facts, status: &KubeadmConfigStatus) -> Facts {
        let mut config = facts.config.as_ref().clone();
        // Serialize and parse it, as the API server does.
        config.status = serde_json::from_value(serde_json::to_value(status).unwrap()).unwrap();
        Facts {
            config: config.into(),
            ..facts.clone()
        }
    }

    #[test]
    fn ready_summarizes_other_conditions() {
        let facts = facts(json!({}));
        let mut report = Report::new(&facts);
        report.set_waiting("Secret files is missing");
        let status = report.to_status(&facts, false, at(0));
        assert_eq!(
            condition(&status, "Ready"),
            (
                "False",
                "NotReady",
                "* DataSecretAvailable: Secret files is missing\n* CertificatesAvailable: \
                 Condition CertificatesAvailable not yet reported"
            )
        );
        assert_eq!(
            (status.observed_generation, status.initialization),
            (None, None)
        );
        report.set_certificates_available();
        report.set_data_secret("m");
        let status = report.to_status(&facts, true, at(0));
        assert_eq!(condition(&status, "Ready"), ("True", "Ready", ""));
        assert_eq!(
            (status.data_secret_name.as_str(), status.observed_generation),
            ("m", Some(2))
        );
    }

    #[test]
    fn v1beta1_conditions_have_reason_and_severity() {
        let facts = facts(json!({}));
        let mut report = Report::new(&facts);
        let shown = |report: &Report| -> Vec<_> {
            let status = serde_json::to_value(report.to_status(&facts, true, at(0))).unwrap();
            let conditions = status["deprecated"]["v1beta1"]["conditions"]
                .as_array()
                .unwrap()
                .clone();
            let brief = |c: &Value| {
                format!(
                    "{} {} {} {}",
                    c["type"], c["status"], c["severity"], c["reason"]
                )
                .replace('"', "")
            };
            conditions.iter().map(brief).collect()
        };
        report.set_waiting_for_infrastructure();
        let waits = "DataSecretAvailable False Info WaitingForClusterInfrastructure";
        assert_eq!(
            shown(&report),
            [&waits.replace("DataSecretAvailable", "Ready"), waits]
        );
        report.set_certificates_missing("gone", false);
        assert_eq!(
            shown(&report)[..2],
            [
                "Ready False Error CertificatesCorrupted",
                "CertificatesAvailable False Error CertificatesCorrupted"
            ]
        );
        report.set_certificates_available();
        report.set_waiting("no");
        assert_eq!(
            shown(&report)[0],
            "Ready False Warning DataSecretGenerationFailed"
        );
        report.set_data_secret("m");
        assert_eq!(
            shown(&report),
            [
                "Ready True null null",
                "CertificatesAvailable True null null",
                "DataSecretAvailable True null null"
            ]
        );
    }

    #[test]
    fn status_is_stable_without_new_reports() {
        let facts = facts(json!({}));
        let mut report = Report::new(&facts);
        report.set_certificates_available();
        report.set_waiting("Secret files is missing");
        let first = report.to_status(&facts, true, at(1));
        let seen = showing(&facts, &first);
        let again = Report::new(&seen).to_status(&seen, true, at(2));
        assert_eq!(
            serde_json::to_value(&again).unwrap(),
            serde_json::to_value(&seen.config.status).unwrap()
        );
    }

    #[test]
    fn v1beta1_transition_time_changes_with_message() {
        let facts = facts(json!({}));
        let mut report = Report::new(&facts);
        report.set_waiting("Secret a is missing");
        let first = showing(&facts, &report.to_status(&facts, true, at(1)));
        report = Report::new(&first);
        report.set_waiting("Secret b is missing");
        let status = report.to_status(&first, true, at(2));
        let conditions = v1beta1::in_deprecated_status(status.deprecated.as_ref());
        assert!(
            conditions
                .iter()
                .all(|condition| condition.last_transition_time.0 == at(2))
        );
    }

    #[test]
    fn keeps_other_v1beta1_fields() {
        let facts = facts(
            json!({"config": {"status": {"deprecated": {"v1beta1": {"failureReason": "Old"}}}}}),
        );
        let mut report = Report::new(&facts);
        report.set_data_secret("m");
        let status = serde_json::to_value(report.to_status(&facts, true, at(1))).unwrap();
        assert_eq!(status["deprecated"]["v1beta1"]["failureReason"], "Old");
        assert_eq!(
            status["deprecated"]["v1beta1"]["conditions"][0]["type"],
            "Ready"
        );
    }

    #[test]
    fn data_secret_created_stays_true() {
        let created = json!({
            "config": {
                "status": {"dataSecretName": "m", "initialization": {"dataSecretCreated": true}},
            },
        });
        let facts = facts(created);
        let mut report = Report::new(&facts);
        report.set_token_not_usable("the bootstrap token was deleted");
        let status = report.to_status(&facts, true, at(1));
        assert_eq!(
            status.initialization,
            Some(Initialization {
                data_secret_created: Some(true)
            })
        );
        assert_eq!(
            condition(&status, DATA_SECRET_AVAILABLE),
            (
                "False",
                "BootstrapTokenNotUsable",
                "the bootstrap token was deleted"
            )
        );
    }
}
