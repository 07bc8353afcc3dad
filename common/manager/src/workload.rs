//! Clients of workload clusters.
//!
//! The clients of a cluster are created from its kubeconfig Secret on first use, and again when the
//! Secret changes. If the last successful probe of a cluster is older than 10 seconds, it is probed
//! again before it is used. Reconciles wait for a probe for 2 seconds at most. After a failed
//! probe, callers get its error at once until a backoff has passed, so that an unreachable cluster
//! does not block workers.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use kube::{Client, Config, config::Kubeconfig};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

pub use crate::port_forward::PortForward;
use crate::{
    ObjectKey, ReconcileError,
    client::{Clients, WorkloadClientFactory},
    clock::Clock,
    error::with_cause,
    metrics::Metrics,
    own_cluster::OwnCluster,
    secrets::{self, SecretCache},
};

/// Timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a reconcile waits for a probe. The probe continues in the background.
const PROBE_WAIT: Duration = Duration::from_secs(2);
/// Time after a successful probe in which the cluster counts as reachable.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a successful probe that no caller has waited for counts. Otherwise a slow cluster
/// is never reachable.
const UNUSED_PROBE: Duration = Duration::from_secs(60);
/// Default time without use after which the clients of a cluster are dropped, with their
/// credentials. It may have been deleted.
const UNUSED_CLIENT: Duration = Duration::from_secs(15 * 60);
/// Shortest backoff after a failed probe.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// Longest backoff after a failed probe.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Longest backoff for a cluster that refuses connections. It is probably starting, and a probe of
/// it costs little.
const REFUSED_MAX_BACKOFF: Duration = Duration::from_secs(3);
/// A probe that fails within this time counts as refused.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);
/// A cluster that was reachable for this long starts with the shortest backoff again.
const BACKOFF_RESET: Duration = Duration::from_secs(60);

/// Reason why a workload cluster is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreachable {
    /// The kubeconfig Secret does not exist yet.
    #[error("Secret {0} does not exist yet")]
    NoKubeconfig(String),
    /// The kubeconfig Secret is invalid.
    #[error("Secret {secret}: {reason}")]
    BadKubeconfig {
        /// Name of the Secret.
        secret: String,
        /// The error, without content of the Secret.
        reason: String,
    },
    /// The API server does not answer.
    #[error("the API server of the workload cluster does not answer: {0}")]
    Down(String),
}

/// Connects to the workload clusters of a manager; cheap to clone.
#[derive(Clone)]
pub struct WorkloadClusters {
    secrets: SecretCache,
    clock: Arc<dyn Clock>,
    client_factory: WorkloadClientFactory,
    metrics: Arc<Metrics>,
    own: Option<Arc<OwnCluster>>,
    /// Time without use after which the clients of a cluster are dropped.
    unused_limit: Duration,
    entries: Arc<Mutex<HashMap<ObjectKey, ClusterEntry>>>,
}

struct ClusterEntry {
    kubeconfig: Vec<u8>,
    state: State,
    /// The last backoff.
    backoff: Option<Duration>,
    /// Time of the last [`WorkloadClusters::connect`].
    used: Duration,
    /// Ends the task that removes this entry when it is not used any more.
    _expiry: DropGuard,
}

enum State {
    /// A probe is running; the token is cancelled at its end. Waiting callers are notified in the
    /// order of their calls.
    Probing(CancellationToken),
    /// The cluster is reachable. `since` is the time of the first success after the last failure,
    /// `checked` that of the last.
    Up {
        client: WorkloadClient,
        since: Duration,
        checked: Duration,
    },
    /// The cluster is not probed before `until`.
    Down {
        until: Duration,
        reason: Unreachable,
    },
}

/// Clients of one workload cluster; cheap to clone.
#[derive(Clone)]
pub struct WorkloadClient {
    clients: Clients,
}

