//! TLS configuration for etcd: the client certificate, and verification of servers against the
//! cluster's etcd CA.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use jiff::Timestamp;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;

use crate::{ConnectOptions, EtcdTimeouts};

/// Why certificates cannot be used. Messages never contain their content.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or key is not valid PEM.
    #[error("the {0} is not valid PEM")]
    Pem(&'static str),
    /// rustls refuses the certificates or the key.
    #[error("the etcd certificates are invalid: {0}")]
    Refused(#[from] rustls::Error),
    /// The TLS handshake failed.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
}

/// Returns a configuration that trusts only `ca` and presents `certificate`. All arguments are PEM.
pub fn client_config(
    ca: &[u8],
    certificate: &[u8],
    key: &[u8],
) -> Result<Arc<ClientConfig>, TlsError> {
    config_with(Expired::Refused, ca, certificate, key)
}

/// What happens to a server whose certificate has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expired {
    Refused,
    Accepted,
}

fn config_with(
    expired: Expired,
    ca: &[u8],
    certificate: &[u8],
    key: &[u8],
) -> Result<Arc<ClientConfig>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(ca, "etcd CA certificate")? {
        roots.add(authority)?;
    }
    let chain = certificates(certificate, "etcd client certificate")?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| TlsError::Pem("etcd client key"))?;
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(WithoutName {
        roots: Some(roots),
        expired,
        provider: provider(),
    });
    let mut config = builder
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain, key)?;
    // Members can have the same name here, and none could resume the session of another.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Issues a client certificate of the etcd CA. Its key never leaves this process, so the cheapest
/// algorithm is used. It has no names or addresses, which the peer port would compare with the
/// address of the client.
pub fn issue_client(authority: &KeyPair, now: Timestamp) -> Result<KeyPair, pki::Error> {
    let name = "cluster-api.x-k8s.io";
    let leaf = CertificateConfig {
        name,
        organisations: &[],
        dns: &[],
        addresses: &[],
        server: false,
        client: true,
    };
    pki::issue(authority, &leaf, EncryptionAlgorithm::EcdsaP256, now)
}

impl ConnectOptions {
    /// Trusts the certificates of `authority`, and presents `client`.
    pub fn new(
        authority: &KeyPair,
        client: &KeyPair,
        timeouts: EtcdTimeouts,
    ) -> Result<Self, TlsError> {
        let tls = client_config(
            authority.certificate.as_bytes(),
            client.certificate.as_bytes(),
            client.key.as_bytes(),
        )?;
        Ok(Self { tls, timeouts })
    }

    /// Like [`Self::new`], and also trusts certificates of `authority` that have expired. That is
    /// only for saving the data of such a member.
    pub fn accepting_expired(
        authority: &KeyPair,
        client: &KeyPair,
        timeouts: EtcdTimeouts,
    ) -> Result<Self, TlsError> {
        let tls = config_with(
            Expired::Accepted,
            authority.certificate.as_bytes(),
            client.certificate.as_bytes(),
            client.key.as_bytes(),
        )?;
        Ok(Self { tls, timeouts })
    }
}

/// Performs the handshake with a server that has a certificate of the etcd CA, and offers it these
/// protocols.
pub async fn connect_tls<S>(
    stream: S,
    options: &ConnectOptions,
    protocols: &[&str],
) -> Result<TlsStream<S>, TlsError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    connect_named(stream, options, protocols, "").await
}

/// Like [`connect_tls`], and sends `name` to the server if it is a DNS name.
pub(crate) async fn connect_named<S>(
    stream: S,
    options: &ConnectOptions,
    protocols: &[&str],
    name: &str,
) -> Result<TlsStream<S>, TlsError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut config = ClientConfig::clone(&options.tls);
    config.alpn_protocols = protocols
        .iter()
        .map(|protocol| protocol.as_bytes().to_vec())
        .collect();
    let name = ServerName::try_from(name.to_owned())
        .unwrap_or_else(|_| std::net::IpAddr::from([127, 0, 0, 1]).into());
    let handshake = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream);
    let timeout = options.timeouts.connect;
    let connected = tokio::time::timeout(timeout, handshake).await;
    let connected = connected
        .map_err(|_| TlsError::Handshake(format!("no response within {} s", timeout.as_secs())))?;
    connected.map_err(|error| TlsError::Handshake(error.to_string()))
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    parsed
        .ok()
        .filter(|chain| !chain.is_empty())
        .ok_or(TlsError::Pem(what))
}

/// Performs a handshake with any server, for a probe that sends no secret. Returns its certificate
/// as PEM.
pub async fn connect_unverified<S>(
    stream: S,
    name: &str,
    client: Option<&KeyPair>,
    protocols: &[&str],
) -> Result<(String, TlsStream<S>), TlsError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let provider = provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(WithoutName {
            roots: None,
            expired: Expired::Accepted,
            provider,
        }));
    let mut config = match client {
        Some(KeyPair { certificate, key }) => {
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
                .map_err(|_| TlsError::Pem("client key"))?;
            builder.with_client_auth_cert(
                certificates(certificate.as_bytes(), "client certificate")?,
                key,
            )?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols
        .iter()
        .map(|protocol| protocol.as_bytes().to_vec())
        .collect();
    let name = ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Pem("server name"))?;
    let connected = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await;
    let connected = connected.map_err(|error| TlsError::Handshake(error.to_string()))?;
    let (_, session) = connected.get_ref();
    let shown = session.peer_certificates().and_then(|chain| chain.first());
    let shown = shown
        .ok_or_else(|| TlsError::Handshake("the server presented no certificate".to_owned()))?;
    Ok((to_pem(shown), connected))
}

fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let encoded = STANDARD.encode(certificate);
    let lines: Vec<_> = encoded
        .as_bytes()
        .chunks(64)
        .map(String::from_utf8_lossy)
        .collect();
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}

/// Verifies the signatures of the handshake and, with `roots`, the chain of the certificate. Its
/// names are ignored: those that users issue need not contain the name of the Node.
#[derive(Debug)]
struct WithoutName {
    roots: Option<RootCertStore>,
    expired: Expired,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for WithoutName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let parsed = certificate.try_into()?;
            let algorithms = self.provider.signature_verification_algorithms.all;
            let verify = |time| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    roots,
                    intermediates,
                    time,
                    algorithms,
                )
            };
            match verify(now) {
                Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                    not_after,
                    ..
                })) if self.expired == Expired::Accepted => verify(not_after)?,
                verified => verified?,
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
