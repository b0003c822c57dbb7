//! Sends endless responses over HTTP/1.1 without the HTTP server, whose two buffers would take 16 KiB for each idle
//! event stream.
//!
//! The HTTP server sends the head and the first parts of the body. When the body has to wait for the first time, it
//! moves to the [`Handover`] of its connection. The task of the connection then drops the HTTP server and calls
//! [`EndlessResponse::send`].

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    response::Response,
};
use bytes::{Buf, Bytes};
use http::{HeaderMap, Method, Request, Version, header};
use hyper::body::Frame;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    time::{error::Elapsed, timeout},
};

use super::{rewind::RewindStream, timeouts::ConnectionTimeouts};

/// Marks a response whose body is long-lived and mostly idle, as an extension. The response must have neither a length
/// nor trailers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndlessBody;

/// Passes an endless response from the HTTP server to the task of its connection.
#[derive(Debug, Clone, Default)]
pub(super) struct Handover(Arc<Mutex<Option<EndlessResponse>>>);

/// Lets the response to one request leave the HTTP server.
#[derive(Debug)]
pub(super) struct HandoverOffer {
    handover: Handover,
    /// Whether the client has asked to close the connection after the response.
    is_last: bool,
}

/// The rest of a response whose head is sent.
#[derive(Debug)]
pub(super) struct EndlessResponse {
    body: Body,
    /// Whether the connection closes after the response.
    pub(super) is_last: bool,
}

/// A response was not sent to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("client does not read the response")]
    SlowReader(#[from] Elapsed),
    #[error(transparent)]
    Ended(#[from] io::Error),
}

impl Handover {
    /// `None` if the response needs the HTTP server to its end, because it is not chunked or because the request has a
    /// body.
    pub(super) fn offer<B: HttpBody>(&self, request: &Request<B>) -> Option<HandoverOffer> {
        let is_possible =
            request.method() == Method::GET && request.version() == Version::HTTP_11 && request.body().is_end_stream();
        is_possible.then(|| HandoverOffer { handover: self.clone(), is_last: has_close(request.headers()) })
    }

    /// Takes the response once the HTTP server has sent all its bytes. The server flushes before it waits, so it has
    /// bytes left only if the connection is blocked.
    ///
    /// Call it after each poll of the HTTP server. Nothing else changes the result, so it needs no waker.
    pub(super) fn poll_take(&self, timeouts: &ConnectionTimeouts) -> Poll<EndlessResponse> {
        let response = self.0.lock().take_if(|_| !timeouts.is_blocked());
        response.map_or(Poll::Pending, Poll::Ready)
    }
}

impl HandoverOffer {
    /// Prepares the handover of a response that is marked with [`EndlessBody`]. Other responses stay as they are.
    pub(super) fn apply(self, response: Response) -> Response {
        if response.extensions().get::<EndlessBody>().is_none() {
            return response;
        }
        let is_last = self.is_last || has_close(response.headers());
        let handover = self.handover;
        response.map(|body| Body::new(LeavingBody { response: Some(EndlessResponse { body, is_last }), handover }))
    }
}

impl EndlessResponse {
    /// Sends the rest of the body in chunks (RFC 9112, section 7.1). The client has `write_timeout` for each of them.
    pub(super) async fn send<T>(self, stream: &mut RewindStream<T>, write_timeout: Duration) -> Result<(), SendError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let Self { mut body, is_last } = self;
        while let Some(data) = poll_fn(|cx| poll_data(&mut body, stream, cx)).await? {
            // An empty chunk would end the body.
            if !data.is_empty() {
                timeout(write_timeout, write_chunk(stream, &data)).await??;
            }
        }
        // The permits of the request are free before the client sees the end.
        drop(body);
        timeout(write_timeout, write_chunk(stream, &[])).await??;
        if is_last {
            timeout(write_timeout, stream.shutdown()).await??;
        }
        Ok(())
    }
}

/// The body as the HTTP server sees it.
struct LeavingBody {
    /// `None` after the handover.
    response: Option<EndlessResponse>,
    handover: Handover,
}

impl HttpBody for LeavingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let leaving = self.get_mut();
        let Some(response) = &mut leaving.response else { return Poll::Pending };
        let polled = Pin::new(&mut response.body).poll_frame(cx);
        if polled.is_pending() {
            *leaving.handover.0.lock() = leaving.response.take();
        }
        polled
    }
}