impl WorkloadClusters {
    pub(crate) fn new(
        secrets: SecretCache,
        clock: Arc<dyn Clock>,
        client_factory: WorkloadClientFactory,
        metrics: Arc<Metrics>,
        own: Option<OwnCluster>,
    ) -> Self {
        Self {
            secrets,
            clock,
            client_factory,
            metrics,
            own: own.map(Arc::new),
            unused_limit: UNUSED_CLIENT,
            entries: Arc::default(),
        }
    }

    /// Drops the clients of a cluster sooner, for a controller that seldom needs them.
    #[must_use]
    pub fn dropping_unused_after(self, unused_limit: Duration) -> Self {
        Self {
            unused_limit,
            ..self
        }
    }

    /// Returns a connection to a workload cluster. `cluster` is the key of its Cluster object.
    pub async fn connect(&self, cluster: &ObjectKey) -> Result<WorkloadClient, ConnectError> {
        self.connect_within(secrets::MAX_AGE, cluster).await
    }

    /// Like [`WorkloadClusters::connect`], with a kubeconfig that was read within `age`.
    pub async fn connect_within(
        &self,
        age: Duration,
        cluster: &ObjectKey,
    ) -> Result<WorkloadClient, ConnectError> {
        let name = format!("{}-kubeconfig", cluster.name);
        let Some(secret) = self
            .secrets
            .get_within(age, &cluster.with_name(&name))
            .await?
        else {
            self.forget(cluster);
            return Err(Unreachable::NoKubeconfig(name).into());
        };
        let kubeconfig = secrets::value(&secret, "value").unwrap_or_default();
        let probed = match self.current_connection(cluster, &name, kubeconfig) {
            Connection::Up(client) => return Ok(client),
            Connection::Down(reason) => return Err(reason.into()),
            Connection::Probing(probed) => probed,
        };
        // If this times out, the state is still `Probing`, which the match below reports.
        let _ = tokio::time::timeout(PROBE_WAIT, probed.cancelled()).await;
        let now = self.clock.monotonic();
        let mut entries = self.entries.lock();
        match entries.get_mut(cluster) {
            Some(ClusterEntry {
                state: State::Up { client, .. },
                used,
                ..
            }) => {
                *used = now;
                Ok(client.clone())
            }
            Some(ClusterEntry {
                state: State::Down { reason, .. },
                ..
            }) => Err(reason.clone().into()),
            _ => Err(
                Unreachable::Down(format!("no response within {} s", PROBE_WAIT.as_secs())).into(),
            ),
        }
    }

    /// Returns the current state of a cluster, and starts a probe if the state is unknown or too
    /// old.
    fn current_connection(
        &self,
        cluster: &ObjectKey,
        secret: &str,
        kubeconfig: &[u8],
    ) -> Connection {
        let now = self.clock.monotonic();
        let mut entries = self.entries.lock();
        let entry = entries
            .remove(cluster)
            .filter(|entry| entry.kubeconfig == kubeconfig);
        let probed = CancellationToken::new();
        let notify = probed.clone().drop_guard();
        let start_probe = |up| {
            self.probe(cluster, secret, kubeconfig, up, notify);
            Connection::Probing(probed.clone())
        };
        let Some(mut entry) = entry else {
            let connection = start_probe(None);
            let entry = ClusterEntry {
                kubeconfig: kubeconfig.to_vec(),
                state: State::Probing(probed),
                backoff: None,
                used: now,
                _expiry: self.expire(cluster),
            };
            entries.insert(cluster.clone(), entry);
            return connection;
        };
        let connection = entry.known_connection(now).unwrap_or_else(|| {
            match std::mem::replace(&mut entry.state, State::Probing(probed.clone())) {
                State::Up { client, since, .. } => start_probe(Some((client, since))),
                State::Down { .. } | State::Probing(_) => start_probe(None),
            }
        });
        entry.used = now;
        entries.insert(cluster.clone(), entry);
        connection
    }

