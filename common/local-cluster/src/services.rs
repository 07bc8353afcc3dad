//! Connections of the API server to webhooks. There are no pods: the Service of a webhook leads to
//! the manager of its namespace, which listens on loopback.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Service;
use kube::{Api, Client, api::ListParams};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional},
    net::{TcpStream, UnixListener, UnixStream},
};

use crate::ports::Ports;

/// Serves the API server, which requests each connection with `CONNECT` and the address of a
/// Service.
pub async fn serve(listener: UnixListener, client: Client, ports: Ports) {
    while let Ok((stream, _)) = listener.accept().await {
        let client = client.clone();
        // If this fails, the API server reports that the webhook cannot be called.
        tokio::spawn(async move { forward(BufReader::new(stream), client, ports).await.ok() });
    }
}

async fn forward(mut stream: BufReader<UnixStream>, client: Client, ports: Ports) -> Result<()> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        ensure!(
            stream.read_line(&mut request).await? > 0,
            "the request is incomplete"
        );
    }
    let address = request.split([' ', ':']).nth(1);
    let services = Api::<Service>::all(client)
        .list(&ListParams::default())
        .await?
        .items;
    let is_called = |service: &&Service| {
        service
            .spec
            .as_ref()
            .is_some_and(|spec| spec.cluster_ip.as_deref() == address)
    };
    let service = services
        .iter()
        .find(is_called)
        .context("no Service has this address")?;
    let port = ports.webhook(service.metadata.namespace.as_deref().unwrap_or_default())?;
    let mut manager = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut stream, &mut manager).await?;
    Ok(())
}
