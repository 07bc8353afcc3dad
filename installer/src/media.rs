//! How the hosts of the site get bootstrap ISOs.
//!
//! The test VM finds the way. From then on, the Secret of the site in the cluster is the record of it,
//! so that a `site.yaml` that was saved earlier does not take it back.

use k8s_openapi::{ByteString, api::core::v1::Secret};
use serde::{Deserialize, Serialize};

use crate::{
    logins::Login,
    site_file::{Share, Way},
};

const SHARE: &str = "mediaShare";
const USER: &str = "mediaShareUser";
const KEY: &str = "mediaShareKey";
const PROFILE: &str = "profile";

impl Way {
    /// Returns the ways that the test VM tries. Huawei documents only the first.
    pub fn to_try(share: &Share) -> Vec<Self> {
        match (share.bootstrap_isos, &share.cifs) {
            (Some(way), _) => vec![way],
            (None, Some(_)) => vec![Self::Cifs, Self::Nfs, Self::Upload],
            (None, None) => vec![Self::Nfs, Self::Upload],
        }
    }

    /// Returns the way of a value of `mediaShare`.
    pub fn of(address: Option<&str>) -> Self {
        match address.map(str::trim) {
            None | Some("") => Self::Upload,
            Some(address) if address.starts_with("//") => Self::Cifs,
            Some(_) => Self::Nfs,
        }
    }

    /// Returns its value of `mediaShare`, if `site.yaml` has one.
    pub fn address(self, share: &Share) -> Option<String> {
        match self {
            Self::Cifs => Some(share.cifs.as_ref()?.address.0.clone()),
            Self::Nfs => Some(share.address.to_string()),
            Self::Upload => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Cifs => "CIFS",
            Self::Nfs => "NFS",
            Self::Upload => "upload",
        }
    }
}

/// What has worked at the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub way: Way,
    /// The profile of the site.
    pub profile: Option<String>,
}

impl Delivery {
    /// Reads the Secret of a site.
    pub fn of(secret: &Secret) -> Self {
        Self {
            way: Way::of(value(secret, SHARE).as_deref()),
            profile: value(secret, PROFILE),
        }
    }

    /// Completes the Secret of a site. `site.yaml` takes precedence. What neither it nor the login
    /// says about CIFS is kept from the `earlier` Secret.
    pub fn add_to(
        &self,
        secret: &mut Secret,
        share: &Share,
        cifs: Option<&Login>,
        earlier: Option<&Secret>,
    ) {
        let way = share.bootstrap_isos.unwrap_or(self.way);
        let kept = |key| value(earlier.filter(|_| way == Way::Cifs)?, key);
        let is_guest = share.cifs.as_ref().is_some_and(|cifs| cifs.user.is_none());
        let (user, key) = match cifs {
            Some(login) if way == Way::Cifs => {
                (Some(login.user.clone()), Some(login.password.clone()))
            }
            _ if is_guest => (None, None),
            _ => (kept(USER), kept(KEY)),
        };
        // An empty value also replaces one that `clusterctl move` or a user has written.
        let values = [
            (SHARE, way.address(share).or_else(|| kept(SHARE))),
            (USER, user),
            (KEY, key),
            (PROFILE, self.profile.clone()),
        ];
        let data = secret.data.get_or_insert_default();
        for (key, new) in values {
            let is_set = earlier.is_some_and(|earlier| value(earlier, key).is_some());
            match new.or(is_set.then(String::new)) {
                Some(text) => data.insert(key.to_owned(), ByteString(text.into_bytes())),
                None => data.remove(key),
            };
        }
    }
}

/// Gives the adapter of this computer the login with which the hosts read the share through CIFS.
pub fn add_login(secret: &mut Secret, login: &Login) {
    let data = secret.data.get_or_insert_default();
    for (keys, text) in [
        ([USER, "imageShareUser"], &login.user),
        ([KEY, "imageShareKey"], &login.password),
    ] {
        data.extend(keys.map(|key| (key.to_owned(), ByteString(text.clone().into_bytes()))));
    }
}

fn value(secret: &Secret, key: &str) -> Option<String> {
    let bytes = &secret.data.as_ref()?.get(key)?.0;
    Some(String::from_utf8_lossy(bytes).into_owned()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logins;

    fn share(added: &str) -> Share {
        serde_saphyr::from_str(&format!("{{address: 'nas:/a', directory: /a, {added}}}")).unwrap()
    }

    const CIFS: &str = "cifs: {address: //nas/a, user: hosts}";

    #[test]
    fn tries_the_documented_way_first() {
        assert_eq!(Way::to_try(&share("")), [Way::Nfs, Way::Upload]);
        assert_eq!(
            Way::to_try(&share(CIFS)),
            [Way::Cifs, Way::Nfs, Way::Upload]
        );
        assert_eq!(Way::to_try(&share("bootstrapISOs: NFS")), [Way::Nfs]);
    }

    #[test]
    fn a_cluster_keeps_its_way_unless_the_file_names_another() {
        const KEYS: [&str; 4] = [SHARE, USER, KEY, PROFILE];
        let typed = Login {
            user: "hosts".to_owned(),
            password: "new".to_owned(),
        };
        for (earlier, added, login, expected) in [
            ("old:/a,,,", CIFS, Some(&typed), "nas:/a,,,"),
            (",,,p", "", None, ",,,p"),
            ("//old/a,u,k,p", CIFS, Some(&typed), "//nas/a,hosts,new,p"),
            // A rescue asks for no password of the share, and may have an earlier file.
            ("//old/a,u,k,p", CIFS, None, "//nas/a,u,k,p"),
            ("//old/a,u,k,p", "", None, "//old/a,u,k,p"),
            (
                "//old/a,u,k,p",
                "cifs: {address: //nas/a}",
                None,
                "//nas/a,,,p",
            ),
            ("//old/a,u,k,p", "bootstrapISOs: upload", None, ",,,p"),
        ] {
            let values = earlier.split(',').map(|text| Some(text.to_owned()));
            let earlier = logins::secret("a", KEYS.into_iter().zip(values));
            let mut secret = Secret::default();
            Delivery::of(&earlier).add_to(&mut secret, &share(added), login, Some(&earlier));
            let found = KEYS.map(|key| value(&secret, key).unwrap_or_default());
            assert_eq!(found.join(","), expected, "{added}");
        }
    }
}
