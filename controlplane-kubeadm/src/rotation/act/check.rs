//! Probes every API server, etcd member and kubelet with certificates of the old and the new CAs.

use std::collections::BTreeSet;

use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use futures::{StreamExt, stream};
use kubeadm::kubeconfig::MASTERS;
use manager::{ReconcileError, workload::WorkloadClient};
use operations::rotation::{Credential, Stage};
use serde_json::Value;

use super::{
    super::{RotationReconciler, decide::listed, observe::Observed},
    Progress, StepResult,
    clean_up::key_id,
    waiting,
};
use crate::{
    credentials::{
        keys::{self, Generations},
        record::State,
    },
    workload::probe::{Answer, PARALLEL, Request, Server},
};

/// No user of a probe may read this, so a server that accepts one answers 403.
const FORBIDDEN: Request<'static> = Request::Get("/metrics");

/// Servers of one kind, and the request that shows whether they accept a client.
struct Group {
    name: &'static str,
    servers: Vec<Server>,
    request: Request<'static>,
}

impl Group {
    fn http(name: &'static str, servers: Vec<Server>) -> Self {
        Self {
            name,
            servers,
            request: FORBIDDEN,
        }
    }

    fn etcd_beside(api_servers: &[Server]) -> Self {
        let member = |server: &Server| Server::component("etcd", &server.node, etcd::CLIENT_PORT);
        Self {
            name: "etcd member",
            servers: api_servers.iter().map(member).collect(),
            request: Request::Preface,
        }
    }
}

/// Returns what is wrong with the answers of a server to certificates of the old and the new CA.
fn judge(
    stage: Stage,
    old_authority: &str,
    old: &Answer,
    new: &Answer,
) -> Result<(), &'static str> {
    match stage {
        _ if !new.accepts => Err("refuses the new CA"),
        Stage::Trust if !old.accepts => Err("refuses the old CA"),
        Stage::Switch | Stage::Drop if pki::is_issued_by(&new.certificate, old_authority) => {
            Err("has a certificate of the old CA")
        }
        Stage::Drop if old.accepts => Err("accepts the old CA"),
        _ => Ok(()),
    }
}

impl RotationReconciler {
    /// Replaces `evidence` if all probes pass.
    pub(super) async fn check(
        &self,
        observed: &Observed,
        state: &State,
        evidence: &mut Vec<String>,
    ) -> Progress {
        let client = self.connect(observed).await?;
        let stage = state.record.stage;
        let api_servers = observed.api_servers();
        let machines = observed.facts.machines.iter();
        if api_servers.len() != machines.filter(|machine| machine.is_control_plane).count() {
            return Ok(StepResult::Waiting(waiting(
                "Waiting for the Nodes of the control plane",
            )));
        }

        let mut found = Vec::new();
        let mut failures = Vec::new();
        let [old, new] = if state.record.aborted {
            ["generated", "original"]
        } else {
            ["old", "new"]
        };
        for both in state.all() {
            let groups = match both.credential {
                Credential::ClusterCA => vec![
                    Group::http("API server", api_servers.clone()),
                    Group::http("kubelet", Server::kubelets(&client).await?),
                ],
                Credential::FrontProxyCA => vec![Group::http("API server", api_servers.clone())],
                Credential::EtcdCA => vec![Group::etcd_beside(&api_servers)],
                Credential::ServiceAccountKey => {
                    let expected = both.at(Some(stage));
                    let failed = self
                        .check_keys(observed, &client, api_servers.clone(), &expected)
                        .await?;
                    failures.extend(failed);
                    let keys = if stage == Stage::Drop {
                        format!("only the {new} key")
                    } else {
                        format!("the {old} and the {new} key")
                    };
                    found.push(format!(
                        "ServiceAccountKey: each API server ({}) has {keys}",
                        api_servers.len()
                    ));
                    continue;
                }
                Credential::EncryptionKey => {
                    if stage != Stage::Trust {
                        found.push(format!(
                            "EncryptionKey: no value in etcd needs the {old} key"
                        ));
                    }
                    continue;
                }
            };
            for group in groups {
                let name = group.name;
                let result = match stage {
                    Stage::Trust => format!("accepts the {old} and the {new} CA"),
                    Stage::Switch => {
                        format!("accepts the {new} CA, and has no certificate of the {old} one")
                    }
                    Stage::Drop => format!("accepts the {new} CA, and refuses the {old} one"),
                };
                found.push(format!(
                    "{}: each {name} ({}) {result}",
                    both.credential,
                    group.servers.len()
                ));
                let failed = self
                    .check_authority(&client, group.servers, group.request, &both, stage)
                    .await?;
                failures.extend(
                    failed
                        .into_iter()
                        .map(|failure| format!("{}: the {name} {failure}", both.credential)),
                );
            }
        }
        if !failures.is_empty() {
            let message = format!(
                "Checking again. Replace a machine that is still listed after some minutes, or \
                 delete its Node if the machine was deleted: {}",
                listed(&failures)
            );
            return Ok(StepResult::Waiting(waiting(message)));
        }
        *evidence = found;
        Ok(StepResult::Done)
    }

