//! Tells clients why their connection is refused.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::BodyExt as _;
use tickwire_access::{
    admission::{ConnectionLimiter, LimitExceeded},
    event_source,
};
use tickwire_runtime::{
    lifecycle::Tasks,
    telemetry,
    tls::{Alpn, Tls},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::TlsAcceptor;

use super::{PortKind, proxy_protocol, rewind::RewindStream, upgrade::encode_head};

/// Refuses a connection, of which `read` was read. The client gets an explanation, unless too many explanations are
/// being sent at the moment.
pub(super) fn connection(
    tls: Option<&Tls>,
    limiter: &ConnectionLimiter,
    mut stream: TcpStream,
    mut read: Vec<u8>,
    peer: SocketAddr,
    exceeded: LimitExceeded,
    tasks: &Tasks,
) {
    const TIMEOUT: Duration = Duration::from_secs(1);
    exceeded.report(peer);
    let Ok(permit) = Arc::clone(&limiter.refusals).try_acquire_owned() else { return };
    let tls = tls.map(|tls| TlsAcceptor::from(tls.config(Alpn::Http)));
    tasks.spawn("refusal", async move {
        let _permit = permit;
        let explained = async {
            proxy_protocol::read(&mut stream, &mut read).await?;
            match tls {
                None => explain(RewindStream::of_tcp(read.into(), stream).await, exceeded).await,
                Some(tls) => explain(tls.accept(stream).await?, exceeded).await,
            }
        };
        // It does not matter whether the client reads the explanation.
        let _ = tokio::time::timeout(TIMEOUT, explained).await;
    });
}

async fn explain(mut stream: impl AsyncRead + AsyncWrite + Unpin, mut exceeded: LimitExceeded) -> io::Result<()> {
    // Closing a connection with unread bytes resets it, and the client loses the response. So the request is read
    // first.
    let mut head = [0; 2048];
    let mut read = stream.read(&mut head).await?;
    if !head[..read].contains(&b'\n') {
        // The search for a PROXY header may have taken only the first letters.
        read += stream.read(&mut head[read..]).await?;
    }
    exceeded.for_event_source = event_source::is_client(&headers(&head[..read]));
    let mut response = PortKind::HTTP.refusal(exceeded);
    let body = std::mem::take(response.body_mut()).collect().await.map_err(io::Error::other)?.to_bytes();
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
    stream.write_all(&encode_head(&response)).await?;
    stream.write_all(&body).await?;
    stream.shutdown().await
}

/// The headers at the start of a request, which may be incomplete.
fn headers(head: &[u8]) -> HeaderMap {
    let lines = head.split(|byte| *byte == b'\n').skip(1);
    let field = |line: &[u8]| {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?;
        Some((HeaderName::from_bytes(&line[..colon]).ok()?, value))
    };
    lines.filter_map(field).collect()
}

/// Answers a client that speaks plain HTTP to a TLS port, in plain HTTP.
pub(super) async fn plain_on_tls(mut stream: TcpStream, port: &'static str, peer: SocketAddr) -> io::Result<()> {
    const BODY: &str = "This port speaks TLS: use https:// or wss:// instead of http:// or ws://.\n";
    log("not_tls", port, peer, "client does not use TLS, but listen.tls is set; it should use https:// or wss://");
    let mut head = [0; 2048];
    let _ = stream.read(&mut head).await?;
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nx-tickwire-reason: not_tls\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{BODY}",
        BODY.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

/// Answers a client that speaks TLS to a port without TLS. The client can only read a TLS alert.
pub(super) async fn tls_on_plain(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    port: &'static str,
    peer: SocketAddr,
) -> io::Result<()> {
    /// A fatal alert, handshake_failure (RFC 8446, sections 5.1 and 6.2).
    const ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
    log("tls_unexpected", port, peer, "client uses TLS, but listen.tls is not set; set it, or use http:// or ws://");
    let mut hello = [0; 2048];
    let _ = stream.read(&mut hello).await?;
    stream.write_all(&ALERT).await?;
    stream.shutdown().await
}

/// Counts and logs a refused connection.
pub(super) fn log(code: &'static str, port: &'static str, peer: SocketAddr, why: &str) {
    telemetry::refused(code, "connection refused", &format_args!("{why} (from {peer}, port {port})"));
}