    /// Forgets a cluster once it is not used any more, unless the returned guard is dropped before.
    fn expire(&self, cluster: &ObjectKey) -> DropGuard {
        let clusters = self.clone();
        let cluster = cluster.clone();
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        tokio::spawn(async move {
            while tokio::time::timeout(clusters.unused_limit, ended.cancelled())
                .await
                .is_err()
            {
                let used = clusters
                    .entries
                    .lock()
                    .get(&cluster)
                    .map(|entry| entry.used)
                    .unwrap_or_default();
                if clusters.clock.monotonic().saturating_sub(used) >= clusters.unused_limit {
                    return clusters.forget(&cluster);
                }
            }
        });
        guard
    }

    /// Probes a cluster in the background. `notify` notifies waiting callers when it is dropped.
    fn probe(
        &self,
        cluster: &ObjectKey,
        secret: &str,
        kubeconfig: &[u8],
        up: Option<(WorkloadClient, Duration)>,
        notify: DropGuard,
    ) {
        let clusters = self.clone();
        let cluster = cluster.clone();
        let secret = secret.to_owned();
        let kubeconfig = kubeconfig.to_vec();
        tokio::spawn(async move {
            let begun = clusters.clock.monotonic();
            let since = up.as_ref().map_or(begun, |(_, since)| *since);
            let connected = match up {
                Some((client, _)) => client.probe().await.map(|()| client),
                None => clusters.create_client(&cluster, &secret, &kubeconfig).await,
            };
            let now = clusters.clock.monotonic();
            if let Some(entry) = clusters.entries.lock().get_mut(&cluster)
                && entry.kubeconfig == kubeconfig
            {
                clusters
                    .metrics
                    .record_probe(&cluster, Some(connected.is_ok()));
                match connected {
                    Ok(client) => {
                        entry.state = State::Up {
                            client,
                            since,
                            checked: now,
                        };
                    }
                    Err(reason) => {
                        entry.mark_unreachable(reason, now, now.saturating_sub(begun), since);
                    }
                }
            }
            drop(notify);
        });
    }

    /// Reports that a request failed because the cluster did not answer. The next connection is
    /// created after a backoff.
    pub fn report_unreachable(&self, cluster: &ObjectKey, reason: &str) {
        let now = self.clock.monotonic();
        if let Some(entry) = self.entries.lock().get_mut(cluster)
            && let State::Up { since, .. } = entry.state
        {
            let took = now.saturating_sub(entry.used);
            self.metrics.record_probe(cluster, Some(false));
            entry.mark_unreachable(Unreachable::Down(reason.to_owned()), now, took, since);
        }
    }

    /// State of each cluster for `/debug/state`.
    pub(crate) fn state(&self) -> BTreeMap<String, String> {
        let describe = |entry: &ClusterEntry| match &entry.state {
            State::Probing(_) => "probing".to_owned(),
            State::Up { .. } => "answers".to_owned(),
            State::Down { reason, .. } => reason.to_string(),
        };
        self.entries
            .lock()
            .iter()
            .map(|(cluster, entry)| (cluster.to_string(), describe(entry)))
            .collect()
    }

    /// Removes the connection of a cluster, so that the next use opens another.
    pub fn disconnect(&self, cluster: &ObjectKey) {
        self.entries.lock().remove(cluster);
        self.metrics.record_probe(cluster, None);
    }

    /// Removes the connection and the cached kubeconfig of a deleted cluster.
    pub fn forget(&self, cluster: &ObjectKey) {
        self.disconnect(cluster);
        self.secrets
            .remove(&cluster.with_name(format!("{}-kubeconfig", cluster.name)));
    }