/// Waits for the next bytes of a body. `None` at its end, and an error if the client closes the connection before.
fn poll_data<T: AsyncRead + Unpin>(
    body: &mut Body,
    stream: &mut RewindStream<T>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<Option<Bytes>>> {
    match Pin::new(body).poll_frame(cx) {
        Poll::Ready(Some(Ok(frame))) => Poll::Ready(Ok(frame.into_data().ok())),
        Poll::Ready(Some(Err(error))) => Poll::Ready(Err(io::Error::other(error))),
        Poll::Ready(None) => Poll::Ready(Ok(None)),
        Poll::Pending => stream.poll_closed(cx).map(Err),
    }
}

/// Writes a chunk without a copy of its data, which many streams may share.
async fn write_chunk<T: AsyncWrite + Unpin>(stream: &mut T, data: &[u8]) -> io::Result<()> {
    const LINE_END: &[u8] = b"\r\n";
    let mut buffer = [0; SIZE_LINE_MAX];
    let mut chunk = Buf::chain(size_line(data.len(), &mut buffer), Buf::chain(data, LINE_END));
    stream.write_all_buf(&mut chunk).await?;
    stream.flush().await
}

/// The hexadecimal digits of the largest size, and the end of a line.
const SIZE_LINE_MAX: usize = 2 * size_of::<usize>() + 2;

/// The line before a chunk. With `format!`, it would be a tenth of the cost of an event.
fn size_line(mut size: usize, buffer: &mut [u8; SIZE_LINE_MAX]) -> &[u8] {
    let mut start = SIZE_LINE_MAX - 2;
    buffer[start..].copy_from_slice(b"\r\n");
    loop {
        start -= 1;
        buffer[start] = b"0123456789ABCDEF"[size % 16];
        size /= 16;
        if size == 0 {
            return &buffer[start..];
        }
    }
}

/// Whether the header `Connection` has the option `close`.
fn has_close(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|option| option.trim().eq_ignore_ascii_case("close"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use tokio::{
        io::{AsyncReadExt as _, duplex},
        time::Instant,
    };

    use super::*;
    use crate::protocols::listener::timeouts::TimedStream;

    const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

    fn response(parts: Vec<&'static str>) -> EndlessResponse {
        let parts = stream::iter(parts.into_iter().map(Ok::<&'static str, Infallible>));
        EndlessResponse { body: Body::from_stream(parts), is_last: true }
    }

    #[test]
    fn size_of_a_chunk_is_hexadecimal() {
        for size in (0..5_000).chain([usize::MAX]) {
            assert_eq!(size_line(size, &mut [0; SIZE_LINE_MAX]), format!("{size:X}\r\n").as_bytes());
        }
    }

    #[test]
    fn only_get_over_http11_without_a_body_may_leave_the_http_server() {
        for (method, version, body, connection, expected) in [
            (Method::GET, Version::HTTP_11, "", "keep-alive", Some(false)),
            (Method::GET, Version::HTTP_11, "", "TE, Close", Some(true)),
            (Method::GET, Version::HTTP_11, "body", "keep-alive", None),
            (Method::GET, Version::HTTP_10, "", "keep-alive", None),
            (Method::GET, Version::HTTP_2, "", "keep-alive", None),
            (Method::HEAD, Version::HTTP_11, "", "keep-alive", None),
        ] {
            let request = Request::builder().method(method).version(version).header("connection", connection);
            let request = request.body(Body::from(body)).unwrap();
            assert_eq!(Handover::default().offer(&request).map(|offer| offer.is_last), expected, "{request:?}");
        }
    }

    #[tokio::test]
    async fn response_is_not_taken_while_earlier_bytes_wait() {
        let timeouts = ConnectionTimeouts::new(Instant::now());
        let handover = Handover(Arc::new(Mutex::new(Some(response(Vec::new())))));
        let (mut client, server) = duplex(1);
        let mut server = TimedStream::new(server, timeouts.clone());
        assert!(futures_util::future::poll_immediate(server.write_all(b"ab")).await.is_none());
        assert!(handover.poll_take(&timeouts).is_pending());
        client.read_u8().await.unwrap();
        server.write_all(b"b").await.unwrap();
        server.flush().await.unwrap();
        assert!(handover.poll_take(&timeouts).is_ready());
    }

    #[tokio::test]
    async fn chunks_survive_partial_writes_and_empty_parts() {
        let (mut client, server) = duplex(2);
        let mut server = RewindStream::new(server);
        let mut text = String::new();
        let sending = response(vec!["a", "", "seventeen letters"]).send(&mut server, WRITE_TIMEOUT);
        let (sent, read) = tokio::join!(sending, client.read_to_string(&mut text));
        assert!(sent.is_ok() && read.is_ok(), "{sent:?} {read:?}");
        assert_eq!(text, "1\r\na\r\n11\r\nseventeen letters\r\n0\r\n\r\n");
    }

    #[tokio::test(start_paused = true)]
    async fn client_that_reads_nothing_times_out() {
        let (_client, server) = duplex(2);
        let mut server = RewindStream::new(server);
        let sent = response(vec!["event"]).send(&mut server, WRITE_TIMEOUT).await;
        assert!(matches!(sent, Err(SendError::SlowReader(_))), "{sent:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_response_ends_only_when_the_client_closes() {
        let (client, server) = duplex(2);
        let mut server = RewindStream::new(server);
        let body = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
        let mut sending = Box::pin(EndlessResponse { body, is_last: false }.send(&mut server, WRITE_TIMEOUT));
        assert!(timeout(WRITE_TIMEOUT * 10, &mut sending).await.is_err());
        drop(client);
        let sent = timeout(WRITE_TIMEOUT, sending).await.unwrap();
        assert!(matches!(sent, Err(SendError::Ended(_))), "{sent:?}");
    }
}
