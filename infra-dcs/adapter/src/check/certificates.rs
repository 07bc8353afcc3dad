//! The certificates that a site and its hosts present, as a value for `caBundle`.

use std::{collections::BTreeMap, fmt::Write};

use aws_lc_rs::digest;
use base64::{Engine, engine::general_purpose::STANDARD};
use dcs_proto::v1::OpenSessionRequest;
use serde_json::json;
use tokio::task::JoinSet;
use url::Url;

use super::CONCURRENT_HOSTS;
use crate::{
    inventory,
    output::{Output, print},
    session::Sessions,
    vrm,
};

pub(super) const ADVICE: &str = "These certificates were presented, and are not verified. Compare \
                                 their fingerprints with those at the site, then set them as \
                                 caBundle in the Secret. Those of the hosts follow when the login \
                                 works.";

/// Bytes that fit in a line of PEM text.
const LINE: usize = 48;

/// Returns the certificate of the site in PEM, and with `upload_port` those of the hosts that
/// receive uploads. Only the list of hosts needs a login: credentials are never sent to a server
/// that is not trusted.
pub(super) async fn bundle(
    sessions: &Sessions,
    request: &OpenSessionRequest,
    upload_port: Option<u16>,
) -> Option<String> {
    let site: Url = request.endpoint.parse().ok()?;
    let mut servers = vec![format!(
        "{}:{}",
        site.host_str()?,
        site.port_or_known_default()?
    )];
    if request.media_share.is_none()
        && let Some(port) = upload_port
        && let Ok((_, session)) = sessions.open(request.clone()).await
    {
        // The findings report a list that cannot be read.
        let hosts = inventory::hosts(&session).await.unwrap_or_default();
        servers.extend(hosts.iter().map(|host| vrm::authority(&host.ip, port)));
    }
    let mut presented: BTreeMap<Vec<u8>, Vec<String>> = BTreeMap::new();
    for group in servers.chunks(CONCURRENT_HOSTS) {
        let read = |server: &String| {
            let url = format!("{}://{server}/", site.scheme());
            let server = server.clone();
            async move { Some((vrm::presented_certificate(&url).await?, server)) }
        };
        for (certificate, server) in group
            .iter()
            .map(read)
            .collect::<JoinSet<_>>()
            .join_all()
            .await
            .into_iter()
            .flatten()
        {
            presented.entry(certificate).or_default().push(server);
        }
    }
    let entries: String = presented
        .into_iter()
        .map(|(certificate, servers)| entry(&certificate, servers))
        .collect();
    Some(entries).filter(|entries| !entries.is_empty())
}

/// Prints the certificate that a server presents, without a login.
pub(crate) async fn show(url: &Url, output: Output) -> Result<(), String> {
    let server = url.origin().ascii_serialization();
    let certificate = vrm::presented_certificate(&server).await.ok_or_else(|| {
        format!("{server} does not answer with TLS; check its address and port, and the firewalls")
    })?;
    let bundle = entry(&certificate, vec![server]);
    match output {
        Output::Json => {
            print(&json!({"fingerprint": fingerprint(&certificate), "caBundle": bundle}));
        }
        Output::Text => print(&bundle.trim_end()),
    }
    Ok(())
}

/// Returns the SHA-256 fingerprint, as OpenSSL and browsers show it.
fn fingerprint(certificate: &[u8]) -> String {
    let hash = digest::digest(&digest::SHA256, certificate);
    let bytes: Vec<_> = hash
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02X}"))
        .collect();
    bytes.join(":")
}

/// Formats a certificate with its servers and its fingerprint.
fn entry(certificate: &[u8], mut servers: Vec<String>) -> String {
    servers.sort();
    servers.dedup();
    let mut text = format!(
        "# {}\n# SHA-256 {}\n-----BEGIN CERTIFICATE-----\n",
        servers.join(", "),
        fingerprint(certificate)
    );
    for line in certificate.chunks(LINE) {
        let _ = writeln!(text, "{}", STANDARD.encode(line));
    }
    text + "-----END CERTIFICATE-----\n"
}
