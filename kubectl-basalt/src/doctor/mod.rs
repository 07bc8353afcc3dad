//! Checks a management cluster for problems that have not stopped anything yet.

mod ages;
mod clusters;
pub mod etcd;
mod installation;
mod keepalived;
pub mod pod_network;
mod pools;
pub mod secrets;
mod silence;
pub mod sites;
mod versions;

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
};

use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

use self::{etcd::Members, pod_network::Survey, sites::Sites};
use crate::{
    add_ons::running::Observed,
    cluster::ClusterView,
    object::{ListError, ObjectReference, Objects},
};

/// What was read in addition to the objects. Parts that were not read are `None`.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Time of the API server.
    pub now: Timestamp,
    /// Difference of the local clock to it.
    pub clock_difference: Option<SignedDuration>,
    /// Rights that the user lacks, by the commands that need them.
    pub missing_rights: Option<BTreeMap<&'static str, Vec<String>>>,
    /// The Secrets of the clusters that exist.
    pub secrets: Option<secrets::Stored>,
    /// What was seen of the add-ons, by Cluster.
    pub add_ons: BTreeMap<ObjectReference, Vec<Observed>>,
    /// What the adapter found at the sites.
    pub sites: Option<Sites>,
    /// Members of etcd by Cluster.
    pub members: Option<BTreeMap<ObjectReference, Members>>,
    /// What pods have found, by Cluster.
    pub pod_networks: Option<BTreeMap<ObjectReference, Survey>>,
    /// Kinds that could not be listed. The checks that need them are skipped.
    pub list_errors: Vec<ListError>,
    /// The same for kinds that only add checks. The result counts as complete without them.
    pub missing_details: Vec<ListError>,
    /// What else could not be read, and why.
    pub unreadable: Vec<String>,
}

/// Result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Level {
    /// There is no problem.
    Ok,
    /// The check was not possible.
    Skipped,
    /// An annotation accepts a warning or a failure for some time.
    Silenced,
    /// Something will fail later.
    Warning,
    /// Something fails.
    Failure,
}

/// A check with its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    /// Stable name of the check.
    pub id: &'static str,
    /// Its result.
    pub level: Level,
    /// What was found.
    pub message: String,
}

/// Result of `doctor`.
#[derive(Clone, Debug, Serialize)]
pub struct Diagnosis {
    /// All checks.
    pub checks: Vec<Check>,
    /// Objects that could not be read, and why. The result is incomplete if there are any.
    pub unreadable: Vec<String>,
}

impl Diagnosis {
    /// Runs all checks.
    pub fn new(objects: &Objects, facts: &Facts) -> Self {
        let mut outcomes = check_installation(objects, facts);
        outcomes.extend(check_clusters(objects, facts));
        outcomes.extend(check_changes(objects, facts));
        outcomes.extend(check_ages(objects, facts.now));
        outcomes.push(check_pod_networks(objects, facts));
        outcomes.extend(check_sites(facts.sites.as_ref()));
        let ids: Vec<_> = outcomes
            .iter()
            .map(|outcome| outcome.id)
            .chain(sites::CHECKS.map(|topic| topic.id))
            .collect();
        let invalid = silence::invalid(objects, &ids);
        outcomes.extend((!invalid.is_empty()).then(|| Outcome::of("silences", invalid)));
        let checks = outcomes
            .into_iter()
            .flat_map(|outcome| outcome.into_checks(objects, facts))
            .collect();
        let list_errors = facts.list_errors.iter().map(ToString::to_string);
        Self {
            checks,
            unreadable: list_errors.chain(facts.unreadable.clone()).collect(),
        }
    }

    /// Returns the exit code: 0 without failures, 1 with failures, 2 if something could not be
    /// read.
    pub fn exit_code(&self) -> u8 {
        self.exit_code_from(Level::Failure)
    }

    /// Like [`Self::exit_code`], with all results from a level on as failures.
    pub fn exit_code_from(&self, level: Level) -> u8 {
        let has_failed = self.checks.iter().any(|check| check.level >= level);
        match (has_failed, self.unreadable.is_empty()) {
            (true, _) => 1,
            (false, true) => 0,
            (false, false) => 2,
        }
    }

    /// Returns the checks as text.
    pub fn to_text(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        for check in &self.checks {
            let level = match check.level {
                Level::Ok => "OK",
                Level::Skipped => "SKIP",
                Level::Silenced => "MUTED",
                Level::Warning => "WARN",
                Level::Failure => "FAIL",
            };
            writeln!(text, "{level:<5} {:<16} {}", check.id, check.message)?;
        }
        for unreadable in &self.unreadable {
            writeln!(text, "NOT READ  {unreadable}")?;
        }
        let count = |level| {
            self.checks
                .iter()
                .filter(|check| check.level == level)
                .count()
        };
        let failures = count(Level::Failure);
        let warnings = count(Level::Warning);
        writeln!(
            text,
            "Failures: {failures}. Warnings: {warnings}. Nothing was changed."
        )?;
        Ok(text)
    }
}

