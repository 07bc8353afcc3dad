//! Lists and watches the objects of one kind, for one cache.
//!
//! kube's watcher is not used, for these reasons:
//!
//! - It retries a watch forever if the server answers its start with 410 Gone instead of sending
//!   the error as an event.
//! - It reopens a watch that ends at once without a pause.
//! - It has no timeout for a list that never ends.
//! - It hides bookmarks, which a cache needs to know its current resource version.

use std::time::Duration;

use futures::{StreamExt, stream::BoxStream};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, WatchEvent, WatchParams},
    core::Status,
};
use tokio::time::{Instant, timeout};

use super::{
    CacheableResource,
    decode::Decoded,
    filter::{Admission, Filter, admit},
};
use crate::{
    ObjectKey,
    error::{retry_after, with_cause},
    random::Random,
};

/// Objects per page of a list. A page is decoded as a whole, so its size limits the peak memory.
const PAGE_SIZE: u32 = 50;
/// Timeout for a page of a list, for the start of a watch, and between two events of a streamed
/// list.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest duration of a watch as requested from the server, in seconds.
const WATCH_SECONDS: u32 = 290;
/// Time by which a watch is shorter at most, in seconds, so that watches do not end together.
const WATCH_JITTER: u64 = 60;
/// Time without events after which a watch is considered dead. The server ends a live watch
/// earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 10);
/// A watch that ends earlier, without an error, counts as failed.
const MIN_WATCH_DURATION: Duration = Duration::from_secs(1);
/// Shortest pause after an interruption.
const MIN_BACKOFF: Duration = Duration::from_millis(800);
/// Longest pause after an interruption.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Annotation of the bookmark that ends the initial list of a watch.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// An event of a [`ListWatch`].
pub(super) enum ListWatchEvent<K> {
    /// A complete list.
    Listed(Listing<K>),
    /// An object was created or updated.
    Changed(Decoded<K>),
    /// An object was deleted.
    Deleted(Decoded<K>),
    /// All events up to this resource version have been sent (a bookmark).
    Bookmark(String),
}

/// Reason why a list or watch ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum WatchError {
    /// The server ended the watch after its requested duration.
    #[error("the watch ended")]
    Ended,
    /// The watch ended right after its start.
    #[error("the watch ended immediately")]
    Dropped,
    /// The server did not answer within this time.
    #[error("no response within {} s", .0.as_secs())]
    Late(Duration),
    /// The server refused the request, or the connection failed.
    #[error("{}", describe(.0))]
    Failed(#[from] kube::Error),
    /// The server does not serve the kind. The text names the cause and what to install.
    #[error("{0}")]
    NotServed(String),
    /// The server sent an error event.
    #[error("{}: {}", .0.reason, .0.message)]
    Reported(Box<Status>),
}

type Events<K> = BoxStream<'static, kube::Result<WatchEvent<Decoded<K>>>>;

struct OpenWatch<K> {
    since: Instant,
    events: Events<K>,
}

/// All objects of a kind at one resource version.
pub(super) struct Listing<K> {
    pub(super) objects: Vec<Decoded<K>>,
    pub(super) version: String,
    /// An object for which the filter had no room.
    pub(super) over_limit: Option<ObjectKey>,
}

impl<K: CacheableResource> Listing<K> {
    fn new() -> Self {
        Self {
            objects: Vec::new(),
            version: String::new(),
            over_limit: None,
        }
    }

    fn add(&mut self, mut object: Decoded<K>, filter: Option<&Filter<K>>) {
        match admit(filter, &mut object, self.objects.len()) {
            Admission::Keep => self.objects.push(object),
            Admission::Ignore => {}
            Admission::OverLimit => {
                self.over_limit
                    .get_or_insert_with(|| ObjectKey::of(&object));
            }
        }
    }
}

/// Lists all objects, then watches from there. It lists again if the server reports an error in the
/// watch.
pub(super) struct ListWatch<K> {
    api: Api<Decoded<K>>,
    labels: Option<String>,
    /// Applied to each object of a list as it arrives.
    filter: Option<Filter<K>>,
    /// Whether to request lists as a stream (`sendInitialEvents`). It is unset if the server
    /// refuses that.
    streams: bool,
    /// Resource version of the last event; `None` before a list.
    version: Option<String>,
    watch: Option<OpenWatch<K>>,
    pause: Duration,
    /// Duration of the next watch, in seconds.
    seconds: u32,
}

