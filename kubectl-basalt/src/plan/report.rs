//! A plan in the format of `--output json`, and as text.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::settings::Setting;
use crate::object::ObjectReference;

/// Number of characters of a value that the text shows.
const VALUE_WIDTH: usize = 90;
const NEXT_ROLLOUT: &str = "in the next rollout, ";

/// What applying a file would do.
#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// The objects that are created or changed.
    pub objects: Vec<ObjectPlan>,
    /// The groups in which machines are created, replaced or deleted.
    pub groups: Vec<GroupPlan>,
    /// Other consequences.
    pub notes: Vec<String>,
    /// What a later edit cannot take back.
    pub irreversible: BTreeSet<String>,
    /// What may not work as intended, now or in the next rollout. It includes the warnings of the
    /// API server.
    pub warnings: BTreeSet<String>,
    /// What would keep the change from completing.
    pub blockers: BTreeSet<Blocker>,
    /// Changes whose effect on machines is not predicted.
    pub unknown: Vec<String>,
    /// Where no blockers could be searched for, and why.
    pub unchecked: BTreeSet<String>,
}

/// An object that is created or changed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectPlan {
    /// The object.
    pub object: ObjectReference,
    /// Whether it is created.
    pub is_new: bool,
    /// The changed fields of an existing object.
    pub settings: Vec<Setting>,
}

/// What happens to the machines of a group.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupPlan {
    /// Name of the Cluster.
    pub cluster: String,
    /// `control-plane`, or the name of the workers in the topology.
    pub group: String,
    /// Number of additional machines.
    pub create: usize,
    /// Number of machines that get a successor.
    pub replace: usize,
    /// Number of machines that get none.
    pub delete: usize,
    /// The Machines among which Cluster API selects those to replace or delete.
    pub machines: Vec<String>,
    /// The settings for which they are replaced.
    pub reasons: BTreeSet<String>,
    /// Mount points of the disks that are deleted with them.
    pub lost_disks: BTreeSet<String>,
    /// Mount points of the persistent disks that their successors get.
    pub kept_disks: BTreeSet<String>,
    /// Mount points of the persistent disks that remain in their pool without a machine.
    pub detached_disks: BTreeSet<String>,
}

/// Something that keeps a change from completing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blocker {
    /// Its kind.
    pub obstacle: Obstacle,
    /// What is wrong, and what to do.
    pub message: String,
}

/// The kind of a blocker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Obstacle {
    /// The API server refuses an object.
    Refused,
    /// The ClusterClass does not exist.
    Class,
    /// The cluster is paused, or is being deleted, restored or given new credentials.
    Operation,
    /// A pool is missing or too small, or an address is used twice.
    Addresses,
    /// A rollout would not pass on persistent disks.
    PersistentDisks,
    /// The VM template does not fit the Kubernetes version.
    Version,
    /// The site lacks something that a machine names.
    Site,
    /// The identity does not allow a machine.
    Identity,
    /// An add-on would be missing, or managed twice.
    AddOn,
    /// A Secret is missing or lacks its key, or the site refuses the login.
    Secret,
}

impl Plan {
    /// Adds a blocker.
    pub fn block(&mut self, obstacle: Obstacle, message: String) {
        self.warnings.remove(&format!("{NEXT_ROLLOUT}{message}"));
        self.blockers.insert(Blocker { obstacle, message });
    }

    /// Adds what would be a blocker if the change needed a new VM.
    pub(super) fn warn_of_next_rollout(&mut self, problem: &str) {
        if !self.is_blocked_by(problem) {
            self.warnings.insert(format!("{NEXT_ROLLOUT}{problem}"));
        }
    }

    pub(super) fn is_blocked_by(&self, problem: &str) -> bool {
        self.blockers.iter().any(|known| known.message == problem)
    }

    /// Adds the plan of another namespace.
    pub fn append(&mut self, other: Self) {
        self.objects.extend(other.objects);
        self.groups.extend(other.groups);
        self.notes.extend(other.notes);
        self.irreversible.extend(other.irreversible);
        self.warnings.extend(other.warnings);
        self.blockers.extend(other.blockers);
        self.unknown.extend(other.unknown);
        self.unchecked.extend(other.unchecked);
    }

