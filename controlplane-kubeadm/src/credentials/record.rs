//! The state of a rotation, and the order of its steps. One Secret has it together with the keys,
//! so that these are never generated twice and both move with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use crypto::pki::KeyPair;
use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use manager::secrets::text;
use operations::rotation::{Credential, CredentialRotationSpec, Stage, Step};
use serde::{Deserialize, Serialize};

use super::keys::Generations;

const ENTRY: &str = "record";
const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub version: u32,
    pub serial: i64,
    pub credentials: BTreeSet<Credential>,
    /// Whether the stages lead back to the original credentials.
    pub aborted: bool,
    pub stage: Stage,
    pub step: Step,
    /// When the stage and the step began.
    pub stage_since: Timestamp,
    pub step_since: Timestamp,
    /// The revision for the Secrets.
    pub revision: i64,
    /// Machines with a lower revision are old.
    pub control_plane_revision: i64,
    pub worker_revision: i64,
    /// Control plane Machines from before the first change. Only they may lack a revision.
    pub earlier_machines: Vec<String>,
    /// Creation time of the newest pod when the stage was published, by the clock of the workload
    /// cluster.
    pub newest_pod: Option<Timestamp>,
    pub evidence: Vec<String>,
    /// How often the Secrets were written with this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<u8>,
    /// The rollouts that were requested for the worker revision, by `MachineDeployment`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rollouts: BTreeMap<String, Timestamp>,
    /// The last time for which a snapshot was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_request: Option<Timestamp>,
}

impl Record {
    /// `revision` is that of the cluster's Secrets.
    pub fn new(spec: &CredentialRotationSpec, revision: i64, now: Timestamp) -> Self {
        Self {
            version: VERSION,
            serial: spec.serial,
            credentials: spec.credentials.clone(),
            aborted: false,
            stage: Stage::Trust,
            step: Step::TakeSnapshot,
            stage_since: now,
            step_since: now,
            revision,
            control_plane_revision: 0,
            worker_revision: 0,
            earlier_machines: Vec::new(),
            newest_pod: None,
            evidence: Vec::new(),
            writes: None,
            rollouts: BTreeMap::new(),
            snapshot_request: None,
        }
    }

    /// Returns the stage of the Secrets. A snapshot is taken before they change.
    pub fn written(&self) -> Option<Stage> {
        if self.step == Step::TakeSnapshot {
            self.previous_stage()
        } else {
            Some(self.stage)
        }
    }

    pub fn previous_stage(&self) -> Option<Stage> {
        Stage::ALL.into_iter().rfind(|stage| *stage < self.stage)
    }

    /// Whether clients may have the CAs of the [written](Self::written) stage. In stored records, a
    /// restore may have set the step back; only the revision of the workers shows it then.
    fn is_published(&self) -> bool {
        self.step != Step::ReplaceControlPlane || self.worker_revision > self.control_plane_revision
    }

    fn at(&self, step: Step, now: Timestamp) -> Self {
        Self {
            step,
            step_since: now,
            ..self.clone()
        }
    }

    /// Changes the Secrets.
    fn begin(&self, stage: Stage, now: Timestamp) -> Self {
        let revision = self.revision + 1;
        let entered = self.at(Step::ReplaceControlPlane, now);
        Self {
            stage,
            stage_since: now,
            revision,
            control_plane_revision: revision,
            writes: None,
            ..entered
        }
    }

    /// Returns the record after its step has ended.
    pub fn advanced(&self, target: Stage, now: Timestamp) -> Self {
        match (self.step, self.stage.next()) {
            (Step::TakeSnapshot, _) => self.begin(self.stage, now),
            (Step::ReplaceControlPlane, _) => self.at(Step::Publish, now),
            (Step::Publish, _) if self.stage.replaces_workers(&self.credentials) => {
                let revision = self.revision + 1;
                Self {
                    revision,
                    worker_revision: revision,
                    writes: None,
                    rollouts: BTreeMap::new(),
                    ..self.at(Step::ReplaceWorkers, now)
                }
            }
            (Step::ReplaceWorkers, _) => self.at(Step::EvictPods, now),
            // What a check has shown may have changed during a wait.
            (Step::Publish | Step::EvictPods | Step::Wait, _) => self.at(Step::CleanUp, now),
            (Step::CleanUp, _) => self.at(Step::Check, now),
            (Step::Done, _) | (Step::Check, None) => self.at(Step::Done, now),
            (Step::Check, Some(next)) if next > target => self.at(Step::Wait, now),
            (Step::Check, Some(Stage::Drop)) => Self {
                stage: Stage::Drop,
                ..self.at(Step::TakeSnapshot, now)
            },
            (Step::Check, Some(next)) => self.begin(next, now),
        }
    }

    /// Returns the record that continues the stage of the Secrets with this step.
    pub fn repeated(&self, step: Step, now: Timestamp) -> Self {
        match self.written() {
            Some(stage) => Self {
                stage,
                stage_since: now,
                ..self.at(step, now)
            },
            None => Self {
                stage_since: now,
                ..self.at(Step::TakeSnapshot, now)
            },
        }
    }

    /// Returns the record after a restore, which has published what was published before. Only the
    /// data is checked again, so no Machine is replaced twice.
    pub fn after_restore(&self, now: Timestamp) -> Self {
        self.repeated(
            if self.step == Step::TakeSnapshot {
                Step::CleanUp
            } else {
                self.step.min(Step::CleanUp)
            },
            now,
        )
    }