impl<K: CacheableResource> ListWatch<K> {
    pub(super) fn new(
        api: Api<Decoded<K>>,
        labels: Option<String>,
        filter: Option<Filter<K>>,
    ) -> Self {
        Self {
            api,
            labels,
            filter,
            streams: true,
            version: None,
            watch: None,
            pause: MIN_BACKOFF,
            seconds: WATCH_SECONDS,
        }
    }

    /// Returns whether the next event is a list.
    pub(super) fn is_listing(&self) -> bool {
        self.version.is_none()
    }

    /// Ends the watch, and makes the next event a list.
    pub(super) fn restart(&mut self) {
        self.version = None;
        self.watch = None;
    }

    /// Returns the next event. After an interruption, wait for [`ListWatch::backoff`] and call it
    /// again.
    pub(super) async fn next(&mut self) -> Result<ListWatchEvent<K>, WatchError> {
        let event = match self.version.clone() {
            None => self.list().await,
            Some(version) => self.watch_from(version).await,
        };
        let error = match event {
            Ok(event) => return Ok(event),
            Err(error) => error,
        };
        self.watch = None;
        match status(&error).map(|status| status.code) {
            Some(410) => self.version = None,
            Some(404) => {
                return Err(find_cause_of_not_found::<K>(self.api.clone().into_client()).await?);
            }
            // The version may be one of the future, after the storage of the server was restored.
            Some(code) if code != 429 && matches!(error, WatchError::Reported(_)) => {
                self.version = None;
            }
            _ => {}
        }
        Err(error)
    }

    /// Returns the pause after an interruption. It doubles until a watch delivers an event.
    pub(super) fn backoff(&mut self, error: &WatchError, random: &dyn Random) -> Duration {
        self.seconds =
            WATCH_SECONDS - u32::try_from(random.below(WATCH_JITTER)).unwrap_or_default();
        let requested = match error {
            WatchError::Ended => return Duration::ZERO,
            WatchError::Failed(kube::Error::Api(status)) | WatchError::Reported(status) => {
                retry_after(status)
            }
            _ => None,
        };
        let rest = random
            .with_jitter(self.pause)
            .max(requested.unwrap_or_default());
        self.pause = (self.pause * 2).min(MAX_BACKOFF);
        rest
    }

    async fn list(&mut self) -> Result<ListWatchEvent<K>, WatchError> {
        let listing = if self.streams {
            match self.streamed().await {
                Err(error) if is_refusal(&error) => {
                    tracing::info!(
                        kind = %K::kind(&()),
                        "The API server does not support streamed lists. Using paginated lists."
                    );
                    self.streams = false;
                    self.list_pages().await?
                }
                // A server whose storage is too old reports an internal error. Try a stream again
                // at the next list.
                Err(error) if status(&error).is_some_and(|status| status.code == 500) => {
                    self.list_pages().await?
                }
                streamed => streamed?,
            }
        } else {
            self.list_pages().await?
        };
        self.version = Some(listing.version.clone());
        Ok(ListWatchEvent::Listed(listing))
    }

    /// Requests the list as the start of a watch, which then continues.
    async fn streamed(&mut self) -> Result<Listing<K>, WatchError> {
        // An empty version requests the latest state. Otherwise the server may answer from its
        // cache, which may be older than this one.
        let mut events = self.open("", true).await?;
        let mut listing = Listing::new();
        loop {
            match within(RESPONSE_TIMEOUT, events.next()).await? {
                Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                    listing.add(object, self.filter.as_ref());
                }
                Some(Ok(WatchEvent::Bookmark(mark)))
                    if mark.metadata.annotations.contains_key(INITIAL_EVENTS_END) =>
                {
                    self.watch = Some(OpenWatch {
                        since: Instant::now(),
                        events,
                    });
                    listing.version = mark.metadata.resource_version;
                    return Ok(listing);
                }
                Some(Ok(WatchEvent::Bookmark(_) | WatchEvent::Deleted(_))) => {}
                Some(Ok(WatchEvent::Error(status))) => return Err(WatchError::Reported(status)),
                Some(Err(error)) => return Err(error.into()),
                None => return Err(WatchError::Dropped),
            }
        }
    }

    async fn list_pages(&mut self) -> Result<Listing<K>, WatchError> {
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        parameters.label_selector.clone_from(&self.labels);
        let mut listing = Listing::new();
        loop {
            let page = within(RESPONSE_TIMEOUT, self.api.list(&parameters)).await??;
            for object in page.items {
                listing.add(object, self.filter.as_ref());
            }
            let next = page.metadata.continue_.filter(|token| !token.is_empty());
            if next.is_none() {
                listing.version = page.metadata.resource_version.unwrap_or_default();
                return Ok(listing);
            }
            parameters.continue_token = next;
        }
    }

    async fn watch_from(&mut self, version: String) -> Result<ListWatchEvent<K>, WatchError> {
        let OpenWatch { since, mut events } = match self.watch.take() {
            Some(watch) => watch,
            None => OpenWatch {
                since: Instant::now(),
                events: self.open(&version, false).await?,
            },
        };
        let event = match within(IDLE_TIMEOUT, events.next()).await? {
            Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                self.version = Some(object.resource_version().unwrap_or(version));
                ListWatchEvent::Changed(object)
            }
            Some(Ok(WatchEvent::Deleted(object))) => {
                self.version = Some(object.resource_version().unwrap_or(version));
                ListWatchEvent::Deleted(object)
            }
            Some(Ok(WatchEvent::Bookmark(mark))) => {
                self.version = Some(mark.metadata.resource_version.clone());
                ListWatchEvent::Bookmark(mark.metadata.resource_version)
            }
            Some(Ok(WatchEvent::Error(status))) => return Err(WatchError::Reported(status)),
            Some(Err(error)) => return Err(error.into()),
            None if since.elapsed() < MIN_WATCH_DURATION => return Err(WatchError::Dropped),
            None => return Err(WatchError::Ended),
        };
        self.watch = Some(OpenWatch { since, events });
        self.pause = MIN_BACKOFF;
        Ok(event)
    }

    async fn open(&mut self, version: &str, list: bool) -> Result<Events<K>, WatchError> {
        let parameters = WatchParams {
            label_selector: self.labels.clone(),
            timeout: Some(self.seconds),
            send_initial_events: list,
            ..WatchParams::default()
        };
        Ok(
            within(RESPONSE_TIMEOUT, self.api.watch(&parameters, version))
                .await??
                .boxed(),
        )
    }
}

