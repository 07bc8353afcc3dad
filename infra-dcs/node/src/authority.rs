//! Removes the header `:authority` from the kubelet's requests. When the kubelet registers a plugin,
//! it sends the path of the socket there, which the HTTP/2 library refuses as no host name.

use anyhow::{Result, ensure};
use loona_hpack::{Decoder, Encoder};
use tokio::{
    io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::UnixStream,
};

const BUFFER: usize = 16 << 10;
/// Length of the text with which a connection begins.
const PREFACE: usize = 24;
/// Type of a frame.
const HEADERS: u8 = 1;
/// Flags of such a frame.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Returns the connection that the server gets in place of this one.
pub fn remove_from(mut kubelet: UnixStream) -> DuplexStream {
    let (server, relay) = io::duplex(BUFFER);
    tokio::spawn(async move {
        let (requests, mut to_kubelet) = kubelet.split();
        let (mut responses, to_server) = io::split(relay);
        tokio::select! {
            ended = rewrite(requests, to_server) => tracing::debug!(?ended, "The requests have ended."),
            _ = io::copy(&mut responses, &mut to_kubelet) => {}
        }
    });
    server
}

async fn rewrite(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Result<()> {
    let mut preface = [0; PREFACE];
    from.read_exact(&mut preface).await?;
    to.write_all(&preface).await?;
    let mut decoder = Decoder::new();
    let mut encoder = Encoder::new();
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        from.read_exact(&mut payload).await?;
        if kind == HEADERS {
            // The kubelet neither pads nor splits its few headers.
            ensure!(
                flags & !END_STREAM == END_HEADERS,
                "unexpected flags {flags}"
            );
            let mut headers = decoder.decode(&payload)?;
            headers.retain(|(name, _)| name != b":authority");
            payload = encoder.encode(headers.iter().map(|(name, value)| (&name[..], &value[..])));
            head[..3].copy_from_slice(&u32::try_from(payload.len())?.to_be_bytes()[1..]);
        }
        to.write_all(&[&head[..], &payload].concat()).await?;
    }
}