    /// Returns the record that leads back. Its Secrets are the same as now, or one stage away from
    /// those of every machine.
    pub fn reversed(&self, now: Timestamp) -> Self {
        let back = Self {
            aborted: true,
            stage_since: now,
            evidence: Vec::new(),
            ..self.clone()
        };
        let publish = |stage| Self {
            stage,
            ..back.at(Step::Publish, now)
        };
        match (self.written(), self.is_published()) {
            (None, _) => Self {
                stage: Stage::Drop,
                ..back.at(Step::Done, now)
            },
            (Some(Stage::Trust), false) => back.begin(Stage::Drop, now),
            (Some(Stage::Trust), true) => publish(Stage::Switch),
            (Some(Stage::Switch), false) => back.begin(Stage::Switch, now),
            (Some(Stage::Switch), true) => publish(Stage::Trust),
            (Some(Stage::Drop), _) => back.begin(Stage::Trust, now),
        }
    }
}

/// The content of the Secret.
#[derive(Clone, Debug)]
pub struct State {
    pub record: Record,
    /// The original and the generated values; none after the end.
    pub keys: Vec<Generations>,
}

fn entries(credential: Credential, generation: &str) -> [String; 2] {
    ["crt", "key"].map(|extension| format!("{credential}.{generation}.{extension}"))
}

impl State {
    /// The error describes what is wrong with the Secret.
    pub fn read(secret: &Secret) -> Result<Self, &'static str> {
        let record: Record =
            serde_json::from_str(&text(secret, ENTRY)).map_err(|_| "has no valid record")?;
        if record.version != VERSION {
            return Err("was written by a newer version of the provider");
        }
        let pair = |credential, generation| {
            let [certificate, key] =
                entries(credential, generation).map(|entry| text(secret, &entry));
            if key.is_empty() {
                Err("lacks a key")
            } else {
                Ok(KeyPair {
                    certificate,
                    key: key.into(),
                })
            }
        };
        let both = |&credential| {
            Ok(Generations {
                credential,
                old: pair(credential, "original")?,
                new: pair(credential, "generated")?,
            })
        };
        let keys = if record.step == Step::Done {
            Vec::new()
        } else {
            record
                .credentials
                .iter()
                .map(both)
                .collect::<Result<_, &str>>()?
        };
        Ok(Self { record, keys })
    }

    /// Replaces the data of a Secret.
    pub fn write(&self, secret: &mut Secret) {
        // The record has only text as keys, so this cannot fail.
        let mut data = vec![(
            ENTRY.to_owned(),
            serde_json::to_string(&self.record).unwrap_or_default(),
        )];
        if self.record.step != Step::Done {
            for both in &self.keys {
                for (generation, pair) in [("original", &both.old), ("generated", &both.new)] {
                    data.extend(
                        entries(both.credential, generation)
                            .into_iter()
                            .zip([pair.certificate.clone(), pair.key.to_string()]),
                    );
                }
            }
        }
        secret.data = Some(
            data.into_iter()
                .map(|(key, text)| (key, ByteString(text.into_bytes())))
                .collect(),
        );
    }

    /// Returns the values of the credentials, with `new` as that which the stages lead to.
    pub fn all(&self) -> impl Iterator<Item = Generations> {
        self.keys.iter().map(|both| {
            if self.record.aborted {
                both.reversed()
            } else {
                both.clone()
            }
        })
    }

    /// Returns the cluster CAs for joining machines, while these are rotated. From Switch on they
    /// get only the new one, so that Drop need not replace the workers.
    pub fn authorities_for_joins(&self) -> Option<String> {
        let stage = if self.record.is_published() {
            self.record.written()
        } else {
            self.record.previous_stage()
        };
        let stage = stage.map(|stage| {
            if stage == Stage::Trust {
                stage
            } else {
                Stage::Drop
            }
        });
        Some(self.get(Credential::ClusterCA)?.at(stage).certificate)
    }

    /// Returns one of [`Self::all`].
    pub fn get(&self, credential: Credential) -> Option<Generations> {
        self.all().find(|both| both.credential == credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opens_version_1_and_keeps_no_key_after_the_end() {
        let record = r#"{"version":1,"serial":2,"credentials":["EtcdCA"],"aborted":true,"stage":"Drop","step":"Check","stageSince":"2027-01-31T03:00:00Z","stepSince":"2027-01-31T03:00:00Z","revision":4,"controlPlaneRevision":4,"workerRevision":0,"earlierMachines":["m"],"newestPod":null,"evidence":[]}"#;
        let data = [
            ("record", record),
            ("EtcdCA.original.crt", "A"),
            ("EtcdCA.original.key", "a"),
            ("EtcdCA.generated.crt", "B"),
            ("EtcdCA.generated.key", "b"),
        ];
        let stored = Secret {
            data: Some(
                data.map(|(key, text)| (key.to_owned(), ByteString(text.into())))
                    .into(),
            ),
            ..Secret::default()
        };
        let mut state = State::read(&stored).unwrap();
        let mut written = Secret::default();
        assert_eq!(state.get(Credential::EtcdCA).unwrap().new.certificate, "A");
        state.write(&mut written);
        assert_eq!(written, stored);
        state.record = state.record.advanced(Stage::Drop, Timestamp::UNIX_EPOCH);
        state.write(&mut written);
        assert_eq!(written.data.unwrap().len(), 1);
    }
}