async fn within<F: Future>(limit: Duration, work: F) -> Result<F::Output, WatchError> {
    timeout(limit, work)
        .await
        .map_err(|_| WatchError::Late(limit))
}

fn status(error: &WatchError) -> Option<&Status> {
    match error {
        WatchError::Failed(kube::Error::Api(status)) | WatchError::Reported(status) => Some(status),
        _ => None,
    }
}

/// Describes a failed request. If there was no response, the text names what to check.
fn describe(error: &kube::Error) -> String {
    let message = with_cause(error);
    match error {
        kube::Error::Service(_) => {
            format!("the API server is not reachable; check its address and the network: {message}")
        }
        _ => message,
    }
}

/// Returns the reason why the server does not serve a kind.
async fn find_cause_of_not_found<K: CacheableResource>(
    client: Client,
) -> Result<WatchError, WatchError> {
    let groups = within(RESPONSE_TIMEOUT, client.list_api_groups())
        .await??
        .groups;
    let versions = groups
        .into_iter()
        .filter(|group| group.name == K::group(&()))
        .flat_map(|group| group.versions);
    let served: Vec<_> = versions.map(|version| version.version).collect();
    Ok(WatchError::NotServed(missing_kind(
        &K::group(&()),
        &K::version(&()),
        &K::plural(&()),
        &served,
    )))
}

/// Describes why the server does not serve a kind. `served` are the versions of the group that it
/// serves.
fn missing_kind(group: &str, version: &str, plural: &str, served: &[String]) -> String {
    if group != cluster_api::v1beta2::GROUP || served.iter().any(|served| served == version) {
        format!(
            "CRD {plural}.{group} is missing or does not serve {version}: apply the manifests of \
             its provider"
        )
    } else if served.is_empty() {
        "core Cluster API is not installed: install it, for example with clusterctl init".to_owned()
    } else {
        format!(
            "core Cluster API serves {}, but not {version}: upgrade it to v1.11 or later",
            served.join(", ")
        )
    }
}

/// API servers without streamed lists answer 422 or 400.
fn is_refusal(error: &WatchError) -> bool {
    status(error).is_some_and(|status| matches!(status.code, 400 | 422))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_kind_names_what_to_install() {
        let missing = |group: &str, served: &[&str]| {
            let served: Vec<_> = served.iter().map(|version| (*version).to_owned()).collect();
            missing_kind(group, "v1beta2", "clusters", &served)
        };
        let core = cluster_api::v1beta2::GROUP;
        assert!(missing(core, &[]).contains("not installed"));
        assert!(missing(core, &["v1beta1"]).contains("serves v1beta1, but not v1beta2: upgrade"));
        assert!(
            missing(core, &["v1beta2", "v1beta1"])
                .starts_with("CRD clusters.cluster.x-k8s.io is missing")
        );
        assert!(missing("example.com", &[]).starts_with("CRD clusters.example.com is missing"));
    }
}
