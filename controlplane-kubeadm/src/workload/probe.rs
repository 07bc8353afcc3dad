//! Finds out which certificate a server of a workload cluster presents, and whether it accepts a
//! client certificate.

use std::{collections::BTreeMap, io, time::Duration};

use crypto::pki::KeyPair;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, ResourceExt, api::ListParams, core::PartialObjectMeta};
use manager::{ObjectKey, size_limit, workload::WorkloadClient};
use rustls::AlertDescription;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Error, KUBE_SYSTEM};

/// Number of servers that are probed at the same time.
pub const PARALLEL: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(15);
/// Port of kubelets.
pub const KUBELET_PORT: u16 = 10250;
/// Limit for a response.
const MAX_SIZE: u64 = 64 << 10;
/// What a client of HTTP/2 sends first: the preface, and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A server on a Node, and a pod through which it is reached.
#[derive(Clone, Debug)]
pub struct Server {
    /// Name of the Node.
    pub node: String,
    /// A pod on the host network; `None` if the Node runs none.
    pub pod: Option<ObjectKey>,
    /// Its port on the host network.
    pub port: u16,
}

/// What a server has answered.
#[derive(Debug)]
pub struct Answer {
    /// Its certificate in PEM.
    pub certificate: String,
    /// Whether it has authenticated the client.
    pub accepts: bool,
    /// Body of its response.
    pub body: String,
}

/// What is sent to a server.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Only the handshake.
    Nothing,
    /// The beginning of HTTP/2, for etcd, which ends the connection of a client that it refuses.
    Preface,
    /// A path. The header is ignored unless the client is a front proxy.
    Get(&'a str),
}

impl Server {
    /// Returns a component of the control plane on a Node.
    pub fn component(name: &str, node: &str, port: u16) -> Self {
        Self {
            node: node.to_owned(),
            pod: Some(ObjectKey::new(KUBE_SYSTEM, format!("{name}-{node}"))),
            port,
        }
    }

    /// Returns the kubelets of all Nodes.
    pub async fn kubelets(client: &WorkloadClient) -> Result<Vec<Self>, Error> {
        let nodes = Api::<PartialObjectMeta<Node>>::all(client.client().clone());
        let without_pod = |node: PartialObjectMeta<Node>| Some((node.name_any(), None));
        let nodes = size_limit::list(&nodes, ListParams::default(), without_pod).await?;
        let mut pods = BTreeMap::from_iter(nodes);
        let running = ListParams::default().fields("spec.hostNetwork=true,status.phase=Running");
        let assign = |pod: Pod| {
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
            if let Some(found) = node.and_then(|node| pods.get_mut(node))
                && pod.metadata.deletion_timestamp.is_none()
            {
                *found = Some(ObjectKey::of(&pod));
            }
        };
        size_limit::for_each(&Api::all(client.client().clone()), running, assign).await?;
        Ok(pods
            .into_iter()
            .map(|(node, pod)| Self {
                node,
                pod,
                port: KUBELET_PORT,
            })
            .collect())
    }
}

/// Sends a request through a port-forward.
pub(super) async fn ask(
    client: &WorkloadClient,
    server: &Server,
    identity: Option<&KeyPair>,
    request: Request<'_>,
) -> Result<Answer, Error> {
    let none = || {
        Error::Content("no pod runs on the host network of the Node; start one there".to_owned())
    };
    let pod = server.pod.as_ref().ok_or_else(none)?;
    let exchange = async {
        let mut forward = client
            .port_forward(&pod.namespace, &pod.name, server.port)
            .await?;
        let protocol = if matches!(request, Request::Preface) {
            "h2"
        } else {
            "http/1.1"
        };
        let stream = forward.take_stream().ok_or_else(no_stream)?;
        let (certificate, mut stream) =
            etcd::connect_unverified(stream, "localhost", identity, &[protocol]).await?;
        let (sent, limit) = match request {
            Request::Nothing => {
                return Ok(Answer {
                    certificate,
                    accepts: false,
                    body: String::new(),
                });
            }
            Request::Preface => (PREFACE.to_vec(), 1),
            Request::Get(path) => (
                format!("GET {path} HTTP/1.0\r\nX-Remote-User: probe\r\n\r\n").into(),
                MAX_SIZE,
            ),
        };
        // A server that has refused the client closes the connection, but its alert can still be
        // read.
        let _ = stream.write_all(&sent).await;
        let mut response = Vec::new();
        let read = stream.take(limit).read_to_end(&mut response).await;
        let response = String::from_utf8_lossy(&response);
        let accepts = verdict(request, &response, read.as_ref().err()).map_err(Error::Content)?;
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        Ok(Answer {
            certificate,
            accepts,
            body: body.to_owned(),
        })
    };
    tokio::time::timeout(TIMEOUT, exchange)
        .await
        .unwrap_or_else(|_| Err(Error::Content("no response".to_owned())))
}

pub(super) fn no_stream() -> Error {
    Error::Content("the port-forward has no stream".to_owned())
}

fn verdict(
    request: Request<'_>,
    response: &str,
    error: Option<&io::Error>,
) -> Result<bool, String> {
    use AlertDescription::{BadCertificate, DecryptError, UnknownCA};
    let cause = error.and_then(|error| error.get_ref()?.downcast_ref());
    match (request, response.split(' ').nth(1), cause) {
        (_, _, Some(rustls::Error::AlertReceived(BadCertificate | DecryptError | UnknownCA))) => {
            Ok(false)
        }
        (Request::Preface, ..) if !response.is_empty() => Ok(true),
        (_, Some("200" | "403"), _) => Ok(true),
        (_, Some("401"), _) => Ok(false),
        (_, Some(code), _) => Err(format!("status {code:.3}")),
        _ => Err(error.map_or_else(
            || "the connection has ended".to_owned(),
            ToString::to_string,
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_clear_answers() {
        let get = |response| verdict(Request::Get("/"), response, None).ok();
        let responses = [
            "HTTP/1.0 403 Forbidden",
            "HTTP/1.0 401 Unauthorized",
            "HTTP/1.0 500 Error",
            "",
        ];
        assert_eq!(responses.map(get), [Some(true), Some(false), None, None]);
        let ended = |error: io::Error| verdict(Request::Preface, "", Some(&error)).ok();
        let alert = |description| io::Error::other(rustls::Error::AlertReceived(description));
        assert_eq!(ended(alert(AlertDescription::UnknownCA)), Some(false));
        assert_eq!(ended(alert(AlertDescription::InternalError)), None);
        assert_eq!(ended(io::ErrorKind::UnexpectedEof.into()), None);
    }
}
