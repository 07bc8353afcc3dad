//! Sessions: random IDs, each for one site and one account. Sessions of the same site and account
//! share one login.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    path::PathBuf,
    sync::Arc,
};

use aws_lc_rs::digest;
use dcs_proto::{
    MachineError,
    credentials::is_same_site,
    error::Reason,
    v1::{MediaShare, OpenSessionRequest, Owner, UserType},
};
use parking_lot::Mutex;
use serde_json::Value;

use crate::{
    datastore_ranking::DatastoreRanking,
    metrics::MetricsRegistry,
    new_machines::NewMachines,
    profile::{Feature, Profile},
    protection::Protection,
    task_tracker::TaskTracker,
    vrm::{
        Account, Rate, Recorder, Trust, Vrm,
        ownership::Check,
        wire::{NamedObject, UnpagedLists},
    },
};

/// Maximum number of sessions. The oldest are dropped first; controllers then open a new one
/// transparently.
const MAX_SESSIONS: usize = 1024;
/// Maximum number of clients. The least recently opened are dropped first, together with their
/// login backoffs.
const MAX_CLIENTS: usize = 512;

/// State of a session.
pub struct Session {
    /// Client of the site.
    pub vrm: Arc<Vrm>,
    /// Path of the site: `/service/sites/<id>`.
    pub site_path: String,
    /// ID of the site.
    pub site: String,
    /// Tasks that the session follows.
    pub tasks: TaskTracker,
    /// VMs that the session has just created.
    pub new_machines: NewMachines,
    /// Share for boot media, unless they are uploaded to datastores.
    pub media_share: Option<MediaShare>,
    /// Directory where media shares are mounted.
    pub media_directory: PathBuf,
    /// Settings of the adapter.
    pub protection: Protection,
    /// Free space on datastores. Shared by all sessions at one address, regardless of the account.
    pub datastore_ranking: Arc<DatastoreRanking>,
    /// Profile of the site, if its Secret has one.
    pub profile: Option<Profile>,
    /// Features that the site has refused in this session. `check --create` saves them as a
    /// profile.
    pub refused: Mutex<BTreeSet<Feature>>,
}

impl Session {
    /// Returns the check of objects for the owner of a request.
    pub fn check<'a>(&'a self, owner: Option<&'a Owner>) -> Check<'a> {
        Check::new(&self.vrm, &self.site_path, &self.new_machines, owner)
    }

    /// Returns the version of the site, or an empty text if it is not known.
    pub async fn site_version(&self) -> String {
        let found: Value = self
            .vrm
            .get_cached(&format!("{}/siteversion", self.site_path), &[])
            .await
            .unwrap_or_default();
        found["version"].as_str().unwrap_or_default().to_owned()
    }

    /// Returns whether the profile rules out a feature. The site can be upgraded during a session.
    pub async fn lacks(&self, feature: Feature) -> bool {
        match self
            .profile
            .as_ref()
            .filter(|profile| profile.unsupported.contains(&feature))
        {
            Some(profile) => profile.site_version == self.site_version().await,
            None => false,
        }
    }
}

/// All sessions of the process.
pub struct Sessions {
    ca_file: String,
    insecure: bool,
    rate: Rate,
    metrics: MetricsRegistry,
    media_directory: PathBuf,
    protection: Protection,
    /// All clients send their requests through it.
    pub(crate) recorder: Recorder,
    clients: Mutex<VecDeque<(Vec<u8>, Arc<Vrm>)>>,
    rankings: Mutex<VecDeque<(String, Arc<DatastoreRanking>)>>,
    open: Mutex<VecDeque<(String, Arc<Session>)>>,
}

impl Sessions {
    /// Creates an empty set. `ca_file` holds certificates to trust in addition to those of a
    /// request, and `rate` limits the calls to each site.
    pub fn new(ca_file: String, insecure: bool, rate: Rate) -> Self {
        let clients = Mutex::default();
        let rankings = Mutex::default();
        let open = Mutex::default();
        let metrics = MetricsRegistry::default();
        Self {
            ca_file,
            insecure,
            rate,
            metrics,
            media_directory: PathBuf::new(),
            protection: Protection::default(),
            recorder: Recorder::default(),
            clients,
            rankings,
            open,
        }
    }

    /// Returns the metrics of all sites in the `OpenMetrics` text format.
    pub fn metrics(&self) -> String {
        let clients: Vec<_> = self
            .clients
            .lock()
            .iter()
            .map(|(_, vrm)| Arc::clone(vrm))
            .collect();
        let mut known = HashSet::new();
        // The client that a user has last opened a session with has the current password.
        let logins = clients.iter().rev().filter_map(|vrm| {
            let site = vrm.metrics().site();
            let user = vrm.user();
            let is_accepted = vrm.is_login_accepted();
            known
                .insert((site, user))
                .then_some((Arc::clone(site), is_accepted?))
        });
        self.metrics.render(logins)
    }

    /// Sets the directory where media shares are mounted.
    #[must_use]
    pub fn with_media_directory(self, media_directory: PathBuf) -> Self {
        Self {
            media_directory,
            ..self
        }
    }

    /// Sets how credentials and data are protected.
    #[must_use]
    pub fn with_protection(self, protection: Protection) -> Self {
        Self { protection, ..self }
    }

