//! Reports the certificates of a cluster that expire soon, in a condition and in metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use cluster_api::{conditions::ConditionUpdate, labels::CERTIFICATES_EXPIRY, readings};
use crypto::pki;
use futures::{StreamExt, future, stream};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{certificates::v1::CertificateSigningRequest, core::v1::Secret};
use kube::{Api, ResourceExt, api::ListParams};
use kubeadm::{api::v1beta2::KubeadmConfig, kubeconfig, pki::Purpose};
use manager::{
    ObjectKey, ReconcileError, metrics::Metrics, secrets::text, size_limit,
    workload::WorkloadClient,
};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{ControlPlaneReconciler, desired_state::DesiredState, observe::ManagementState};
use crate::{
    api::names::condition,
    workload::probe::{PARALLEL, Request, Server},
};

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// Interval of the readings of kubelets while one is reported, so that the report ends soon after
/// its cure.
const RETRY: SignedDuration = SignedDuration::from_mins(30);
/// Time limit for reading all kubelets, which delays the reconcile.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which a kubelet gets the client certificate that it has requested.
const SIGNING: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CertificateKind {
    ClusterCa,
    EtcdCa,
    FrontProxyCa,
    EtcdClient,
    Kubeconfig,
    ApiServer,
    Kubelet,
    KubeletClient,
}

impl CertificateKind {
    const ALL: [Self; 8] = [
        Self::ClusterCa,
        Self::EtcdCa,
        Self::FrontProxyCa,
        Self::EtcdClient,
        Self::Kubeconfig,
        Self::ApiServer,
        Self::Kubelet,
        Self::KubeletClient,
    ];

    /// Returns the name in metrics and messages.
    fn name(self) -> &'static str {
        match self {
            Self::ClusterCa => "ClusterCA",
            Self::EtcdCa => "EtcdCA",
            Self::FrontProxyCa => "FrontProxyCA",
            Self::EtcdClient => "EtcdClient",
            Self::Kubeconfig => "Kubeconfig",
            Self::ApiServer => "APIServer",
            Self::Kubelet => "Kubelet",
            Self::KubeletClient => "KubeletClient",
        }
    }

    /// Returns how many days before its expiry a certificate is reported.
    fn warning_days(self) -> i32 {
        match self {
            Self::ClusterCa | Self::EtcdCa | Self::FrontProxyCa => 365,
            _ => 60,
        }
    }

    fn cure(self) -> &'static str {
        match self {
            Self::ClusterCa | Self::EtcdCa | Self::FrontProxyCa => "run `kubectl basalt rotate`",
            Self::EtcdClient => "renew it, and roll out the control plane",
            Self::Kubeconfig => "renew it",
            Self::ApiServer => "replace the Machine",
            Self::Kubelet => "replace its Machine",
            Self::KubeletClient => "find out why with `kubectl describe csr` in the cluster",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Certificate {
    kind: CertificateKind,
    /// The object that has it.
    holder: String,
    /// Beginning and end; `None` if it cannot be read.
    validity: Option<(Timestamp, Timestamp)>,
}

/// What was read of the certificates of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    of_secrets: Vec<Certificate>,
    /// The resource versions of the Secrets from which those were read.
    secret_versions: Vec<Option<String>>,
    kubelets: Option<KubeletReading>,
    /// The one that expires first.
    pub next: Option<readings::Certificate>,
}

#[derive(Clone, Debug)]
struct KubeletReading {
    at: Timestamp,
    certificates: Vec<Certificate>,
}

impl KubeletReading {
    fn is_recent(&self, now: Timestamp) -> bool {
        let is_reported = self
            .certificates
            .iter()
            .any(|certificate| certificate.is_due(now));
        let interval = if is_reported { RETRY } else { DAY };
        now.duration_since(self.at) < interval
    }
}

impl Certificate {
    fn all_in(kind: CertificateKind, holder: &str, bundle: &str) -> Vec<Self> {
        let found: Vec<_> = pki::validities(bundle).into_iter().map(Some).collect();
        let found = if found.is_empty() { vec![None] } else { found };
        found
            .into_iter()
            .map(|validity| Self {
                kind,
                holder: holder.to_owned(),
                validity,
            })
            .collect()
    }

    fn end(&self) -> Timestamp {
        self.validity.map_or(Timestamp::UNIX_EPOCH, |(_, end)| end)
    }

