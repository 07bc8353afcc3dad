//! Compares the RBAC rules of the providers with their requests in all scenarios. The management
//! cluster logs the requests of service accounts, and each process adds those of its environment to
//! the shared directory.

use std::{
    collections::BTreeSet,
    fmt,
    fs::{self, File},
    path::Path,
};

use anyhow::{Context, Result};
use environment::{
    Environment, management,
    network::Guests,
    providers::{BOOTSTRAP, CONTROL_PLANE, DCS, Provider},
};
use k8s_openapi::api::authorization::v1::{SelfSubjectRulesReview, SelfSubjectRulesReviewSpec};
use kube::{Api, api::PostParams};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use xtask::results::CHECK_OF_RIGHTS;

use super::options::Options;
use crate::tally::Tally;

const PROVIDERS: &[Provider] = &[BOOTSTRAP, CONTROL_PLANE, DCS];
const KUBEADM_PROVIDERS: &[Provider] = &[BOOTSTRAP, CONTROL_PLANE];

/// A right that providers may have without using it in a run.
struct Exception {
    providers: &'static [Provider],
    verb: &'static str,
    resource_suffix: &'static str,
}

impl Exception {
    fn covers(&self, right: &Access) -> bool {
        self.providers
            .iter()
            .any(|provider| provider.name == right.provider)
            && right.verb == self.verb
            && right.resource.ends_with(self.resource_suffix)
    }
}

const RARELY_USED: &[Exception] = &[
    // For leader election, which is disabled in scenarios.
    Exception {
        providers: PROVIDERS,
        verb: "get",
        resource_suffix: "leases",
    },
    Exception {
        providers: PROVIDERS,
        verb: "create",
        resource_suffix: "leases",
    },
    Exception {
        providers: PROVIDERS,
        verb: "update",
        resource_suffix: "leases",
    },
    // For authentication of clients that read metrics, which is disabled in scenarios.
    Exception {
        providers: PROVIDERS,
        verb: "create",
        resource_suffix: "tokenreviews",
    },
    // For authorization of these clients.
    Exception {
        providers: PROVIDERS,
        verb: "create",
        resource_suffix: "subjectaccessreviews",
    },
    // For API servers that enforce permissions on owner references.
    Exception {
        providers: PROVIDERS,
        verb: "update",
        resource_suffix: "/finalizers",
    },
    // For lost owner references.
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "patch",
        resource_suffix: "secrets",
    },
    Exception {
        providers: &[BOOTSTRAP],
        verb: "get",
        resource_suffix: "kubeadmconfigs",
    },
    Exception {
        providers: &[DCS],
        verb: "get",
        resource_suffix: "clusters",
    },
    // For kubeconfigs that expire, and boot data that changes before its Machine exists.
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "update",
        resource_suffix: "secrets",
    },
    // For Machines without an owner, and files with templates.
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "get",
        resource_suffix: "kubeadmcontrolplanes",
    },
    // For objects that are stored in an old version.
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "patch",
        resource_suffix: "customresourcedefinitions/status",
    },
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "list",
        resource_suffix: "templates",
    },
    Exception {
        providers: KUBEADM_PROVIDERS,
        verb: "patch",
        resource_suffix: "templates",
    },
    // For mistakes in the boot configuration.
    Exception {
        providers: &[BOOTSTRAP],
        verb: "create",
        resource_suffix: "events",
    },
    // For objects for a Machine that is not created.
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "delete",
        resource_suffix: "dcsmachines",
    },
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "delete",
        resource_suffix: "kubeadmconfigs",
    },
    // For rotations that replace workers, which need real nodes.
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "list",
        resource_suffix: "machinedeployments",
    },
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "patch",
        resource_suffix: "machinedeployments",
    },
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "get",
        resource_suffix: "kubeadmconfigtemplates",
    },
    // For restores, which need real nodes.
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "get",
        resource_suffix: "clusterresourcesetbindings",
    },
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "patch",
        resource_suffix: "clusterresourcesetbindings",
    },
    // For add-ons that are switched off, which only a scenario of `--soak` has.
    Exception {
        providers: &[DCS],
        verb: "patch",
        resource_suffix: "clusterresourcesetbindings",
    },
    // For rotations of clusters with backups.
    Exception {
        providers: &[CONTROL_PLANE],
        verb: "patch",
        resource_suffix: "etcdbackups",
    },
    // For workers on dead hosts, which only a scenario of `--soak` has.
    Exception {
        providers: &[DCS],
        verb: "patch",
        resource_suffix: "machines",
    },
    Exception {
        providers: &[DCS],
        verb: "delete",
        resource_suffix: "machines",
    },
    // For entries of pools whose machine disappeared.
    Exception {
        providers: &[DCS],
        verb: "get",
        resource_suffix: "dcsmachines",
    },
    // For control planes whose encryption key is missing.
    Exception {
        providers: &[DCS],
        verb: "get",
        resource_suffix: "kubeadmconfigs",
    },
    // For lost owner references.
    Exception {
        providers: &[DCS],
        verb: "patch",
        resource_suffix: "dcsmachinetemplates",
    },
    // For API servers that enforce permissions on owner references.
    Exception {
        providers: &[DCS],
        verb: "delete",
        resource_suffix: "dcsmachinetemplates",
    },
];

