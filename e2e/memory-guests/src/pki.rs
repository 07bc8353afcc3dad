//! Certificates: parsing, checking and issuing.

use std::net::IpAddr;

use aws_lc_rs::digest;
use jiff::Timestamp;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, parse_x509_certificate, pem::Pem};

use crate::files::Files;

/// A parsed certificate.
#[derive(Clone, Debug)]
pub struct Certificate {
    der: Vec<u8>,
    public_key: Vec<u8>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    pub addresses: Vec<IpAddr>,
}

impl Certificate {
    pub fn from_der(der: &[u8]) -> Result<Self, String> {
        let (_, parsed) = parse_x509_certificate(der).map_err(|error| format!("x509: {error}"))?;
        let time = |seconds: i64| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let address = |name: &GeneralName<'_>| match name {
            GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
                .ok(),
            _ => None,
        };
        Ok(Self {
            der: der.to_vec(),
            public_key: parsed.public_key().raw.to_vec(),
            not_before: time(parsed.validity().not_before.timestamp()),
            not_after: time(parsed.validity().not_after.timestamp()),
            addresses: names.filter_map(address).collect(),
        })
    }

    /// The first certificate of a PEM text.
    pub fn from_pem(text: &[u8]) -> Result<Self, String> {
        let blocks = Pem::iter_from_buffer(text).filter_map(Result::ok);
        let block = blocks
            .into_iter()
            .find(|block| block.label == "CERTIFICATE")
            .ok_or("there is no certificate in it")?;
        Self::from_der(&block.contents)
    }

    pub fn load(files: &Files, path: &str) -> Result<Self, String> {
        let text = files
            .read(path)
            .ok_or_else(|| format!("{path}: no such file"))?;
        Self::from_pem(&text).map_err(|reason| format!("{path}: {reason}"))
    }

    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Hash of the public key, as `caCertHashes` of a discovery contains it.
    pub fn pin(&self) -> String {
        format!(
            "sha256:{}",
            hex::encode(digest::digest(&digest::SHA256, &self.public_key))
        )
    }

    pub fn is_signed_by(&self, issuer: &Self) -> bool {
        let (Ok((_, this)), Ok((_, issuer))) = (
            parse_x509_certificate(&self.der),
            parse_x509_certificate(&issuer.der),
        ) else {
            return false;
        };
        this.issuer() == issuer.subject()
            && this.verify_signature(Some(issuer.public_key())).is_ok()
    }
}

/// A certificate authority with its key.
pub struct Authority {
    pub certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

/// Subject and validity of a certificate, which is valid for servers and clients.
pub struct Leaf<'a> {
    pub name: &'a str,
    /// Groups of a client.
    pub organisation: Option<&'a str>,
    pub dns: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub not_after: Timestamp,
}

impl Authority {
    pub fn load(files: &Files, certificate: &str, key: &str) -> Result<Self, String> {
        let loaded = Certificate::load(files, certificate)?;
        let text = files
            .text(key)
            .ok_or_else(|| format!("{key}: no such file"))?;
        let key_pair =
            KeyPair::from_pem(&text).map_err(|_| format!("{key}: it contains no private key"))?;
        if key_pair.subject_public_key_info() != loaded.public_key {
            return Err(format!("{key}: the key does not match {certificate}"));
        }
        let issuer = Issuer::from_ca_cert_der(&loaded.der.as_slice().into(), key_pair);
        Ok(Self {
            issuer: issuer.map_err(|error| format!("{certificate}: {error}"))?,
            certificate: loaded,
        })
    }

    /// Issues a certificate with a new key. Returns both as PEM.
    pub fn issue(&self, leaf: &Leaf<'_>) -> Result<(String, String), String> {
        let issue = || {
            let mut params = CertificateParams::new(leaf.dns.clone())?;
            params.distinguished_name = DistinguishedName::new();
            if let Some(organisation) = leaf.organisation {
                params
                    .distinguished_name
                    .push(DnType::OrganizationName, organisation);
            }
            params
                .distinguished_name
                .push(DnType::CommonName, leaf.name);
            params
                .subject_alt_names
                .extend(leaf.addresses.iter().copied().map(SanType::IpAddress));
            params.key_usages = vec![
                KeyUsagePurpose::DigitalSignature,
                KeyUsagePurpose::KeyEncipherment,
            ];
            params.extended_key_usages = vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ];
            params.use_authority_key_identifier_extension = true;
            let time = |time: Timestamp| OffsetDateTime::from_unix_timestamp(time.as_second());
            params.not_before =
                time(self.certificate.not_before).unwrap_or(OffsetDateTime::UNIX_EPOCH);
            params.not_after = time(leaf.not_after).unwrap_or(OffsetDateTime::UNIX_EPOCH);
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            Ok::<_, rcgen::Error>((
                params.signed_by(&key, &self.issuer)?.pem(),
                key.serialize_pem(),
            ))
        };
        issue().map_err(|error| format!("cannot issue the certificate {}: {error}", leaf.name))
    }
}
