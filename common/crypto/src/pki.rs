//! Certificate authorities, certificates and private keys, in the formats of kubeadm and Go's
//! tools.
//!
//! Generating an RSA key takes up to a second, so it must not run on async worker threads.

use std::net::IpAddr;

use aws_lc_rs::digest;
use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_RSA_SHA256,
    RsaKeySize, SanType, SerialNumber,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, parse_x509_certificate, pem::Pem};
use zeroize::Zeroizing;

/// Tolerated clock skew. Certificates are valid from this long before their creation.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(5);
/// Default validity of CA certificates, in days.
pub const CA_DAYS: i32 = 3650;
/// Validity of client and server certificates, in days.
pub const CERTIFICATE_DAYS: i32 = 365;

/// Errors of generating and parsing certificates and keys. They never contain key material.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Generating a certificate or key failed.
    #[error("cannot create a certificate: {0}")]
    Make(#[from] rcgen::Error),
    /// Parsing an input failed.
    #[error("{what} is invalid: {reason}")]
    Read {
        /// Name of the input.
        what: &'static str,
        /// Cause of the failure. Does not contain the input.
        reason: String,
    },
}

fn unreadable(what: &'static str, reason: impl ToString) -> Error {
    Error::Read {
        what,
        reason: reason.to_string(),
    }
}

/// Algorithm of the cluster's private keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum EncryptionAlgorithm {
    #[serde(rename = "ECDSA-P256")]
    EcdsaP256,
    #[serde(rename = "ECDSA-P384")]
    EcdsaP384,
    #[default]
    #[serde(rename = "RSA-2048")]
    Rsa2048,
    #[serde(rename = "RSA-3072")]
    Rsa3072,
    #[serde(rename = "RSA-4096")]
    Rsa4096,
}

/// Certificate or public key, and the private key, in PEM.
#[derive(Clone)]
pub struct KeyPair {
    /// Content of `tls.crt`.
    pub certificate: String,
    /// Content of `tls.key`.
    pub key: Zeroizing<String>,
}

impl std::fmt::Debug for KeyPair {
    /// Omits the content, to keep keys out of logs.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("KeyPair").finish_non_exhaustive()
    }
}

/// Generates a private key and its public key.
pub fn generate_key_pair(algorithm: EncryptionAlgorithm) -> Result<KeyPair, Error> {
    let key = key_pair(algorithm)?;
    Ok(KeyPair {
        certificate: key.public_key_pem(),
        key: private_pem(&key)?,
    })
}

/// Generates a self-signed CA with path length 0, as kubeadm does. `name` is its common name.
pub fn generate_ca(
    name: &str,
    algorithm: EncryptionAlgorithm,
    days: i32,
    now: Timestamp,
) -> Result<KeyPair, Error> {
    let key = key_pair(algorithm)?;
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.distinguished_name = subject(name, &[]);
    ca.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::KeyCertSign,
    ];
    set_validity(&mut ca, days, now);
    Ok(KeyPair {
        certificate: ca.self_signed(&key)?.pem(),
        key: private_pem(&key)?,
    })
}

/// Parameters of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateConfig<'a> {
    /// Common name.
    pub name: &'a str,
    /// Organizations. For client certificates, these are the groups of the user.
    pub organisations: &'a [&'a str],
    /// DNS names.
    pub dns: &'a [&'a str],
    /// IP addresses.
    pub addresses: &'a [IpAddr],
    /// Whether it is a server certificate.
    pub server: bool,
    /// Whether it is a client certificate.
    pub client: bool,
}

/// Issues a certificate with a new key. Of a bundle, the first CA signs.
pub fn issue(
    ca: &KeyPair,
    config: &CertificateConfig<'_>,
    algorithm: EncryptionAlgorithm,
    now: Timestamp,
) -> Result<KeyPair, Error> {
    issue_for(CERTIFICATE_DAYS, ca, config, algorithm, now)
}

