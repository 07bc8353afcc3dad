//! Encryption at rest: where the API servers of a cluster get their configuration, as the published
//! DCS provider defines it, and how its keys apply to values in etcd.

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::aes::Mode;
use serde_json::Value;

/// Path of the configuration on a control plane machine.
pub const PATH: &str = "/etc/kubernetes/encryption-provider.conf";
/// Key of the configuration in a Secret.
pub const KEY: &str = "encryption-provider.conf";
/// Flag of the API server that names the file.
pub const FLAG: &str = "encryption-provider-config";
/// End of the name of the generated Secret.
pub const SUFFIX: &str = "encryption-provider";

/// Returns the name of the generated Secret of a cluster.
pub fn secret_name(cluster: &str) -> String {
    format!("{cluster}-{SUFFIX}")
}

/// An `EncryptionConfiguration`. It does not implement `Debug`, because it has keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Configuration(Value);

/// A key of a [`Configuration`].
#[derive(Clone, Copy)]
pub struct Key<'a> {
    provider: &'a str,
    settings: &'a Value,
}

/// An encrypted value in etcd.
pub struct Encrypted<'a> {
    /// Its provider, such as `aescbc`.
    pub provider: &'a str,
    /// Name of its key.
    pub key: &'a str,
    path: &'a [u8],
    data: &'a [u8],
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn mode(provider: &str) -> Option<Mode> {
    match provider {
        "aescbc" => Some(Mode::Cbc),
        "aesgcm" => Some(Mode::Gcm),
        _ => None,
    }
}

impl Configuration {
    /// Parses YAML. The error of the parser is dropped, because it may quote a key.
    pub fn parse(text: &[u8]) -> Option<Self> {
        serde_saphyr::from_slice(text).ok().map(Self)
    }

    /// Returns the first keys of the first providers of each resource.
    fn first_keys(&self, count: usize) -> impl Iterator<Item = Key<'_>> {
        let resources = items(&self.0["resources"]).iter();
        let providers =
            resources.flat_map(move |resource| items(&resource["providers"]).iter().take(count));
        providers
            .filter_map(Value::as_object)
            .flatten()
            .flat_map(move |(provider, settings)| {
                items(&settings["keys"])
                    .iter()
                    .take(count)
                    .map(|settings| Key { provider, settings })
            })
    }

    /// Returns the keys with which an API server reads.
    pub fn keys(&self) -> impl Iterator<Item = Key<'_>> {
        self.first_keys(usize::MAX)
    }

    /// Returns the keys with which an API server writes, at most one for each entry of `resources`.
    pub fn writing_keys(&self) -> impl Iterator<Item = Key<'_>> {
        self.first_keys(1)
    }

    /// Returns the key with which an API server writes all values that it encrypts, if there is
    /// one.
    pub fn only_writing_key(&self) -> Option<Key<'_>> {
        if items(&self.0["resources"]).len() != 1 {
            return None;
        }
        self.writing_keys().next()
    }

    /// Decrypts a value with any key.
    pub fn decrypt(&self, value: &Encrypted<'_>) -> Option<Vec<u8>> {
        self.keys().find_map(|key| key.decrypt(value))
    }
}

impl Key<'_> {
    /// Identifies the key without revealing it. Values name their provider and key, so these names
    /// count too. Records of machines store the result.
    pub fn fingerprint(self) -> String {
        let described = format!(
            "{} {} {}",
            self.provider, self.settings["name"], self.settings["secret"]
        );
        crypto::pki::sha256(described.as_bytes())[..12].to_owned()
    }

    fn secret(self) -> Option<Vec<u8>> {
        STANDARD
            .decode(self.settings["secret"].as_str()?.trim())
            .ok()
    }

    /// Decrypts a value, if it has this key. An equal name proves nothing.
    pub fn decrypt(self, value: &Encrypted<'_>) -> Option<Vec<u8>> {
        if self.provider != value.provider || self.settings["name"] != value.key {
            return None;
        }
        let plain = mode(self.provider)?.decrypt(&self.secret()?, value.path, value.data)?;
        // The beginning of an object in protobuf or JSON.
        (plain.starts_with(b"k8s\0") || plain.starts_with(b"{\"")).then_some(plain)
    }

    /// Returns the value that an API server would store at `path`; `None` for other providers than
    /// AES.
    pub fn encrypt(self, path: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        let prefix = format!(
            "k8s:enc:{}:v1:{}:",
            self.provider,
            self.settings["name"].as_str()?
        );
        Some(
            [
                prefix.into_bytes(),
                mode(self.provider)?.encrypt(&self.secret()?, path, plain)?,
            ]
            .concat(),
        )
    }
}

impl<'a> Encrypted<'a> {
    /// Parses the value at a path. Returns `None` if it is not encrypted.
    pub fn parse(path: &'a [u8], value: &'a [u8]) -> Option<Self> {
        let mut parts = value
            .strip_prefix(b"k8s:enc:")?
            .splitn(4, |byte| *byte == b':');
        let [provider, _version, key, data] = [(); 4].map(|()| parts.next().unwrap_or_default());
        let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
        Some(Self {
            provider: text(provider),
            key: text(key),
            path,
            data,
        })
    }

    /// Whether [`Key::decrypt`] knows its provider.
    pub fn is_supported(&self) -> bool {
        mode(self.provider).is_some()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn configuration(provider: &str, secret: u8) -> Configuration {
        let keys = json!({"keys": [{"name": "key1", "secret": STANDARD.encode([secret; 32])}]});
        Configuration(json!({"resources": [{"providers": [{provider: keys}, {"identity": {}}]}]}))
    }

    #[test]
    fn needs_the_key_and_not_only_its_name() {
        for (provider, other) in [("aescbc", "aesgcm"), ("aesgcm", "aescbc")] {
            let right = configuration(provider, 1);
            let stored = right
                .only_writing_key()
                .unwrap()
                .encrypt(b"/path", b"k8s\0secret")
                .unwrap();
            let value = Encrypted::parse(b"/path", &stored).unwrap();
            assert_eq!(right.decrypt(&value).unwrap(), b"k8s\0secret");
            assert_eq!(configuration(provider, 2).decrypt(&value), None);
            assert_eq!(configuration(other, 1).decrypt(&value), None);
        }
        assert!(
            !Encrypted::parse(b"/path", b"k8s:enc:kms:v2:name:data")
                .unwrap()
                .is_supported()
        );
    }

    #[test]
    fn keeps_the_fingerprints_of_stored_records() {
        assert_eq!(
            configuration("aescbc", 1)
                .only_writing_key()
                .unwrap()
                .fingerprint(),
            "fa6470721955"
        );
    }
}