/// Access to a resource of the management cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Access {
    provider: String,
    verb: String,
    group: String,
    resource: String,
}

impl fmt::Display for Access {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            provider,
            verb,
            group,
            resource,
        } = self;
        write!(
            out,
            "{provider}: verb {verb}, group {group:?}, resource {resource}"
        )
    }
}

/// Requests of the providers in one environment.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// Number of scenarios that passed.
    passed: usize,
    used: BTreeSet<Access>,
    denied: BTreeSet<Access>,
}

/// Records the requests in an environment. The process that records the last of `scenarios` also
/// checks the rules: each unused right and each denied request is a failure.
pub async fn check(
    environment: &Environment,
    options: &Options,
    tally: &mut Tally,
    scenarios: usize,
) -> Result<()> {
    // Only a run of all scenarios uses all rights. The quick scenario adds none to the others.
    let is_full_run = options.guests == Guests::Memory && !options.choice.is_partial();
    let Some(shared) = options.shared.as_ref().filter(|_| is_full_run) else {
        return Ok(());
    };
    let log = fs::read_to_string(environment.logs().join("audit.log"))?;
    let mut record = Record {
        passed: tally.passed,
        ..Record::default()
    };
    for line in log.lines() {
        record
            .add(&serde_json::from_str(line).context("the audit log has a line that is not JSON")?);
    }
    let all = share(shared, &options.environment, &record)?;
    if all.passed < scenarios || File::create_new(shared.join("permissions")).is_err() {
        return Ok(());
    }
    let mut granted = BTreeSet::new();
    for provider in PROVIDERS {
        granted.append(&mut rights(environment, provider).await?);
    }
    let problems = problems(&granted, &all);
    for problem in &problems {
        println!("FAILED  {problem}");
    }
    if problems.is_empty() {
        println!("ok      {CHECK_OF_RIGHTS}");
        tally.passed += 1;
    }
    tally.failed += problems.len();
    options.add_result(CHECK_OF_RIGHTS, problems.is_empty(), 0)
}

/// Writes the record of an environment, and returns the sum of all records.
fn share(shared: &Path, environment: &str, record: &Record) -> Result<Record> {
    // Other processes must not read an incomplete file.
    let incomplete = shared.join(format!("{environment}.incomplete"));
    fs::write(&incomplete, serde_json::to_vec(record)?)?;
    fs::rename(incomplete, shared.join(format!("{environment}.requests")))?;
    let mut all = Record::default();
    for file in fs::read_dir(shared)? {
        let file = file?.path();
        if file
            .extension()
            .is_some_and(|extension| extension == "requests")
        {
            let mut record: Record = serde_json::from_slice(&fs::read(file)?)?;
            all.passed += record.passed;
            all.used.append(&mut record.used);
            all.denied.append(&mut record.denied);
        }
    }
    Ok(all)
}