    async fn create_client(
        &self,
        cluster: &ObjectKey,
        secret: &str,
        kubeconfig: &[u8],
    ) -> Result<WorkloadClient, Unreachable> {
        let bad = |reason: String| Unreachable::BadKubeconfig {
            secret: secret.to_owned(),
            reason,
        };
        let config = config(kubeconfig).await.map_err(bad)?;
        let open = async |config: Config| {
            let client = WorkloadClient {
                clients: (self.client_factory)(config).map_err(|error| bad(error.to_string()))?,
            };
            client.probe().await.map(|()| client)
        };
        let Some(own) = &self.own else {
            return open(config).await;
        };
        if let Some(inside) = own.config(cluster, &config) {
            // The kubeconfig may be one for a gateway, whose authority is not that of the cluster.
            return if let Ok(client) = open(inside).await {
                Ok(client)
            } else {
                open(config).await
            };
        }
        let outside = open(config.clone()).await?;
        own.search(cluster, &config, outside.client()).await;
        let Some(inside) = own.config(cluster, &config) else {
            return Ok(outside);
        };
        Ok(open(inside).await.unwrap_or(outside))
    }
}

/// Parses the kubeconfig in a Secret. The error does not contain its content.
pub async fn config(kubeconfig: &[u8]) -> Result<Config, String> {
    let text = std::str::from_utf8(kubeconfig).map_err(|error| error.to_string())?;
    let parsed = Kubeconfig::from_yaml(text).map_err(|_| "`value` is not a kubeconfig")?;
    if let Some(field) = external_reference(&parsed) {
        return Err(format!(
            "`{field}` is not allowed: credentials must be in the kubeconfig itself"
        ));
    }
    proxy::kubeconfig::resolve(parsed)
        .await
        .map_err(|error| error.to_string())
}

enum Connection {
    Up(WorkloadClient),
    Down(Unreachable),
    Probing(CancellationToken),
}

impl ClusterEntry {
    /// Returns the state of the connection, unless a new probe is due.
    fn known_connection(&self, now: Duration) -> Option<Connection> {
        match &self.state {
            State::Up {
                client, checked, ..
            } => {
                let is_unused = self.used < *checked;
                let lifetime = if is_unused {
                    UNUSED_PROBE
                } else {
                    PROBE_INTERVAL
                };
                (now.saturating_sub(*checked) < lifetime).then(|| Connection::Up(client.clone()))
            }
            State::Down { until, reason } if now < *until => Some(Connection::Down(reason.clone())),
            State::Probing(probed) if !probed.is_cancelled() => {
                Some(Connection::Probing(probed.clone()))
            }
            State::Down { .. } | State::Probing(_) => None,
        }
    }

    /// Starts the next backoff. It doubles with each failure, up to a lower limit if the cluster
    /// refused the connection, and starts over if the cluster was reachable for a minute.
    fn mark_unreachable(
        &mut self,
        reason: Unreachable,
        now: Duration,
        took: Duration,
        since: Duration,
    ) {
        let limit = if took < REFUSED_WITHIN {
            REFUSED_MAX_BACKOFF
        } else {
            MAX_BACKOFF
        };
        let backoff = match self.backoff {
            Some(before) if now.saturating_sub(since) < BACKOFF_RESET => (before * 2).min(limit),
            _ => MIN_BACKOFF,
        };
        self.backoff = Some(backoff);
        self.state = State::Down {
            until: now + backoff,
            reason,
        };
    }
}

/// Returns a field by which a kubeconfig runs a program or reads a file. Such kubeconfigs are
/// refused: anyone who can write the Secret could otherwise use the permissions of this process.
fn external_reference(kubeconfig: &Kubeconfig) -> Option<&'static str> {
    let users = kubeconfig
        .auth_infos
        .iter()
        .filter_map(|user| user.auth_info.as_ref());
    for user in users {
        let fields = [
            (user.exec.is_some(), "exec"),
            (user.auth_provider.is_some(), "auth-provider"),
            (user.token_file.is_some(), "tokenFile"),
            (user.client_certificate.is_some(), "client-certificate"),
            (user.client_key.is_some(), "client-key"),
        ];
        if let Some((_, field)) = fields.into_iter().find(|(set, _)| *set) {
            return Some(field);
        }
    }
    let mut clusters = kubeconfig
        .clusters
        .iter()
        .filter_map(|cluster| cluster.cluster.as_ref());
    clusters
        .any(|cluster| cluster.certificate_authority.is_some())
        .then_some("certificate-authority")
}

