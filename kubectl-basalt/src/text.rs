//! The result as text for terminals.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Write},
};

use jiff::{SignedDuration, Timestamp};

use crate::{
    cause::{Finding, State},
    providers::{Reason, StoppedProvider},
    registry::Actor,
    report::{ClusterReport, Report},
    tree::{GroupSummary, MachineSummary, Tree},
};

/// Maximum number of lines of a message.
const MESSAGE_LINES: usize = 12;
/// Number of names of Machines in a line.
const NAMES_PER_LINE: usize = 4;
/// Number of Machines in the same state that a group lists.
const LISTED: usize = 5;

/// Returns the causes and steps of each cluster.
pub fn why(report: &Report, now: Timestamp) -> Result<String, fmt::Error> {
    let mut text = String::new();
    write_stopped_providers(&mut text, report)?;
    for cluster in &report.clusters {
        if cluster.explanation.state == State::Done && !report.stopped_providers.is_empty() {
            writeln!(
                text,
                "UNKNOWN  {}/{}: its last conditions show no problem.",
                cluster.namespace, cluster.name
            )?;
        } else {
            write_why(&mut text, cluster, now)?;
        }
        for outdated in &cluster.outdated {
            writeln!(
                text,
                "OUTDATED  {}/{}: {outdated}.",
                cluster.namespace, cluster.name
            )?;
            writeln!(text, "  Replace    {}", outdated.command)?;
        }
        text.push('\n');
    }
    write_unreadable(&mut text, report)?;
    Ok(text)
}

/// Returns the tree of each cluster, and its first cause.
pub fn describe(report: &Report, now: Timestamp) -> Result<String, fmt::Error> {
    let mut text = String::new();
    write_stopped_providers(&mut text, report)?;
    for cluster in &report.clusters {
        write_tree(&mut text, cluster)?;
        for add_on in &cluster.add_ons {
            writeln!(text, "Add-on: {add_on}")?;
        }
        let explanation = &cluster.explanation;
        for rotating in explanation
            .steps
            .iter()
            .chain(&explanation.blockers)
            .filter(|finding| finding.condition == "Rotating")
        {
            writeln!(text, "Rotation of credentials, {}", rotating.message)?;
        }
        for blocker in &explanation.blockers {
            let since = for_time(blocker.since, now);
            writeln!(
                text,
                "Blocked{since} by {}: {}",
                blocker.object, blocker.cause
            )?;
        }
        if cluster.explanation.state == State::Blocked {
            writeln!(
                text,
                "Details: kubectl basalt why cluster {} -n {}",
                cluster.name, cluster.namespace
            )?;
        }
        text.push('\n');
    }
    write_unreadable(&mut text, report)?;
    Ok(text)
}

fn write_stopped_providers(text: &mut String, report: &Report) -> fmt::Result {
    for StoppedProvider {
        name,
        deployment,
        reason,
        nodes,
    } in &report.stopped_providers
    {
        let namespace = &deployment.namespace;
        writeln!(text, "NOT RUNNING  {name}: {deployment} {reason}.")?;
        if *reason == Reason::ScaledToZero {
            writeln!(
                text,
                "  Start      kubectl scale {deployment} --replicas 1 --namespace {namespace}"
            )?;
            continue;
        }
        if !nodes.is_empty() {
            writeln!(
                text,
                "  Check      that the VM of its Node runs: {}",
                nodes.join(", ")
            )?;
        }
        writeln!(
            text,
            "  Read       kubectl describe pods --namespace {namespace}"
        )?;
        writeln!(
            text,
            "             kubectl logs {deployment} --namespace {namespace}"
        )?;
    }
    let is_silent = |provider: &&StoppedProvider| provider.reason != Reason::ScaledToZero;
    if report.stopped_providers.iter().filter(is_silent).count() > 1 {
        writeln!(
            text,
            "Several providers stop together if etcd is full: see the runbook \"Full etcd\", or run \
             `basalt-install rescue`."
        )?;
    }
    if !report.stopped_providers.is_empty() {
        writeln!(
            text,
            "Conditions may be old, so solve this before you follow any other advice.\n"
        )?;
    }
    Ok(())
}