    fn issue(
        &self,
        authority: &KeyPair,
        name: &str,
        groups: &[&str],
    ) -> Result<KeyPair, ReconcileError> {
        let leaf = CertificateConfig {
            name,
            organisations: groups,
            dns: &[],
            addresses: &[],
            server: false,
            client: true,
        };
        let issued = pki::issue_for(
            1,
            authority,
            &leaf,
            EncryptionAlgorithm::EcdsaP256,
            self.clock.now(),
        );
        issued.map_err(|error| ReconcileError::transient(error.to_string()))
    }

    /// Returns the failures.
    async fn check_authority(
        &self,
        client: &WorkloadClient,
        servers: Vec<Server>,
        request: Request<'static>,
        both: &Generations,
        stage: Stage,
    ) -> Result<Vec<String>, ReconcileError> {
        let name = if both.credential == Credential::FrontProxyCA {
            "front-proxy-client"
        } else {
            "probe"
        };
        let old = &self.issue(&both.old, name, &[])?;
        let new = &self.issue(&both.new, name, &[])?;
        let check = |server: Server| async move {
            let verdict = match tokio::try_join!(
                self.pods.ask(client, &server, Some(old), request),
                self.pods.ask(client, &server, Some(new), request)
            ) {
                Ok((old, new)) => {
                    judge(stage, &both.old.certificate, &old, &new).map_err(str::to_owned)
                }
                Err(error) => Err(format!("cannot be probed ({error})")),
            };
            Vec::from_iter(
                verdict
                    .err()
                    .map(|failure| format!("on Node {} {failure}", server.node)),
            )
        };
        Ok(stream::iter(servers)
            .map(check)
            .buffered(PARALLEL)
            .concat()
            .await)
    }

    /// Returns the API servers that verify tokens with other keys than these.
    async fn check_keys(
        &self,
        observed: &Observed,
        client: &WorkloadClient,
        servers: Vec<Server>,
        keys: &KeyPair,
    ) -> Result<Vec<String>, ReconcileError> {
        let authority = self
            .secret(
                observed,
                &keys::secret_name(Credential::ClusterCA, &observed.key.name),
            )
            .await?;
        let reader = self.issue(
            &keys::read(Credential::ClusterCA, &authority),
            "probe",
            &[MASTERS],
        )?;
        let expected: BTreeSet<_> = pki::split(&keys.certificate)
            .iter()
            .map(|key| key_id(key))
            .collect();
        let mut failures = Vec::new();
        for server in servers {
            let answer = self
                .pods
                .ask(
                    client,
                    &server,
                    Some(&reader),
                    Request::Get("/openid/v1/jwks"),
                )
                .await?;
            let set: Value = serde_json::from_str(&answer.body).unwrap_or_default();
            let ids = set["keys"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|key| Some(key["kid"].as_str()?.to_owned()));
            if ids.collect::<BTreeSet<_>>() != expected {
                failures.push(format!(
                    "ServiceAccountKey: the API server on Node {} has other keys",
                    server.node
                ));
            }
        }
        Ok(failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_only_a_server_of_the_stage_or_a_stricter_one() {
        let authority = |name| {
            pki::generate_ca(
                name,
                EncryptionAlgorithm::EcdsaP256,
                1,
                jiff::Timestamp::now(),
            )
            .unwrap()
        };
        let [old, new] = ["old", "new"].map(|name| authority(name).certificate);
        // What a server presents and accepts: before the rotation, and in each stage.
        let servers = [
            (&old, true, false),
            (&old, true, true),
            (&new, true, true),
            (&new, false, true),
        ];
        let passed = |stage| {
            servers.map(|(certificate, accepts_old, accepts_new)| {
                let answer = |accepts| Answer {
                    certificate: certificate.clone(),
                    accepts,
                    body: String::new(),
                };
                u8::from(judge(stage, &old, &answer(accepts_old), &answer(accepts_new)).is_ok())
            })
        };
        assert_eq!(
            Stage::ALL.map(passed),
            [[0, 1, 1, 0], [0, 0, 1, 1], [0, 0, 0, 1]]
        );
    }
}
