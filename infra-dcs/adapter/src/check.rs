//! `basalt-dcs-adapter check`: reports whether clusters can be created at a site. It only reads,
//! unless it is asked to create a VM.

pub(crate) mod certificates;
pub mod create;
pub mod record;
pub mod search;

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use dcs_proto::{
    MachineError,
    v1::{GetSiteRequest, OpenSessionRequest},
};
use formats::trial::Outcome;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use self::{record::Record, search::Search};
use crate::{
    inventory,
    output::{Output, print},
    secret::Secret,
    service::{
        Service, datastores::almost_full, placement::site, rules::check_drs_enabled, share,
        templates,
    },
    session::{Session, Sessions},
    vrm::{UNTRUSTED, path_of, wire},
};

/// Usual port on which the hosts of a site receive boot data.
pub(crate) const UPLOAD_PORT: u16 = 8443;

/// Number of hosts that are connected to at the same time.
const CONCURRENT_HOSTS: usize = 16;
/// Tolerated difference between the clock of the site and that of the adapter.
const CLOCK_LIMIT: SignedDuration = SignedDuration::from_secs(60);

/// Subject of the findings about what a check could not show.
const NOT_TRIED: &str = "not tried";

/// Options of `check`.
#[derive(Args)]
pub struct Options {
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// Port on which the hosts of the site receive boot data
    #[arg(long, default_value_t = UPLOAD_PORT)]
    upload_port: u16,
    /// Also create a VM like a control plane machine of the default template, start it with a boot
    /// medium and volumes, and delete them. Reports which steps work at the site
    #[arg(long)]
    create: bool,
    #[command(flatten)]
    trial: TrialOptions,
    #[command(flatten)]
    ways: search::OtherWays,
    /// Save the attempts of --create in this file, in JSON
    #[arg(long, value_name = "FILE", requires = "create")]
    save_outcome: Option<PathBuf>,
    /// Save what --create found in this file. The adapter reads it from the key `profile` of the
    /// Secret
    #[arg(long, value_name = "FILE", requires = "create")]
    save_profile: Option<PathBuf>,
    #[command(flatten)]
    record: record::Destination,
    /// Print only the steps of --create, and problems
    #[arg(long, requires = "create")]
    brief: bool,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

/// Options of `check --create`.
#[derive(Args, Clone, Default)]
pub struct TrialOptions {
    /// VM template for --create [default: the only one]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub template: Option<String>,
    /// Datastore for --create [default: that of the VM template]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub datastore: Option<String>,
    /// Datastore cluster for --create, in place of one datastore
    #[arg(
        long,
        value_name = "NAME",
        requires = "create",
        conflicts_with = "datastore"
    )]
    pub datastore_cluster: Option<String>,
    /// Datastore to which --create uploads its boot medium [default: that of the system disk]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub iso_datastore: Option<String>,
    /// How --create allocates the space of disks [default: thick where the site supports it]
    #[arg(long, value_enum, ignore_case = true, requires = "create")]
    pub provisioning: Option<create::Provisioning>,
    /// Give the VM of --create only its system disk, without the 210 GiB of the data disks
    #[arg(long, requires = "create")]
    pub no_data_disks: bool,
    /// VM folder for --create [default: that of the VM template]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub folder: Option<String>,
    /// Port group of the NIC for --create [default: that of the VM template]
    #[arg(long, value_name = "SWITCH/NAME", requires = "create")]
    pub port_group: Option<String>,
    /// Only delete what a killed check with --create has left
    #[arg(long, requires = "create")]
    pub clean_up: bool,
    /// Options for the guest.
    #[command(flatten)]
    pub guest: create::GuestOptions,
}

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Severity {
    /// The site meets the requirement.
    Ok,
    /// Some features do not work.
    Warning,
    /// Machines cannot be created.
    Problem,
}

/// Result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Severity.
    pub severity: Severity,
    /// What was checked, such as `datastores`.
    pub subject: String,
    /// What was found, and what to do about it.
    pub message: String,
}

impl Finding {
    fn new(severity: Severity, subject: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            severity,
            subject: subject.into(),
            message: message.into(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Ok => "ok",
            Severity::Warning => "warning",
            Severity::Problem => "PROBLEM",
        };
        write!(
            formatter,
            "{severity:<8} {:<18} {}",
            self.subject, self.message
        )
    }
}