/// Like [`issue`], with a validity in days.
pub fn issue_for(
    days: i32,
    ca: &KeyPair,
    config: &CertificateConfig<'_>,
    algorithm: EncryptionAlgorithm,
    now: Timestamp,
) -> Result<KeyPair, Error> {
    let key = key_pair(algorithm)?;
    let issuer_key = read_key(&ca.key)?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, issuer_key)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(config.name, config.organisations);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
    ];
    params.use_authority_key_identifier_extension = true;
    if config.server {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    if config.client {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ClientAuth);
    }
    for name in config.dns {
        params
            .subject_alt_names
            .push(SanType::DnsName((*name).try_into()?));
    }
    params
        .subject_alt_names
        .extend(config.addresses.iter().copied().map(SanType::IpAddress));
    set_validity(&mut params, days, now);
    let certificate = params.signed_by(&key, &issuer)?.pem();
    Ok(KeyPair {
        certificate,
        key: private_pem(&key)?,
    })
}

fn subject(name: &str, organisations: &[&str]) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    for organisation in organisations {
        subject.push(DnType::OrganizationName, *organisation);
    }
    subject.push(DnType::CommonName, name);
    subject
}

/// Sets the validity and a random serial number. The default one is derived from the key, so
/// reusing a key repeats it.
fn set_validity(params: &mut CertificateParams, days: i32, now: Timestamp) {
    let at = |moment: Timestamp| {
        OffsetDateTime::from_unix_timestamp(moment.as_second())
            .unwrap_or(OffsetDateTime::UNIX_EPOCH)
    };
    params.not_before = at(now.checked_sub(CLOCK_SKEW).unwrap_or(now));
    params.not_after = at(now
        .checked_add(SignedDuration::from_hours(i64::from(days) * 24))
        .unwrap_or(Timestamp::MAX));
    let mut serial: [u8; 16] = rand::random();
    serial[0] &= 0x7f;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
}

fn key_pair(algorithm: EncryptionAlgorithm) -> Result<rcgen::KeyPair, Error> {
    Ok(match algorithm {
        EncryptionAlgorithm::EcdsaP256 => rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?,
        EncryptionAlgorithm::EcdsaP384 => rcgen::KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?,
        EncryptionAlgorithm::Rsa2048 => {
            rcgen::KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048)?
        }
        EncryptionAlgorithm::Rsa3072 => {
            rcgen::KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072)?
        }
        EncryptionAlgorithm::Rsa4096 => {
            rcgen::KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_4096)?
        }
    })
}

/// Parses a private key in PKCS#1, PKCS#8 or SEC1 format.
fn read_key(text: &str) -> Result<rcgen::KeyPair, Error> {
    rcgen::KeyPair::from_pem(text).map_err(|error| unreadable("the private key", error))
}

/// Encodes a private key in PEM. RSA keys use PKCS#1, like Go's tools. Elliptic curve keys use
/// PKCS#8, as the SEC1 encoding available here would lack the curve. All clients support both
/// formats.
pub(crate) fn private_pem(key: &rcgen::KeyPair) -> Result<Zeroizing<String>, Error> {
    let der = Zeroizing::new(key.serialize_der());
    let text = if key.algorithm() == &PKCS_RSA_SHA256 {
        let pkcs1 = pkcs8_content(&der)
            .ok_or_else(|| unreadable("the new private key", "it is not PKCS#8"))?;
        encode_pem("RSA PRIVATE KEY", pkcs1)
    } else {
        encode_pem("PRIVATE KEY", &der)
    };
    Ok(Zeroizing::new(text))
}

pub(crate) fn encode_pem(label: &str, der: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, der.to_vec()), config)
}

/// Returns the third element of a PKCS#8 sequence, which contains the key, without its header.
fn pkcs8_content(der: &[u8]) -> Option<&[u8]> {
    let (body, _) = der_element(der, 0x30)?;
    let (_, rest) = der_element(body, 0x02)?;
    let (_, rest) = der_element(rest, 0x30)?;
    der_element(rest, 0x04).map(|(content, _)| content)
}

/// Parses a DER element with this tag. Returns its content and the remaining bytes.
fn der_element(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&found, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let count = usize::from(first & 0x7f);
        let (bytes, rest) = rest.split_at_checked(count)?;
        (
            bytes
                .iter()
                .fold(0_usize, |length, byte| (length << 8) | usize::from(*byte)),
            rest,
        )
    };
    (found == tag)
        .then(|| rest.split_at_checked(length))
        .flatten()
}

