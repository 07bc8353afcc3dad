//! Reports the certificates of a cluster that expire soon, in a condition and a metric.

use std::time::Duration;

use cluster_api::{conditions::ConditionUpdate, labels::CERTIFICATES_EXPIRY};
use crypto::pki;
use futures::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kubeadm::{kubeconfig, pki::Purpose};
use manager::{ObjectKey, ReconcileError, metrics::Metrics, workload::WorkloadClient};

use super::{
    ControlPlaneReconciler,
    observe::{ManagementState, WorkloadInspection},
};
use crate::{
    api::names::condition,
    workload::probe::{PARALLEL, Request, Server},
};

const DAY: SignedDuration = SignedDuration::from_hours(24);
/// Interval of the readings of kubelets while one is reported, so that the report ends soon after its cure.
const RETRY: SignedDuration = SignedDuration::from_mins(30);
/// Time limit for reading all kubelets, which delays the reconcile.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A kind of certificates: its name in the metric, the days of warning, and the cure.
type Kind = (&'static str, i32, &'static str);

const ROTATE: &str = "run `kubectl basalt rotate`";
const CLUSTER_CA: Kind = ("ClusterCA", 365, ROTATE);
const ETCD_CA: Kind = ("EtcdCA", 365, ROTATE);
const FRONT_PROXY_CA: Kind = ("FrontProxyCA", 365, ROTATE);
const ETCD_CLIENT: Kind = ("EtcdClient", 60, "renew it, and roll out the control plane");
const KUBECONFIG: Kind = ("Kubeconfig", 60, "renew it");
const API_SERVER: Kind = ("APIServer", 60, "replace the Machine");
const KUBELET: Kind = ("Kubelet", 60, "replace its Machine");
const KINDS: [Kind; 7] = [CLUSTER_CA, ETCD_CA, FRONT_PROXY_CA, ETCD_CLIENT, KUBECONFIG, API_SERVER, KUBELET];

#[derive(Clone, Debug)]
pub struct Certificate {
    kind: Kind,
    /// The object that has it.
    holder: String,
    /// Beginning and end; `None` if it cannot be read.
    validity: Option<(Timestamp, Timestamp)>,
}

/// The time of a reading, and the serving certificates that the cluster CA had issued.
pub type Kubelets = (Timestamp, Vec<Certificate>);

impl Certificate {
    fn all_in(kind: Kind, holder: &str, bundle: &str) -> Vec<Self> {
        let found: Vec<_> = pki::validities(bundle).into_iter().map(Some).collect();
        let found = if found.is_empty() { vec![None] } else { found };
        found.into_iter().map(|validity| Self { kind, holder: holder.to_owned(), validity }).collect()
    }

    fn end(&self) -> Timestamp {
        self.validity.map_or(Timestamp::UNIX_EPOCH, |(_, end)| end)
    }

    /// One with a short life is reported in its last third.
    fn is_due(&self, now: Timestamp) -> bool {
        self.validity
            .is_none_or(|(from, end)| end.duration_since(now) < (DAY * self.kind.1).min(end.duration_since(from) / 3))
    }
}

/// Sets the metric of each kind.
pub fn export(metrics: &Metrics, cluster: &ObjectKey, certificates: &[Certificate]) {
    for kind in KINDS {
        let first = certificates.iter().filter(|it| it.kind == kind).map(Certificate::end).min();
        metrics.set_expiry(cluster, kind.0, first);
    }
}

fn report(certificates: &[Certificate], now: Timestamp) -> Option<ConditionUpdate> {
    const LISTED: usize = 10;
    let mut due: Vec<_> = certificates.iter().filter(|it| it.is_due(now)).collect();
    due.sort_by_key(|it| (it.validity.is_none(), it.end(), &it.holder));
    let line = |it: &&Certificate| match (it.kind, it.validity) {
        ((kind, _, cure), Some((_, end))) => {
            format!("* {kind} of {} expires on {}: {cure}", it.holder, end.strftime("%Y-%m-%d"))
        }
        ((kind, ..), None) => format!("* {kind} of {} cannot be read", it.holder),
    };
    let mut lines: Vec<_> = due.iter().take(LISTED).map(line).collect();
    lines.extend((due.len() > LISTED).then(|| format!("* and {} more", due.len() - LISTED)));
    (!due.is_empty()).then(|| ConditionUpdate::new(condition::EXPIRING, true, "Expiring", lines.join("\n")))
}

