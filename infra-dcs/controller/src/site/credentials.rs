//! Reads the credentials of a site from a Secret.

use dcs_proto::credentials::{Credentials, CredentialsError, is_same_site};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::{DCSCluster, DCSClusterSpec, condition, condition_types::CREDENTIALS};

/// Annotation of a `DCSCluster` with the earliest time for the next login after a refusal, as JSON. It survives
/// restarts of the adapter.
pub(crate) const LOGIN_BACKOFF: &str = "infrastructure.cluster.x-k8s.io/dcs-login-backoff";
/// Deprecated name of [`LOGIN_BACKOFF`]. It is still read, and removed when the backoff changes.
const DEPRECATED_LOGIN_BACKOFF: &str = "infrastructure.cluster.x-k8s.io/dcs-login-silence";
/// Maximum difference between two times that count as equal.
const SAME: SignedDuration = SignedDuration::from_secs(30);

/// Pause between logins after the site refused a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginBackoff {
    /// Resource version of the refused Secret. A changed Secret is tried at once.
    secret: String,
    /// End of the pause.
    until: Timestamp,
}

impl LoginBackoff {
    /// Creates a pause for a Secret with this resource version.
    pub fn new(secret: &str, until: Timestamp) -> Self {
        Self { secret: secret.to_owned(), until }
    }

    /// Returns the pause that a cluster records.
    pub fn from_cluster(infra: &DCSCluster) -> Option<Self> {
        let annotations = infra.annotations();
        let recorded = annotations.get(LOGIN_BACKOFF).or_else(|| annotations.get(DEPRECATED_LOGIN_BACKOFF))?;
        serde_json::from_str(recorded).ok()
    }

    /// Returns the merge patch of a cluster's annotations that records a pause, or removes the recorded one.
    pub fn annotations_patch(backoff: Option<&Self>) -> Result<Value, serde_json::Error> {
        let recorded = backoff.map(serde_json::to_string).transpose()?;
        Ok(json!({LOGIN_BACKOFF: recorded, DEPRECATED_LOGIN_BACKOFF: null}))
    }

    /// Returns whether two pauses are equal. Their ends are computed from remaining times and differ slightly.
    pub fn is_like(&self, other: &Self) -> bool {
        self.secret == other.secret && self.until.duration_since(other.until).abs() < SAME
    }
}

/// Returns whether the site has accepted the last login of a cluster.
pub fn is_accepted(infra: &DCSCluster) -> bool {
    let conditions = infra.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    condition(conditions, CREDENTIALS).is_some_and(|known| known.status == "True")
}

/// Returns the credentials of a cluster, with the pause that the cluster records.
pub fn for_cluster(secret: &Secret, infra: &DCSCluster) -> Result<Credentials, CredentialsError> {
    let backoff = LoginBackoff::from_cluster(infra)
        .filter(|backoff| Some(&backoff.secret) == secret.metadata.resource_version.as_ref());
    let not_before = backoff.map_or(0, |backoff| backoff.until.as_second());
    Ok(Credentials { not_before, ..from_secret(secret, &infra.spec)? })
}

/// Reads the credentials from a Secret.
pub fn from_secret(secret: &Secret, spec: &DCSClusterSpec) -> Result<Credentials, CredentialsError> {
    let name = secret.metadata.name.clone().unwrap_or_default();
    let value = |key: &str| Some(secret.data.as_ref()?.get(key)?.0.clone());
    let mut credentials = Credentials::from_secret(&name, value, secret.resource_version().unwrap_or_default())?;
    if let Some(site) = spec.site.as_ref().filter(|site| !site.is_empty()) {
        if !credentials.site.is_empty() && !is_same_site(&credentials.site, site) {
            let reason = format!(
                "is {}, but spec.site of the DCSCluster is {site}; set both to the same site",
                credentials.site
            );
            return Err(CredentialsError::Invalid { secret: name, key: "site", reason });
        }
        credentials.site.clone_from(site);
    }
    Ok(credentials)
}

#[cfg(test)]
mod tests {
    use dcs_proto::v1::UserType;
    use k8s_openapi::ByteString;
    use rstest::rstest;

    use super::*;

    fn secret(pairs: &[(&str, &str)]) -> Secret {
        let base = [("authUser", "u"), ("authKey", "p\n"), ("endpoint", "https://10.0.0.1:7443")];
        let data =
            base.iter().chain(pairs).map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
        let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
        secret.metadata.name = Some("login".into());
        secret
    }

    fn refused_secret() -> Secret {
        let mut refused = secret(&[]);
        refused.metadata.resource_version = Some("7".into());
        refused
    }

    fn cluster_with(annotation: &str, backoff: &LoginBackoff) -> DCSCluster {
        let mut infra = DCSCluster::new("c", DCSClusterSpec::default());
        let json = serde_json::to_string(backoff).unwrap();
        infra.metadata.annotations = Some([(annotation.to_owned(), json)].into());
        infra
    }