/// A problem that a check found, or the reason for which it was skipped.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    level: Level,
    message: String,
}

impl Finding {
    fn new(level: Level, message: String) -> Self {
        Self { level, message }
    }

    fn about(self, object: &DynamicObject) -> ObjectFinding<'_> {
        ObjectFinding {
            object: Some(object),
            finding: self,
        }
    }
}

/// A finding, with the object whose annotations can silence it.
struct ObjectFinding<'a> {
    object: Option<&'a DynamicObject>,
    finding: Finding,
}

/// What a check found.
type Found = Vec<Finding>;
/// The same with the objects whose annotations can silence it.
type Findings<'a> = Vec<ObjectFinding<'a>>;

/// The findings of a check, and how to report them.
struct Outcome<'a> {
    id: &'static str,
    findings: Findings<'a>,
    /// Resources without which the findings are not reliable.
    needed: &'static [&'static str],
    /// Message if there are no findings.
    ok: String,
}

impl<'a> Outcome<'a> {
    fn of_objects(id: &'static str, findings: Findings<'a>) -> Self {
        Self {
            id,
            findings,
            needed: &[],
            ok: String::new(),
        }
    }

    fn of(id: &'static str, found: Found) -> Self {
        let findings = found.into_iter().map(|finding| ObjectFinding {
            object: None,
            finding,
        });
        Self::of_objects(id, findings.collect())
    }

    fn needs(self, needed: &'static [&'static str]) -> Self {
        Self { needed, ..self }
    }

    fn otherwise(self, ok: impl Into<String>) -> Self {
        Self {
            ok: ok.into(),
            ..self
        }
    }

    fn into_checks(self, objects: &Objects, facts: &Facts) -> Vec<Check> {
        let Self {
            id,
            findings,
            needed,
            ok,
        } = self;
        let mut unreadable = facts
            .list_errors
            .iter()
            .chain(&facts.missing_details)
            .map(|error| error.resource.as_str());
        if let Some(resource) = unreadable.find(|resource| needed.contains(resource)) {
            return vec![Check {
                id,
                level: Level::Skipped,
                message: format!("{resource} cannot be read"),
            }];
        }
        if findings.is_empty() {
            return vec![Check {
                id,
                level: Level::Ok,
                message: ok,
            }];
        }
        let to_check = |ObjectFinding { object, finding }| {
            let Finding { level, message } = finding;
            match silence::find(objects, object, id, facts.now) {
                Some(silence) if level >= Level::Warning => Check {
                    id,
                    level: Level::Silenced,
                    message: format!("{message} ({silence})"),
                },
                _ => Check { id, level, message },
            }
        };
        findings.into_iter().map(to_check).collect()
    }
}

fn check_installation<'a>(objects: &Objects, facts: &Facts) -> Vec<Outcome<'a>> {
    const CRDS: &str = "customresourcedefinitions";
    vec![
        Outcome::of("rights", rights(facts))
            .otherwise("you have the rights for all commands of this plugin"),
        Outcome::of("versions", versions::images(objects))
            .needs(&["deployments"])
            .otherwise(versions::describe(objects)),
        Outcome::of("contract", versions::contract(objects))
            .needs(&[CRDS])
            .otherwise("all providers implement the contract v1beta2"),
        Outcome::of("providers", installation::providers(objects))
            .needs(&["deployments"])
            .otherwise("all replicas of the providers are ready"),
        Outcome::of("topology", installation::topology(objects))
            .needs(&["deployments"])
            .otherwise("no provider has ClusterClasses switched off"),
        Outcome::of("leases", installation::leases(objects, facts.now))
            .needs(&["deployments", "leases"])
            .otherwise("a replica of each provider is the leader"),
        Outcome::of("webhooks", installation::webhooks(objects, facts.now))
            .needs(&[
                "validatingwebhookconfigurations",
                "mutatingwebhookconfigurations",
                CRDS,
                "endpointslices",
            ])
            .otherwise("the webhooks of the providers can be called"),
        Outcome::of("stored-versions", installation::stored_versions(objects))
            .needs(&[CRDS])
            .otherwise("all objects are stored in the current version of their kind"),
        Outcome::of(
            "clocks",
            installation::clocks(objects, facts.clock_difference),
        )
        .needs(&["deployments", "leases"])
        .otherwise("the clocks of this machine, the providers and the API server agree"),
    ]
}

