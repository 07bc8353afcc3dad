//! Decides whether a new control plane machine can read the values of a snapshot, and encrypts
//! those of earlier keys for it. So a restore needs no key that a rotation has dropped.

use kubeadm::encryption::{Configuration, Encrypted, Key};
use operations::backup::SecretsCheck;

use crate::objects::Objects;

pub struct Keys {
    /// The configurations that were stored with the snapshot.
    earlier: Vec<Configuration>,
    /// Those that a new machine can get; `None` if they are unknown.
    current: Option<Vec<Configuration>>,
}

impl Keys {
    pub fn new(stored: Objects<'_>, current: Objects<'_>) -> Self {
        Self {
            earlier: stored.encryption().unwrap_or_default(),
            current: current.encryption(),
        }
    }

    /// Returns the key with which the new machine writes, if that is certain.
    fn writing_key(&self) -> Option<Key<'_>> {
        let [only] = self.current.as_deref()? else {
            return None;
        };
        only.only_writing_key()
    }

    /// Decrypts a value with any key of either time.
    pub fn decrypt(&self, value: &Encrypted<'_>) -> Option<Vec<u8>> {
        self.current
            .iter()
            .flatten()
            .chain(&self.earlier)
            .find_map(|configuration| configuration.decrypt(value))
    }

    /// Encrypts a value as the new machine would.
    pub fn encrypt(&self, path: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        self.writing_key()?.encrypt(path, plain)
    }

    /// Returns the value with the key that the new machine writes with; `None` if it has that key,
    /// or cannot get it.
    pub fn renewed(&self, path: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let encrypted = Encrypted::parse(path, value)?;
        if self.writing_key()?.decrypt(&encrypted).is_some() {
            return None;
        }
        self.encrypt(path, &self.decrypt(&encrypted)?)
    }

    /// Returns whether the new machine can read a value, as it is or [renewed](Self::renewed).
    pub fn check(&self, path: &[u8], value: &[u8]) -> SecretsCheck {
        let Some(encrypted) = Encrypted::parse(path, value) else {
            return SecretsCheck::Readable;
        };
        if !encrypted.is_supported() {
            return SecretsCheck::NotChecked;
        }
        let Some(current) = &self.current else {
            return SecretsCheck::NotChecked;
        };
        let has_key = current
            .iter()
            .any(|configuration| configuration.decrypt(&encrypted).is_some());
        if has_key || self.renewed(path, value).is_some() {
            SecretsCheck::Readable
        } else {
            SecretsCheck::Unreadable
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(earlier: char, current: &[char]) -> Keys {
        let configuration = |letter: &char| {
            let secret = letter.to_string().repeat(32);
            let text = format!(
                "resources: [{{providers: [{{aescbc: {{keys: [{{name: key1, secret: \
                 {secret}}}]}}}}]}}]"
            );
            Configuration::parse(text.as_bytes()).unwrap()
        };
        Keys {
            earlier: vec![configuration(&earlier)],
            current: Some(current.iter().map(configuration).collect()),
        }
    }

    #[test]
    fn encrypts_values_of_a_dropped_key_for_the_new_machine() {
        let stored = keys('a', &['a']).encrypt(b"/s", b"k8s\0secret").unwrap();
        assert_eq!(keys('a', &['a']).renewed(b"/s", &stored), None);
        assert_eq!(
            keys('b', &['b']).check(b"/s", &stored),
            SecretsCheck::Unreadable
        );
        assert_eq!(
            keys('a', &['b']).check(b"/s", &stored),
            SecretsCheck::Readable
        );
        let renewed = keys('a', &['b']).renewed(b"/s", &stored).unwrap();
        assert_eq!(
            keys('b', &['b']).check(b"/s", &renewed),
            SecretsCheck::Readable
        );
        // It is not known which of two configurations the machine gets.
        assert_eq!(
            keys('a', &['b', 'c']).check(b"/s", &stored),
            SecretsCheck::Unreadable
        );
        assert_eq!(
            keys('a', &['a']).check(b"/s", b"k8s:enc:kms:v2:name:data"),
            SecretsCheck::NotChecked
        );
    }
}
