//! Credentials of a site, as users write them into a Secret.

use url::Url;
use zeroize::Zeroizing;

use crate::v1::{MediaShare, OpenSessionRequest, UserType};

/// Credentials and connection settings of a site.
#[derive(Clone)]
pub struct Credentials {
    /// URL of the site's API.
    pub endpoint: String,
    /// Name of the user.
    pub user: String,
    /// Password of the user.
    pub key: Zeroizing<String>,
    /// Type of the user.
    pub user_type: UserType,
    /// ID of the site. If empty, the endpoint must have exactly one site.
    pub site: String,
    /// Certificates to trust, in PEM format.
    pub ca_bundle: String,
    /// Whether the certificate of the endpoint is not verified.
    pub insecure_skip_tls_verify: bool,
    /// Share for boot media, unless they are uploaded to datastores.
    pub media_share: Option<MediaShare>,
    /// Profile of the site for the adapter; empty if there is none.
    pub profile: String,
    /// Earliest time for the next login after a refusal, in seconds since 1970; 0 for no limit.
    pub not_before: i64,
    /// Resource version of the Secret. After a refusal, a changed Secret is tried at once.
    pub version: String,
}

/// A missing or invalid credentials Secret. Errors never contain its values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The Secret does not exist.
    #[error("Secret {0} with the site's credentials does not exist")]
    NotFound(String),
    /// A required key is missing or empty.
    #[error("Secret {secret} does not have the key {key}")]
    Missing {
        /// Name of the Secret.
        secret: String,
        /// Missing key.
        key: &'static str,
    },
    /// A value is invalid.
    #[error("Secret {secret}, key {key}: {reason}")]
    Invalid {
        /// Name of the Secret.
        secret: String,
        /// Key of the value.
        key: &'static str,
        /// Description of the error.
        reason: String,
    },
}

impl Credentials {
    /// Reads the credentials from the Secret `name`. `value` returns the decoded value of a key.
    pub fn from_secret(
        name: &str,
        value: impl Fn(&str) -> Option<Vec<u8>>,
        version: String,
    ) -> Result<Self, CredentialsError> {
        let invalid = |key: &'static str, reason: String| CredentialsError::Invalid {
            secret: name.to_owned(),
            key,
            reason,
        };
        let text = |key: &'static str| -> Result<Option<Zeroizing<String>>, CredentialsError> {
            let Some(bytes) = value(key) else {
                return Ok(None);
            };
            let text =
                String::from_utf8(bytes).map_err(|_| invalid(key, "is not UTF-8".to_owned()))?;
            // Values that were created from files end in a newline. On Windows, they begin with a
            // byte order mark.
            let text = text.replace('\u{feff}', "");
            Ok(Some(Zeroizing::new(
                text.trim_end_matches(['\n', '\r']).to_owned(),
            ))
            .filter(|text| !text.is_empty()))
        };
        let required = |key: &'static str| {
            text(key)?.ok_or(CredentialsError::Missing {
                secret: name.to_owned(),
                key,
            })
        };
        let endpoint = required("endpoint")?;
        let scheme = if endpoint.contains("://") {
            ""
        } else {
            "https://"
        };
        let endpoint = format!("{scheme}{}", endpoint.trim());
        let url = Url::parse(&endpoint)
            .map_err(|error| invalid("endpoint", format!("is not a valid URL: {error}")))?;
        if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
            return Err(invalid(
                "endpoint",
                "must be a URL such as https://10.0.0.1:7443".to_owned(),
            ));
        }
        let user_type = match text("userType")?.map(|text| text.to_lowercase()).as_deref() {
            None | Some("interconnect") => UserType::Interconnect,
            Some("domain") => UserType::Domain,
            // Do not guess: a login of a domain user as an interconnect user would lock the
            // account.
            Some(_) => {
                return Err(invalid(
                    "userType",
                    "must be \"interconnect\" or \"domain\"".to_owned(),
                ));
            }
        };
        let insecure_skip_tls_verify = match text("insecureSkipTLSVerify")?
            .map(|text| text.to_lowercase())
            .as_deref()
        {
            Some("true") => true,
            None | Some("false") => false,
            Some(_) => {
                return Err(invalid(
                    "insecureSkipTLSVerify",
                    "must be \"true\" or \"false\"".to_owned(),
                ));
            }
        };
        let media_share = match text("mediaShare")? {
            None => None,
            Some(address) if is_share(&address) => Some(MediaShare {
                address: address.trim_end_matches('/').to_owned(),
                user: text("mediaShareUser")?
                    .map(|text| text.to_string())
                    .unwrap_or_default(),
                key: text("mediaShareKey")?
                    .map(|text| text.to_string())
                    .unwrap_or_default(),
            }),
            Some(_) => {
                let reason = "must be \"//host/share\" for CIFS or \"host:/directory\" for NFS";
                return Err(invalid("mediaShare", reason.to_owned()));
            }
        };
        Ok(Self {
            endpoint,
            user: required("authUser")?.to_string(),
            key: required("authKey")?,
            user_type,
            site: text("site")?
                .map(|text| text.to_string())
                .unwrap_or_default(),
            ca_bundle: text("caBundle")?
                .map(|text| text.to_string())
                .unwrap_or_default(),
            insecure_skip_tls_verify,
            media_share,
            profile: text("profile")?
                .map(|text| text.to_string())
                .unwrap_or_default(),
            not_before: 0,
            version,
        })
    }
}