/// Checks a site with the credentials of a Secret, and prints the findings. Returns the number of
/// problems.
pub async fn run(options: &Options, sessions: Sessions) -> Result<usize, String> {
    let request = Secret::read(&options.secret)?.session;
    let is_text = options.output == Output::Text;
    if is_text && !options.brief {
        announce(options, &request.endpoint);
    }
    let mut all = Vec::new();
    let mut report = |finding: Finding| {
        let is_detail = finding.severity == Severity::Ok
            && [NOT_TRIED, "profile", "record"].contains(&finding.subject.as_str());
        if is_text && !(options.brief && is_detail) {
            print(&finding);
        }
        all.push(finding);
    };
    let service = Service::new(sessions);
    // The trial replaces the profile, also an invalid one.
    let request = if options.create {
        OpenSessionRequest {
            profile: String::new(),
            ..request
        }
    } else {
        request
    };
    let recording = options.record.start(&service.sessions)?;
    let found = findings(&service.sessions, request.clone(), options.upload_port).await;
    let is_usable = has_logged_in(&found);
    let needs_bundle = service.sessions.skips_verification(&request)
        || found
            .iter()
            .any(|finding| finding.message.contains(UNTRUSTED));
    found
        .into_iter()
        .filter(|finding| !options.brief || finding.severity == Severity::Problem)
        .for_each(&mut report);
    let mut bundle = None;
    if needs_bundle {
        bundle = certificates::bundle(
            &service.sessions,
            &request,
            is_usable.then_some(options.upload_port),
        )
        .await;
    }
    let mut outcome = Outcome::default();
    if options.create && is_usable {
        let search = Search {
            service: &service,
            request: &request,
            upload_port: options.upload_port,
        };
        outcome = search.run(&options.trial, &options.ways, &mut report).await;
    }
    if let Some(path) = &options.save_outcome {
        save(path, &json!(outcome))?;
    }
    let profile = outcome.profile;
    if let Some(profile) = &profile {
        report(Finding::new(Severity::Ok, "profile", profile));
    }
    if let Some((directory, recording)) = recording {
        let record = recording.finish();
        let saved = format!(
            "{} calls are in {}",
            record.exchanges.len(),
            Record::file(directory).display()
        );
        report(match record.save(directory) {
            Ok(()) => Finding::new(Severity::Ok, "record", saved),
            Err(error) => Finding::new(Severity::Problem, "record", error),
        });
    }
    if !is_text {
        print(&json!({"findings": all, "profile": profile, "caBundle": bundle}));
    } else if let Some(bundle) = bundle {
        print(&format!(
            "\n{}\n\n{}",
            certificates::ADVICE,
            bundle.trim_end()
        ));
    }
    if let Some(path) = &options.save_profile {
        let profile = profile.ok_or_else(|| {
            format!(
                "{} was not written, because the check failed",
                path.display()
            )
        })?;
        save(path, &profile)?;
    }
    Ok(all
        .iter()
        .filter(|finding| finding.severity == Severity::Problem)
        .count())
}

