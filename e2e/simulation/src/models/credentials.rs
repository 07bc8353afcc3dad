//! The credentials with which the hosts and the pods of a workload cluster have started, and the
//! objects through which they get them. Each must accept all others at any time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use controlplane_kubeadm::workload::probe::{Answer, KUBELET_PORT, Request, Server};
use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use kubeadm::{
    encryption::{Configuration, Encrypted},
    kubeconfig,
};
use manager::clock::Clock;
use operations::rotation::Credential::{
    self, ClusterCA, EncryptionKey, EtcdCA, FrontProxyCA, ServiceAccountKey,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    Model,
    etcd::Contents,
    keyring::{self, Keyring, Values, entry},
    workload::WorkloadCluster,
};
use crate::{
    journal::Violation,
    kinds::{CONFIG_MAP, NODE, POD, SECRET},
    store::{Store, is_deleting, text},
};

const SECRETS: &str = "/registry/secrets/kube-system/";
const ROOT: &str = "kube-root-ca.crt";
const AUTHENTICATION: &str = "extension-apiserver-authentication";
/// Entries of that `ConfigMap`.
const AUTHORITIES: [(Credential, &str); 2] = [
    (ClusterCA, "client-ca-file"),
    (FrontProxyCA, "requestheader-client-ca-file"),
];

/// A host or a pod.
#[derive(Clone, Default, PartialEq)]
struct Party {
    is_control_plane: bool,
    /// What it accepts from API servers, and what they must accept from it.
    keyring: Keyring,
    presents: Vec<(Credential, String)>,
}

#[derive(Default)]
struct State {
    /// By name, which starts with `agent-` for a pod.
    parties: BTreeMap<String, Party>,
    /// Serving certificates, by host.
    certificates: BTreeMap<(String, Credential), String>,
    /// The key with which each Secret is stored.
    stored: BTreeMap<String, String>,
    /// The kubeconfig that was last read.
    kubeconfig: (String, Party),
    /// Number of entries of the journal that were searched for writes.
    searched: usize,
}

pub struct Credentials {
    management: Store,
    workload: Arc<WorkloadCluster>,
    state: Mutex<State>,
}

fn values(bundle: &str) -> Values {
    let mut values = Values::default();
    values.accepted = pki::split(bundle);
    values
}

impl Credentials {
    pub fn new(management: Store, workload: &Arc<WorkloadCluster>) -> Arc<Self> {
        Arc::new(Self {
            management,
            workload: Arc::clone(workload),
            state: Mutex::default(),
        })
    }

    /// Answers a probe.
    pub fn answer(
        &self,
        server: &Server,
        identity: Option<&KeyPair>,
        request: Request<'_>,
    ) -> Option<Answer> {
        let state = self.state.lock();
        let keyring = &state.parties.get(&server.node)?.keyring;
        let own = if server.port == etcd::CLIENT_PORT {
            EtcdCA
        } else {
            ClusterCA
        };
        let is_api_server = own == ClusterCA && server.port != KUBELET_PORT;
        let mut trusted = [own]
            .into_iter()
            .chain(is_api_server.then_some(FrontProxyCA))
            .filter_map(|credential| keyring.get(&credential));
        let accepts = identity.is_some_and(|identity| {
            trusted.any(|ca| pki::is_issued_by(&identity.certificate, &ca.accepted.concat()))
        });
        let keys = keyring
            .get(&ServiceAccountKey)
            .filter(|_| accepts && matches!(request, Request::Get("/openid/v1/jwks")));
        let keys: Vec<_> = keys
            .iter()
            .flat_map(|keys| &keys.accepted)
            .map(|id| json!({"kid": id}))
            .collect();
        let certificate = state.certificates.get(&(server.node.clone(), own))?.clone();
        Some(Answer {
            certificate,
            accepts,
            body: json!({"keys": keys}).to_string(),
        })
    }

    /// Returns the keys of etcd with their values.
    pub fn stored(&self) -> Contents {
        let encrypt = |(name, key): (&String, &String)| {
            let value = Configuration::parse(key.as_bytes())?
                .only_writing_key()?
                .encrypt(b"", b"k8s\0")?;
            Some((format!("{SECRETS}{name}"), value))
        };
        let namespace = ("/registry/namespaces/kube-system".to_owned(), Vec::new());
        self.state
            .lock()
            .stored
            .iter()
            .filter_map(encrypt)
            .chain([namespace])
            .collect()
    }

    /// Takes over the Secrets of a database that a host starts on.
    pub fn load(&self, host: &str, values: &Contents) {
        let keyring = keyring::read(&self.management.get(SECRET, host).unwrap_or_default());
        let key_of = |(path, value): (&String, &Vec<u8>)| {
            let value = Encrypted::parse(b"", value)?;
            let decrypts = |key: &&String| {
                Configuration::parse(key.as_bytes())
                    .and_then(|key| key.decrypt(&value))
                    .is_some()
            };
            let key = keyring[&EncryptionKey].accepted.iter().find(decrypts);
            Some((
                path.strip_prefix(SECRETS)?.to_owned(),
                key.cloned().unwrap_or_default(),
            ))
        };
        self.state.lock().stored = values.iter().filter_map(key_of).collect();
    }