    /// Returns its line in the condition.
    fn line(&self) -> String {
        let subject = format!("{} of {}", self.kind.name(), self.holder);
        let cure = self.kind.cure();
        match self.validity {
            Some((_, end)) => format!(
                "* {subject} expires on {}: {cure}",
                end.strftime("%Y-%m-%d")
            ),
            None if self.kind == CertificateKind::KubeletClient => {
                format!("* {subject} is not renewed: {cure}")
            }
            None => format!("* {subject} cannot be read"),
        }
    }

    fn is_due(&self, now: Timestamp) -> bool {
        self.validity
            .is_none_or(|validity| pki::ends_soon(validity, self.kind.warning_days(), now))
    }
}

/// Sets the metrics of each kind.
pub fn export(metrics: &Metrics, cluster: &ObjectKey, certificates: &[Certificate]) {
    for kind in CertificateKind::ALL {
        let of_kind = certificates
            .iter()
            .filter(|certificate| certificate.kind == kind);
        let validities: Vec<_> = of_kind.map(|certificate| certificate.validity).collect();
        metrics.set_expiry(cluster, kind.name(), kind.warning_days(), &validities);
    }
}

fn report(certificates: &[Certificate], now: Timestamp) -> Option<ConditionUpdate> {
    const LISTED: usize = 10;
    let mut due: Vec<_> = certificates
        .iter()
        .filter(|certificate| certificate.is_due(now))
        .collect();
    due.sort_by_key(|certificate| {
        (
            certificate.validity.is_none(),
            certificate.end(),
            &certificate.holder,
        )
    });
    let mut lines: Vec<_> = due
        .iter()
        .take(LISTED)
        .map(|certificate| certificate.line())
        .collect();
    lines.extend((due.len() > LISTED).then(|| format!("* and {} more", due.len() - LISTED)));
    (!due.is_empty())
        .then(|| ConditionUpdate::new(condition::EXPIRING, true, "Expiring", lines.join("\n")))
}

impl ControlPlaneReconciler {
    /// Exports the dates, and returns the condition if a certificate is due.
    pub(super) async fn check_expiry(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
    ) -> Result<Option<ConditionUpdate>, ReconcileError> {
        let desired = &observed.desired;
        let now = observed.now;
        let cluster = ObjectKey::of(&*observed.cluster);
        let mut readings = self
            .retained
            .lock()
            .get(key)
            .map(|retained| retained.certificates.clone())
            .unwrap_or_default();
        let mut secrets = Vec::new();
        for (kind, name) in secret_names(desired) {
            if let Some(secret) = self.secrets.get(desired, &name).await? {
                secrets.push((kind, secret));
            }
        }
        let versions: Vec<_> = secrets
            .iter()
            .map(|(_, secret)| secret.resource_version())
            .collect();
        if versions != readings.secret_versions {
            readings.secret_versions = versions;
            readings.of_secrets = secrets
                .iter()
                .flat_map(|(kind, secret)| of_secret(*kind, secret))
                .collect();
        }
        let mut found = readings.of_secrets.clone();
        found.extend(
            observed
                .configs
                .iter()
                .filter_map(|(machine, config)| of_machine(machine, config)),
        );
        if let Some(reading) = &readings.kubelets {
            found.extend_from_slice(&reading.certificates);
        }
        export(&self.metrics, &cluster, &found);
        let readable = found
            .iter()
            .filter(|certificate| certificate.validity.is_some());
        readings.next = readable
            .min_by_key(|certificate| certificate.end())
            .map(|first| readings::Certificate {
                kind: first.kind.name().to_owned(),
                expires: first.end(),
            });
        let mut retained = self.retained.lock();
        let retained = retained.entry(key.clone()).or_default();
        retained.certificates = readings;
        retained.cluster = Some(cluster);
        Ok(report(&found, now))
    }

    /// Reads the certificates of the kubelets once a day, which delays the reconcile. Returns
    /// whether it did.
    pub(super) async fn read_kubelets_if_due(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        client: &WorkloadClient,
    ) -> Result<bool, ReconcileError> {
        let desired = &observed.desired;
        let now = observed.now;
        let is_current = self
            .retained
            .lock()
            .get(key)
            .and_then(|retained| retained.certificates.kubelets.as_ref())
            .is_some_and(|reading| reading.is_recent(now));
        let is_new = observed
            .cluster
            .creation_timestamp()
            .is_none_or(|time| now.duration_since(time.0) < DAY);
        if is_current || is_new {
            return Ok(false);
        }
        let name = Purpose::ClusterCa.secret_name(&desired.cluster);
        let Some(authority) = self.secrets.get(desired, &name).await? else {
            return Ok(false);
        };
        let authority = text(&authority, "tls.crt");
        let read = self.read_kubelets(client, &authority, now).await;
        let mut retained = self.retained.lock();
        let kubelets = &mut retained
            .entry(key.clone())
            .or_default()
            .certificates
            .kubelets;
        let earlier = kubelets
            .take()
            .map(|reading| reading.certificates)
            .unwrap_or_default();
        *kubelets = Some(KubeletReading {
            at: now,
            certificates: with_earlier_dates(read, earlier),
        });
        Ok(true)
    }

