//! Results of the adapter's command `check` for the sites of the clusters.

use serde::Deserialize;

use super::{Finding, Found, Level, listed, skip};
use crate::orphans;

/// A check that reports a part of the findings of the adapter.
pub(super) struct Topic {
    pub(super) id: &'static str,
    /// Prefixes of the subjects of those findings.
    pub(super) subjects: &'static [&'static str],
    /// Message if all are fine.
    pub(super) ok: &'static str,
}

/// The last check gets the remaining findings.
pub(super) const CHECKS: [Topic; 5] = [
    Topic {
        id: "site-clock",
        subjects: &["clock"],
        ok: "the clocks of the sites and the provider agree",
    },
    Topic {
        id: "site-drs",
        subjects: &["cluster "],
        ok: "all compute clusters can keep VMs on different hosts",
    },
    Topic {
        id: "site-storage",
        subjects: &["datastore"],
        ok: "all datastores are in their normal state and have free space",
    },
    Topic {
        id: "site-uploads",
        subjects: &["host", "boot media"],
        ok: "the provider reaches the hosts or the share for boot media",
    },
    Topic {
        id: "sites",
        subjects: &[""],
        ok: "all sites have VM templates, compute clusters and port groups",
    },
];

/// What the adapter found at all sites.
#[derive(Clone, Debug, Default)]
pub struct Sites {
    /// Findings by the name of the site.
    pub checked: Vec<(String, SiteCheck)>,
    /// Whether there are more sites, which could not be checked.
    pub has_unchecked: bool,
    /// Objects without owner, if they were searched.
    pub orphans: Option<orphans::Report>,
}

/// Output of the adapter for one site.
#[derive(Clone, Debug, Deserialize)]
pub struct SiteCheck {
    /// The results, in the order of the checks.
    pub findings: Vec<SiteFinding>,
}

/// The result of one check of the adapter.
#[derive(Clone, Debug, Deserialize)]
pub struct SiteFinding {
    /// How it has ended.
    pub severity: Severity,
    /// What was checked.
    pub subject: String,
    /// What was found, and what to do.
    pub message: String,
}

/// How a check of the adapter has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Severity {
    /// The site meets the requirement.
    Ok,
    /// Some features do not work.
    Warning,
    /// Machines cannot be created.
    #[serde(other)]
    Problem,
}

impl Sites {
    /// Returns whether the login failed at a site. Another one could lock the user.
    pub fn has_failed_login(&self) -> bool {
        self.problems()
            .any(|(_, finding)| finding.subject == "login")
    }

    fn problems(&self) -> impl Iterator<Item = (&String, &SiteFinding)> {
        let all = self
            .checked
            .iter()
            .flat_map(|(site, check)| check.findings.iter().map(move |found| (site, found)));
        all.filter(|(_, finding)| finding.severity != Severity::Ok)
    }

    /// Returns the findings of one of [`CHECKS`].
    pub(super) fn findings(&self, id: &str) -> Found {
        let id_of = |finding: &SiteFinding| {
            let has_subject = |subjects: &[&str]| {
                subjects
                    .iter()
                    .any(|subject| finding.subject.starts_with(subject))
            };
            CHECKS
                .iter()
                .find(|topic| has_subject(topic.subjects))
                .map(|topic| topic.id)
        };
        let found = self
            .problems()
            .filter(|(_, finding)| id_of(finding) == Some(id))
            .map(|(site, finding)| {
                let level = if finding.severity == Severity::Warning {
                    Level::Warning
                } else {
                    Level::Failure
                };
                Finding::new(
                    level,
                    format!("{site}: {}: {}", finding.subject, finding.message),
                )
            });
        let found: Found = found.collect();
        if found.is_empty() && (self.has_unchecked || self.has_failed_login()) {
            incomplete()
        } else {
            found
        }
    }

    pub(super) fn objects_without_owner(&self) -> Found {
        let Some(report) = &self.orphans else {
            return incomplete();
        };
        let names: Vec<_> = report
            .orphans
            .iter()
            .map(|orphan| format!("{} {}", orphan.kind, orphan.name))
            .collect();
        if names.is_empty() {
            return if report.unreadable.is_empty() {
                Found::new()
            } else {
                incomplete()
            };
        }
        vec![Finding::new(
            Level::Warning,
            format!(
                "`kubectl basalt orphans` lists objects without owner: {}",
                listed(&names)
            ),
        )]
    }
}

fn incomplete() -> Found {
    skip("not all sites could be checked")
}
