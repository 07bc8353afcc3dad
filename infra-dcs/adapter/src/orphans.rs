//! `basalt-dcs-adapter orphans`: reports what this provider left at a site. It only reads.
//!
//! VMs and volumes have a mark with the UID of their management cluster. Rules and boot media only
//! have a name, so they are reported together with the reservation that they may belong to another
//! management cluster.

use std::{
    collections::{BTreeMap, HashSet},
    fmt, io,
};

use clap::Args;
use dcs_proto::{MachineError, owner::OwnerKind, v1::Owner};
use serde::Serialize;
use serde_json::Value;

use crate::{
    inventory,
    output::Output,
    secret::Secret,
    service::{files::Files, share, volumes},
    session::{Session, Sessions},
    vrm::{marks, path_of, wire},
};

/// Kinds of the lists in the input. Without a complete list, existing objects would seem to be
/// missing.
const LISTS: [&str; 3] = ["DCSClusterList", "DCSMachineList", "DCSIpHostnamePoolList"];
/// Annotations of a `DCSCluster` with the rules that may exist: JSON lists of
/// `<URN of the compute cluster>/<name>`, without the name if it is the default one of the control
/// plane. They are written before the rules.
const RULES: [&str; 2] = [
    "infrastructure.cluster.x-k8s.io/dcs-rule-clusters",
    "infrastructure.cluster.x-k8s.io/dcs-worker-rules",
];

/// Options of `orphans`.
#[derive(Args)]
pub struct Options {
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

/// Object at the site without an object in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Type of the object, such as `VM`.
    pub kind: &'static str,
    /// Name of the object, and its URN or location.
    pub name: String,
    /// The object in Kubernetes that does not exist.
    pub missing: String,
    /// Whether the mark of this management cluster proves that. Otherwise, only the name does.
    pub marked: bool,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            kind,
            name,
            missing,
            marked,
        } = self;
        let reservation = if *marked {
            ""
        } else {
            "; it may belong to another management cluster"
        };
        write!(
            formatter,
            "{kind} {name}: {missing} is not in the input{reservation}"
        )
    }
}

/// Result of a comparison.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// ID of the site.
    pub site: String,
    /// Objects at the site without an object in Kubernetes.
    pub findings: Vec<Finding>,
    /// Objects at the site that were not compared.
    pub not_compared: Vec<String>,
}

impl Report {
    fn add(&mut self, kind: &'static str, name: String, missing: String) {
        let marked = ["VM", "volume"].contains(&kind);
        self.findings.push(Finding {
            kind,
            name,
            missing,
            marked,
        });
    }
}

/// Compares a site with the objects on standard input, and prints the findings. Returns their
/// number.
pub async fn run(options: &Options, sessions: &Sessions) -> Result<usize, String> {
    let documents = parse(io::stdin().lock())?;
    let request = Secret::parse(&find(&documents, "Secret")?.to_string())?.session;
    let objects = Objects::from_documents(&documents)?;
    let is_text = options.output == Output::Text;
    if is_text {
        println!(
            "Comparing {} with {objects}. Nothing is deleted.",
            request.endpoint
        );
    }
    let (_, session) = sessions
        .open(request)
        .await
        .map_err(|error| error.to_string())?;
    let report = compare(&session, &objects)
        .await
        .map_err(|error| error.to_string())?;
    if is_text {
        report
            .findings
            .iter()
            .for_each(|finding| println!("{finding}"));
        report
            .not_compared
            .iter()
            .for_each(|objects| println!("Not compared: {objects}."));
        println!("{} found.", report.findings.len());
    } else {
        println!(
            "{}",
            serde_json::to_string(&report).map_err(|error| error.to_string())?
        );
    }
    Ok(report.findings.len())
}