    /// Returns `None` if the Nodes cannot be listed.
    async fn read_kubelets(
        &self,
        client: &WorkloadClient,
        authority: &str,
        now: Timestamp,
    ) -> Option<Vec<Certificate>> {
        let deadline = Instant::now() + TIMEOUT;
        let servers = timeout_at(deadline, Server::kubelets(client))
            .await
            .ok()?
            .ok()?;
        let ask = |server: Server| async move {
            let answer = self
                .actor
                .pods
                .ask(client, &server, None, Request::Nothing)
                .await;
            answer.ok().map(|answer| answer.certificate)
        };
        let of_kubelets = ListParams::default()
            .fields("spec.signerName=kubernetes.io/kube-apiserver-client-kubelet");
        let requests = Api::all(client.client().clone());
        let mut renewals = Renewals::of(servers.iter().map(|server| server.node.as_str()));
        let add = |request| renewals.add(&request, now);
        let listing = timeout_at(deadline, size_limit::for_each(&requests, of_kubelets, add));
        let (mut found, listed) =
            future::join(read_serving(&servers, ask, authority, deadline), listing).await;
        if let Ok(Ok(())) = listed {
            found.extend(renewals.stuck().map(|node| Certificate {
                kind: CertificateKind::KubeletClient,
                holder: format!("Node {node}"),
                validity: None,
            }));
        } else {
            found.push(unreadable_nodes());
        }
        Some(found)
    }
}

/// Returns the serving certificates of kubelets. Those that are not presented before the deadline
/// count as unreadable.
async fn read_serving<F: Future<Output = Option<String>>>(
    servers: &[Server],
    ask: impl Fn(Server) -> F,
    authority: &str,
    deadline: Instant,
) -> Vec<Certificate> {
    let read = |server: Server| future::join(future::ready(server.node.clone()), ask(server));
    let answers = stream::iter(servers.to_vec())
        .map(read)
        .buffer_unordered(PARALLEL);
    let mut answers: BTreeMap<_, _> = answers.take_until(sleep_until(deadline)).collect().await;
    let certificates = |server: &Server| match answers.remove(&server.node).flatten() {
        // Nothing verifies a serving certificate that a kubelet has signed itself.
        Some(certificate) if !pki::is_issued_by(&certificate, authority) => Vec::new(),
        presented => Certificate::all_in(
            CertificateKind::Kubelet,
            &format!("Node {}", server.node),
            &presented.unwrap_or_default(),
        ),
    };
    servers.iter().flat_map(certificates).collect()
}

/// Adds the last known dates of the kubelets that could not be read; of all if the Nodes could not
/// be listed.
fn with_earlier_dates(
    read: Option<Vec<Certificate>>,
    mut earlier: Vec<Certificate>,
) -> Vec<Certificate> {
    earlier.retain(|known| known.validity.is_some());
    if let Some(read) = &read {
        let unreadable = read
            .iter()
            .filter(|found| found.kind == CertificateKind::Kubelet && found.validity.is_none());
        let holders: BTreeSet<_> = unreadable.map(|found| &found.holder).collect();
        earlier.retain(|known| holders.contains(&known.holder));
    }
    [read.unwrap_or_else(|| vec![unreadable_nodes()]), earlier].concat()
}

fn unreadable_nodes() -> Certificate {
    Certificate {
        kind: CertificateKind::Kubelet,
        holder: "the Nodes".to_owned(),
        validity: None,
    }
}

fn secret_names(desired: &DesiredState) -> Vec<(CertificateKind, String)> {
    let named = Purpose::for_control_plane(!desired.has_managed_etcd())
        .into_iter()
        .filter_map(|purpose| {
            let kind = match purpose {
                Purpose::ClusterCa => CertificateKind::ClusterCa,
                Purpose::EtcdCa => CertificateKind::EtcdCa,
                Purpose::FrontProxyCa => CertificateKind::FrontProxyCa,
                Purpose::ApiServerEtcdClient => CertificateKind::EtcdClient,
                Purpose::ServiceAccount => return None,
            };
            Some((kind, purpose.secret_name(&desired.cluster)))
        });
    named
        .chain([(
            CertificateKind::Kubeconfig,
            kubeconfig::secret_name(&desired.cluster),
        )])
        .collect()
}