    #[rstest]
    #[case::current("infrastructure.cluster.x-k8s.io/dcs-login-backoff")]
    #[case::deprecated("infrastructure.cluster.x-k8s.io/dcs-login-silence")]
    fn delays_login_with_refused_secret_only(#[case] annotation: &str) {
        let refused = refused_secret();
        let until = Timestamp::from_second(1_800_000_000).unwrap();
        let backoff = LoginBackoff::new("7", until);
        let unrecorded = DCSCluster::new("c", DCSClusterSpec::default());
        assert_eq!(for_cluster(&refused, &unrecorded).unwrap().not_before, 0);
        let infra = cluster_with(annotation, &backoff);
        assert_eq!(for_cluster(&refused, &infra).unwrap().not_before, until.as_second());
        let mut changed = refused.clone();
        changed.metadata.resource_version = Some("8".into());
        assert_eq!(for_cluster(&changed, &infra).unwrap().not_before, 0);
        let later = until.checked_add(SignedDuration::from_secs(2)).unwrap();
        assert!(backoff.is_like(&LoginBackoff::new("7", later)));
        assert!(!backoff.is_like(&LoginBackoff::new("8", until)));
    }

    #[test]
    fn replaces_deprecated_annotation_when_backoff_changes() {
        let backoff = LoginBackoff::new("7", Timestamp::from_second(1_800_000_000).unwrap());
        let patch = LoginBackoff::annotations_patch(Some(&backoff)).unwrap();
        assert_eq!(patch.get("infrastructure.cluster.x-k8s.io/dcs-login-silence"), Some(&Value::Null));
        let recorded = patch["infrastructure.cluster.x-k8s.io/dcs-login-backoff"].as_str().unwrap();
        assert_eq!(serde_json::from_str::<LoginBackoff>(recorded).unwrap(), backoff);
        let removed = json!({LOGIN_BACKOFF: null, DEPRECATED_LOGIN_BACKOFF: null});
        assert_eq!(LoginBackoff::annotations_patch(None).unwrap(), removed);
    }

    #[test]
    fn prefers_current_annotation_over_deprecated_one() {
        let at = |second| LoginBackoff::new("7", Timestamp::from_second(second).unwrap());
        let mut infra = cluster_with(DEPRECATED_LOGIN_BACKOFF, &at(1));
        infra.annotations_mut().extend(cluster_with(LOGIN_BACKOFF, &at(2)).metadata.annotations.unwrap());
        assert_eq!(LoginBackoff::from_cluster(&infra), Some(at(2)));
    }

    #[rstest]
    #[case::absent(&[], false)]
    #[case::lower_case(&[("insecureSkipTLSVerify", "true")], true)]
    #[case::upper_case(&[("insecureSkipTLSVerify", "True\n")], true)]
    #[case::off(&[("insecureSkipTLSVerify", "false")], false)]
    fn skips_tls_verification_on_request(#[case] pairs: &[(&str, &str)], #[case] expected: bool) {
        assert_eq!(from_secret(&secret(pairs), &DCSClusterSpec::default()).unwrap().insecure_skip_tls_verify, expected);
    }

    #[rstest]
    #[case(&[], "S1", Ok((UserType::Interconnect, "S1")))]
    #[case(&[("userType", "Domain"), ("site", "S1")], "S1", Ok((UserType::Domain, "S1")))]
    #[case(&[("userType", ""), ("site", "S2")], "", Ok((UserType::Interconnect, "S2")))]
    #[case(&[("userType", "1")], "S1", Err("key userType: must be"))]
    #[case(&[("site", "S2")], "S1", Err("set both to the same site"))]
    #[case(&[("authKey", "")], "S1", Err("does not have the key authKey"))]
    #[case(&[("endpoint", "10.0.0.1:port")], "S1", Err("key endpoint: is not a valid URL"))]
    #[case(&[("endpoint", "ftp://a")], "S1", Err("must be a URL such as"))]
    #[case(&[("insecureSkipTLSVerify", "yes")], "S1", Err("key insecureSkipTLSVerify: must be"))]
    fn reads_credentials_from_secret(
        #[case] pairs: &[(&str, &str)],
        #[case] site: &str,
        #[case] expected: Result<(UserType, &str), &str>,
    ) {
        let spec = DCSClusterSpec { site: Some(site.to_owned()), ..DCSClusterSpec::default() };
        match (from_secret(&secret(pairs), &spec), expected) {
            (Ok(read), Ok((user_type, site))) => {
                assert_eq!((read.user_type, read.site.as_str(), read.key.as_str()), (user_type, site, "p"));
            }
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (Ok(_), Err(expected)) => panic!("expected {expected}"),
            (Err(error), Ok(_)) => panic!("{error}"),
        }
    }
}
