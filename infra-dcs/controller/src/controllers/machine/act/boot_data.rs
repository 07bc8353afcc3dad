//! Collects the inputs of a machine's boot data from Secrets and completes it.

use std::sync::Arc;

use crypto::pki::{self, EncryptionAlgorithm};
use dcs_proto::{MachineError, v1};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kubeadm::pki::Purpose;
use manager::{ObjectKey, secrets};
use zeroize::Zeroizing;

use crate::{
    api::{
        DCSMachine,
        MachineReason::{BootstrapRenderError, SecretNotFound},
        cluster::LoadBalancer,
        condition_types::MEDIA,
        machine::NetworkConfig,
    },
    controllers::{
        disks::{data_disks, declared, readiness},
        machine::{
            MachineContext, MachineReconciler,
            decide::{Blocked, blocked, blocked_by_error},
            load_balancer, media, status,
        },
    },
    guest::{self, Format, KubeletCertificate, NodeLabels, RenderError},
    records::machine::{Attempt, Media},
    site::{Site, StepError},
};

/// The completed boot data of a VM.
pub(super) struct RenderedBootData {
    pub(super) data: guest::BootData,
    /// The record of its content.
    pub(super) content: Media,
}

impl MachineReconciler {
    /// Returns the completed boot data of a VM, or a condition that explains what is missing.
    pub(super) async fn boot_data(
        &self,
        context: &MachineContext,
        site: &Site,
        attempt: &Attempt,
        vm: &v1::Machine,
    ) -> Result<RenderedBootData, StepError<Blocked>> {
        let missing = |name: &str| {
            blocked(
                MEDIA,
                SecretNotFound,
                format!("Secret {name} does not exist"),
            )
        };
        let failed = |message: String| blocked(MEDIA, BootstrapRenderError, message);
        let Some(owner) = &context.owner else {
            let message = "the Machine that owns this DCSMachine does not exist";
            return Err(blocked(MEDIA, SecretNotFound, message).into());
        };
        let name = owner.spec.bootstrap.data_secret_name.clone();
        let name = name.unwrap_or_default();
        // Machines can share boot data, whose token may have been replaced a moment ago.
        let bootstrap = self
            .secrets
            .get_live(&context.key.with_name(&name))
            .await?
            .ok_or_else(|| missing(&name))?;
        let value = secrets::value(&bootstrap, "value")
            .ok_or_else(|| failed(format!("Secret {name} does not have the key value")))?;
        let cluster = &owner.spec.cluster_name;
        let ca_name = Purpose::ClusterCa.secret_name(cluster);
        // A rotation may have changed the CA a moment ago.
        let authority = self
            .secrets
            .get_live(&context.key.with_name(&ca_name))
            .await?
            .ok_or_else(|| missing(&ca_name))?;
        let network = context.record.network.clone().unwrap_or_default();
        let hostname = status::hostname(&context.machine, &context.record);

        let kubelet = kubelet_certificate(&authority, &hostname, &network, self.clock.now())
            .map_err(|error| {
                failed(format!(
                    "cannot issue the serving certificate of the kubelet: {error}"
                ))
            })?;
        let format = format_of(&bootstrap).map_err(|error| failed(error.to_string()))?;
        let encryption = if owner.is_control_plane() {
            let file = guest::encryption_file(format, value);
            Some(self.encryption(context, file).await?)
        } else {
            None
        };
        let balancer = match &context.infra {
            Some(infra) if owner.is_control_plane() => {
                Some(&infra.spec.control_plane_load_balancer)
            }
            _ => None,
        };
        let load_balancer_image = balancer.and_then(|balancer| {
            let default = self.defaults.load_balancer_image.as_deref();
            let others = self.other_machines(context);
            let has_own_pod = || guest::is_served_by_user(format, value, &balancer.host);
            let others = others.iter().map(AsRef::as_ref);
            load_balancer::default_image(balancer, default, others, has_own_pod)
        });
        let balancer = balancer.cloned().map(|spec| LoadBalancer {
            image: spec.image.or(load_balancer_image.clone()),
            ..spec
        });
        let labels = node_labels(context, site, format, value)
            .await
            .map_err(|error| blocked_by_error(MEDIA, "reading the zone", &error))?;
        let disks = boot_disks(context, vm);
        let rendered = guest::render(&guest::Input {
            machine: &context.key.name,
            instance: &attempt.id,
            hostname: &hostname,
            labels: &labels,
            network: &network,
            nics: &vm.nics,
            disks: &disks,
            kubelet: kubelet.as_ref(),
            encryption: encryption
                .as_ref()
                .and_then(|encryption| encryption.to_add.as_ref())
                .map(|text| text.as_str()),
            load_balancer: balancer.as_ref(),
            format,
            layout: context.machine.spec.boot_media_layout.unwrap_or_default(),
            value,
        });
        let slots = disks.iter().filter_map(guest::Disk::slot).collect();
        let content = Media {
            data: media::digest_of(value),
            slots,
            load_balancer_image,
            keepalived_restarts: balancer.is_some_and(|balancer| balancer.image.is_some()),
            encryption: encryption.map(|encryption| encryption.keys),
            ..Media::default()
        };
        let data = rendered.map_err(|error| failed(error.to_string()))?;
        Ok(RenderedBootData { data, content })
    }