/// Returns whether two IDs or URNs refer to the same site.
pub fn is_same_site(one: &str, other: &str) -> bool {
    site_id(one) == site_id(other)
}

/// Returns the ID in upper case of a site that is given by its ID or URN.
pub fn site_id(site: &str) -> String {
    site.trim()
        .rsplit(':')
        .next()
        .unwrap_or_default()
        .to_ascii_uppercase()
}

/// Whether a text is the address of a directory on a CIFS or NFS share.
pub fn is_share(address: &str) -> bool {
    let (host, directory) = match address.strip_prefix("//") {
        Some(cifs) => cifs.split_once('/').unwrap_or_default(),
        None => address.split_once(":/").unwrap_or_default(),
    };
    // Sites accept only these characters in the path of a CIFS medium.
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/_-. ".contains(letter);
    !host.is_empty()
        && !host.contains('/')
        && !directory.is_empty()
        && !directory.starts_with('/')
        && directory.chars().all(is_plain)
}

impl From<&Credentials> for OpenSessionRequest {
    fn from(credentials: &Credentials) -> Self {
        Self {
            endpoint: credentials.endpoint.clone(),
            user: credentials.user.clone(),
            key: credentials.key.to_string(),
            user_type: credentials.user_type.into(),
            site: credentials.site.clone(),
            ca_bundle: credentials.ca_bundle.clone(),
            insecure_skip_tls_verify: credentials.insecure_skip_tls_verify,
            not_before: credentials.not_before,
            credentials_version: credentials.version.clone(),
            media_share: credentials.media_share.clone(),
            profile: credentials.profile.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_media_share() {
        let read = |share: &str| {
            let value = |key: &str| match key {
                "endpoint" => Some(b"https://10.0.0.1:7443".to_vec()),
                "authUser" | "authKey" => Some(b"x".to_vec()),
                "mediaShare" => Some(share.as_bytes().to_vec()),
                _ => None,
            };
            Credentials::from_secret("login", value, String::new())
        };
        for (share, expected) in [
            ("//10.0.0.5/media/boot/", "//10.0.0.5/media/boot"),
            ("nas:/export/media\n", "nas:/export/media"),
        ] {
            assert_eq!(read(share).unwrap().media_share.unwrap().address, expected);
        }
        assert_eq!(read("").unwrap().media_share, None);
        for share in [
            "//10.0.0.5",
            "//10.0.0.5/",
            "/media",
            "nas",
            "smb://nas/media",
            "//nas/média",
        ] {
            assert!(read(share).is_err(), "{share}");
        }
    }

    #[test]
    fn reads_values_as_people_save_them() {
        let value = |key: &str| match key {
            "endpoint" => Some(b" 10.0.0.1:7443\r\n".to_vec()),
            "authUser" | "authKey" | "caBundle" => Some("\u{feff}x\r\n".into()),
            _ => None,
        };
        let read = Credentials::from_secret("login", value, String::new()).unwrap();
        assert_eq!(
            [&*read.endpoint, &read.user, &read.key, &read.ca_bundle],
            ["https://10.0.0.1:7443", "x", "x", "x"]
        );
        assert!(
            is_same_site("urn:sites:5A1C0D3E", "5a1c0d3e") && !is_same_site("5A1C0D3E", "5A1C0D3F")
        );
    }
}