/// Returns the public key hashes of all certificates in a PEM bundle, in the format `sha256:<hex>`
/// that kubeadm checks.
pub fn public_key_hashes(bundle: &str) -> Result<Vec<String>, Error> {
    let mut pins = Vec::new();
    for block in Pem::iter_from_buffer(bundle.as_bytes()) {
        let block = block.map_err(|error| unreadable("the CA bundle", error))?;
        let (_, certificate) = parse_x509_certificate(&block.contents)
            .map_err(|error| unreadable("a certificate of the CA bundle", error))?;
        pins.push(format!("sha256:{}", sha256(certificate.public_key().raw)));
    }
    if pins.is_empty() {
        return Err(unreadable("the CA bundle", "it contains no certificate"));
    }
    Ok(pins)
}

/// Returns the SHA-256 of some bytes in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes))
}

/// Returns the common name and the IP addresses of a certificate in DER.
pub fn identity(certificate: &[u8]) -> Result<(String, Vec<IpAddr>), Error> {
    let (_, parsed) = parse_x509_certificate(certificate)
        .map_err(|error| unreadable("the certificate", error))?;
    let name = parsed
        .subject()
        .iter_common_name()
        .find_map(|name| name.as_str().ok());
    let name = name.ok_or_else(|| unreadable("the certificate", "it has no common name"))?;
    let names = parsed.subject_alternative_name().ok().flatten();
    let addresses = names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .filter_map(|name| match name {
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok(),
            _ => None,
        });
    Ok((name.to_owned(), addresses.collect()))
}

/// Returns the expiration time of the first certificate in a PEM text.
pub fn expiry(certificate: &str) -> Result<Timestamp, Error> {
    let block = Pem::iter_from_buffer(certificate.as_bytes()).next();
    let block = block.ok_or_else(|| unreadable("the certificate", "it is empty"))?;
    let block = block.map_err(|error| unreadable("the certificate", error))?;
    let (_, parsed) = parse_x509_certificate(&block.contents)
        .map_err(|error| unreadable("the certificate", error))?;
    Timestamp::from_second(parsed.validity().not_after.timestamp())
        .map_err(|error| unreadable("the certificate", error))
}

/// Returns each block of a PEM text by itself; none if the text is invalid.
pub fn split(bundle: &str) -> Vec<String> {
    let blocks = pem::parse_many(bundle).unwrap_or_default();
    blocks
        .iter()
        .map(|block| encode_pem(block.tag(), block.contents()))
        .collect()
}

/// Returns the beginning and the end of the validity of each certificate in a PEM text; none if one
/// is invalid.
pub fn validities(bundle: &str) -> Vec<(Timestamp, Timestamp)> {
    let read = |block: &pem::Pem| {
        let (_, parsed) = parse_x509_certificate(block.contents()).ok()?;
        let [from, to] = [parsed.validity().not_before, parsed.validity().not_after];
        Timestamp::from_second(from.timestamp())
            .ok()
            .zip(Timestamp::from_second(to.timestamp()).ok())
    };
    pem::parse_many(bundle)
        .unwrap_or_default()
        .iter()
        .map(read)
        .collect::<Option<_>>()
        .unwrap_or_default()
}

/// Returns the time some days before the end of a validity, or the beginning of its last third if
/// that is later.
pub fn warning_time((from, end): (Timestamp, Timestamp), days: i32) -> Timestamp {
    let notice = SignedDuration::from_hours(24 * i64::from(days)).min(end.duration_since(from) / 3);
    end.checked_sub(notice).unwrap_or(end)
}

/// Returns whether the [`warning_time`] of a validity has passed.
pub fn ends_soon(validity: (Timestamp, Timestamp), days: i32, now: Timestamp) -> bool {
    warning_time(validity, days) < now
}

/// Returns whether a CA of a bundle has signed the first certificate of a PEM text.
pub fn is_issued_by(certificate: &str, bundle: &str) -> bool {
    let [certificates, authorities] =
        [certificate, bundle].map(|text| pem::parse_many(text).unwrap_or_default());
    let Some(Ok((_, leaf))) = certificates
        .first()
        .map(|block| parse_x509_certificate(block.contents()))
    else {
        return false;
    };
    let mut authorities = authorities
        .iter()
        .filter_map(|block| parse_x509_certificate(block.contents()).ok());
    authorities.any(|(_, authority)| leaf.verify_signature(Some(authority.public_key())).is_ok())
}

