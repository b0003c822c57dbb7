//! WebSocket upgrades that need no HTTP server. When many clients reconnect, most of them send one well-formed upgrade
//! and nothing else.
//!
//! This module only recognises such requests. The same code decides about them as about upgrades that the HTTP server
//! has read. Every other request goes to the HTTP server unchanged.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

use axum::response::Response;
use bytes::{BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, header, request::Parts};
use tickwire_access::admission::Connection;
use tickwire_channels::{Adopting, SocketInfo, Transport, Workers};
use tickwire_runtime::telemetry;

/// The maximum number of headers of a request that is handled here. The HTTP server accepts more.
const HEADERS_MAX: usize = 64;

/// Accepts upgrades on a port, and the workers that get their sockets.
pub struct SocketUpgrades {
    pub workers: Workers,
    /// Decides about a request. `None` if the HTTP server has to answer it; then nothing has been done yet.
    pub accept: Box<AcceptUpgrade>,
}

type AcceptUpgrade = dyn Fn(Parts, &Connection) -> Option<PendingUpgrade> + Send + Sync;

/// An upgrade that is being decided.
pub struct PendingUpgrade {
    pub(crate) decision: BoxFuture<'static, UpgradeDecision>,
    /// Whether the decision takes long, for example to verify a signature.
    pub(crate) is_costly: bool,
}

/// The answer to an upgrade.
#[derive(Debug)]
pub(crate) struct UpgradeDecision {
    /// 101, or the refusal.
    pub(crate) response: Response,
    /// The new socket after a 101.
    pub(crate) socket: Option<Arc<SocketInfo>>,
}

impl SocketUpgrades {
    /// Decides about the first bytes of a connection. Returns the length of the request with the decision. `None` if
    /// the HTTP server has to read the request.
    pub(super) fn accept(&self, bytes: &[u8], connection: &Connection) -> Option<(PendingUpgrade, usize)> {
        let (head, len) = read_head(bytes)?;
        // After a panic the HTTP server repeats the request, and answers the second panic with a 500.
        let upgrade = std::panic::catch_unwind(AssertUnwindSafe(|| (self.accept)(head, connection)));
        Some((upgrade.ok()??, len))
    }
}

impl fmt::Debug for SocketUpgrades {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketUpgrades").finish_non_exhaustive()
    }
}

/// Gives an upgraded connection to a socket worker. `leftover` are the bytes after the request.
pub(crate) fn adopt(workers: &mut Adopting<'_>, transport: Transport, info: Arc<SocketInfo>, leftover: Bytes) {
    if let Err(error) = workers.adopt(transport, info, leftover) {
        telemetry::refused("not_adopted", "socket refused", &error);
    }
}

/// Parses a complete upgrade request without a body, with the parser of the HTTP server. Returns its length too.
fn read_head(bytes: &[u8]) -> Option<(Parts, usize)> {
    if !bytes.starts_with(b"GET /") {
        return None;
    }
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(len) = request.parse(bytes).ok()? else { return None };
    if request.version != Some(1) {
        return None;
    }
    let mut fields = HeaderMap::with_capacity(request.headers.len());
    for field in &*request.headers {
        let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
        fields.append(name, HeaderValue::from_bytes(field.value).ok()?);
    }
    // The HTTP server handles bodies and `100 Continue`.
    let has_body = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::EXPECT]
        .iter()
        .any(|name| fields.contains_key(name));
    if has_body || !fields.contains_key(header::UPGRADE) {
        return None;
    }
    let (mut head, ()) = http::Request::new(()).into_parts();
    (head.method, head.version, head.headers) = (Method::GET, Version::HTTP_11, fields);
    head.uri = request.path?.parse::<Uri>().ok()?;
    Some((head, len))
}

/// Encodes the head of a response without a body.
pub(super) fn encode_head(response: &Response) -> Bytes {
    let mut bytes = Vec::with_capacity(256);
    bytes.put_slice(b"HTTP/1.1 ");
    bytes.put_slice(response.status().as_str().as_bytes());
    bytes.put_u8(b' ');
    bytes.put_slice(response.status().canonical_reason().unwrap_or_default().as_bytes());
    bytes.put_slice(b"\r\n");
    for (name, value) in response.headers() {
        bytes.put_slice(name.as_str().as_bytes());
        bytes.put_slice(b": ");
        bytes.put_slice(value.as_bytes());
        bytes.put_slice(b"\r\n");
    }
    bytes.put_slice(b"\r\n");
    bytes.into()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    const UPGRADE: &str = "GET /socket/websocket?vsn=2.0.0 HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\n";

    #[test]
    fn complete_upgrade_is_parsed_with_its_length() {
        let request = format!("{UPGRADE}Cookie: a=1\r\nCookie:  b=2 \r\n\r\nframes");
        let (head, len) = read_head(request.as_bytes()).unwrap();
        assert_eq!(&request[len..], "frames");
        assert_eq!((head.uri.path(), head.uri.query()), ("/socket/websocket", Some("vsn=2.0.0")));
        let cookies: Vec<_> = head.headers.get_all("cookie").iter().collect();
        assert_eq!(cookies, ["a=1", "b=2"]);
    }

    #[test]
    fn other_requests_are_left_to_the_http_server() {
        let parts = ["GET / HTTP/1.1\r\nHost: a\r\n\r\n", "POST /v1/quotes HTTP/1.1\r\nHost: a\r\nUpgrade: x\r\n\r\n"];
        for request in parts {
            assert!(read_head(request.as_bytes()).is_none(), "{request}");
        }
        for rest in [
            "Content-Length: 0\r\n\r\n",
            "Transfer-Encoding: chunked\r\n\r\n",
            "Expect: 100-continue\r\n\r\n",
            "a b: c\r\n\r\n",
            " folded\r\n\r\n",
            "\r",
            "",
        ] {
            assert!(read_head(format!("{UPGRADE}{rest}").as_bytes()).is_none(), "{rest:?}");
        }
        let whole = format!("{UPGRADE}\r\n");
        for (from, to) in [("HTTP/1.1", "HTTP/1.0"), ("/socket", "http://a/socket"), ("/socket", "*"), ("GET", "get")] {
            assert!(read_head(whole.replacen(from, to, 1).as_bytes()).is_none(), "{to}");
        }
        let many = format!("{UPGRADE}{}\r\n", "a: b\r\n".repeat(HEADERS_MAX));
        assert!(read_head(many.as_bytes()).is_none());
        assert!(read_head(b"\x16\x03\x01").is_none() && read_head(b"").is_none());
        assert!(read_head(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").is_none());
    }

    #[test]
    fn response_head_is_encoded_as_http() {
        let answer = http::Response::builder().status(101).header("upgrade", "websocket").body(Body::empty()).unwrap();
        assert_eq!(encode_head(&answer), "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\n\r\n");
    }
}