/// Error of [`WorkloadClusters::connect`].
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The workload cluster is unreachable.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// The kubeconfig Secret could not be read from the management cluster.
    #[error(transparent)]
    Management(#[from] ReconcileError),
}

impl WorkloadClient {
    /// Checks whether the API server answers.
    async fn probe(&self) -> Result<(), Unreachable> {
        match tokio::time::timeout(PROBE_TIMEOUT, self.clients.call.apiserver_version()).await {
            // Any answer counts, even a refusal: the caller's own request will report that.
            Ok(Ok(_) | Err(kube::Error::Api(_))) => Ok(()),
            Ok(Err(error)) => Err(Unreachable::Down(with_cause(&error))),
            Err(_) => Err(Unreachable::Down(format!(
                "no response within {} s",
                PROBE_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Client for requests with a single response. Every request has a timeout.
    pub fn client(&self) -> &Client {
        &self.clients.call
    }

    /// Client for watches.
    pub fn stream(&self) -> &Client {
        &self.clients.stream
    }

    /// Opens a connection to a port of a pod, through the API server.
    pub async fn port_forward(
        &self,
        namespace: &str,
        pod: &str,
        port: u16,
    ) -> Result<PortForward, kube::Error> {
        PortForward::open(&self.clients.stream, namespace, pod, port).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_references_to_programs_and_files_in_kubeconfig() {
        let kubeconfig = |user: &str| {
            Kubeconfig::from_yaml(&format!(
                "{{apiVersion: v1, kind: Config, clusters: [{{name: c, cluster: {{server: \
                 'https://h'}}}}], users: [{{name: u, user: {{{user}}}}}]}}"
            ))
            .unwrap()
        };
        assert_eq!(external_reference(&kubeconfig("token: secret")), None);
        assert_eq!(
            external_reference(&kubeconfig("tokenFile: /var/run/secrets/token")),
            Some("tokenFile")
        );
        assert_eq!(
            external_reference(&kubeconfig("exec: {command: sh, apiVersion: v1}")),
            Some("exec")
        );
    }

    #[test]
    fn backoff_is_longer_for_timeouts_than_for_refused_connections() {
        let down = || Unreachable::Down("no".to_owned());
        let second = Duration::from_secs(1);
        let entry = |backoff| ClusterEntry {
            kubeconfig: Vec::new(),
            state: State::Down {
                until: Duration::ZERO,
                reason: down(),
            },
            backoff,
            used: Duration::ZERO,
            _expiry: CancellationToken::new().drop_guard(),
        };
        let waits = |took: Duration| {
            let mut entry = entry(None);
            let wait = |_| {
                entry.mark_unreachable(down(), second * 100, took, second * 100);
                entry.backoff.unwrap_or_default()
            };
            (0..7).map(wait).collect::<Vec<_>>()
        };
        assert_eq!(waits(Duration::from_millis(5))[5], REFUSED_MAX_BACKOFF);
        let hanging = waits(PROBE_TIMEOUT);
        assert_eq!(
            (hanging[0], hanging[1], hanging[6]),
            (MIN_BACKOFF, MIN_BACKOFF * 2, MAX_BACKOFF)
        );
        let mut steady = entry(Some(MAX_BACKOFF));
        steady.mark_unreachable(down(), second * 100, PROBE_TIMEOUT, second * 40);
        assert_eq!(
            steady.backoff,
            Some(MIN_BACKOFF),
            "a cluster that was reachable for a minute starts with the shortest backoff"
        );
    }
}