    /// Returns the keyrings of the control plane.
    pub fn of_control_plane(&self) -> Vec<Keyring> {
        self.state
            .lock()
            .parties
            .values()
            .filter(|party| party.is_control_plane)
            .map(|party| party.keyring.clone())
            .collect()
    }

    /// Whether a worker, a pod or an object of the cluster still trusts a cluster CA for clients.
    pub fn trusts_clients_of(&self, authority: &str) -> bool {
        let state = self.state.lock();
        let mut hosts = state
            .parties
            .iter()
            .filter(|(name, _)| !name.starts_with("agent-"));
        hosts.any(|(_, host)| host.keyring[&ClusterCA].accepts(authority))
            || self
                .published("kube-system", AUTHENTICATION, "client-ca-file")
                .contains(authority)
    }

    fn published(&self, namespace: &'static str, name: &str, key: &str) -> String {
        let map = self
            .workload
            .store()
            .within(namespace)
            .get(CONFIG_MAP, name)
            .unwrap_or_default();
        map["data"][key].as_str().unwrap_or_default().to_owned()
    }

    fn publish(&self, namespace: &'static str, name: &str, key: &str, value: &str) {
        let store = self.workload.store().within(namespace);
        if store.get(CONFIG_MAP, name).is_none() {
            store.create(CONFIG_MAP, json!({"metadata": {"name": name}}));
        }
        if self.published(namespace, name, key) != value {
            store.merge(CONFIG_MAP, name, json!({"data": {key: value}}));
        }
    }

    /// `leader` has the controller manager that signs. A worker takes its CAs from `cluster-info`.
    fn start_host(
        &self,
        state: &mut State,
        name: &str,
        is_control_plane: bool,
        leader: Option<&Keyring>,
    ) -> Option<()> {
        let mut keyring = keyring::read(&*self.management.get(SECRET, name)?);
        let now = self.management.journal().clock().now();
        let leaf = CertificateConfig {
            name,
            organisations: &[],
            dns: &[],
            addresses: &[],
            server: true,
            client: false,
        };
        for credential in [ClusterCA, EtcdCA] {
            let issued = pki::issue(
                &keyring[&credential].signer(),
                &leaf,
                EncryptionAlgorithm::EcdsaP256,
                now,
            )
            .ok()?;
            state
                .certificates
                .insert((name.to_owned(), credential), issued.certificate);
        }
        let mut presents: Vec<_> = keyring
            .iter()
            .map(|(credential, keys)| (*credential, keys.used().to_owned()))
            .collect();
        if !is_control_plane {
            presents = [&keyring, leader?]
                .map(|keyring| (ClusterCA, keyring[&ClusterCA].used().to_owned()))
                .into();
            let info = self.published("kube-public", "cluster-info", "kubeconfig");
            keyring = [(ClusterCA, values(&kubeconfig::authorities(&info)))].into();
        }
        state
            .parties
            .insert(
                name.to_owned(),
                Party {
                    is_control_plane,
                    keyring,
                    presents,
                },
            )
            .map(drop)
    }

    /// Does what kubeadm, the controller manager and the API servers do.
    fn run_control_plane(&self, state: &mut State, leader: &Keyring) {
        let bundle = leader[&ClusterCA].accepted.concat();
        if self
            .published("kube-public", "cluster-info", "kubeconfig")
            .is_empty()
        {
            let empty =
                r#"{"clusters": [{"name": "", "cluster": {"server": "https://10.0.0.1:6443"}}]}"#;
            let info = kubeconfig::with_authorities(empty, &bundle).unwrap_or_default();
            self.publish("kube-public", "cluster-info", "kubeconfig", &info);
        }
        let for_joins =
            kubeconfig::authorities(&self.published("kube-public", "cluster-info", "kubeconfig"));
        if values(&for_joins).accepts(leader[&ClusterCA].used()) {
            self.workload.permit_joins();
        }
        self.publish("kube-system", ROOT, "ca.crt", &bundle);
        for (credential, key) in AUTHORITIES {
            let mut bundle = self.published("kube-system", AUTHENTICATION, key);
            for authority in state
                .parties
                .values()
                .filter(|party| party.is_control_plane)
                .flat_map(|party| &party.keyring[&credential].accepted)
            {
                bundle += if bundle.contains(authority) {
                    ""
                } else {
                    authority
                };
            }
            self.publish("kube-system", AUTHENTICATION, key, &bundle);
        }
        let entries = self.management.journal().entries_after(state.searched);
        state.searched += entries.len();
        for written in entries.iter().filter(|entry| entry.outcome == "200") {
            state.stored.remove(
                written
                    .action
                    .strip_prefix("workload: patch secrets/")
                    .unwrap_or_default(),
            );
        }
        let names: Vec<_> = self
            .workload
            .store()
            .list(SECRET)
            .iter()
            .map(|secret| text(secret, "/metadata/name").to_owned())
            .collect();
        state.stored.retain(|name, _| names.contains(name));
        for name in names {
            state
                .stored
                .entry(name)
                .or_insert_with(|| leader[&EncryptionKey].used().to_owned());
        }
    }