impl Record {
    /// Adds an event of the audit log.
    fn add(&mut self, event: &Value) {
        let text = |pointer: &str| {
            event
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        // Upstream's managers have the same service accounts, but other user agents.
        let is_sender = |provider: &&Provider| {
            text("/user/username") == provider.user_name()
                && text("/userAgent").starts_with("basalt-")
        };
        let Some(provider) = PROVIDERS.iter().find(is_sender) else {
            return;
        };
        let mut access = Access {
            provider: provider.name.to_owned(),
            verb: text("/verb").to_owned(),
            group: text("/objectRef/apiGroup").to_owned(),
            resource: text("/objectRef/resource").to_owned(),
        };
        if access.resource.is_empty() {
            return;
        }
        let subresource = text("/objectRef/subresource");
        if !subresource.is_empty() {
            access.resource = format!("{}/{subresource}", access.resource);
        }
        let with_verb = |verb: &str| Access {
            verb: verb.to_owned(),
            ..access.clone()
        };
        // An apply that creates an object also needs the right to create it, which is checked after
        // the authorization.
        if text("/responseStatus/message").contains("cannot create resource") {
            self.denied.insert(with_verb("create"));
        } else if text("/annotations/authorization.k8s.io~1decision") == "forbid" {
            self.denied.insert(access);
        } else {
            if event["responseStatus"]["code"] == 201 {
                self.used.insert(with_verb("create"));
            }
            // API servers that do not support streamed lists require a list before the watch.
            if access.verb == "watch" {
                self.used.insert(with_verb("list"));
            }
            self.used.insert(access);
        }
    }
}

/// Returns the rights of a provider by asking the API server with its service account.
async fn rights(environment: &Environment, provider: &Provider) -> Result<BTreeSet<Access>> {
    let kubeconfig = format!("{}.kubeconfig", provider.service_account);
    let client = management::client(&environment.dir.join(kubeconfig)).await?;
    let spec = SelfSubjectRulesReviewSpec {
        namespace: Some(provider.namespace.to_owned()),
    };
    let review = SelfSubjectRulesReview {
        spec,
        ..SelfSubjectRulesReview::default()
    };
    let rules = Api::all(client)
        .create(&PostParams::default(), &review)
        .await?
        .status
        .unwrap_or_default();
    let mut rights = BTreeSet::new();
    for rule in &rules.resource_rules {
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                rights.extend(rule.verbs.iter().map(|verb| Access {
                    provider: provider.name.to_owned(),
                    verb: verb.clone(),
                    group: group.clone(),
                    resource: resource.clone(),
                }));
            }
        }
    }
    // Kubernetes lets all service accounts review their own rights, and read its trust bundles. The
    // control plane provider has access to the objects of all infrastructure providers by a role of
    // its own.
    rights.retain(|right| {
        !right.resource.starts_with("selfsubject")
            && !["clustertrustbundles", "*"].contains(&right.resource.as_str())
    });
    Ok(rights)
}

fn problems(granted: &BTreeSet<Access>, all: &Record) -> Vec<String> {
    let unused = granted.difference(&all.used);
    let unused =
        unused.filter(|right| !RARELY_USED.iter().any(|exception| exception.covers(right)));
    let outdated = RARELY_USED
        .iter()
        .filter(|exception| !granted.iter().any(|right| exception.covers(right)));
    let denied = all.denied.iter().map(|access| format!("{access}: denied"));
    let unused = unused.map(|right| format!("{right}: permitted, but not used by any scenario"));
    let outdated = outdated.map(|exception| {
        let providers: Vec<_> = exception
            .providers
            .iter()
            .map(|provider| provider.name)
            .collect();
        format!(
            "the exception {} {} of {providers:?} matches no right",
            exception.verb, exception.resource_suffix
        )
    });
    denied.chain(unused).chain(outdated).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(verb: &str, resource: &str, code: u16) -> Value {
        json!({
            "verb": verb,
            "userAgent": "basalt-dcs-controller/0.1.0",
            "user": {"username": "system:serviceaccount:capdcs-system:capdcs-manager"},
            "objectRef": {"resource": resource},
            "responseStatus": {"code": code},
            "annotations": {
                "authorization.k8s.io/decision": if code == 403 { "forbid" } else { "allow" },
            },
        })
    }

    #[test]
    fn reports_denied_requests_and_unused_rights() {
        let mut record = Record::default();
        for event in [
            event("patch", "secrets", 201),
            event("get", "pods", 403),
            event("watch", "machines", 200),
        ] {
            record.add(&event);
        }
        let granted = [
            "patch secrets",
            "create secrets",
            "list machines",
            "watch machines",
            "list secrets",
            "get leases",
        ];
        let granted = granted.map(|right| {
            let (verb, resource) = right.split_once(' ').unwrap();
            let provider = DCS.name.to_owned();
            let group = String::new();
            Access {
                provider,
                verb: verb.to_owned(),
                group,
                resource: resource.to_owned(),
            }
        });
        let mut problems = problems(&granted.into(), &record);
        problems.retain(|problem| !problem.contains("matches no right"));
        let denied = "dcs-controller: verb get, group \"\", resource pods: denied";
        let unused = "dcs-controller: verb list, group \"\", resource secrets: permitted, but not \
                      used by any scenario";
        assert_eq!(problems, [denied, unused]);
    }
}