/// Returns the SHA-256 of the first block of a PEM text. For a public key, Kubernetes uses it as
/// the ID in tokens.
pub fn fingerprint(text: &str) -> Option<Vec<u8>> {
    Some(
        digest::digest(&digest::SHA256, pem::parse(text).ok()?.contents())
            .as_ref()
            .to_vec(),
    )
}

/// Returns the algorithm of a private key. The size of an RSA key is rounded up.
pub fn algorithm_of(key: &str) -> Result<EncryptionAlgorithm, Error> {
    let key = read_key(key)?;
    Ok(match key.public_key_raw().len() {
        _ if key.algorithm() == &PKCS_ECDSA_P256_SHA256 => EncryptionAlgorithm::EcdsaP256,
        _ if key.algorithm() == &PKCS_ECDSA_P384_SHA384 => EncryptionAlgorithm::EcdsaP384,
        ..300 => EncryptionAlgorithm::Rsa2048,
        300..430 => EncryptionAlgorithm::Rsa3072,
        _ => EncryptionAlgorithm::Rsa4096,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Timestamp {
        "2026-01-01T00:00:00Z".parse().unwrap()
    }

    #[test]
    fn rsa_ca_has_pkcs1_key_and_issues_certificates() {
        let ca = generate_ca("kubernetes", EncryptionAlgorithm::Rsa2048, 10, now()).unwrap();
        assert!(ca.key.starts_with("-----BEGIN RSA PRIVATE KEY-----"));
        assert_eq!(
            expiry(&ca.certificate).unwrap(),
            now() + SignedDuration::from_hours(240)
        );
        let config = CertificateConfig {
            name: "admin",
            organisations: &["system:masters"],
            dns: &[],
            addresses: &[],
            server: false,
            client: true,
        };
        let client = issue(&ca, &config, EncryptionAlgorithm::EcdsaP256, now()).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(client.certificate.as_bytes()).unwrap();
        let certificate = pem.parse_x509().unwrap();
        let (_, issuer) = x509_parser::pem::parse_x509_pem(ca.certificate.as_bytes()).unwrap();
        certificate
            .verify_signature(Some(issuer.parse_x509().unwrap().public_key()))
            .unwrap();
        assert_eq!(
            certificate.subject().to_string(),
            "O=system:masters, CN=admin"
        );
    }

    #[test]
    fn debug_output_omits_keys() {
        let pair = generate_key_pair(EncryptionAlgorithm::EcdsaP256).unwrap();
        assert!(!format!("{pair:?}").contains("KEY"), "{pair:?}");
    }

    #[test]
    fn hashes_all_certificates_of_bundle() {
        let one = generate_ca("kubernetes", EncryptionAlgorithm::EcdsaP256, 10, now()).unwrap();
        let two = generate_ca("kubernetes", EncryptionAlgorithm::EcdsaP384, 10, now()).unwrap();
        let found = public_key_hashes(&format!("{}{}", one.certificate, two.certificate)).unwrap();
        assert_eq!(found.len(), 2);
        assert!(found.iter().all(|pin| pin.len() == "sha256:".len() + 64) && found[0] != found[1]);
        assert!(public_key_hashes("nothing").is_err());
    }

    #[test]
    fn issued_certificates_have_unique_serial_numbers() {
        let ca = generate_ca("kubernetes", EncryptionAlgorithm::EcdsaP256, 10, now()).unwrap();
        let config = CertificateConfig {
            name: "x",
            organisations: &[],
            dns: &["h"],
            addresses: &[],
            server: true,
            client: false,
        };
        let serial = || {
            let issued = issue(&ca, &config, EncryptionAlgorithm::EcdsaP256, now()).unwrap();
            let (_, pem) = x509_parser::pem::parse_x509_pem(issued.certificate.as_bytes()).unwrap();
            pem.parse_x509().unwrap().serial.to_string()
        };
        assert_ne!(serial(), serial());
    }
}
