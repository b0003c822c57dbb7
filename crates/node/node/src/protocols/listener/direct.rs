//! Serves a connection of HTTP/1.1 without the HTTP server while it only posts to one path. That server spends as much
//! CPU time on each request as 20 quotes take.
//!
//! For any other request, and for a timeout or a drain, the connection goes to the HTTP server with all unanswered
//! bytes, and stays there.

mod head;

use std::{
    fmt::Debug,
    io,
    io::Write as _,
    net::IpAddr,
    time::{Duration, SystemTime},
};

use axum::response::Response;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use httpdate::HttpDate;
use tickwire_access::admission::{Connection, ConnectionLimiter};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::Instant,
};

use self::head::{HeadParser, Parsed};
use super::{timeouts::ConnectionTimeouts, upgrade::encode_head};

/// Longer bodies go to the HTTP server. They gain nothing here, and their buffer would stay with the connection.
const BODY_BYTES_MAX: usize = 128 << 10;

/// A slower body goes to the HTTP server, which checks the key and the limits before it reads on.
const BODY_TIME_MAX: Duration = Duration::from_secs(1);

/// The least room for a read.
const READ_BYTES: usize = 4 << 10;

const ACCEPTED: &str = "HTTP/1.1 202 Accepted\r\ncontent-type: application/json\r\ncache-control: no-store\r\n";

/// The route that such a connection posts to.
pub trait DirectRoute: Send + Sync + Debug {
    fn path(&self) -> &'static str;

    /// The HTTP server refuses longer bodies before they arrive.
    fn body_bytes_max(&self) -> usize;

    /// Returns the JSON of a 202, or any other response.
    fn serve<'a>(&'a self, headers: &'a HeaderMap, client: IpAddr, body: Bytes) -> BoxFuture<'a, DirectResponse>;
}

pub(crate) type DirectResponse = Result<String, Box<Response>>;

pub(super) struct DirectConnection<'a> {
    pub(super) route: &'a dyn DirectRoute,
    pub(super) connection: &'a Connection,
    pub(super) limiter: Option<&'a ConnectionLimiter>,
    pub(super) timeouts: &'a ConnectionTimeouts,
    pub(super) write_timeout: Duration,
}

impl DirectConnection<'_> {
    /// Returns the unanswered bytes when the HTTP server has to continue, at the latest after `until`.
    pub(super) async fn serve(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        until: impl Future<Output = ()>,
    ) -> io::Result<BytesMut> {
        // `FuturesUnordered` polls `until` only when that future was woken, and not for every request.
        let mut until = FuturesUnordered::from_iter([until]);
        let mut parser = HeadParser::new(self.route.path());
        let mut read = BytesMut::new();
        let mut response = Vec::new();
        let mut body_due = None;
        loop {
            match parser.parse(&read) {
                Parsed::Other => return Ok(read),
                Parsed::Post { body, .. } if body > BODY_BYTES_MAX.min(self.route.body_bytes_max()) => return Ok(read),
                Parsed::Post { head, body } if read.len() >= head + body => {
                    let admitted = self.limiter.map(|limiter| limiter.admit_request(self.connection, parser.headers()));
                    let Ok(admitted) = admitted.transpose() else { return Ok(read) };
                    let client = admitted.as_ref().unwrap_or(self.connection).peer.ip();
                    let _open = self.timeouts.begin_request(false);
                    read.advance(head);
                    let answer = self.route.serve(parser.headers(), client, read.split_to(body).freeze()).await;
                    let status = answer.as_ref().err().map(|response| response.status());
                    encode(answer, &mut response).await?;
                    let write = async {
                        stream.write_all(&response).await?;
                        stream.flush().await
                    };
                    tokio::time::timeout(self.write_timeout, write).await??;
                    if matches!(status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)) {
                        // Only publishers may keep a large buffer.
                        return Ok(read);
                    }
                    body_due = None;
                    if read.is_empty() {
                        // A next request of this size needs one read.
                        read.reserve(head + body + READ_BYTES);
                    }
                }
                part @ (Parsed::Post { .. } | Parsed::Incomplete) => {
                    let is_slow = async {
                        tokio::time::sleep_until(*body_due.get_or_insert_with(|| Instant::now() + BODY_TIME_MAX)).await;
                    };
                    read.reserve(READ_BYTES);
                    tokio::select! {
                        biased;
                        _ = until.next() => return Ok(read),
                        count = stream.read_buf(&mut read) => if count? == 0 { return Ok(read) },
                        () = is_slow, if matches!(part, Parsed::Post { .. }) => return Ok(read),
                    }
                }
            }
        }
    }
}

async fn encode(answer: DirectResponse, out: &mut Vec<u8>) -> io::Result<()> {
    let date = HttpDate::from(SystemTime::now());
    out.clear();
    let mut response = match answer {
        Ok(json) => return write!(out, "{ACCEPTED}content-length: {}\r\ndate: {date}\r\n\r\n{json}", json.len()),
        Err(response) => response,
    };
    let body = axum::body::to_bytes(std::mem::take(response.body_mut()), usize::MAX).await.map_err(io::Error::other)?;
    response.headers_mut().insert(header::CONTENT_LENGTH, body.len().into());
    response.headers_mut().insert(header::DATE, HeaderValue::try_from(date.to_string()).map_err(io::Error::other)?);
    out.extend_from_slice(&encode_head(&response));
    out.extend_from_slice(&body);
    Ok(())
}