fn write_why(text: &mut String, cluster: &ClusterReport, now: Timestamp) -> fmt::Result {
    let name = format!("{}/{}", cluster.namespace, cluster.name);
    let explanation = &cluster.explanation;
    let has_remarks = explanation.volumes.is_some()
        || explanation.etcd.is_some()
        || cluster.unconfirmed_add_ons().next().is_some();
    match explanation.state {
        State::Done if !cluster.outdated.is_empty() => {}
        State::Done if has_remarks => {
            writeln!(text, "DONE  {name}: its machines are as desired.")?;
        }
        State::Done => return writeln!(text, "DONE  {name}: everything is as desired."),
        State::Moving => writeln!(text, "MOVING  {name}")?,
        State::Blocked => {}
    }
    for blocker in &explanation.blockers {
        writeln!(
            text,
            "BLOCKED{}  {name}: {}",
            for_time(blocker.since, now),
            blocker.cause
        )?;
        write_details(text, blocker, now)?;
    }
    if cluster.has_other_class
        && explanation
            .blockers
            .iter()
            .any(|blocker| blocker.waits_for == Actor::User)
    {
        writeln!(
            text,
            "This cluster has a class: change the Cluster instead of templates. \
             Machines then follow by themselves."
        )?;
    }
    for step in &explanation.steps {
        let others = and_others(step);
        writeln!(
            text,
            "  In progress  {}{others}: {}{}",
            step.object,
            step.cause,
            for_time(step.since, now)
        )?;
        if step.condition == "Rotating" || step.names_holders() {
            for line in shortened(&step.message) {
                writeln!(text, "               {line}")?;
            }
        }
    }
    for (topic, finding) in [
        ("ETCD", &explanation.etcd),
        ("VOLUMES", &explanation.volumes),
    ] {
        if let Some(finding) = finding {
            let since = for_time(finding.since, now);
            writeln!(text, "{topic}{since}  {name}: {}", finding.cause)?;
            write_details(text, finding, now)?;
        }
    }
    for add_on in cluster.unconfirmed_add_ons() {
        writeln!(text, "ADD-ON  {name}: {add_on}")?;
    }
    Ok(())
}

fn write_details(text: &mut String, blocker: &Finding, now: Timestamp) -> fmt::Result {
    let condition = if blocker.condition.is_empty() {
        String::new()
    } else {
        format!(
            "   {}={} {}",
            blocker.condition, blocker.status, blocker.reason
        )
    };
    writeln!(
        text,
        "  Cause      {}{}{condition}",
        blocker.object,
        and_others(blocker)
    )?;
    if !blocker.message.is_empty() {
        writeln!(
            text,
            "  Reported   {}",
            shortened(&blocker.message).join("\n             ")
        )?;
    }
    match (&blocker.cure, blocker.waits_for) {
        (Some(cure), actor) => writeln!(text, "  Waits for  {actor}: {cure}")?,
        (None, Actor::Unknown) => writeln!(
            text,
            "  Waits for  unknown: this version has no entry for the reason"
        )?,
        (None, actor) => writeln!(text, "  Waits for  {actor}")?,
    }
    if let Some(rest) = blocker
        .next_try
        .map(|time| time.duration_since(now))
        .filter(SignedDuration::is_positive)
    {
        writeln!(text, "  Next try   in {}", Age(rest))?;
    }
    if blocker.held_up_by.is_some() && !blocker.machines.is_empty() {
        let names: Vec<_> = blocker.machines.iter().map(String::as_str).collect();
        let lines: Vec<_> = names
            .chunks(NAMES_PER_LINE)
            .map(|line| line.join(", "))
            .collect();
        writeln!(text, "  Machines   {}", lines.join(",\n             "))?;
    }
    let held = if blocker.holds_up.is_empty() {
        "nothing".to_owned()
    } else {
        blocker.holds_up.join(", ")
    };
    writeln!(text, "  Holds up   {held}")
}

/// Returns the first line of a message and its last ones, which may be the end of console output.
fn shortened(message: &str) -> Vec<&str> {
    let mut lines: Vec<_> = message.lines().collect();
    if lines.len() > MESSAGE_LINES {
        let rest = lines.len() + 2 - MESSAGE_LINES;
        lines.splice(1..rest, ["..."]);
    }
    lines
}

fn and_others(finding: &Finding) -> String {
    if finding.others.is_empty() {
        String::new()
    } else {
        format!(" and {} more", finding.others.len())
    }
}