fn check_clusters<'a>(objects: &'a Objects, facts: &Facts) -> Vec<Outcome<'a>> {
    const CONTROL_PLANES: &str = "kubeadmcontrolplanes";
    let views = ClusterView::all(objects);
    let each =
        |id, check: &dyn Fn(&ClusterView<'_>) -> Option<Finding>| check_each(id, &views, check);
    let members = |view: &ClusterView<'_>| {
        facts
            .members
            .as_ref()?
            .get(&ObjectReference::of(view.object))
    };
    let (etcd_port, compared) = match facts.members {
        Some(_) => (
            each("etcd-port", &|view| etcd::port(members(view)?)),
            "spec or member",
        ),
        None => (
            Outcome::of(
                "etcd-port",
                skip("use --network to check the running members of etcd"),
            ),
            "spec",
        ),
    };
    let secrets = facts
        .secrets
        .as_ref()
        .map(|stored| secrets::check(objects, stored));
    vec![
        Outcome::of("core-version", clusters::core_version(objects))
            .needs(&["clusters", "machinedeployments", "machinehealthchecks"])
            .otherwise("no object was applied as cluster.x-k8s.io/v1beta1"),
        each("paused", &clusters::paused)
            .needs(&["clusters"])
            .otherwise("no cluster is paused"),
        each("credentials", &clusters::credentials)
            .needs(&["clusters", "dcsclusters"])
            .otherwise("the sites accept all credentials"),
        Outcome::of_objects("pool-size", pools::sizes(objects, &views))
            .needs(&[
                "clusters",
                "dcsiphostnamepools",
                "dcsmachinetemplates",
                CONTROL_PLANES,
                "machinedeployments",
            ])
            .otherwise("all pools have enough entries for a rollout"),
        Outcome::of_objects("templates", clusters::templates(objects))
            .needs(&["dcsmachinetemplates"])
            .otherwise("no machine template reports an obstacle for a new VM"),
        Outcome::of("datastores", clusters::datastores(objects))
            .needs(&["events"])
            .otherwise("no machine was created on an almost full datastore in the last hour"),
        each("placement", &clusters::placement)
            .needs(&["clusters", "dcsclusters", CONTROL_PLANES])
            .otherwise("control plane VMs are kept on different hosts"),
        each("keepalived", &keepalived::stopped)
            .needs(&["clusters", "machines"])
            .otherwise("no machine reports a keepalived that does not run"),
        each("startup-timeout", &clusters::startup_timeout)
            .needs(&["clusters", "machines", "dcsmachines", "machinehealthchecks"])
            .otherwise("health checks wait long enough for new machines"),
        each("etcd", &|view| etcd::version(view, members(view)))
            .needs(&["clusters", CONTROL_PLANES])
            .otherwise(format!(
                "no {compared} has a release of etcd that must be upgraded before Kubernetes 1.34"
            )),
        etcd_port
            .needs(&["clusters", CONTROL_PLANES, "machines"])
            .otherwise("this machine reaches all members of etcd"),
        each("certificates", &|view| {
            clusters::certificates(view, facts.now)
        })
        .needs(&["clusters", "machines"])
        .otherwise("no certificate of a cluster expires soon"),
        each("site-ca", &|view| {
            clusters::expiring(view.infrastructure?, facts.now)
        })
        .needs(&["clusters", "dcsclusters"])
        .otherwise("no certificate in the caBundle of a site expires soon"),
        check_backups(objects, &views, facts.now)
            .needs(&["clusters", "machines", "etcdbackups"])
            .otherwise("all clusters have a recent backup with all their machines"),
        Outcome::of(
            "secrets",
            secrets.unwrap_or_else(|| {
                skip("use --secrets to check Secrets, and their copies on nodes")
            }),
        )
        .needs(&["clusters", "dcsclusters", CONTROL_PLANES])
        .otherwise("all Secrets exist, and no node has an outdated copy"),
    ]
}

/// Checks for changes that have not reached a cluster, although no condition reports that.
fn check_changes<'a>(objects: &'a Objects, facts: &Facts) -> [Outcome<'a>; 4] {
    let views = ClusterView::all(objects);
    [
        check_each("outdated", &views, &|view| {
            clusters::outdated(objects, view)
        })
        .needs(&[
            "clusters",
            "machines",
            "dcsmachines",
            "dcsmachinetemplates",
            "kubeadmconfigs",
            "kubeadmconfigtemplates",
        ])
        .otherwise("no machine differs from its template"),
        check_each("add-ons", &views, &|view| clusters::add_ons(objects, view))
            .needs(&["clusters", "clusterresourcesets"])
            .otherwise("one ClusterResourceSet manages each selected add-on"),
        check_each("add-on-pods", &views, &|view| {
            clusters::add_on_pods(facts.add_ons.get(&ObjectReference::of(view.object))?)
        })
        .needs(&["clusters"])
        .otherwise("the pods of all add-ons run in the selected versions"),
        check_each("power-cut", &views, &keepalived::fragile)
            .needs(&["clusters", "dcsclusters", "machines", "dcsmachines"])
            .otherwise("no machine has a keepalived that fails after a power cut"),
    ]
}

