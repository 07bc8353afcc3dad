//! Checks that a new control plane machine could read the Secrets in a database. Equal names of keys prove nothing, so
//! one Secret of each key is decrypted.

use std::collections::BTreeMap;

use aws_lc_rs::{
    aead::{self, Aad, LessSafeKey, Nonce, UnboundKey},
    cipher::{self, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use etcd::EtcdClient;
use operations::backup::SecretsCheck;
use serde_json::Value;

use crate::{objects::Objects, problem::Result};

const PREFIX: &[u8] = b"k8s:enc:";

/// Returns the worst result of all keys, and the name of its key.
pub async fn check(client: &mut EtcdClient, objects: &Objects<'_>) -> Result<(SecretsCheck, String)> {
    let (configuration, mut results) = (objects.encryption(), BTreeMap::new());
    let visit = |path: &[u8], value: &[u8]| {
        let Some(rest) = value.strip_prefix(PREFIX) else { return };
        let mut parts = rest.splitn(4, |byte| *byte == b':');
        let [provider, _version, name, data] = [(); 4].map(|()| parts.next().unwrap_or_default());
        let [provider, name] = [provider, name].map(String::from_utf8_lossy);
        let check = || check_value(configuration.as_deref(), &provider, &name, path, data);
        results.entry(format!("{provider} {name}")).or_insert_with(check);
    };
    client.scan(&format!("{}/secrets", objects.etcd_prefix()), visit).await?;
    Ok(results
        .into_iter()
        .map(|(name, result)| (result, name))
        .max()
        .unwrap_or((SecretsCheck::Readable, String::new())))
}

fn check_value(configuration: Option<&[Value]>, provider: &str, name: &str, path: &[u8], data: &[u8]) -> SecretsCheck {
    let Some(configuration) = configuration.filter(|_| ["aescbc", "aesgcm"].contains(&provider)) else {
        return SecretsCheck::NotChecked;
    };
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let providers = configuration.iter().flat_map(|it| items(&it["resources"])).flat_map(|it| items(&it["providers"]));
    let keys = providers.flat_map(|it| items(&it[provider]["keys"])).filter(|key| key["name"] == name);
    let mut secrets = keys.filter_map(|key| STANDARD.decode(key["secret"].as_str()?.trim()).ok());
    if secrets.any(|secret| decrypts(provider, &secret, path, data).is_some()) {
        SecretsCheck::Readable
    } else {
        SecretsCheck::Unreadable
    }
}

fn decrypts(provider: &str, secret: &[u8], path: &[u8], data: &[u8]) -> Option<()> {
    let (block, authenticated) = match secret.len() {
        16 => (&cipher::AES_128, &aead::AES_128_GCM),
        24 => (&cipher::AES_192, &aead::AES_192_GCM),
        _ => (&cipher::AES_256, &aead::AES_256_GCM),
    };
    let (start, rest) = data.split_at_checked(if provider == "aescbc" { 16 } else { aead::NONCE_LEN })?;
    let mut buffer = rest.to_vec();
    let plain = if provider == "aescbc" {
        let key = PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(block, secret).ok()?).ok()?;
        key.decrypt(&mut buffer, DecryptionContext::Iv128(start.try_into().ok()?)).ok()?
    } else {
        let key = LessSafeKey::new(UnboundKey::new(authenticated, secret).ok()?);
        key.open_in_place(Nonce::try_assume_unique_for_key(start).ok()?, Aad::from(path), &mut buffer).ok()?
    };
    // The beginning of an object in protobuf or JSON.
    (plain.starts_with(b"k8s\0") || plain.starts_with(b"{\"")).then_some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn needs_the_key_and_not_only_its_name() {
        let (path, nonce, mut data) = (b"/registry/secrets/n/s", [7; 12], b"k8s\0secret".to_vec());
        let key = LessSafeKey::new(UnboundKey::new(&aead::AES_256_GCM, &[1; 32]).unwrap());
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(path), &mut data).unwrap();
        let data = [&nonce[..], &data].concat();
        let check = |provider: &str, secret: u8| {
            let keys = json!({"keys": [{"name": "key1", "secret": STANDARD.encode([secret; 32])}]});
            let configuration = json!({"resources": [{"providers": [{"identity": {}}, {provider: keys}]}]});
            check_value(Some(&[configuration]), provider, "key1", path, &data)
        };
        assert_eq!(check("aesgcm", 1), SecretsCheck::Readable);
        assert_eq!(check("aesgcm", 2), SecretsCheck::Unreadable);
        assert_eq!(check("aescbc", 1), SecretsCheck::Unreadable);
        assert_eq!(check("kms", 1), SecretsCheck::NotChecked);
    }
}