    /// Returns the other machines of the cluster.
    pub(super) fn other_machines(&self, context: &MachineContext) -> Vec<Arc<DCSMachine>> {
        let clusters = context
            .cluster
            .iter()
            .map(|cluster| ObjectKey::of(&**cluster));
        let machines = clusters.flat_map(|cluster| self.caches.machines_of_cluster(&cluster));
        machines
            .filter(|machine| ObjectKey::of(&**machine) != context.key)
            .collect()
    }
}

pub(super) fn format_of(bootstrap: &Secret) -> Result<Format, RenderError> {
    Format::parse(
        secrets::value(bootstrap, "format").and_then(|format| std::str::from_utf8(format).ok()),
    )
}

/// Returns the labels of the node, or none if the boot data does not request them.
async fn node_labels(
    context: &MachineContext,
    site: &Site,
    format: Format,
    value: &[u8],
) -> Result<NodeLabels, MachineError> {
    let placement = match &context.record.placement {
        Some(placement) if NodeLabels::are_requested(format, value) => placement,
        _ => return Ok(NodeLabels::default()),
    };
    let zone = if let Some(name) = context.failure_domain() {
        name.to_owned()
    } else {
        let clusters = site.compute_clusters().await?;
        let found = clusters
            .into_iter()
            .find(|cluster| cluster.urn == placement.compute_cluster);
        found.map_or_else(|| placement.compute_cluster.clone(), |cluster| cluster.name)
    };
    // A URN has the form `urn:sites:SITE:vms:VM`.
    let region = context
        .vm_urn()
        .split(':')
        .nth(2)
        .unwrap_or_default()
        .to_owned();
    let network = context.record.network.as_ref();
    let keeps_name =
        network.is_some_and(|network| network.hostname.is_some() || network.machine_name.is_some());
    let entry = context.pool.as_deref().zip(context.record.ip());
    let has_disks = entry.is_some_and(|(pool, ip)| !declared(pool, ip).is_empty());
    Ok(NodeLabels {
        zone,
        region,
        is_persistent: keeps_name && has_disks,
    })
}

/// Returns the disks of the `DCSMachine` and of its pool entry, as the VM has them.
fn boot_disks(context: &MachineContext, vm: &v1::Machine) -> Vec<guest::Disk> {
    let config = context.machine.spec.vm_config.as_ref();
    let mut disks = guest::disks_of_template(
        config
            .map(|config| &*config.dcs_machine_disk_spec)
            .unwrap_or_default(),
    );
    if let (Some(pool), Some(ip)) = (context.pool.as_deref(), context.record.ip()) {
        let holds_data = |slot| readiness::holds_data(pool, ip, slot);
        disks.extend(guest::disks_of_entry(
            declared(pool, ip),
            data_disks(&context.machine.spec),
            holds_data,
        ));
    }
    guest::disks_as_attached(disks, &vm.disks)
}

/// Issues a serving certificate for the kubelet. Returns `None` if the key of the cluster CA is not
/// in the Secret, as with an external CA.
fn kubelet_certificate(
    authority: &Secret,
    hostname: &str,
    network: &NetworkConfig,
    now: Timestamp,
) -> Result<Option<KubeletCertificate>, pki::Error> {
    let text = |key: &str| {
        secrets::value(authority, key)
            .and_then(|bytes| std::str::from_utf8(bytes).ok())
            .map(str::to_owned)
    };
    let (Some(certificate), Some(key)) = (
        text("tls.crt"),
        text("tls.key").filter(|key| !key.is_empty()),
    ) else {
        return Ok(None);
    };
    let addresses = guest::kubelet_addresses(network);
    let common_name = format!("system:node:{hostname}");
    let leaf = pki::CertificateConfig {
        name: &common_name,
        organisations: &["system:nodes"],
        dns: &[hostname],
        addresses: &addresses,
        server: true,
        client: false,
    };
    let authority = pki::KeyPair {
        certificate,
        key: Zeroizing::new(key),
    };
    // Nothing renews it, so it lasts as long as its CA.
    let days = pki::expiry(&authority.certificate)?
        .duration_since(now)
        .as_hours()
        / 24
        + 1;
    let issued = pki::issue_for(
        days.try_into().unwrap_or(i32::MAX),
        &authority,
        &leaf,
        EncryptionAlgorithm::EcdsaP256,
        now,
    )?;
    Ok(Some(KubeletCertificate {
        certificate: issued.certificate,
        key: issued.key,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_encryption_configuration_that_boot_data_brings() {
        let ignition = |path: &str| {
            let files = serde_json::json!([{
                "path": path,
                "filesystem": "root",
                "contents": {"source": "data:,a"},
            }]);
            serde_json::json!({"ignition": {"version": "2.3.0"}, "storage": {"files": files}})
                .to_string()
        };
        let cloud = |path: &str| {
            format!(
                "## template: jinja\n#cloud-config\nwrite_files:\n- path: {path}\n  content: {}\n",
                guest::ENCRYPTION_PATH
            )
        };
        let brings_encryption =
            |format, value: &[u8]| guest::encryption_file(format, value).is_some();
        for (path, expected) in [(guest::ENCRYPTION_PATH, true), ("/etc/other", false)] {
            assert_eq!(
                brings_encryption(Format::Ignition, ignition(path).as_bytes()),
                expected
            );
            assert_eq!(
                brings_encryption(Format::CloudConfig, cloud(path).as_bytes()),
                expected
            );
        }
        assert!(!brings_encryption(Format::Ignition, b"{"));
    }
}
