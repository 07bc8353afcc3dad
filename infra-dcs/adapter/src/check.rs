//! `basalt-dcs-adapter check`: reports whether clusters can be created at a site. It only reads, unless it is asked to
//! create a VM.

pub mod create;

use std::{
    fmt, fs,
    io::{self, BufRead, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, ValueEnum};
use dcs_proto::{
    MachineError,
    credentials::Credentials,
    v1::{GetSiteRequest, OpenSessionRequest},
};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{
    service::{Service, datastores::almost_full, placement::site, rules::check_drs_enabled, share},
    session::{Session, Sessions},
    vrm::{path_of, wire},
};

/// Number of hosts that are connected to at the same time.
const CONCURRENT_HOSTS: usize = 16;
/// Tolerated difference between the clock of the site and that of the adapter.
const CLOCK_LIMIT: SignedDuration = SignedDuration::from_secs(60);

/// Format of the output of a command.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Text,
    /// As `kubectl basalt` reads it
    Json,
}

/// Options of `check`.
#[derive(Args)]
pub struct Options {
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// Port on which the hosts of the site receive boot data
    #[arg(long, default_value_t = 8443)]
    upload_port: u16,
    /// Also create a VM, start it with a boot medium and volumes, and delete them. Reports which steps work at the site
    #[arg(long)]
    create: bool,
    #[command(flatten)]
    trial: TrialOptions,
    /// Save what --create found in this file. The adapter reads it from the key `profile` of the Secret
    #[arg(long, value_name = "FILE", requires = "create")]
    save_profile: Option<PathBuf>,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

/// Options of `check --create`.
#[derive(Args, Default)]
pub struct TrialOptions {
    /// VM template for --create [default: the only one]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub template: Option<String>,
    /// Datastore for --create [default: that of the VM template]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub datastore: Option<String>,
    /// VM folder for --create [default: that of the VM template]
    #[arg(long, value_name = "NAME", requires = "create")]
    pub folder: Option<String>,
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
        Self { severity, subject: subject.into(), message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Ok => "ok",
            Severity::Warning => "warning",
            Severity::Problem => "PROBLEM",
        };
        write!(formatter, "{severity:<8} {:<18} {}", self.subject, self.message)
    }
}

/// Checks a site with the credentials of a Secret, and prints the findings. Returns the number of problems.
pub async fn run(options: &Options, sessions: Sessions) -> Result<usize, String> {
    let request = read_secret(&options.secret)?;
    let plan =
        if options.create { "Then a VM is created, started and deleted." } else { "Nothing is created or changed." };
    let is_text = options.output == Output::Text;
    if is_text {
        print(&format!("Checking {}. {plan}", request.endpoint));
    }
    let mut all = Vec::new();
    let mut report = |finding: Finding| {
        if is_text {
            print(&finding);
        }
        all.push(finding);
    };
    let service = Service::new(sessions);
    // The trial replaces the profile, also an invalid one.
    let request = if options.create { OpenSessionRequest { profile: String::new(), ..request } } else { request };
    let found = findings(&service.sessions, request.clone(), options.upload_port).await;
    let is_usable = found.len() > 1;
    found.into_iter().for_each(&mut report);
    let mut profile = None;
    if options.create && is_usable {
        profile = create::run(&service, request, &options.trial, &mut report).await.map(|found| found.to_string());
    }
    if let Some(profile) = &profile {
        report(Finding::new(Severity::Ok, "profile", profile));
    }
    if !is_text {
        print(&json!({"findings": all, "profile": profile}));
    }
    if let Some(path) = &options.save_profile {
        let profile = profile.ok_or_else(|| format!("{} was not written, because the check failed", path.display()))?;
        fs::write(path, profile + "\n").map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(all.iter().filter(|finding| finding.severity == Severity::Problem).count())
}

/// Prints a line. The reader may have closed the output, but the check must still delete what it created.
fn print(line: &impl fmt::Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn read_secret(path: &Path) -> Result<OpenSessionRequest, String> {
    let text = if path.as_os_str() == "-" { read_document(io::stdin().lock()) } else { fs::read_to_string(path) };
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse_secret(&text).map_err(|problem| format!("{}: {problem}", path.display()))
}

/// Reads until the end of the input, or of a first line that is a whole Secret in JSON. The input of `kubectl basalt`
/// remains open, because not every API server forwards its end.
fn read_document(mut input: impl BufRead) -> io::Result<String> {
    let mut text = String::new();
    input.read_line(&mut text)?;
    if !serde_json::from_str::<Value>(&text).is_ok_and(|document| document["kind"] == "Secret") {
        input.read_to_string(&mut text)?;
    }
    Ok(text)
}

/// Parses the first Secret of a manifest, or of the output of `kubectl get secret --output yaml`.
pub(crate) fn parse_secret(text: &str) -> Result<OpenSessionRequest, String> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).map_err(|_| {
        "is neither YAML nor JSON; use the output of `kubectl get secret NAME --output yaml`".to_owned()
    })?;
    let secret = documents.iter().find(|document| document["kind"] == "Secret").ok_or("contains no Secret")?;
    let name = secret["metadata"]["name"].as_str().unwrap_or_default();
    let value = |key: &str| match secret["stringData"][key].as_str() {
        Some(text) => Some(text.as_bytes().to_vec()),
        None => STANDARD.decode(secret["data"][key].as_str()?).ok(),
    };
    let credentials = Credentials::from_secret(name, value, String::new()).map_err(|error| error.to_string())?;
    Ok(OpenSessionRequest::from(&credentials))
}