/// Parses consecutive JSON documents until all required ones are complete. The input may remain
/// open, because not every API server forwards its end.
pub fn parse(input: impl io::Read) -> Result<Vec<Value>, String> {
    let mut documents: Vec<Value> = Vec::new();
    for document in serde_json::Deserializer::from_reader(input).into_iter() {
        // The error could contain a part of the Secret.
        let document =
            document.map_err(|error| format!("the input is not JSON in line {}", error.line()))?;
        documents.push(document);
        if ["Secret", "Namespace"]
            .iter()
            .chain(&LISTS)
            .all(|kind| find(&documents, kind).is_ok())
        {
            break;
        }
    }
    Ok(documents)
}

fn find<'a>(documents: &'a [Value], kind: &str) -> Result<&'a Value, String> {
    let found = documents.iter().find(|document| document["kind"] == kind);
    found.ok_or_else(|| format!("the input has no {kind}; use `kubectl basalt orphans`"))
}

/// Objects of the management cluster.
#[derive(Debug, Default)]
pub struct Objects {
    /// UID of the management cluster.
    management_cluster: String,
    /// `namespace/name` of each `DCSMachine`.
    machines: HashSet<String>,
    /// UID of each `DCSMachine`.
    machine_uids: HashSet<String>,
    /// Names of all `DCSMachine`s.
    machine_names: HashSet<String>,
    /// `namespace/name` of each pool.
    pools: HashSet<String>,
    /// `namespace/name` of the machines that hold or held an address. Retained VMs have no
    /// `DCSMachine`.
    holders: HashSet<String>,
    /// Names of the scheduling rules of all `DCSCluster`s.
    rules: HashSet<String>,
    /// `namespace/name` of each `DCSCluster`.
    clusters: HashSet<String>,
}

impl fmt::Display for Objects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let machines = self.machines.len();
        let pools = self.pools.len();
        write!(
            formatter,
            "{} DCSCluster(s), {machines} DCSMachine(s) and {pools} DCSIpHostnamePool(s)",
            self.clusters.len()
        )
    }
}

impl Objects {
    /// Reads the namespace `kube-system` and a complete list of each kind. That of
    /// `IPAddressClaim`s is optional.
    pub fn from_documents(documents: &[Value]) -> Result<Self, String> {
        let namespace = &find(documents, "Namespace")?["metadata"];
        let id = namespace["labels"][dcs_proto::MANAGEMENT_ID_LABEL]
            .as_str()
            .filter(|id| !id.is_empty())
            .or(namespace["uid"].as_str());
        let management_cluster = match id {
            Some(id) if namespace["name"] == "kube-system" => id,
            _ => return Err("the input has another namespace than kube-system".to_owned()),
        };
        let mut objects = Self {
            management_cluster: management_cluster.to_owned(),
            ..Self::default()
        };
        for kind in LISTS {
            let list = find(documents, kind)?;
            if list["metadata"]["continue"]
                .as_str()
                .is_some_and(|next| !next.is_empty())
            {
                return Err(format!("the {kind} in the input is not complete"));
            }
            for item in list["items"]
                .as_array()
                .ok_or_else(|| format!("the {kind} in the input has no items"))?
            {
                objects.add(kind, item);
            }
        }
        // The claim of a retained VM has the name of its `DCSMachine`.
        let claims = find(documents, "IPAddressClaimList")
            .ok()
            .and_then(|list| list["items"].as_array());
        for metadata in claims.into_iter().flatten().map(|claim| &claim["metadata"]) {
            let [namespace, name] =
                ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
            objects.holders.insert(format!("{namespace}/{name}"));
        }
        Ok(objects)
    }