fn of_secret(kind: CertificateKind, secret: &Secret) -> Vec<Certificate> {
    let holder = format!("Secret {}", secret.name_any());
    let bundles = match kind {
        CertificateKind::Kubeconfig => kubeconfig::client_certificates(&text(secret, "value")),
        _ => vec![text(secret, "tls.crt")],
    };
    bundles
        .iter()
        .flat_map(|bundle| Certificate::all_in(kind, &holder, bundle))
        .collect()
}

fn of_machine(machine: &str, config: &KubeadmConfig) -> Option<Certificate> {
    let end = config.annotations().get(CERTIFICATES_EXPIRY)?;
    let days = config
        .spec
        .0
        .cluster_configuration
        .as_ref()
        .and_then(|cluster| cluster.certificate_validity_period_days);
    let life = DAY * days.unwrap_or(pki::CERTIFICATE_DAYS);
    let validity = end
        .parse()
        .ok()
        .and_then(|end: Timestamp| Some((end.checked_sub(life).ok()?, end)));
    Some(Certificate {
        kind: CertificateKind::ApiServer,
        holder: format!("Machine {machine}"),
        validity,
    })
}

/// What the requests of one kubelet for a client certificate show.
#[derive(Default)]
struct Renewal {
    is_overdue: bool,
    is_signed: bool,
}

/// The renewals by the names of their Nodes.
struct Renewals<'a>(BTreeMap<&'a str, Renewal>);

impl<'a> Renewals<'a> {
    fn of(nodes: impl IntoIterator<Item = &'a str>) -> Self {
        let unknown = nodes.into_iter().map(|node| (node, Renewal::default()));
        Self(unknown.collect())
    }

    fn add(&mut self, request: &CertificateSigningRequest, now: Timestamp) {
        let user = request.spec.username.as_deref().unwrap_or_default();
        let node = user.strip_prefix("system:node:");
        let Some(renewal) = node.and_then(|node| self.0.get_mut(node)) else {
            return;
        };
        let created = request.creation_timestamp();
        renewal.is_overdue |= created.is_some_and(|time| now.duration_since(time.0) > SIGNING);
        let status = request.status.as_ref();
        renewal.is_signed |= status.is_some_and(|status| status.certificate.is_some());
    }

    /// Returns the Nodes that still wait. A kubelet asks again until one of its requests is signed.
    fn stuck(&self) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(|(_, renewal)| renewal.is_overdue && !renewal.is_signed)
            .map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_in_time_for_each_kind_and_life() {
        let start = Timestamp::UNIX_EPOCH;
        let first_day = |kind, life: i32| {
            let certificate = Certificate {
                kind,
                holder: String::new(),
                validity: Some((start, start + DAY * life)),
            };
            (0..=life).find(|day| certificate.is_due(start + DAY * *day))
        };
        assert_eq!(
            [
                first_day(CertificateKind::ClusterCa, 3650),
                first_day(CertificateKind::Kubelet, 365),
                first_day(CertificateKind::Kubeconfig, 30)
            ],
            [3286, 306, 21].map(Some)
        );
    }

    #[test]
    fn reports_a_kubelet_until_a_request_is_signed() {
        let request = |status| {
            let spec =
                serde_json::json!({"request": "", "signerName": "", "username": "system:node:n"});
            let metadata = serde_json::json!({"creationTimestamp": "1970-01-01T00:00:00Z"});
            serde_json::from_value(
                serde_json::json!({"metadata": metadata, "spec": spec, "status": status}),
            )
            .unwrap()
        };
        let requests = [
            serde_json::json!({}),
            serde_json::json!({"certificate": "YQ=="}),
        ]
        .map(request);
        let reported = |count, age| {
            let mut renewals = Renewals::of(["n", "other"]);
            for request in &requests[..count] {
                renewals.add(request, Timestamp::UNIX_EPOCH + age);
            }
            renewals.stuck().collect::<Vec<_>>()
        };
        assert_eq!(reported(1, DAY), ["n"]);
        for (count, age) in [(1, SIGNING), (2, DAY), (0, DAY)] {
            assert!(reported(count, age).is_empty(), "{count} after {age}");
        }
    }