/// Returns the findings about a site. If the login fails, there are no others.
pub async fn findings(sessions: &Sessions, request: OpenSessionRequest, upload_port: u16) -> Vec<Finding> {
    let user = request.user.clone();
    let session = match sessions.open(request).await {
        Ok((_, session)) => session,
        Err(error) => return vec![Finding::new(Severity::Problem, "login", error.to_string())],
    };
    let grant = session.vrm.grant().await;
    let validity = grant.validity.map(|time| format!(", valid for {} s", time.as_secs())).unwrap_or_default();
    let mut found = vec![Finding::new(Severity::Ok, "login", format!("as {user}{validity}")), rights(&grant.roles)];
    let mut add = |subject: &str, result: Result<Vec<Finding>, MachineError>| match result {
        Ok(findings) => found.extend(findings),
        Err(error) => found.push(Finding::new(Severity::Problem, subject, error.to_string())),
    };
    add("site", release(&session).await);
    add("clock", Ok(vec![clock(session.vrm.time().await, Timestamp::now())]));
    add("VM templates", templates(&session).await);
    add("compute clusters", compute_clusters(&session).await);
    add("datastores", datastores(&session).await);
    add("port groups", port_groups(&session).await);
    add("boot media", boot_media(&session, upload_port).await);
    found
}

/// Checks the roles of the user. A role that a site defines itself may be sufficient too.
fn rights(roles: &[String]) -> Finding {
    if roles.iter().any(|role| role.eq_ignore_ascii_case("administrator")) {
        return Finding::new(Severity::Ok, "rights", "the user has the role administrator");
    }
    let reported = if roles.is_empty() { "no role".to_owned() } else { roles.join(", ") };
    let message = format!("the site reports {reported} instead of administrator; --create shows if that is sufficient");
    Finding::new(Severity::Warning, "rights", message)
}

async fn release(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let site = site(session, GetSiteRequest::default()).await?;
    let version = if site.version.is_empty() { "unknown" } else { &site.version };
    let mut found = vec![Finding::new(Severity::Ok, "site", format!("{} ({}), version {version}", site.name, site.id))];
    found.extend(session.profile.as_ref().map(|profile| {
        if profile.site_version == site.version {
            return Finding::new(Severity::Ok, "profile", profile.to_string());
        }
        let message = "is ignored, because the site has another version now; save a new one with --create";
        Finding::new(Severity::Warning, "profile", message)
    }));
    Ok(found)
}

/// Compares the time of the site with the own one. VMs start with the time of the site.
fn clock(time: Option<Timestamp>, now: Timestamp) -> Finding {
    let Some(difference) = time.map(|time| time.duration_since(now)) else {
        return Finding::new(Severity::Warning, "clock", "cannot be compared: the responses of the site have no date");
    };
    if difference.abs() <= CLOCK_LIMIT {
        return Finding::new(Severity::Ok, "clock", "agrees with that of the adapter");
    }
    let direction = if difference.is_negative() { "behind" } else { "ahead of" };
    let message = format!(
        "is {} s {direction} that of the adapter, so that new certificates may not be valid yet; use NTP for both",
        difference.abs().as_secs()
    );
    Finding::new(Severity::Warning, "clock", message)
}

/// Returns one finding with the names of a list, or a problem if it is empty.
fn names(subject: &str, names: &[String], cure: &str) -> Finding {
    if names.is_empty() {
        return Finding::new(Severity::Problem, subject, format!("there are none; {cure}"));
    }
    Finding::new(Severity::Ok, subject, names.join(", "))
}

async fn names_of_templates(session: &Session) -> Result<Vec<String>, MachineError> {
    let path = format!("{}/vms", session.site_path);
    let found: Vec<wire::NamedObject> = session.vrm.list(&path, &[("isTemplate", "true")], "vms").await?;
    Ok(found.into_iter().map(|template| template.name).collect())
}

async fn templates(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let found = names_of_templates(session).await?;
    Ok(vec![names("VM templates", &found, "import a node image and convert the VM to a template")])
}