impl ControlPlaneReconciler {
    /// Exports the dates, and returns the condition if a certificate is due.
    pub(super) async fn check_expiry(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
    ) -> Result<Option<ConditionUpdate>, ReconcileError> {
        let (desired, now, mut found, mut authority) = (&observed.desired, observed.now, Vec::new(), String::new());
        for purpose in Purpose::for_control_plane(!desired.has_managed_etcd()) {
            let kind = match purpose {
                Purpose::ClusterCa => CLUSTER_CA,
                Purpose::EtcdCa => ETCD_CA,
                Purpose::FrontProxyCa => FRONT_PROXY_CA,
                Purpose::ApiServerEtcdClient => ETCD_CLIENT,
                Purpose::ServiceAccount => continue,
            };
            let name = purpose.secret_name(&desired.cluster);
            let Some(text) = self.secrets.text(desired, &name, "tls.crt").await? else { continue };
            found.extend(Certificate::all_in(kind, &format!("Secret {name}"), &text));
            authority = if purpose == Purpose::ClusterCa { text } else { authority };
        }
        let name = kubeconfig::secret_name(&desired.cluster);
        for text in
            kubeconfig::client_certificates(&self.secrets.text(desired, &name, "value").await?.unwrap_or_default())
        {
            found.extend(Certificate::all_in(KUBECONFIG, &format!("Secret {name}"), &text));
        }
        for (machine, config) in &observed.configs {
            let Some(end) = config.annotations().get(CERTIFICATES_EXPIRY) else { continue };
            let days = config.spec.0.cluster_configuration.as_ref().and_then(|it| it.certificate_validity_period_days);
            let life = DAY * days.unwrap_or(pki::CERTIFICATE_DAYS);
            let validity = end.parse().ok().and_then(|end: Timestamp| Some((end.checked_sub(life).ok()?, end)));
            found.push(Certificate { kind: API_SERVER, holder: format!("Machine {machine}"), validity });
        }
        let cluster = ObjectKey::of(&*observed.cluster);
        let mut kubelets = self.retained.lock().get(key).and_then(|retained| retained.kubelets.clone());
        let is_current = |(time, read): &Kubelets| {
            now.duration_since(*time) < if read.iter().any(|it| it.is_due(now)) { RETRY } else { DAY }
        };
        let is_new = observed.cluster.creation_timestamp().is_none_or(|time| now.duration_since(time.0) < DAY);
        let client = inspection.client.as_ref().filter(|_| inspection.workload.is_ok());
        if let Some(client) = client.filter(|_| !is_new && !kubelets.as_ref().is_some_and(is_current)) {
            let read = tokio::time::timeout(TIMEOUT, read_kubelets(client, &authority)).await.ok().flatten();
            kubelets = Some((now, read.unwrap_or_else(|| Certificate::all_in(KUBELET, "the Nodes", ""))));
        }
        found.extend(kubelets.iter().flat_map(|(_, read)| read.clone()));
        export(&self.metrics, &cluster, &found);
        let mut retained = self.retained.lock();
        let retained = retained.entry(key.clone()).or_default();
        (retained.kubelets, retained.cluster) = (kubelets, Some(cluster));
        Ok(report(&found, now))
    }
}

/// Nothing verifies a certificate that a kubelet has signed itself.
async fn read_kubelets(client: &WorkloadClient, authority: &str) -> Option<Vec<Certificate>> {
    let read = |server: Server| async move {
        let presented = server.ask(client, None, Request::Nothing).await.map(|answer| answer.certificate);
        match presented {
            Ok(certificate) if !pki::is_issued_by(&certificate, authority) => Vec::new(),
            _ => Certificate::all_in(KUBELET, &format!("Node {}", server.node), &presented.unwrap_or_default()),
        }
    };
    Some(stream::iter(Server::kubelets(client).await.ok()?).map(read).buffered(PARALLEL).concat().await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_in_time_for_each_kind_and_life() {
        let start = Timestamp::UNIX_EPOCH;
        let first_day = |kind, life: i32| {
            let certificate = Certificate { kind, holder: String::new(), validity: Some((start, start + DAY * life)) };
            (0..=life).find(|day| certificate.is_due(start + DAY * *day))
        };
        assert_eq!(
            [first_day(CLUSTER_CA, 3650), first_day(KUBELET, 365), first_day(KUBECONFIG, 30)],
            [3286, 306, 21].map(Some)
        );
    }

    #[test]
    fn reports_each_certificate_of_a_bundle_and_those_that_cannot_be_read() {
        let now = Timestamp::UNIX_EPOCH + DAY;
        let bundle = [3650, 9]
            .map(|days| pki::generate_ca("a", pki::EncryptionAlgorithm::EcdsaP256, days, now).unwrap().certificate);
        let mut found = Certificate::all_in(ETCD_CA, "Secret c-etcd", &bundle.concat());
        assert!(report(&found, now).is_none());
        found.extend(Certificate::all_in(KUBELET, "Node n", ""));
        let lines = "* EtcdCA of Secret c-etcd expires on 1970-01-11: run `kubectl basalt rotate`\n* Kubelet of Node n cannot be read";
        assert_eq!(report(&found, now + DAY * 7).unwrap().message, lines);

        let (metrics, cluster) = (Metrics::default(), ObjectKey::new("n", "c"));
        export(&metrics, &cluster, &found);
        assert!(metrics.render().contains(r#"seconds{namespace="n",cluster="c",kind="EtcdCA"} 864000"#));
        export(&metrics, &cluster, &[]);
        assert!(!metrics.render().contains("EtcdCA"));
    }
}
