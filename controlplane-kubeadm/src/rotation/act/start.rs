//! Starts a rotation. Its checks run before the keys are generated, and again before the first
//! Secret is changed.

use std::sync::Arc;

use crypto::pki::{CA_DAYS, KeyPair};
use k8s_openapi::ByteString;
use kube::ResourceExt;
use kubeadm::{
    encryption::{self, Configuration, Encrypted},
    kubeconfig,
    rotation::revision,
};
use manager::{ReconcileError, fault, secrets::text};
use operations::rotation::{Credential, Stage};

use super::{
    super::{RotationReconciler, observe::Observed, preflight},
    Progress, StepResult, blocked, unless_refused,
};
use crate::{
    credentials::{
        Reader,
        keys::{self, Generations},
        record::{Record, State},
    },
    external_objects::machine_pools,
    replacement::workers::Worker,
    workload,
};

/// Why the checks have not passed.
enum Failure {
    /// Cause and cure.
    Refused(String),
    Unread(ReconcileError),
}

impl From<String> for Failure {
    fn from(refusal: String) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ReconcileError> for Failure {
    fn from(error: ReconcileError) -> Self {
        Self::Unread(error)
    }
}

impl Failure {
    fn report(self) -> Progress {
        match self {
            Self::Refused(refusal) => Ok(StepResult::Waiting(blocked(refusal))),
            Self::Unread(error) => unless_refused(Err(error)),
        }
    }
}

impl RotationReconciler {
    /// Generates the keys and stores them with the first record, unless the cluster cannot be
    /// rotated.
    pub(super) async fn start(&self, observed: &Observed) -> Progress {
        let present = match self.check_cluster(observed).await {
            Ok(present) => present,
            Err(failure) => return failure.report(),
        };
        let now = observed.facts.now;
        let days = observed
            .desired
            .cluster_configuration()
            .and_then(|cluster| cluster.ca_certificate_validity_period_days);
        let generate = move |(credential, old)| {
            Generations::new(credential, old, days.unwrap_or(CA_DAYS), now)
        };
        let keys = self
            .blocking_executor
            .run(move || present.into_iter().map(generate).collect::<Result<_, _>>())
            .await?;
        let keys = keys.map_err(|error| ReconcileError::transient(error.to_string()))?;
        let authority = self
            .secret(
                observed,
                &keys::secret_name(Credential::ClusterCA, &observed.key.name),
            )
            .await?;
        // A Secret that was replaced has lost its revision, and its Machines must not pass for
        // current.
        let of_machines = observed
            .facts
            .machines
            .iter()
            .filter_map(|machine| machine.revision);
        let state = State {
            record: Record::new(
                &observed.facts.spec,
                of_machines.fold(revision(&*authority), i64::max),
                now,
            ),
            keys,
        };
        if let StepResult::Waiting(refusal) = unless_refused(self.rehearse(observed, &state).await)?
        {
            return Ok(StepResult::Waiting(refusal));
        }
        unless_refused(fault::around("start-rotation", self.store(observed, &state)).await)
    }

    /// Repeats the checks of [`Self::start`].
    pub(super) async fn check_start(&self, observed: &Observed, state: &State) -> Progress {
        match self.check_cluster(observed).await {
            Ok(_) => unless_refused(self.rehearse(observed, state).await),
            Err(failure) => failure.report(),
        }
    }

    /// Sends the writes to the Secrets in Trust as dry runs.
    async fn rehearse(&self, observed: &Observed, state: &State) -> Result<(), ReconcileError> {
        let trusting = State {
            record: observed.facts.advanced(&state.record),
            keys: state.keys.clone(),
        };
        self.rehearsed_changes(observed, &trusting).await?;
        if state.get(Credential::ClusterCA).is_some() {
            let name = kubeconfig::secret_name(&observed.key.name);
            let mut secret = Arc::unwrap_or_clone(self.secret(observed, &name).await?);
            let changed = ByteString((text(&secret, "value") + "\n").into_bytes());
            secret
                .data
                .get_or_insert_default()
                .insert("value".to_owned(), changed);
            self.put(&secret, true).await?;
        }
        Ok(())
    }

