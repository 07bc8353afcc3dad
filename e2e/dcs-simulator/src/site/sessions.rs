//! Users and sessions. Failed logins lock a user, and further attempts extend the lock.

use serde::{Deserialize, Serialize};

use super::{Result, Site, VrmError, codes};

/// Type of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UserType {
    /// User of the portal.
    Local,
    /// User of a directory.
    Domain,
    /// User for other systems.
    Interconnect,
}

/// State of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Account {
    /// The user can log in.
    #[default]
    Normal,
    /// The password must be changed before the first login.
    MustChange,
    /// The same, as a real site has answered it for a new interconnection user.
    New,
    /// The password has expired.
    Expired,
    /// The password will expire soon. Logins return a warning.
    ExpiresSoon,
    /// An administrator has locked the user.
    Locked,
    /// The user is not activated.
    NotActivated,
}

/// A user in the site file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserFile {
    /// Login name.
    pub name: String,
    /// Password.
    pub password: String,
    /// Type.
    #[serde(rename = "type")]
    pub kind: UserType,
    /// Role. Only `administrator` can change the site. Without a role, the user cannot log in.
    #[serde(default = "administrator")]
    pub role: String,
    /// State of the account.
    #[serde(default)]
    pub account: Account,
    /// Maximum number of sessions, or 0.
    #[serde(default)]
    pub connect_num: usize,
}

fn administrator() -> String {
    "administrator".to_owned()
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct User {
    #[serde(flatten)]
    pub file: UserFile,
    /// Number of consecutive failed logins.
    pub failures: u32,
    /// End of the lock in milliseconds since the epoch, or `u64::MAX`.
    pub locked_until: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub user: String,
    /// Milliseconds since the epoch.
    pub expires: u64,
}

/// Credentials of a login.
#[derive(Clone, Debug)]
pub(crate) struct Login<'a> {
    pub user: &'a str,
    /// Password, or its SHA-256 digest in lower-case hexadecimal digits.
    pub key: &'a str,
    /// Whether `key` is the password.
    pub is_plain: bool,
    pub kind: UserType,
}

/// Result of a successful login.
#[derive(Clone, Debug)]
pub(crate) struct Granted {
    pub token: String,
    /// Validity of the token in milliseconds.
    pub validity: u64,
    pub warning: Option<VrmError>,
}

impl Site {
    /// Creates a session with this token. `sha256` returns the digest of a text in lower-case
    /// hexadecimal digits.
    pub fn login(
        &mut self,
        now: u64,
        login: &Login<'_>,
        sha256: fn(&str) -> String,
        token: String,
    ) -> Result<Granted> {
        let threshold = self.policy.lock_threshold;
        let lock_ms = self.policy.lock_ms;
        let domain = login.kind == UserType::Domain;
        let Some(user) = self
            .users
            .get_mut(login.user)
            .filter(|user| !domain || user.file.kind == UserType::Domain)
        else {
            // Unknown users are not locked.
            return if domain {
                codes::DOMAIN_USER_UNKNOWN.refuse()
            } else {
                codes::BAD_PASSWORD.refuse()
            };
        };
        let lock_end = if lock_ms == 0 {
            u64::MAX
        } else {
            now + lock_ms
        };
        match user.locked_until {
            Some(u64::MAX) => return codes::LOCKED_FOREVER.refuse(),
            Some(until) if until > now => {
                user.locked_until = Some(lock_end);
                return codes::STILL_LOCKED.refuse();
            }
            Some(_) => {
                user.locked_until = None;
                user.failures = 0;
            }
            None => {}
        }
        match user.file.account {
            Account::Locked => return codes::LOCKED_BY_ADMINISTRATOR.refuse(),
            Account::NotActivated => return codes::NOT_ACTIVATED.refuse(),
            _ => {}
        }
        if (login.kind, user.file.kind) == (UserType::Interconnect, UserType::Local) {
            return codes::USER_TYPE.refuse();
        }
        let expected = if login.is_plain {
            user.file.password.clone()
        } else {
            sha256(&user.file.password)
        };
        if login.key != expected || login.kind != user.file.kind {
            user.failures += 1;
            if threshold > 0 && user.failures >= threshold {
                user.locked_until = Some(lock_end);
                return codes::LOCKED_NOW.refuse();
            }
            return if domain {
                codes::DOMAIN_CREDENTIAL.refuse()
            } else {
                codes::BAD_PASSWORD.refuse()
            };
        }
        user.failures = 0;
        if user.file.role.is_empty() {
            return codes::NO_ROLE.refuse();
        }
        let warning = match user.file.account {
            Account::MustChange => return codes::PASSWORD_MUST_CHANGE.refuse(),
            Account::New => return codes::CHANGE_PASSWORD.refuse(),
            Account::Expired => return codes::PASSWORD_EXPIRED.refuse(),
            Account::ExpiresSoon => Some(codes::PASSWORD_EXPIRES_SOON.into()),
            _ => None,
        };
        let validity = self.policy.token_validity_ms;
        let most = user.file.connect_num;
        self.sessions.retain(|_, session| session.expires > now);
        let open = self
            .sessions
            .values()
            .filter(|session| session.user == login.user)
            .count();
        if most > 0 && open >= most {
            return Err(codes::LOGIN_FAILED
                .because(format!("{open} sessions are open, the maximum is {most}")));
        }
        self.sessions.insert(
            token.clone(),
            Session {
                user: login.user.to_owned(),
                expires: now + validity,
            },
        );
        Ok(Granted {
            token,
            validity,
            warning,
        })
    }

    /// Returns the user of a valid token.
    pub fn authenticate(&mut self, now: u64, token: &str) -> Result<String> {
        let sliding = self.policy.token_sliding;
        let validity = self.policy.token_validity_ms;
        let session = self
            .sessions
            .get_mut(token)
            .filter(|session| session.expires > now)
            .ok_or(codes::TOKEN)?;
        if sliding {
            session.expires = now + validity;
        }
        Ok(session.user.clone())
    }

    /// Ends a session.
    pub fn logout(&mut self, now: u64, token: &str) -> Result<()> {
        let session = self
            .sessions
            .remove(token)
            .filter(|session| session.expires > now);
        session.map(drop).ok_or_else(|| codes::TOKEN.into())
    }

    /// Refuses changes of the site by other users than administrators.
    pub fn check_permission(&self, user: &str) -> Result<()> {
        match self.users.get(user) {
            Some(user) if user.file.role == "administrator" => Ok(()),
            _ => codes::NO_PERMISSION.refuse(),
        }
    }
}
