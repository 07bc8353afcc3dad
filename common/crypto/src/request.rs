//! Requests for client certificates, which another program signs.

use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};
use yasna::{DERWriter, Tag, models::ObjectIdentifier};
use zeroize::Zeroizing;

use crate::pki::{Error, encode_pem, private_pem};

const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const ORGANIZATION: &[u64] = &[2, 5, 4, 10];
const ECDSA_WITH_SHA256: &[u64] = &[1, 2, 840, 10045, 4, 3, 2];

/// A new key, and the request for its certificate.
pub struct ClientRequest {
    /// The request in PKCS#10.
    pub pem: String,
    /// The private key in PEM.
    pub key: Zeroizing<String>,
}

impl ClientRequest {
    /// Kubernetes reads each group from an organization, of which rcgen can write only one.
    pub fn new(user: &str, groups: &[String]) -> Result<Self, Error> {
        let key = rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let content = yasna::construct_der(|writer| {
            writer.write_sequence(|content| {
                content.next().write_u8(0);
                content.next().write_sequence(|subject| {
                    for group in groups {
                        write_name(subject.next(), ORGANIZATION, group);
                    }
                    write_name(subject.next(), COMMON_NAME, user);
                });
                content.next().write_der(&key.subject_public_key_info());
                content
                    .next()
                    .write_tagged_implicit(Tag::context(0), |attributes| {
                        attributes.write_set(|_| {});
                    });
            });
        });
        let signature = key.sign(&content)?;
        let request = yasna::construct_der(|writer| {
            writer.write_sequence(|request| {
                request.next().write_der(&content);
                request.next().write_sequence(|algorithm| {
                    algorithm
                        .next()
                        .write_oid(&ObjectIdentifier::from_slice(ECDSA_WITH_SHA256));
                });
                request
                    .next()
                    .write_bitvec_bytes(&signature, signature.len() * 8);
            });
        });
        Ok(Self {
            pem: encode_pem("CERTIFICATE REQUEST", &request),
            key: private_pem(&key)?,
        })
    }
}

fn write_name(writer: DERWriter<'_>, type_: &[u64], value: &str) {
    writer.write_set(|set| {
        set.next().write_sequence(|pair| {
            pair.next().write_oid(&ObjectIdentifier::from_slice(type_));
            pair.next().write_utf8_string(value);
        });
    });
}

#[cfg(test)]
mod tests {
    use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};

    use super::*;

    #[test]
    fn is_signed_and_has_every_group() {
        let groups = ["a", "b", "开发"].map(str::to_owned);
        let block = pem::parse(ClientRequest::new("dev-1", &groups).unwrap().pem).unwrap();
        let (_, request) = X509CertificationRequest::from_der(block.contents()).unwrap();
        request.verify_signature().unwrap();
        assert_eq!(
            request.certification_request_info.subject.to_string(),
            "O=a, O=b, O=开发, CN=dev-1"
        );
    }
}
