//! Passwords, and the Secrets that hold them.

use std::{
    env,
    io::{self, IsTerminal},
};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_api::labels::MOVE;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::core::ObjectMeta;
use kubectl_basalt::access::terminal;

use crate::site_file::{ShareAddress, Site, SiteFile};

const PULL_PASSWORD: &str = "BASALT_PULL_PASSWORD";
const SITE_PASSWORD: &str = "BASALT_SITE_PASSWORD";

#[derive(Clone)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// The logins of a run. Only that at the site is required.
pub struct Logins {
    pub site: Login,
    pub push: Option<Login>,
    pub pull: Option<Login>,
    /// The login with which the hosts of the site read the share.
    pub cifs: Option<Login>,
}

impl Logins {
    /// Asks for the passwords with which the installer itself works.
    pub fn ask(settings: &SiteFile) -> Result<Self> {
        Ok(Self {
            site: Login::at_site(&settings.site)?,
            cifs: Login::for_cifs(settings)?,
            push: Login::for_push(settings)?,
            pull: None,
        })
    }

    /// Returns whether there is a terminal or a variable for the password of the site.
    pub fn can_ask() -> bool {
        io::stdin().is_terminal() || env::var_os(SITE_PASSWORD).is_some()
    }

    /// Adds the login with which nodes pull images.
    pub fn with_pull_user(self, user: Option<&str>) -> Result<Self> {
        let ask = |user| match &self.push {
            Some(push) if push.user == user => Ok(push.clone()),
            _ => Login::ask(user, "registry", PULL_PASSWORD),
        };
        Ok(Self {
            pull: user.map(ask).transpose()?,
            ..self
        })
    }

    pub fn all(&self) -> impl Iterator<Item = &Login> {
        [&self.site]
            .into_iter()
            .chain(&self.push)
            .chain(&self.pull)
            .chain(&self.cifs)
    }
}

impl Login {
    pub fn at_site(site: &Site) -> Result<Self> {
        Self::ask(&site.user, "site", SITE_PASSWORD)
    }

    pub fn for_cifs(settings: &SiteFile) -> Result<Option<Self>> {
        let user = settings
            .share
            .cifs
            .as_ref()
            .and_then(|cifs| cifs.user.as_deref());
        user.map(|user| Self::ask(user, "CIFS share", "BASALT_CIFS_PASSWORD"))
            .transpose()
    }

    pub fn for_push(settings: &SiteFile) -> Result<Option<Self>> {
        let user = settings.registry.push_user.as_deref();
        user.map(|user| Self::ask(user, "registry", "BASALT_PUSH_PASSWORD"))
            .transpose()
    }

    pub fn for_pull(settings: &SiteFile) -> Result<Option<Self>> {
        let user = settings.registry.pull_user.as_deref();
        user.map(|user| Self::ask(user, "registry", PULL_PASSWORD))
            .transpose()
    }

    /// Reads the entry of a [`Self::registry_secret`].
    pub fn of_registry_entry(entry: &[u8]) -> Option<Self> {
        let text = String::from_utf8(STANDARD.decode(entry.trim_ascii()).ok()?).ok()?;
        let (user, password) = text.split_once(':')?;
        Some(Self {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }

    pub fn ask(user: &str, place: &str, variable: &str) -> Result<Self> {
        let password = terminal::password(user, place, variable)?;
        Ok(Self {
            user: user.to_owned(),
            password,
        })
    }

    /// Returns the Secret that the DCS provider reads.
    pub fn site_secret(&self, name: &str, site: &Site, share: Option<&ShareAddress>) -> Secret {
        secret(
            name,
            [
                ("endpoint", Some(site.url.clone())),
                ("site", site.id.clone()),
                ("authUser", Some(self.user.clone())),
                ("authKey", Some(self.password.clone())),
                ("userType", site.user_type.clone()),
                ("caBundle", site.certificate.clone()),
                ("mediaShare", share.map(ToString::to_string)),
            ],
        )
    }

    /// Returns the Secret for the variable `registry` of the class.
    pub fn registry_secret(&self, name: &str) -> Secret {
        secret(
            name,
            [(
                "auth",
                Some(STANDARD.encode(format!("{}:{}", self.user, self.password))),
            )],
        )
    }
}

/// Returns a Secret that moves with the cluster.
pub fn secret<'a>(
    name: &str,
    values: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> Secret {
    let data = values
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), ByteString(value?.into_bytes()))));
    Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(MOVE.to_owned(), String::new())].into()),
            ..ObjectMeta::default()
        },
        data: Some(data.collect()),
        ..Secret::default()
    }
}