    fn add(&mut self, kind: &str, object: &Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &object["metadata"];
        let namespace = text(&metadata["namespace"]);
        let name = text(&metadata["name"]);
        let key = format!("{namespace}/{name}");
        match kind {
            "DCSClusterList" => {
                self.clusters.insert(key);
                self.rules.insert(format!("capi-{namespace}-{name}-cp"));
                self.rules
                    .insert(text(&object["status"]["controlPlaneHA"]["ruleName"]));
                for annotation in RULES {
                    let recorded = metadata["annotations"][annotation].as_str().unwrap_or("[]");
                    let recorded: Vec<String> = serde_json::from_str(recorded).unwrap_or_default();
                    let rules = recorded.iter().filter_map(|rule| rule.split_once('/'));
                    self.rules.extend(rules.map(|(_, name)| name.to_owned()));
                }
            }
            "DCSMachineList" => {
                self.machines.insert(key);
                self.machine_uids.insert(text(&metadata["uid"]));
                self.machine_names.insert(name);
            }
            _ => {
                self.pools.insert(key);
                let allocations = object["status"]["allocations"]
                    .as_array()
                    .into_iter()
                    .flatten();
                let holders =
                    allocations.filter_map(|allocation| allocation["machineName"].as_str());
                self.holders
                    .extend(holders.map(|machine| format!("{namespace}/{machine}")));
            }
        }
    }

    fn missing_owner_of_volume(&self, owner: &Owner) -> Option<String> {
        if let OwnerKind::PodVolumes { namespace, name } = owner.kind() {
            let cluster = format!("{namespace}/{name}");
            return (!self.clusters.contains(&cluster)).then(|| format!("DCSCluster {cluster}"));
        }
        // The mark is `namespace/pool/address/slot`.
        let parts: Vec<_> = owner.resource.split('/').take(2).collect();
        let pool = parts.join("/");
        (!self.pools.contains(&pool)).then(|| format!("DCSIpHostnamePool {pool}"))
    }

    fn has_machine(&self, owner: &Owner) -> bool {
        self.machine_uids.contains(&owner.uid)
            || self.machines.contains(&owner.resource)
            || self.holders.contains(&owner.resource)
    }
}

/// VMs of this provider by URN, with their owner and attempt.
type MarkedVms = BTreeMap<String, marks::VmMark>;

/// Compares a site with the objects of a management cluster.
pub async fn compare(session: &Session, objects: &Objects) -> Result<Report, MachineError> {
    let path = |kind: &str| format!("{}/{kind}", session.site_path);
    let vms: Vec<wire::Vm> = session
        .vrm
        .list(&path("vms"), &[("isTemplate", "false")], "vms")
        .await?;
    let marked: MarkedVms = vms
        .iter()
        .filter_map(|vm| Some((vm.urn.clone(), marks::of_vm(vm)?)))
        .collect();
    let volumes: Vec<wire::Volume> = session.vrm.list(&path("volumes"), &[], "volumes").await?;
    let site = session
        .site_path
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    let mut report = Report {
        site,
        ..Report::default()
    };
    let mut others = 0;
    let mut unmarked = 0;
    for vm in &vms {
        let Some(marks::VmMark { owner, .. }) = marked.get(&vm.urn) else {
            continue;
        };
        let is_changing = matches!(vm.status.as_str(), "creating" | "recycling");
        if owner.management_cluster != objects.management_cluster {
            others += 1;
        } else if !objects.has_machine(owner) && !is_changing {
            report.add(
                "VM",
                format!("{} ({})", vm.name, vm.urn),
                format!("DCSMachine {}", owner.resource),
            );
        }
    }
    for volume in &volumes {
        let Some(owner) = marks::of_volume(volume) else {
            unmarked += u32::from(volumes::is_pool_name(&volume.name));
            continue;
        };
        if owner.management_cluster != objects.management_cluster {
            others += 1;
        } else if let Some(missing) = objects.missing_owner_of_volume(&owner) {
            report.add(
                "volume",
                format!("{} ({})", volume.name, volume.urn),
                missing,
            );
        }
    }
    if others > 0 {
        report.not_compared.push(format!(
            "{others} VMs and volumes with marks of other management clusters"
        ));
    }
    if unmarked > 0 {
        report.not_compared.push(format!(
            "{unmarked} volumes that are named as persistent disks, but have no mark"
        ));
    }
    compare_rules(session, objects, &marked, &mut report).await?;
    compare_media(session, objects, &marked, &mut report).await?;
    Ok(report)
}