fn save(path: &Path, content: &impl fmt::Display) -> Result<(), String> {
    fs::write(path, format!("{content}\n"))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn announce(options: &Options, endpoint: &str) {
    let plan = if options.trial.clean_up {
        "Then the remains of an earlier check are deleted."
    } else if options.create {
        "Then a VM is created, started and deleted."
    } else {
        "Nothing is created or changed."
    };
    print(&format!("Checking {endpoint}. {plan}"));
    if crate::session::plain_address(endpoint).is_some() {
        print(&"Warning: without https://, the password is sent in clear text.");
    }
}

/// Returns the findings about a site. If the login fails, there are no others.
pub async fn findings(
    sessions: &Sessions,
    request: OpenSessionRequest,
    upload_port: u16,
) -> Vec<Finding> {
    let user = request.user.clone();
    let session = match sessions.open(request).await {
        Ok((_, session)) => session,
        Err(error) => return vec![Finding::new(Severity::Problem, "login", error.to_string())],
    };
    let grant = session.vrm.grant().await;
    let validity = grant
        .validity
        .map(|time| format!(", valid for {} s", time.as_secs()))
        .unwrap_or_default();
    let mut found = vec![
        Finding::new(Severity::Ok, "login", format!("as {user}{validity}")),
        rights(&grant.roles),
    ];
    let mut add = |subject: &str, result: Result<Vec<Finding>, MachineError>| match result {
        Ok(findings) => found.extend(findings),
        Err(error) => found.push(Finding::new(Severity::Problem, subject, error.to_string())),
    };
    add("site", release(&session).await);
    add(
        "clock",
        Ok(vec![clock(session.vrm.time().await, Timestamp::now())]),
    );
    add("VM templates", templates(&session).await);
    add("compute clusters", compute_clusters(&session).await);
    add("datastores", datastores(&session).await);
    add("port groups", port_groups(&session).await);
    add("boot media", boot_media(&session, upload_port).await);
    found
}

/// Returns whether [`findings`] got past the login.
pub(crate) fn has_logged_in(findings: &[Finding]) -> bool {
    findings.len() > 1
}

/// Checks the roles of the user. A role that a site defines itself may be sufficient too.
fn rights(roles: &[String]) -> Finding {
    if roles
        .iter()
        .any(|role| role.eq_ignore_ascii_case("administrator"))
    {
        return Finding::new(
            Severity::Ok,
            "rights",
            "the user has the role administrator",
        );
    }
    let reported = if roles.is_empty() {
        "no role".to_owned()
    } else {
        roles.join(", ")
    };
    let message = format!(
        "the site reports {reported} instead of administrator; --create shows if that is \
         sufficient"
    );
    Finding::new(Severity::Warning, "rights", message)
}

async fn release(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let site = site(session, GetSiteRequest::default()).await?;
    let version = if site.version.is_empty() {
        "unknown"
    } else {
        &site.version
    };
    let mut found = vec![Finding::new(
        Severity::Ok,
        "site",
        format!("{} ({}), version {version}", site.name, site.id),
    )];
    found.extend(session.profile.as_ref().map(|profile| {
        if profile.site_version == site.version {
            return Finding::new(Severity::Ok, "profile", profile.to_string());
        }
        let message =
            "is ignored, because the site has another version now; save a new one with --create";
        Finding::new(Severity::Warning, "profile", message)
    }));
    Ok(found)
}

/// Compares the time of the site with the own one. VMs start with the time of the site.
fn clock(time: Option<Timestamp>, now: Timestamp) -> Finding {
    let Some(difference) = time.map(|time| time.duration_since(now)) else {
        return Finding::new(
            Severity::Warning,
            "clock",
            "cannot be compared: the responses of the site have no date",
        );
    };
    if difference.abs() <= CLOCK_LIMIT {
        return Finding::new(Severity::Ok, "clock", "agrees with that of the adapter");
    }
    let direction = if difference.is_negative() {
        "behind"
    } else {
        "ahead of"
    };
    let message = format!(
        "is {} s {direction} that of the adapter, so that new certificates may not be valid yet; \
         use NTP for both",
        difference.abs().as_secs()
    );
    Finding::new(Severity::Warning, "clock", message)
}

/// Returns one finding with the names of a list, or a problem if it is empty.
fn names(subject: &str, names: &[String], cure: &str) -> Finding {
    if names.is_empty() {
        return Finding::new(
            Severity::Problem,
            subject,
            format!("there are none; {cure}"),
        );
    }
    Finding::new(Severity::Ok, subject, names.join(", "))
}

/// Lists the VM templates that can read a boot medium, and warns of the others.
async fn templates(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let mut usable = Vec::new();
    let mut warnings = Vec::new();
    let mut unknown = Vec::new();
    for template in inventory::templates(session).await? {
        let detail: Value = session.vrm.get(&path_of(&template.urn)?, &[]).await?;
        if templates::has_drive(&detail).is_none() {
            unknown.push(template.name.clone());
        }
        match templates::check_drive(&detail) {
            Ok(()) => usable.push(template.name),
            Err(problem) => warnings.push(Finding::new(Severity::Warning, "VM templates", problem)),
        }
    }
    if !unknown.is_empty() {
        let message = format!(
            "the CD-ROM drive of {}, which the site does not report; --create needs it",
            unknown.join(", ")
        );
        warnings.push(Finding::new(Severity::Ok, NOT_TRIED, message));
    }
    let cure = "create one with a CD-ROM drive, for example with `basalt-dcs-adapter import`";
    Ok([names("VM templates", &usable, cure)]
        .into_iter()
        .chain(warnings)
        .collect())
}

async fn compute_clusters(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let mut found = Vec::new();
    for cluster in inventory::compute_clusters(session).await? {
        let detail: Value = session.vrm.get(&path_of(&cluster.urn)?, &[]).await?;
        let subject = format!("cluster {}", cluster.name);
        found.push(match check_drs_enabled(&detail) {
            Ok(()) => Finding::new(
                Severity::Ok,
                subject,
                "can keep control plane machines on different hosts",
            ),
            Err(error) => Finding::new(Severity::Warning, subject, error.message),
        });
    }
    if found.is_empty() {
        found.push(names(
            "compute clusters",
            &[],
            "the user needs the role administrator",
        ));
    }
    Ok(found)
}

async fn datastores(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let listed = inventory::datastores(session, &[]).await?;
    let mut found: Vec<Finding> = listed
        .iter()
        .map(|store| {
            let subject = format!("datastore {}", store.name);
            if store.status != "NORMAL" {
                return Finding::new(
                    Severity::Warning,
                    subject,
                    format!("its state is {}, not NORMAL", store.status),
                );
            }
            let disks = if store.is_thin_only() {
                ", thin disks only"
            } else {
                ""
            };
            match almost_full(store) {
                Some(warning) => Finding::new(Severity::Warning, subject, warning),
                None => Finding::new(
                    Severity::Ok,
                    subject,
                    format!("{:.0} GiB free{disks}", store.free()),
                ),
            }
        })
        .collect();
    if found.is_empty() {
        found.push(names("datastores", &[], "add one to the hosts of the site"));
    }
    Ok(found)
}

async fn port_groups(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let networks = inventory::port_groups(session).await?;
    let all: Vec<_> = networks
        .iter()
        .map(|network| network.name.clone())
        .collect();
    let cure = "create a distributed switch with a port group for the nodes";
    let mut found = vec![names("port groups", &all, cure)];
    for network in networks {
        if wire::is_true(&network.port_group.is_ip_mac_bind) {
            let message = format!(
                "{} binds IP addresses to MAC addresses, which can block the virtual address of an \
                 API server and the addresses of Services; turn that off if nodes use it",
                network.name
            );
            found.push(Finding::new(Severity::Warning, "port groups", message));
        }
    }
    Ok(found)
}

/// Checks the media share if the Secret has one, and the upload ports of the hosts otherwise.
async fn boot_media(
    session: &Arc<Session>,
    upload_port: u16,
) -> Result<Vec<Finding>, MachineError> {
    let Some(share) = &session.media_share else {
        let message = "are uploaded, which no real site has confirmed; set mediaShare in the \
                       Secret, unless --create passes";
        let unconfirmed = Finding::new(Severity::Ok, "boot media", message);
        return Ok([unconfirmed]
            .into_iter()
            .chain(hosts(session, upload_port).await?)
            .collect());
    };
    share::check(session).await?;
    let message = format!(
        "written to {}; hosts read {}",
        session.media_directory.display(),
        share.address
    );
    Ok(vec![Finding::new(Severity::Ok, "boot media", message)])
}

/// Connects to the upload port of each host.
async fn hosts(session: &Arc<Session>, upload_port: u16) -> Result<Vec<Finding>, MachineError> {
    let listed = inventory::hosts(session).await?;
    let mut found = Vec::new();
    for group in listed.chunks(CONCURRENT_HOSTS) {
        let mut connections = JoinSet::new();
        for host in group.iter().cloned() {
            let session = Arc::clone(session);
            connections.spawn(async move {
                let subject = format!("host {}", host.name);
                match session.vrm.connect_to_host(&host.ip, upload_port).await {
                    Ok(()) => Finding::new(
                        Severity::Ok,
                        subject,
                        format!("receives uploads at {}", host.ip),
                    ),
                    Err(error) => Finding::new(Severity::Problem, subject, error.message),
                }
            });
        }
        found.extend(connections.join_all().await);
    }
    found.sort_by(|a, b| a.subject.cmp(&b.subject));
    if found.is_empty() {
        found.push(names("hosts", &[], "the user needs the role administrator"));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_of_a_wrong_clock() {
        let now = Timestamp::UNIX_EPOCH;
        let found = |seconds| clock(Some(now + SignedDuration::from_secs(seconds)), now);
        assert_eq!(
            [2, 300, -300].map(|seconds| found(seconds).severity),
            [Severity::Ok, Severity::Warning, Severity::Warning]
        );
        assert!(found(-300).message.starts_with("is 300 s behind"));
        assert_eq!(clock(None, now).severity, Severity::Warning);
    }
}