async fn compute_clusters(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let listed: wire::UnpagedLists = session.vrm.get(&format!("{}/clusters", session.site_path), &[]).await?;
    let mut found = Vec::new();
    for cluster in &listed.clusters {
        let detail: Value = session.vrm.get(&path_of(&cluster.urn)?, &[]).await?;
        let subject = format!("cluster {}", cluster.name);
        found.push(match check_drs_enabled(&detail) {
            Ok(()) => Finding::new(Severity::Ok, subject, "can keep control plane machines on different hosts"),
            Err(error) => Finding::new(Severity::Warning, subject, error.message),
        });
    }
    if found.is_empty() {
        found.push(names("compute clusters", &[], "the user needs the role administrator"));
    }
    Ok(found)
}

async fn list_datastores(session: &Session) -> Result<Vec<wire::Datastore>, MachineError> {
    session.vrm.list(&format!("{}/datastores", session.site_path), &[], "datastores").await
}

async fn datastores(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let listed = list_datastores(session).await?;
    let mut found: Vec<Finding> = listed
        .iter()
        .map(|store| {
            let subject = format!("datastore {}", store.name);
            if store.status != "NORMAL" {
                return Finding::new(Severity::Warning, subject, format!("its state is {}, not NORMAL", store.status));
            }
            let disks = if store.is_thin_only() { ", thin disks only" } else { "" };
            match almost_full(store) {
                Some(warning) => Finding::new(Severity::Warning, subject, warning),
                None => Finding::new(Severity::Ok, subject, format!("{:.0} GiB free{disks}", store.free())),
            }
        })
        .collect();
    if found.is_empty() {
        found.push(names("datastores", &[], "add one to the hosts of the site"));
    }
    Ok(found)
}

async fn port_groups(session: &Session) -> Result<Vec<Finding>, MachineError> {
    let listed: wire::UnpagedLists = session.vrm.get(&format!("{}/dvswitchs", session.site_path), &[]).await?;
    let mut found = Vec::new();
    for switch in &listed.dv_switchs {
        let path = format!("{}/portgroups", path_of(&switch.urn)?);
        let groups: Vec<wire::NamedObject> = session.vrm.list(&path, &[], "portGroups").await?;
        found.extend(groups.iter().map(|group| format!("{}/{}", switch.name, group.name)));
    }
    Ok(vec![names("port groups", &found, "create a distributed switch with a port group for the nodes")])
}

/// Checks the media share if the Secret has one, and the upload ports of the hosts otherwise.
async fn boot_media(session: &Arc<Session>, upload_port: u16) -> Result<Vec<Finding>, MachineError> {
    let Some(share) = &session.media_share else { return hosts(session, upload_port).await };
    share::check(session).await?;
    let message = format!("written to {}; hosts read {}", session.media_directory.display(), share.address);
    Ok(vec![Finding::new(Severity::Ok, "boot media", message)])
}

/// Connects to the upload port of each host.
async fn hosts(session: &Arc<Session>, upload_port: u16) -> Result<Vec<Finding>, MachineError> {
    let listed: Vec<wire::Host> = session.vrm.list(&format!("{}/hosts", session.site_path), &[], "hosts").await?;
    let mut found = Vec::new();
    for group in listed.chunks(CONCURRENT_HOSTS) {
        let mut connections = JoinSet::new();
        for host in group.iter().cloned() {
            let session = Arc::clone(session);
            connections.spawn(async move {
                let subject = format!("host {}", host.name);
                match session.vrm.connect_to_host(&host.ip, upload_port).await {
                    Ok(()) => Finding::new(Severity::Ok, subject, format!("receives uploads at {}", host.ip)),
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
    fn reads_secret_from_manifest_and_from_kubectl() {
        let manifest = "kind: ConfigMap\n---\nkind: Secret\nmetadata: {name: login}\nstringData:\n  \
                        {endpoint: 'https://10.0.0.1:7443', authUser: capi, authKey: secret}\n";
        let printed = r#"{"kind": "Secret", "metadata": {"name": "login"}, "data":
            {"endpoint": "aHR0cHM6Ly8xMC4wLjAuMTo3NDQz", "authUser": "Y2FwaQ==", "authKey": "c2VjcmV0"}}"#;
        for text in [manifest, printed] {
            let request = parse_secret(text).unwrap();
            let read = (request.endpoint.as_str(), request.user.as_str(), request.key.as_str());
            assert_eq!(read, ("https://10.0.0.1:7443", "capi", "secret"));
        }
    }

    #[test]
    fn does_not_wait_for_the_end_of_the_input_after_a_whole_secret() {
        let line = "{\"kind\": \"Secret\"}\n";
        assert_eq!(read_document(format!("{line}rest").as_bytes()).unwrap(), line);
        for text in ["{\n\"kind\": \"Secret\"}\n", "kind: Secret\nstringData: {}\n"] {
            assert_eq!(read_document(text.as_bytes()).unwrap(), text);
        }
    }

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

    #[test]
    fn names_what_is_wrong_with_a_secret() {
        for (text, expected) in [
            ("{", "neither YAML nor JSON"),
            ("kind: ConfigMap", "contains no Secret"),
            ("kind: Secret\nmetadata: {name: login}\nstringData: {endpoint: 'https://a'}", "have the key authUser"),
        ] {
            let error = parse_secret(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
