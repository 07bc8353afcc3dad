//! What the plan knows about each field and annotation of a Cluster, from `effects.yaml`.

use serde::Deserialize;

/// What the plan makes of a change. `effects.yaml` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum Outcome {
    Known,
    Warning,
    Blocked,
    Unknown,
    Ignored,
}

/// The part of a Cluster that has a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Cluster,
    ControlPlane,
    Workers(&'a str),
}

impl<'a> Part<'a> {
    /// Divides the path of a setting into its part, and the path within that.
    pub fn split<'b>(path: &'b [&'a str]) -> (Self, &'b [&'a str]) {
        match path {
            ["spec", "topology", "controlPlane", rest @ ..] => (Self::ControlPlane, rest),
            [
                "spec",
                "topology",
                "workers",
                "machineDeployments",
                name,
                rest @ ..,
            ] => (Self::Workers(name), rest),
            _ => (Self::Cluster, path),
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Effects {
    topology: Vec<Fields>,
    annotations: Vec<Annotations>,
}

#[derive(Deserialize)]
struct Fields {
    names: Vec<String>,
    outcome: Outcome,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Annotations {
    names: Vec<String>,
    on_cluster: Outcome,
    on_control_plane: Option<Outcome>,
    on_group: Outcome,
    does: String,
}

impl Effects {
    pub fn load() -> Result<Self, serde_saphyr::Error> {
        serde_saphyr::from_str(include_str!("../../effects.yaml"))
    }

    /// Returns the outcome of a change of the setting with this path, and its explanation.
    pub fn of(&self, path: &[&str]) -> (Outcome, &str) {
        let outcome = match Part::split(path) {
            (part, ["metadata", "annotations", name]) => return self.of_annotation(part, name),
            // The paths of variables have their names in place of the fields of the schema.
            (
                Part::Cluster,
                ["metadata", ..]
                | ["spec", "availabilityGates", ..]
                | ["spec", "topology", "variables", ..],
            )
            | (Part::ControlPlane | Part::Workers(_), ["variables", "overrides", ..]) => {
                Outcome::Known
            }
            (Part::Cluster, ["spec", "topology", rest @ ..]) => self.of_field(rest),
            (Part::Cluster, _) => Outcome::Unknown,
            (_, rest) => self.of_field(&[&["GROUP"], rest].concat()),
        };
        (outcome, "")
    }

    /// A setting can be a whole list, or one entry of a map, so either path can be the longer one.
    fn of_field(&self, path: &[&str]) -> Outcome {
        let is_meant = |name: &String| name.split('.').zip(path).all(|(one, other)| one == *other);
        let mut listed = self.topology.iter();
        let found = listed.find(|fields| fields.names.iter().any(is_meant));
        found.map_or(Outcome::Unknown, |fields| fields.outcome)
    }

    fn of_annotation(&self, part: Part<'_>, name: &str) -> (Outcome, &str) {
        let (prefix, _) = name.split_once('/').unwrap_or_default();
        let is_meant = |listed: &String| listed == name || listed == prefix;
        let mut listed = self.annotations.iter();
        let Some(found) = listed.find(|found| found.names.iter().any(is_meant)) else {
            let may_hold = name.contains("topology.cluster.x-k8s.io") || name.contains(".hook.");
            let outcome = if may_hold {
                Outcome::Unknown
            } else {
                Outcome::Known
            };
            return (outcome, "");
        };
        let outcome = match part {
            Part::Cluster => found.on_cluster,
            Part::ControlPlane => found.on_control_plane.unwrap_or(found.on_group),
            Part::Workers(_) => found.on_group,
        };
        (outcome, &found.does)
    }
}