    /// Opens a session. Logs in unless another session of the same account already did.
    pub async fn open(
        &self,
        request: OpenSessionRequest,
    ) -> Result<(String, Arc<Session>), MachineError> {
        for (field, value) in [
            ("endpoint", &request.endpoint),
            ("user", &request.user),
            ("key", &request.key),
        ] {
            if value.is_empty() {
                return Err(MachineError::new(
                    Reason::Invalid,
                    format!("{field}: must not be empty"),
                ));
            }
        }
        if self.protection.require_tls && plain_address(&request.endpoint).is_some() {
            let message =
                "endpoint: must begin with https://, because the adapter runs with --require-tls";
            return Err(MachineError::new(Reason::Invalid, message));
        }
        let profile = Profile::parse(&request.profile)?;
        let vrm = self.client(&request)?;
        check_transport(&request.endpoint).await?;
        vrm.prepare_login(&request.credentials_version, request.not_before)
            .await;
        let sites = vrm.get::<UnpagedLists>("/service/sites", &[]).await?.sites;
        let id = |site: &NamedObject| site.urn.rsplit(':').next().unwrap_or_default().to_owned();
        let mut fitting = sites
            .iter()
            .filter(|site| request.site.is_empty() || is_same_site(&site.urn, &request.site));
        let (Some(found), None) = (fitting.next(), fitting.next()) else {
            let known: Vec<_> = sites.iter().map(id).collect();
            let message = format!(
                "site {:?} does not exist; use one of {}",
                request.site,
                known.join(", ")
            );
            return Err(MachineError::new(Reason::NotFound, message).about("site", &request.site));
        };
        let site = id(found);
        let session = Arc::new(Session {
            vrm,
            site_path: format!("/service/sites/{site}"),
            site,
            tasks: TaskTracker::default(),
            new_machines: NewMachines::default(),
            media_share: request
                .media_share
                .filter(|share| !share.address.is_empty()),
            media_directory: self.media_directory.clone(),
            protection: self.protection,
            datastore_ranking: self.datastore_ranking(&request.endpoint),
            profile,
            refused: Mutex::default(),
        });
        let name = format!("{:032x}", rand::random::<u128>());
        let mut open = self.open.lock();
        if open.len() >= MAX_SESSIONS {
            open.pop_front();
        }
        open.push_back((name.clone(), Arc::clone(&session)));
        Ok((name, session))
    }

    /// Returns the session with an ID. After the site refused its login, the session counts as
    /// unknown: the caller must open a new one, as the credentials may have changed.
    pub fn get(&self, name: &str) -> Result<Arc<Session>, MachineError> {
        let open = self.open.lock();
        let found = open
            .iter()
            .rev()
            .find(|(known, _)| known == name)
            .map(|(_, session)| Arc::clone(session));
        let good = found.filter(|session| !session.vrm.is_refused());
        good.ok_or_else(|| {
            MachineError::new(
                Reason::SessionUnknown,
                "the session does not exist; open a new one",
            )
        })
    }

    /// Returns whether a session accepts any certificate.
    pub(crate) fn skips_verification(&self, request: &OpenSessionRequest) -> bool {
        self.insecure || request.insecure_skip_tls_verify
    }

    fn datastore_ranking(&self, endpoint: &str) -> Arc<DatastoreRanking> {
        let mut rankings = self.rankings.lock();
        if let Some((_, known)) = rankings.iter().find(|(known, _)| known == endpoint) {
            return Arc::clone(known);
        }
        if rankings.len() >= MAX_CLIENTS {
            rankings.pop_front();
        }
        let ranking = Arc::<DatastoreRanking>::default();
        rankings.push_back((endpoint.to_owned(), Arc::clone(&ranking)));
        ranking
    }

    /// Returns the client that the sessions of a request's account share.
    fn client(&self, request: &OpenSessionRequest) -> Result<Arc<Vrm>, MachineError> {
        let user_type = if request.user_type() == UserType::Domain {
            UserType::Domain
        } else {
            UserType::Interconnect
        };
        let trust = Trust {
            ca_bundle: request.ca_bundle.clone(),
            ca_file: self.ca_file.clone(),
            insecure: self.skips_verification(request),
            require_tls: self.protection.require_tls,
        };
        // A changed password leads to another client, and so to a new backoff.
        let parts = [
            &request.endpoint,
            &request.user,
            &request.key,
            user_type.as_str_name(),
            &trust.ca_bundle,
        ];
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(&[u8::from(trust.insecure)]);
        for part in parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part.as_bytes());
        }
        let identity = context.finish().as_ref().to_vec();
        let mut clients = self.clients.lock();
        let position = clients.iter().position(|(known, _)| *known == identity);
        if let Some((_, known)) = position.and_then(|position| clients.remove(position)) {
            clients.push_back((identity, Arc::clone(&known)));
            return Ok(known);
        }
        let account = Account {
            endpoint: request.endpoint.clone(),
            user: request.user.clone(),
            key: request.key.as_str().into(),
            user_type,
        };
        let vrm = Vrm::new(
            account,
            &trust,
            self.rate,
            &self.metrics,
            self.recorder.clone(),
        )?;
        if clients.len() >= MAX_CLIENTS {
            clients.pop_front();
        }
        clients.push_back((identity, Arc::clone(&vrm)));
        Ok(vrm)
    }
}

/// Refuses to send the password in clear text to a port that expects TLS, and warns if the site
/// does not offer TLS there.
async fn check_transport(endpoint: &str) -> Result<(), MachineError> {
    let Some(address) = plain_address(endpoint) else {
        return Ok(());
    };
    let secure = format!("https://{address}");
    if crate::vrm::presented_certificate(&secure).await.is_some() {
        return Err(MachineError::new(
            Reason::Invalid,
            format!("endpoint: the site expects TLS; use {secure}"),
        ));
    }
    tracing::warn!(
        "The endpoint of a site begins with http://, so its password is sent in clear text."
    );
    Ok(())
}

/// Returns the address of an endpoint without TLS.
pub(crate) fn plain_address(endpoint: &str) -> Option<&str> {
    endpoint
        .split_once("://")
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("http"))
        .map(|(_, address)| address)
}
