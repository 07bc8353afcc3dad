//! The result for all requested clusters, in the format of `--output json`.

use dcs_api::add_ons::NETWORK_POLICIES;
use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

use crate::{
    add_ons::running::{self, Observed},
    cause::{Explainer, Explanation, Finding, State},
    class,
    cluster::{ClusterView, Group},
    network_policies::NetworkPolicies,
    object::{ObjectReference, Objects, kind},
    outdated::{self, Outdated},
    providers::StoppedProvider,
    registry::Registry,
    tree::Tree,
};

/// Result of `describe` and `why`.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The clusters by namespace and name.
    pub clusters: Vec<ClusterReport>,
    /// Objects that could not be read, and why. The result is incomplete if there are any.
    pub unreadable: Vec<String>,
    /// Providers that do not run. If there are any, the states of the clusters may be old.
    #[serde(rename = "stoppedProviders", skip_serializing_if = "Vec::is_empty")]
    pub stopped_providers: Vec<StoppedProvider>,
}

/// Result for a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterReport {
    /// Namespace of the Cluster.
    pub namespace: String,
    /// Name of the Cluster.
    pub name: String,
    /// State, causes and steps.
    #[serde(flatten)]
    pub explanation: Explanation,
    /// Machines that differ from their edited template. They do not affect the state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<Outdated>,
    /// Its add-ons, if the workload cluster was asked. They do not affect the state.
    #[serde(rename = "addOns", skip_serializing_if = "Vec::is_empty")]
    pub add_ons: Vec<Observed>,
    /// Whether Cluster API derives the other objects from a ClusterClass whose variables are unknown.
    #[serde(skip)]
    pub has_other_class: bool,
    /// Summary of the objects.
    pub tree: Tree,
}

impl ClusterReport {
    /// Adds what was seen of its add-ons.
    pub fn set_add_ons(&mut self, observed: Vec<Observed>) {
        let is_enforcing = |add_on: &Observed| {
            add_on.name == NETWORK_POLICIES.name && add_on.state == running::State::Installed
        };
        if observed.iter().any(is_enforcing) {
            self.tree.network_policies = Some(NetworkPolicies::Installed);
        }
        self.add_ons = observed;
    }

    /// Returns the add-ons that were not seen to run.
    pub fn unconfirmed_add_ons(&self) -> impl Iterator<Item = &Observed> {
        let all = self.add_ons.iter();
        all.filter(|add_on| add_on.state != running::State::Installed)
    }
}

impl Report {
    /// Explains all clusters, or only that of `target`. Returns `None` if `target` does not exist.
    pub fn new(
        objects: &Objects,
        unreadable: Vec<String>,
        target: Option<&ObjectReference>,
        registry: &Registry,
        now: Timestamp,
    ) -> Option<Self> {
        let explainer = Explainer { registry, now };
        let reports = ClusterView::all(objects).into_iter().filter_map(|view| {
            let cluster = view.object;
            let scope = target.map(|target| Scope::find(&view, target));
            let mut explanation = match scope {
                Some(None) => return None,
                Some(Some(_)) | None => explainer.explain(&view),
            };
            if let Some(Some(scope)) = &scope {
                scope.restrict(&mut explanation);
            }
            let tree = Tree::new(&view, &explanation);
            let namespace = cluster.namespace().unwrap_or_default();
            Some(ClusterReport {
                namespace,
                name: cluster.name_any(),
                explanation,
                has_other_class: !["", class::NAME].contains(&class::name_of(cluster)),
                outdated: outdated::find(objects, &view),
                add_ons: Vec::new(),
                tree,
            })
        });
        let clusters: Vec<_> = reports.collect();
        (target.is_none() || !clusters.is_empty()).then_some(Self {
            clusters,
            unreadable,
            stopped_providers: Vec::new(),
        })
    }

    /// Returns the exit code: 0 if all clusters are done or moving, 1 if one is blocked or a
    /// provider does not run, 2 if something could not be read.
    pub fn exit_code(&self) -> u8 {
        let is_blocked = self
            .clusters
            .iter()
            .any(|cluster| cluster.explanation.state == State::Blocked);
        let needs_help = is_blocked || !self.stopped_providers.is_empty();
        match (needs_help, self.unreadable.is_empty()) {
            (true, _) => 1,
            (false, true) => 0,
            (false, false) => 2,
        }
    }
}

/// The part of a cluster that was asked for.
enum Scope {
    Cluster,
    Machines {
        owner: Option<ObjectReference>,
        names: Vec<String>,
        are_ready: bool,
    },
}

impl Scope {
    /// Finds an object of a cluster. Returns `None` if the cluster does not have it.
    fn find(view: &ClusterView<'_>, target: &ObjectReference) -> Option<Self> {
        let is_target = |object: &DynamicObject| {
            kind(object) == target.kind
                && object.name_any() == target.name
                && object.namespace().as_deref() == Some(&target.namespace)
        };
        if is_target(view.object) || view.infrastructure.is_some_and(is_target) {
            return Some(Self::Cluster);
        }
        let of_owner = view.groups.iter().find(|group| {
            group
                .owner
                .into_iter()
                .chain(group.sets.iter().copied())
                .any(is_target)
        });
        if let Some(group) = of_owner {
            let names = group
                .machines
                .iter()
                .map(|machine| machine.object.name_any())
                .collect();
            let owner = group.owner.map(ObjectReference::of);
            return Some(Self::Machines {
                owner,
                names,
                are_ready: Group::is_complete(group),
            });
        }
        let mut machines = view.machines();
        let found = machines.find(|machine| {
            [Some(machine.object), machine.config, machine.infrastructure]
                .into_iter()
                .flatten()
                .any(is_target)
        })?;
        let are_ready = found.is_ready() && found.is_up_to_date();
        Some(Self::Machines {
            owner: None,
            names: vec![found.object.name_any()],
            are_ready,
        })
    }

    /// Keeps the causes and steps that concern the scope. Without any, a part that is not ready
    /// waits for those of the others.
    fn restrict(&self, explanation: &mut Explanation) {
        let Self::Machines {
            owner,
            names,
            are_ready,
        } = self
        else {
            return;
        };
        let concerns = |finding: &Finding| {
            finding.object.kind == "Cluster"
                || Some(&finding.object) == owner.as_ref()
                || names.iter().any(|name| finding.machines.contains(name))
        };
        let has_own = explanation
            .blockers
            .iter()
            .chain(&explanation.steps)
            .any(concerns);
        if has_own || *are_ready {
            explanation.blockers.retain(concerns);
            explanation.steps.retain(concerns);
            explanation.settle();
        }
    }
}