/// Reports scheduling rules that are named as those of this provider, but belong to no known
/// cluster.
async fn compare_rules(
    session: &Session,
    objects: &Objects,
    marked: &MarkedVms,
    report: &mut Report,
) -> Result<(), MachineError> {
    let listed: wire::UnpagedLists = session
        .vrm
        .get(&format!("{}/clusters", session.site_path), &[])
        .await?;
    // A rule with VMs of another management cluster belongs to it.
    let is_foreign = |vm: &Value| {
        let owner = vm["urn"]
            .as_str()
            .and_then(|urn| marked.get(urn))
            .map(|mark| &mark.owner);
        owner.is_some_and(|owner| owner.management_cluster != objects.management_cluster)
    };
    for cluster in &listed.clusters {
        let detail: Value = session.vrm.get(&path_of(&cluster.urn)?, &[]).await?;
        for rule in detail["drsSetting"]["drsRules"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let name = rule["ruleName"].as_str().unwrap_or_default();
            if is_rule_name(name)
                && !objects.rules.contains(name)
                && !rule["vms"].as_array().into_iter().flatten().any(is_foreign)
            {
                let missing = "a DCSCluster with this rule".to_owned();
                report.add(
                    "rule",
                    format!("{name} of compute cluster {}", cluster.name),
                    missing,
                );
            }
        }
    }
    Ok(())
}

/// Returns whether a rule is named as those of a control plane, `capi-<namespace>-<cluster>-cp`, or
/// of workers, `capi-<namespace>_<deployment>`. Names in Kubernetes have no underscore.
pub(crate) fn is_rule_name(name: &str) -> bool {
    name.strip_prefix("capi-")
        .is_some_and(|rest| rest.ends_with("-cp") || rest.contains('_'))
}

/// Reports files that are named as boot media of this provider, but belong to no known machine.
async fn compare_media(
    session: &Session,
    objects: &Objects,
    marked: &MarkedVms,
    report: &mut Report,
) -> Result<(), MachineError> {
    let mut places = Vec::new();
    for datastore in inventory::datastores(session, &[])
        .await?
        .iter()
        .filter(|datastore| datastore.status == "NORMAL")
    {
        match Files::on(session, &datastore.urn)?.list().await? {
            Some(files) => {
                let names = files.iter().map(|file| file.name().to_owned()).collect();
                places.push((format!("datastore {}", datastore.name), names));
            }
            None => {
                report.not_compared.push(format!(
                    "files on datastore {}, which the site does not list",
                    datastore.name
                ));
            }
        }
    }
    if let Some(media) = &session.media_share {
        match share::list(session).await {
            Ok(names) => places.push((format!("share {}", media.address), names)),
            Err(_) => report.not_compared.push(format!(
                "files on share {}, which is not mounted",
                media.address
            )),
        }
    }
    for (place, names) in places {
        for name in names {
            let marks::FileName { namespace, chosen } = marks::of_file(&name);
            // Names with a date, such as `installer-20260401.iso`, are not from this provider.
            let named =
                marks::of_medium(chosen).filter(|medium| medium.attempt.parse::<u32>().is_err());
            let Some(marks::MediumName { machine, attempt }) = named else {
                continue;
            };
            let (machine, known) = match namespace {
                Some(namespace) => (format!("{namespace}/{machine}"), &objects.machines),
                None => (machine.to_owned(), &objects.machine_names),
            };
            let has_vm = marked
                .values()
                .any(|mark| mark.attempt.starts_with(attempt));
            if !has_vm && !known.contains(&machine) {
                report.add(
                    "boot medium",
                    format!("{name} on {place}"),
                    format!("DCSMachine {machine}"),
                );
            }
        }
    }
    Ok(())
}
