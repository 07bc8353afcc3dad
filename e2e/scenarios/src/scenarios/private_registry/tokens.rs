//! An issuer of tokens for the registry. As in Quay, a repository begins with its first token for
//! pushing, and nobody may read it before.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc};

use anyhow::Result;
use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use axum::{
    Json, Router,
    extract::{Query, State},
    http::{HeaderMap, StatusCode, header::AUTHORIZATION},
    routing::get,
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use crypto::pki::{self, EncryptionAlgorithm};
use environment::{mirror::Mirror, network::Network};
use jiff::Timestamp;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet};

use super::PASSWORD;

/// The name of the issuer, and of the registry in its tokens.
pub const NAME: &str = "inside";
const LIFETIME_SECONDS: i64 = 300;

/// An issuer, which runs until it is dropped.
pub struct Issuer {
    pub tls: Mirror,
    /// The certificate that verifies its tokens.
    pub certificate: String,
    _server: JoinSet<std::io::Result<()>>,
}

struct Signer {
    key: EcdsaKeyPair,
    header: Value,
    repositories: Mutex<BTreeSet<String>>,
}

impl Issuer {
    pub async fn start(network: Network) -> Result<Self> {
        let ca = pki::generate_ca(NAME, EncryptionAlgorithm::EcdsaP256, 1, Timestamp::now())?;
        let key = PrivateKeyDer::from_pem_slice(ca.key.as_bytes())?;
        let chain = [STANDARD.encode(CertificateDer::from_pem_slice(ca.certificate.as_bytes())?)];
        let signer = Signer {
            key: EcdsaKeyPair::from_private_key_der(
                &ECDSA_P256_SHA256_FIXED_SIGNING,
                key.secret_der(),
            )?,
            header: json!({"typ": "JWT", "alg": "ES256", "x5c": chain}),
            repositories: Mutex::default(),
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let tls = Mirror::in_front_of(network, listener.local_addr()?).await?;
        // containerd tries POST first, and then follows the status 405.
        let routes = Router::new().fallback(get(issue).with_state(Arc::new(signer)));
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, routes).into_future());
        Ok(Self {
            tls,
            certificate: ca.certificate.clone(),
            _server: server,
        })
    }
}

async fn issue(
    State(signer): State<Arc<Signer>>,
    headers: HeaderMap,
    Query(query): Query<Vec<(String, String)>>,
) -> Result<Json<Value>, StatusCode> {
    let is_user = |user: &&str| {
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{PASSWORD}")));
        headers
            .get(AUTHORIZATION)
            .is_some_and(|sent| *sent == basic)
    };
    let user = ["pusher", "puller"].into_iter().find(is_user);
    let user = user.ok_or(StatusCode::UNAUTHORIZED)?;
    let scopes = query.iter().filter(|(name, _)| name == "scope");
    let access: Value = scopes
        .filter_map(|(_, scope)| signer.grant(user, scope))
        .collect();
    let token = signer
        .sign(user, access)
        .or(Err(StatusCode::INTERNAL_SERVER_ERROR))?;
    Ok(Json(
        json!({"token": token, "expires_in": LIFETIME_SECONDS}),
    ))
}

impl Signer {
    /// Returns the rights for a scope such as `repository:team/image:pull,push`.
    fn grant(&self, user: &str, scope: &str) -> Option<Value> {
        let (name, actions) = scope.strip_prefix("repository:")?.rsplit_once(':')?;
        let mut repositories = self.repositories.lock();
        let granted: &[&str] = if user == "pusher" && actions.contains("push") {
            repositories.insert(name.to_owned());
            &["pull", "push"]
        } else if repositories.contains(name) {
            &["pull"]
        } else {
            &[]
        };
        Some(json!({"type": "repository", "name": name, "actions": granted}))
    }

    fn sign(&self, user: &str, access: Value) -> Result<String> {
        let now = Timestamp::now().as_second();
        let claims = json!({
            "iss": NAME, "aud": NAME, "sub": user, "access": access,
            "iat": now, "nbf": now, "exp": now + LIFETIME_SECONDS,
        });
        let parts = [&self.header, &claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = parts.join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes())?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}
