//! Metrics of control planes. They are computed from the caches at each scrape, in all replicas.

use std::{fmt, sync::Arc};

use cluster_api::{conditions, readings::Readings, v1beta2::Machine};
use kube::ResourceExt;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, text::encode},
    metrics::{MetricType, family::Family, gauge::Gauge},
    registry::Registry,
};

use super::{BY_CLUSTER, Caches, control_plane_of_cluster};
use crate::api::names::{machine, reason};

/// The values of one cluster.
#[derive(Default)]
pub(super) struct Sample {
    namespace: String,
    cluster: String,
    etcd_percent: Option<i64>,
    machines: Vec<Arc<Machine>>,
}

/// Returns the samples of all clusters with a control plane of this provider.
pub(super) fn read(caches: &Caches) -> Vec<Sample> {
    let sample = |cluster: Arc<cluster_api::v1beta2::Cluster>| {
        let control_plane = caches
            .control_planes
            .get(&control_plane_of_cluster(&cluster)?)?;
        let key = manager::ObjectKey::of(&*cluster);
        Some(Sample {
            etcd_percent: Readings::of(control_plane.annotations())
                .etcd
                .map(|size| size.used_percent),
            machines: caches.machines.by_index(BY_CLUSTER, &key.to_string()),
            namespace: key.namespace,
            cluster: key.name,
        })
    };
    caches
        .clusters
        .all()
        .into_iter()
        .filter_map(sample)
        .collect()
}

/// A Machine that joins or leaves does not count, nor do those of a cluster that does not answer.
fn is_unhealthy(machine: &Machine, type_: &str) -> bool {
    let condition = conditions::get(machine.conditions(), type_);
    let is_bad = condition
        .is_some_and(|found| found.status != "True" && found.reason != reason::CONNECTION_DOWN);
    is_bad && machine.node_name().is_some() && !machine.is_deleting()
}

/// Computes the metrics of the samples that the function returns.
pub(super) struct ControlPlaneMetrics<F>(pub F);

impl<F> fmt::Debug for ControlPlaneMetrics<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ControlPlaneMetrics")
    }
}

impl<F: Fn() -> Vec<Sample> + Send + Sync + 'static> Collector for ControlPlaneMetrics<F> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let [used, unhealthy]: [Family<Vec<(&str, String)>, Gauge>; 2] = Default::default();
        for sample in (self.0)() {
            let labels = vec![("namespace", sample.namespace), ("cluster", sample.cluster)];
            if let Some(percent) = sample.etcd_percent {
                used.get_or_create(&labels).set(percent);
            }
            for (component, type_) in [
                ("etcd", machine::ETCD_MEMBER),
                ("keepalived", machine::KEEPALIVED),
            ] {
                let count = sample
                    .machines
                    .iter()
                    .filter(|machine| is_unhealthy(machine, type_))
                    .count();
                let labels = [&labels[..], &[("component", component.to_owned())]].concat();
                unhealthy
                    .get_or_create(&labels)
                    .set(count.try_into().unwrap_or(i64::MAX));
            }
        }
        for (family, name, help) in [
            (
                used,
                "kubeadmcontrolplane_etcd_used_percent",
                "Size of etcd in percent of its quota, rounded down to a multiple of 5.",
            ),
            (
                unhealthy,
                "kubeadmcontrolplane_unhealthy_machines",
                "Number of control plane Machines whose member of etcd, or whose keepalived, is not healthy.",
            ),
        ] {
            family.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}

/// Returns a sample of each metric, from which the reference in the manual is generated.
pub fn samples() -> String {
    render(|| {
        vec![Sample {
            etcd_percent: Some(0),
            ..Sample::default()
        }]
    })
}

fn render(read: fn() -> Vec<Sample>) -> String {
    let mut registry = Registry::default();
    let mut text = String::new();
    registry.register_collector(Box::new(ControlPlaneMetrics(read)));
    // Writing to a String cannot fail.
    let _ = encode(&mut text, &registry);
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn machine(type_: &str, status: &str, reason: &str) -> Arc<Machine> {
        let condition = json!({
            "type": type_, "status": status, "reason": reason, "message": "",
            "lastTransitionTime": "2027-01-01T00:00:00Z",
        });
        let mut machine = Machine::default();
        let status = json!({"nodeRef": {"name": "n"}, "conditions": [condition]});
        machine.status = serde_json::from_value(status).unwrap();
        Arc::new(machine)
    }

    #[test]
    fn counts_what_is_seen_to_be_unhealthy_under_the_names_of_the_alerts() {
        let text = render(|| {
            let machines = vec![
                machine(machine::ETCD_MEMBER, "True", reason::HEALTHY),
                machine(machine::ETCD_MEMBER, "Unknown", reason::HEALTH_UNKNOWN),
                machine(machine::ETCD_MEMBER, "False", reason::NOT_HEALTHY),
                machine(machine::ETCD_MEMBER, "Unknown", reason::CONNECTION_DOWN),
                machine(machine::KEEPALIVED, "False", "Failed"),
            ];
            vec![Sample {
                machines,
                etcd_percent: Some(85),
                ..Sample::default()
            }]
        });
        for expected in [
            r#"component="etcd"} 2"#,
            r#"component="keepalived"} 1"#,
            "} 85",
        ] {
            assert!(text.contains(expected), "{text}");
        }
        let words =
            include_str!("../../../deploy/monitoring/rules.yaml").split([' ', '(', ')', '{', '\n']);
        let used: Vec<_> = words
            .filter(|word| word.starts_with("kubeadmcontrolplane_"))
            .collect();
        assert!(
            used.len() == 2
                && used
                    .iter()
                    .all(|name| text.contains(&format!("\n{name}{{")))
        );
    }
}