fn write_tree(text: &mut String, cluster: &ClusterReport) -> fmt::Result {
    let tree = &cluster.tree;
    let old = tree.old_versions();
    let version = if old.is_empty() {
        tree.version.clone()
    } else {
        format!("{} → {}", old.join(", "), tree.version)
    };
    let state = format!("{:?}", cluster.explanation.state).to_lowercase();
    writeln!(
        text,
        "CLUSTER {}/{}   {version}   {state}",
        cluster.namespace, cluster.name
    )?;
    let branches = branches(tree);
    for (index, Branch { title, children }) in branches.iter().enumerate() {
        let is_last = index + 1 == branches.len();
        writeln!(text, "{} {title}", if is_last { "└─" } else { "├─" })?;
        for (index, child) in children.iter().enumerate() {
            let branch = if index + 1 == children.len() {
                "└─"
            } else {
                "├─"
            };
            writeln!(
                text,
                "{}  {branch} {child}",
                if is_last { " " } else { "│" }
            )?;
        }
    }
    Ok(())
}

/// A line of the tree, with the lines below it.
struct Branch {
    title: String,
    children: Vec<String>,
}

fn branches(tree: &Tree) -> Vec<Branch> {
    let mut branches = Vec::new();
    if let Some(infrastructure) = &tree.infrastructure {
        let mut parts = vec![infrastructure.object.to_string()];
        parts.push(
            if infrastructure.ready {
                "ready"
            } else {
                "not ready"
            }
            .to_owned(),
        );
        let named = [
            ("endpoint", &infrastructure.endpoint),
            ("site", &infrastructure.site),
        ];
        parts.extend(
            named
                .iter()
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| format!("{name} {value}")),
        );
        branches.push(Branch {
            title: format!("Infrastructure  {}", parts.join("   ")),
            children: Vec::new(),
        });
    }
    for group in &tree.groups {
        let title = if group.control_plane {
            "Control plane"
        } else {
            "Workers"
        };
        branches.push(Branch {
            title: format!("{title:<14}  {}   {}", group.owner, group.counts),
            children: machines(group),
        });
    }
    for pool in &tree.pools {
        let used = pool.total - pool.free;
        branches.push(Branch {
            title: format!(
                "IP pool         {}   {used} of {} entries in use",
                pool.name, pool.total
            ),
            children: Vec::new(),
        });
    }
    branches.extend(tree.network_policies.map(|state| Branch {
        title: format!("NetworkPolicies {state}"),
        children: Vec::new(),
    }));
    branches
}

/// Returns a line for each Machine. In large groups, those in the same state are counted.
fn machines(group: &GroupSummary) -> Vec<String> {
    let mut states: BTreeMap<&str, Vec<&MachineSummary>> = BTreeMap::new();
    for machine in &group.machines {
        states.entry(&machine.state).or_default().push(machine);
    }
    let is_small = group.machines.len() <= LISTED;
    let limit = |state: &str| {
        if is_small || state != "ready" {
            LISTED
        } else {
            0
        }
    };
    let listed: Vec<_> = states
        .iter()
        .flat_map(|(state, machines)| machines.iter().take(limit(state)))
        .collect();
    let width = |field: fn(&MachineSummary) -> &str| {
        listed
            .iter()
            .map(|machine| field(machine).len())
            .max()
            .unwrap_or(0)
    };
    let name = width(|one| &one.name);
    let version = width(|one| &one.version);
    let address = width(|one| &one.address);
    let line = |machine: &&&MachineSummary| {
        let MachineSummary {
            name: own_name,
            version: own_version,
            address: own_address,
            state,
            ..
        } = machine;
        format!("{own_name:name$}   {own_version:version$}   {own_address:address$}   {state}")
    };
    let mut lines: Vec<_> = listed.iter().map(line).collect();
    for (state, machines) in states {
        let rest = machines.len().saturating_sub(limit(state));
        if rest > 0 {
            lines.push(format!("{rest} more: {state}"));
        }
    }
    lines
}

fn write_unreadable(text: &mut String, report: &Report) -> fmt::Result {
    for unreadable in &report.unreadable {
        writeln!(text, "NOT READ  {unreadable}")?;
    }
    Ok(())
}

fn for_time(since: Option<Timestamp>, now: Timestamp) -> String {
    since
        .map(|since| format!(" for {}", Age(now.duration_since(since))))
        .unwrap_or_default()
}

/// A duration with one or two units, such as `3h12m`.
pub struct Age(pub SignedDuration);

impl Display for Age {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs().max(0);
        let minutes = seconds / 60;
        let hours = seconds / 3600;
        let days = seconds / 86400;
        match (minutes, hours, days) {
            (0, ..) => write!(formatter, "{seconds}s"),
            (_, 0, _) => write!(formatter, "{minutes}m"),
            (_, _, 0) => write!(formatter, "{hours}h{}m", minutes % 60),
            _ => write!(formatter, "{days}d"),
        }
    }
}
