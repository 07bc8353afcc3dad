//! Labels that the provider gives a node whose manifests leave its zone to the provider, as the
//! templates do.

use ignition::contains_token;

use super::Format;

/// Placeholder for the value of the zone label.
pub(super) const ZONE_TOKEN: &str = dcs_api::PLACEHOLDERS[2];
/// Label of a node with its compute cluster.
pub const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
/// The default `StorageClass` of the templates creates volumes only on nodes with this label.
const PERSISTENT: &str = "infrastructure.cluster.x-k8s.io/persistent-disks";

/// Facts about a machine that become labels of its node.
#[derive(Clone, Debug, Default)]
pub struct NodeLabels {
    /// Name of the compute cluster.
    pub zone: String,
    /// ID of the site.
    pub region: String,
    /// Whether its successor gets its host name and a persistent disk.
    pub is_persistent: bool,
}

/// Returns the value of the zone label. Names that a label cannot have become a hash, so that
/// they remain different.
pub fn zone_label(name: &str) -> String {
    let is_inner = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    let is_trimmed = name.trim_matches(['-', '_', '.']) == name;
    if name.len() <= 63 && name.chars().all(is_inner) && is_trimmed {
        return name.to_owned();
    }
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes());
    format!("zone-{}", hex::encode(&hash.as_ref()[..4]))
}

impl NodeLabels {
    /// Returns whether boot data has the placeholder for the zone.
    pub fn are_requested(format: Format, value: &[u8]) -> bool {
        let texts = match format {
            Format::Ignition => super::ignition::texts(value),
            Format::CloudConfig => super::cloud::texts(value),
        };
        texts
            .iter()
            .any(|file| contains_token(&file.text, ZONE_TOKEN))
    }

    pub(super) fn zone_value(&self) -> String {
        zone_label(&self.zone)
    }

    /// Adds the other labels beside the zone in a configuration of kubeadm, except those that the
    /// user has set. They have no placeholders, because a change of the manifests would replace all
    /// machines.
    pub(super) fn add_to(&self, configuration: &str) -> String {
        let zone = format!("{ZONE}={}", self.zone_value());
        let persistent = if self.is_persistent { "true" } else { "" };
        let mut labels = Vec::new();
        for (label, value) in [(REGION, self.region.as_str()), (PERSISTENT, persistent)] {
            if !value.is_empty() && !configuration.contains(&format!("{label}=")) {
                labels.push(format!("{label}={value}"));
            }
        }
        labels.push(zone.clone());
        configuration.replace(&zone, &labels.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_labels_beside_the_zone_and_keeps_those_of_the_user() {
        let labels = NodeLabels {
            zone: "a".to_owned(),
            region: "5A".to_owned(),
            is_persistent: true,
        };
        let added = labels.add_to(&format!("value: x=y,{ZONE}=a"));
        assert_eq!(
            added,
            format!("value: x=y,{REGION}=5A,{PERSISTENT}=true,{ZONE}=a")
        );
        for own in [
            format!("value: {REGION}=eu,{ZONE}=a,{PERSISTENT}=false"),
            "value: x=y".to_owned(),
        ] {
            assert_eq!(labels.add_to(&own), own);
        }
        assert_eq!(
            NodeLabels::default().add_to(&format!("{ZONE}=own")),
            format!("{ZONE}=own")
        );
    }

    #[test]
    fn hashes_a_name_that_a_label_cannot_have() {
        let value = |zone: &str| {
            NodeLabels {
                zone: zone.to_owned(),
                ..NodeLabels::default()
            }
            .zone_value()
        };
        assert_eq!(value("Hall_2"), "Hall_2");
        assert!(value("Hall #2").starts_with("zone-") && value("Hall #2") != value("Hall #3"));
    }
}