    #[test]
    fn reports_each_certificate_of_a_bundle_and_those_that_cannot_be_read() {
        let now = Timestamp::UNIX_EPOCH + DAY;
        let bundle = [3650, 9].map(|days| {
            pki::generate_ca("a", pki::EncryptionAlgorithm::EcdsaP256, days, now)
                .unwrap()
                .certificate
        });
        let mut found =
            Certificate::all_in(CertificateKind::EtcdCa, "Secret c-etcd", &bundle.concat());
        assert!(report(&found, now).is_none());
        found.extend(Certificate::all_in(CertificateKind::Kubelet, "Node n", ""));
        let lines = "* EtcdCA of Secret c-etcd expires on 1970-01-11: run `kubectl basalt \
                     rotate`\n* Kubelet of Node n cannot be read";
        assert_eq!(report(&found, now + DAY * 7).unwrap().message, lines);

        let metrics = Metrics::default();
        let cluster = ObjectKey::new("n", "c");
        export(&metrics, &cluster, &found);
        assert!(
            metrics
                .render()
                .contains(r#"seconds{namespace="n",cluster="c",kind="EtcdCA"} 864000"#)
        );
        export(&metrics, &cluster, &[]);
        assert!(!metrics.render().contains("EtcdCA"));
    }

    fn exported(metric: &str, certificates: &[Certificate]) -> Timestamp {
        let metrics = Metrics::default();
        export(&metrics, &ObjectKey::new("n", "c"), certificates);
        let text = metrics.render();
        let line = text.lines().find(|line| line.starts_with(metric)).unwrap();
        Timestamp::from_second(line.rsplit(' ').next().unwrap().parse().unwrap()).unwrap()
    }

    fn lasting(kind: CertificateKind, holder: &str, days: i32) -> Certificate {
        let start = Timestamp::UNIX_EPOCH;
        Certificate {
            kind,
            holder: holder.to_owned(),
            validity: Some((start, start + DAY * days)),
        }
    }

    #[test]
    fn alert_begins_with_the_condition() {
        let metric = "certificate_warning_timestamp_seconds";
        let rules = include_str!("../../../deploy/monitoring/rules.yaml");
        assert!(rules.contains(&format!("expr: {metric} < time()\n")));
        for days in [30, 365, 3650] {
            let found = [lasting(CertificateKind::ClusterCa, "Secret c-ca", days)];
            let warning = exported(metric, &found);
            assert!(report(&found, warning).is_none(), "{days}");
            assert!(
                report(&found, warning + SignedDuration::from_secs(1)).is_some(),
                "{days}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_the_dates_that_were_read_before_the_deadline() {
        let now = Timestamp::UNIX_EPOCH + DAY;
        let certificate = &pki::generate_ca("a", pki::EncryptionAlgorithm::EcdsaP256, 9, now)
            .unwrap()
            .certificate;
        let servers = ["slow", "down", "up"].map(|node| Server::component("pod", node, 1));
        let ask = |server: Server| async move {
            match server.node.as_str() {
                "slow" => future::pending().await,
                "down" => None,
                _ => Some(certificate.clone()),
            }
        };
        let found = read_serving(&servers, ask, certificate, Instant::now() + TIMEOUT).await;
        assert_eq!(exported("certificate_expiry", &found), now + DAY * 9);
        assert_eq!(
            exported("certificate_warning", &found),
            Timestamp::UNIX_EPOCH
        );
        let lines = "* Kubelet of Node down cannot be read\n* Kubelet of Node slow cannot be read";
        assert_eq!(report(&found, now).unwrap().message, lines);
    }

    #[test]
    fn keeps_earlier_dates_only_of_unreadable_kubelets() {
        let earlier = [
            lasting(CertificateKind::Kubelet, "deleted", 1),
            lasting(CertificateKind::Kubelet, "renewed", 2),
            lasting(CertificateKind::Kubelet, "down", 3),
        ];
        let first_date = |read| {
            exported(
                "certificate_expiry",
                &with_earlier_dates(read, earlier.to_vec()),
            )
        };
        let mut read = Certificate::all_in(CertificateKind::Kubelet, "down", "");
        read.push(lasting(CertificateKind::Kubelet, "renewed", 365));
        assert_eq!(first_date(Some(read)), Timestamp::UNIX_EPOCH + DAY * 3);
        assert_eq!(first_date(None), Timestamp::UNIX_EPOCH + DAY);
    }
}