fn check_ages(objects: &Objects, now: Timestamp) -> [Outcome<'_>; 3] {
    let views = ClusterView::all(objects);
    [
        check_each("support", &views, &|view| ages::support(view, now))
            .needs(&["clusters", "machines"])
            .otherwise("no version of Kubernetes is known to lose its support within 90 days"),
        check_each("node-image", &views, &|view| ages::node_image(view, now))
            .needs(&["clusters", "machines", "dcsmachines"])
            .otherwise("no VM template has a build ID that is older than 90 days"),
        check_each("etcd-size", &views, &ages::etcd_size)
            .needs(&["clusters", "kubeadmcontrolplanes"])
            .otherwise("no control plane reports an etcd at 80 % of its quota"),
    ]
}

/// Runs a check for each cluster.
fn check_each<'a>(
    id: &'static str,
    views: &[ClusterView<'a>],
    check: &dyn Fn(&ClusterView<'_>) -> Option<Finding>,
) -> Outcome<'a> {
    let findings = views.iter().filter_map(|view| {
        let Finding { level, message } = check(view)?;
        let message = format!("{}: {message}", name(view.object));
        Some(Finding::new(level, message).about(view.object))
    });
    Outcome::of_objects(id, findings.collect())
}

fn check_backups<'a>(objects: &Objects, views: &[ClusterView<'a>], now: Timestamp) -> Outcome<'a> {
    let backups: Vec<_> = objects.of_kind("EtcdBackup").collect();
    let is_annotated = views.iter().any(|view| {
        view.object
            .annotations()
            .contains_key(clusters::LAST_BACKUP)
    });
    if is_annotated || !backups.is_empty() {
        check_each("backup", views, &|view| {
            clusters::backup(view, &backups, now)
        })
    } else {
        Outcome::of(
            "backup",
            skip(&format!(
                "no Cluster has an EtcdBackup or the annotation {}",
                clusters::LAST_BACKUP
            )),
        )
    }
}

fn check_pod_networks<'a>(objects: &'a Objects, facts: &Facts) -> Outcome<'a> {
    const ID: &str = "pod-network";
    let Some(surveys) = &facts.pod_networks else {
        return Outcome::of(ID, skip("use --pod-network to send packets between pods"));
    };
    let views = ClusterView::all(objects);
    check_each(ID, &views, &|view| {
        pod_network::finding(surveys.get(&ObjectReference::of(view.object))?)
    })
    .needs(&["clusters"])
    .otherwise("large packets and DNS queries pass between pods on different nodes")
}

fn check_sites<'a>(sites: Option<&Sites>) -> Vec<Outcome<'a>> {
    let Some(sites) = sites else {
        return vec![
            Outcome::of(
                "sites",
                skip("use --sites to check their clocks, DRS, datastores and hosts"),
            ),
            Outcome::of(
                "orphans",
                skip("use --sites to search for objects without owner"),
            ),
        ];
    };
    let checks = sites::CHECKS
        .map(|sites::Topic { id, ok, .. }| Outcome::of(id, sites.findings(id)).otherwise(ok));
    let orphans = Outcome::of("orphans", sites.objects_without_owner())
        .otherwise("no site has objects without owner");
    checks
        .into_iter()
        .chain([orphans])
        .map(|outcome| outcome.needs(&["dcsclusters"]))
        .collect()
}

fn rights(facts: &Facts) -> Found {
    let Some(missing) = &facts.missing_rights else {
        return skip("the API server does not review your access");
    };
    let messages = missing
        .iter()
        .map(|(commands, rights)| format!("for {commands}, you may not {}", rights.join(", ")));
    messages
        .map(|message| Finding::new(Level::Warning, message))
        .collect()
}

fn skip(reason: &str) -> Found {
    vec![Finding::new(Level::Skipped, reason.to_owned())]
}

fn name(object: &DynamicObject) -> String {
    format!(
        "{}/{}",
        object.namespace().unwrap_or_default(),
        object.name_any()
    )
}

/// Returns the first names.
fn listed(names: &[String]) -> String {
    const SHOWN: usize = 5;
    let rest = names.len().saturating_sub(SHOWN);
    let more = if rest == 0 {
        String::new()
    } else {
        format!(" and {rest} more")
    };
    format!("{}{more}", names[..names.len().min(SHOWN)].join(", "))
}