    /// Runs a pod on a Node, which reads its CAs and its token only once.
    fn run_agent(&self, state: &mut State, node: &str, leader: &Keyring) {
        let store = self.workload.store();
        let name = format!("agent-{node}");
        match store.get(POD, &name) {
            Some(pod) if is_deleting(&pod) => return store.force_delete(POD, &name),
            Some(_) => return,
            None => {}
        }
        let spec = json!({
            "nodeName": node,
            "hostNetwork": true,
            "containers": [{"name": "agent", "image": "agent"}],
        });
        store.create(POD, json!({"metadata": {"name": name}, "spec": spec}));
        store.merge_status(POD, &name, json!({"phase": "Running"}));
        let bundles = [
            (ClusterCA, ROOT, "ca.crt"),
            (FrontProxyCA, AUTHENTICATION, AUTHORITIES[1].1),
        ];
        let keyring = bundles.map(|(credential, map, key)| {
            (credential, values(&self.published("kube-system", map, key)))
        });
        let presents = vec![(
            ServiceAccountKey,
            leader[&ServiceAccountKey].used().to_owned(),
        )];
        state.parties.insert(
            name,
            Party {
                is_control_plane: false,
                keyring: keyring.into(),
                presents,
            },
        );
    }

    fn read_kubeconfig(&self, state: &mut State) {
        let text = self
            .management
            .get(SECRET, "c-kubeconfig")
            .map(|secret| entry(&secret, "value"))
            .unwrap_or_default();
        // Clients keep their copy of a deleted Secret.
        if text != state.kubeconfig.0 && !text.is_empty() {
            let authorities = values(&kubeconfig::authorities(&text));
            let client = kubeconfig::client_certificates(&text).concat();
            let issuer = authorities
                .accepted
                .iter()
                .find(|authority| pki::is_issued_by(&client, authority))
                .cloned()
                .unwrap_or_default();
            let party = Party {
                is_control_plane: false,
                keyring: [(ClusterCA, authorities)].into(),
                presents: vec![(ClusterCA, issuer)],
            };
            state.kubeconfig = (text, party);
        }
    }
}

/// Checks each host of the control plane against all hosts, all pods, the kubeconfig, and the
/// stored Secrets.
fn check(state: &State) -> Result<(), String> {
    let parties = || {
        state
            .parties
            .iter()
            .map(|(name, party)| (name.as_str(), party))
            .chain([("the kubeconfig", &state.kubeconfig.1)])
    };
    for (server, host) in parties().filter(|(_, party)| party.is_control_plane) {
        for (name, party) in parties() {
            if let Some((credential, _)) = party
                .presents
                .iter()
                .find(|(credential, value)| !host.keyring[credential].accepts(value))
            {
                return Err(format!("{server} refuses the {credential} of {name}"));
            }
            if let Some((credential, _)) = party
                .keyring
                .iter()
                .find(|(credential, own)| !own.accepts(host.keyring[credential].used()))
            {
                return Err(format!("{name} refuses the {credential} of {server}"));
            }
        }
        if let Some((name, _)) = state
            .stored
            .iter()
            .find(|(_, key)| !host.keyring[&EncryptionKey].accepts(key))
        {
            return Err(format!("{server} cannot decrypt Secret {name}"));
        }
    }
    Ok(())
}

impl Model for Arc<Credentials> {
    fn step(&mut self) -> Option<Duration> {
        let state = &mut *self.state.lock();
        let members = self.workload.running();
        let nodes: Vec<Arc<Value>> = self.workload.store().within("").list(NODE);
        let nodes: Vec<_> = nodes
            .iter()
            .map(|node| text(node, "/metadata/name"))
            .filter(|node| self.workload.has_host(node))
            .collect();
        state.parties.retain(|name, party| {
            let host = name.trim_start_matches("agent-");
            nodes.contains(&host)
                && (!party.is_control_plane || members.iter().any(|member| member == host))
        });
        // The host with the oldest credentials is the least favourable one.
        let leader = |state: &State| {
            let started = nodes.iter().filter_map(|name| {
                Some((
                    self.management.get(SECRET, name)?,
                    state.parties.get(*name)?,
                ))
            });
            let hosts = started.filter(|(_, party)| party.is_control_plane);
            hosts
                .min_by_key(|(secret, _)| text(secret, "/metadata/creationTimestamp").to_owned())
                .map(|(_, party)| party.keyring.clone())
        };
        for name in &nodes {
            let is_control_plane = members.iter().any(|member| member == name);
            if !state.parties.contains_key(*name)
                && (is_control_plane || name.starts_with("worker-"))
            {
                self.start_host(state, name, is_control_plane, leader(state).as_ref());
            }
        }
        let leader = leader(state)?;
        self.run_control_plane(state, &leader);
        for node in &nodes {
            self.run_agent(state, node, &leader);
        }
        self.read_kubeconfig(state);
        if let Err(message) = check(state) {
            self.management
                .journal()
                .report(Violation::new("credentials", message));
        }
        None
    }
}