    fn is_refused(&self) -> bool {
        self.blockers
            .iter()
            .any(|blocker| blocker.obstacle == Obstacle::Refused)
    }

    /// Returns the exit code of `kubectl diff`: 0 without changes, 1 with changes, 2 for an error.
    pub fn exit_code(&self) -> u8 {
        if self.is_refused() {
            2
        } else {
            u8::from(!self.objects.is_empty())
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ObjectPlan {
            object,
            is_new,
            settings,
        } in &self.objects
        {
            writeln!(
                formatter,
                "{object}{}",
                if *is_new { " is new" } else { "" }
            )?;
            for Setting {
                path,
                before,
                after,
            } in settings
            {
                let path = path.join(".");
                let path = path.trim_start_matches("spec.topology.");
                match (before, after) {
                    (Value::Null, _) => writeln!(formatter, "  + {path}: {}", short(after)),
                    (_, Value::Null) => writeln!(formatter, "  - {path}: {}", short(before)),
                    _ => writeln!(
                        formatter,
                        "  ~ {path}: {} → {}",
                        short(before),
                        short(after)
                    ),
                }?;
            }
        }
        for group in &self.groups {
            write!(formatter, "\n{group}")?;
        }
        if !self.objects.is_empty() {
            writeln!(formatter)?;
        }
        let refusal = if self.is_refused() {
            "REFUSED"
        } else {
            "BLOCKED"
        };
        let lines = (self.notes.iter().map(|note| ("NOTE", note)))
            .chain(self.irreversible.iter().map(|change| ("FINAL", change)))
            .chain(self.warnings.iter().map(|doubt| ("WARNING", doubt)))
            .chain(
                self.unchecked
                    .iter()
                    .map(|subject| ("NOT CHECKED", subject)),
            )
            .chain(self.unknown.iter().map(|change| ("UNKNOWN", change)))
            .chain(
                self.blockers
                    .iter()
                    .map(|blocker| (refusal, &blocker.message)),
            );
        for (title, text) in lines {
            writeln!(formatter, "{title}  {text}")?;
        }
        let sum = |count: fn(&GroupPlan) -> usize| self.groups.iter().map(count).sum::<usize>();
        if self.is_refused() {
            writeln!(formatter, "The file cannot be applied.")
        } else if self.objects.is_empty() {
            writeln!(formatter, "The file is already applied.")
        } else if !self.unknown.is_empty() {
            writeln!(
                formatter,
                "The effect on machines is not fully known. Nothing was changed."
            )
        } else {
            writeln!(
                formatter,
                "Machines: {} to create, {} to replace, {} to delete. Nothing was changed.",
                sum(|group| group.create),
                sum(|group| group.replace),
                sum(|group| group.delete)
            )
        }
    }
}

impl fmt::Display for GroupPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &BTreeSet<String>| Vec::from_iter(names.clone()).join(", ");
        writeln!(formatter, "Machines of {}, {}", self.cluster, self.group)?;
        if self.create > 0 {
            writeln!(formatter, "  CREATED   {}", self.create)?;
        }
        for (title, count) in [("DELETED", self.delete), ("REPLACED", self.replace)] {
            let some = if count < self.machines.len() {
                format!("{count} of ")
            } else {
                String::new()
            };
            if count > 0 {
                writeln!(formatter, "  {title:<9} {some}{}", self.machines.join(", "))?;
            }
        }
        for (title, names) in [
            ("BECAUSE   of", &self.reasons),
            ("LOST      local data on their disks", &self.lost_disks),
            (
                "KEPT      for their successors: the persistent disks",
                &self.kept_disks,
            ),
            (
                "DETACHED  so that no pod reaches their data: the persistent disks",
                &self.detached_disks,
            ),
        ] {
            if !names.is_empty() {
                writeln!(formatter, "  {title} {}", list(names))?;
            }
        }
        Ok(())
    }
}

fn short(value: &Value) -> String {
    let plain = value
        .as_str()
        .filter(|text| !text.is_empty() && !text.contains(char::is_control));
    let text = plain.map_or_else(|| value.to_string(), str::to_owned);
    match text.char_indices().nth(VALUE_WIDTH) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