    /// Returns the current values of the credentials.
    async fn check_cluster(
        &self,
        observed: &Observed,
    ) -> Result<Vec<(Credential, KeyPair)>, Failure> {
        let Observed {
            key,
            desired,
            facts,
            ..
        } = observed;
        let reader = Reader::live(&self.secrets, key);
        let mut present = Vec::new();
        for &credential in &facts.spec.credentials {
            preflight::of_spec(credential, &desired.config)?;
            let name = keys::secret_name(credential, &key.name);
            let secret = reader.get(&name).await?;
            let pair = preflight::of_secret(credential, &name, secret.as_deref(), facts.now)?;
            present.push((credential, pair));
        }
        let own = observed
            .machines
            .iter()
            .map(|(machine, _)| machine)
            .filter(|machine| machine.is_control_plane());
        let own: Vec<_> = own.map(Arc::clone).collect();
        let prerequisites = self
            .replacer
            .prerequisites(desired.subject(&observed.cluster, &own), reader)
            .await?;
        // Without a surge, each successor takes the address of the Machine before it.
        let mut leaving = own.iter().map(|machine| {
            if desired.max_surge == 0 {
                machine.metadata.name.as_deref()
            } else {
                None
            }
        });
        if let Some(obstacle) = leaving.find_map(|name| prerequisites.obstacle(name)) {
            return Err(format!("The control plane cannot be replaced, because {obstacle}").into());
        }
        self.check_workers(observed, reader).await?;
        if let Some((_, pair)) = present
            .iter()
            .find(|(credential, _)| *credential == Credential::EncryptionKey)
        {
            let has_fingerprints = own.iter().all(|machine| {
                prerequisites
                    .vms
                    .get(&machine.name_any())
                    .is_some_and(|vm| !vm.keys.is_empty())
            });
            match self
                .check_encryption(observed, pair, &prerequisites.encryption_secret)
                .await
            {
                // The records of all machines have shown that the Secret has their keys.
                Err(Failure::Unread(_)) if has_fingerprints => {}
                checked => checked?,
            }
        }
        Ok(present)
    }

    async fn check_workers(&self, observed: &Observed, reader: Reader<'_>) -> Result<(), Failure> {
        let Observed { key, facts, .. } = observed;
        let credentials = &facts.spec.credentials;
        let admin = reader.get(&kubeconfig::secret_name(&key.name)).await?;
        let unknown = observed.machines.iter().filter(|(_, config)| {
            let joins = config
                .as_ref()
                .map(|config| config.spec.0.join_configuration.iter());
            joins.is_none_or(|joins| {
                joins
                    .flat_map(|join| &join.discovery)
                    .any(|discovery| discovery.file.is_some())
            })
        });
        let unknown: Vec<_> = unknown.map(|(machine, _)| machine.name_any()).collect();
        preflight::of_cluster(
            credentials,
            admin.as_deref(),
            &unknown,
            &machine_pools(self.writer.client(), key).await?,
        )?;
        if !Stage::ALL
            .iter()
            .any(|stage| stage.replaces_workers(credentials))
        {
            return Ok(());
        }
        let used: Vec<_> = observed
            .machines
            .iter()
            .filter_map(|(machine, _)| Worker::of(machine, true).group)
            .collect();
        for group in self
            .replacer
            .groups(&observed.cluster, &observed.desired.version, reader)
            .await?
        {
            if credentials.contains(&Credential::ClusterCA) {
                group
                    .config
                    .as_deref()
                    .map_or(Ok(()), preflight::of_template)?;
            }
            if used.contains(&group.name) {
                group
                    .obstacle
                    .clone()
                    .or_else(|| group.foreign_time(facts.now))
                    .map_or(Ok(()), Err)?;
                self.replacer
                    .rehearse_rollout(&key.with_name(&group.name), facts.now)
                    .await?;
            }
        }
        Ok(())
    }

    /// Checks that machines get the Secret that is rotated, and that its keys decrypt what etcd
    /// has.
    async fn check_encryption(
        &self,
        observed: &Observed,
        pair: &KeyPair,
        given: &str,
    ) -> Result<(), Failure> {
        let name = encryption::secret_name(&observed.key.name);
        let refuse =
            |cause: String| Err(format!("EncryptionKey cannot be rotated, because {cause}").into());
        if given != name {
            return refuse(format!(
                "machines get Secret {given} of encryptionProviderConfigRef: copy it to Secret \
                 {name}, and refer to that"
            ));
        }
        let configuration = Configuration::parse(pair.key.as_bytes()).unwrap_or_default();
        let mut etcd = self.connect_etcd(observed).await?;
        let root = observed.etcd_prefix();
        let mut unreadable = None;
        for resource in keys::encrypted_resources(pair).unwrap_or_default() {
            let mut visit = |path: &[u8], value: &[u8]| {
                if Encrypted::parse(path, value)
                    .is_some_and(|value| configuration.decrypt(&value).is_none())
                {
                    unreadable = Some(String::from_utf8_lossy(path).into_owned());
                }
            };
            let scanned = etcd.scan(&format!("{root}/{resource}"), &mut visit).await;
            scanned.map_err(|error| ReconcileError::from(workload::Error::from(error)))?;
        }
        let Some(path) = unreadable else {
            return Ok(());
        };
        refuse(format!(
            "Secret {name} does not decrypt {path} in etcd: copy {} of a control plane machine to \
             it",
            encryption::PATH
        ))
    }
}
