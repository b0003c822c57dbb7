//! Closes connections whose clients are too slow, so that they do not use up the limit of connections.
//!
//! [`ConnectionTimeouts`] decides when a client has taken too long. [`TimedStream`] and [`TimedBody`] report the
//! progress of the connection and of its responses to it.

use std::{
    io,
    io::IoSlice,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use axum::body::{Body, Bytes, HttpBody};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use slab::Slab;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::Instant,
};

/// How long a client may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeoutLimits {
    /// To send the head of a request.
    pub(super) header: Duration,
    /// To send the next request.
    pub(super) keep_alive: Duration,
    /// To read the next bytes of a response.
    pub(super) write: Duration,
}

impl TimeoutLimits {
    pub(super) fn check_interval(self) -> Duration {
        self.header.min(self.keep_alive) / 4
    }
}

/// Why a connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    /// The client did not send the head of a request in time.
    Header,
    /// The client sent no further request.
    KeepAlive,
    /// The client does not read a response.
    Write,
}

impl TimeoutKind {
    /// The stable code of `docs/codes.md`.
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Header => "header_timeout",
            Self::KeepAlive => "keep_alive_timeout",
            Self::Write => "slow_reader",
        }
    }
}

/// The progress of one connection. The task of the connection, its stream and its responses share it.
#[derive(Debug, Clone)]
pub(super) struct ConnectionTimeouts(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the task of the connection when its slot is needed.
    close_asked: Notify,
}

#[derive(Debug)]
struct State {
    /// When the client began to send the head of a request. For the first request this is the start of the connection.
    header_since: Option<Instant>,
    /// Whether the connection uses HTTP/2, where bytes between requests need not be the beginning of a request.
    is_http2: bool,
    /// The open requests. Each has the time since when a part of its response has been waiting for the client.
    requests: Slab<Option<Instant>>,
    /// When the last request ended.
    idle_since: Instant,
    /// Since when the connection accepts no bytes.
    blocked_since: Option<Instant>,
    /// The responses that are held back until the connection has sent its buffers. `None` if it has.
    held: Option<Vec<Waker>>,
    /// How often the connection has sent its buffers.
    flushes: u64,
    /// Another client needs the slot of this connection.
    must_close: bool,
}

impl ConnectionTimeouts {
    /// The state of a new connection.
    pub(super) fn new(now: Instant) -> Self {
        let state = State {
            header_since: Some(now),
            is_http2: false,
            requests: Slab::new(),
            idle_since: now,
            blocked_since: None,
            held: None,
            flushes: 0,
            must_close: false,
        };
        Self(Arc::new(Shared { state: Mutex::new(state), close_asked: Notify::new() }))
    }

    /// Adds a request, which stays open until the result is dropped.
    pub(super) fn begin_request(&self, is_http2: bool) -> OpenRequest {
        let mut state = self.0.state.lock();
        state.header_since = None;
        state.is_http2 = is_http2;
        state.must_close = false;
        OpenRequest { timeouts: self.clone(), key: state.requests.insert(None) }
    }

    /// Whether the connection uses HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        self.0.state.lock().is_http2
    }

    /// Whether a write or flush had to wait, and no flush has succeeded since.
    pub(super) fn is_blocked(&self) -> bool {
        self.0.state.lock().held.is_some()
    }

    /// Since when the connection waits for its next request. `None` if it has an open request, or has begun to send
    /// one.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.0.state.lock();
        let is_idle = state.requests.is_empty() && state.header_since.is_none() && !state.must_close;
        is_idle.then_some(state.idle_since)
    }

    /// Asks the connection to close, unless its next request comes first.
    pub(super) fn ask_to_close(&self) {
        self.0.state.lock().must_close = true;
        self.0.close_asked.notify_one();
    }

    /// Waits until somebody [asks the connection to close](Self::ask_to_close).
    pub(super) async fn close_asked(&self) {
        self.0.close_asked.notified().await;
    }

    /// Whether the connection was asked to close, and has got no request since.
    #[cfg(test)]
    pub(super) fn must_close(&self) -> bool {
        self.0.state.lock().must_close
    }

    /// The timeout that the connection has reached, if any.
    pub(super) fn expired(&self, limits: TimeoutLimits, now: Instant) -> Option<TimeoutKind> {
        let state = self.0.state.lock();
        let over = |since: Option<Instant>, limit| since.is_some_and(|since| since + limit <= now);
        if over(state.blocked_since, limits.write) || state.requests.iter().any(|(_, since)| over(*since, limits.write))
        {
            Some(TimeoutKind::Write)
        } else if over(state.header_since, limits.header) {
            Some(TimeoutKind::Header)
        } else if state.requests.is_empty()
            && state.header_since.is_none()
            && (state.must_close || over(Some(state.idle_since), limits.keep_alive))
        {
            // A client that has begun its next request must get the answer.
            Some(TimeoutKind::KeepAlive)
        } else {
            None
        }
    }

    fn has_read(&self) {
        let mut state = self.0.state.lock();
        if state.requests.is_empty() && !state.is_http2 && state.header_since.is_none() {
            state.header_since = Some(Instant::now());
        }
    }

    fn has_written(&self, blocked: bool) {
        let mut state = self.0.state.lock();
        if !blocked {
            state.blocked_since = None;
        } else if state.blocked_since.is_none() {
            state.blocked_since = Some(Instant::now());
            state.held.get_or_insert_default();
        }
    }

    fn has_flushed(&self) {
        let mut state = self.0.state.lock();
        state.blocked_since = None;
        state.flushes += 1;
        let held = state.held.take();
        drop(state);

        held.into_iter().flatten().for_each(Waker::wake);
    }

    /// Waits until the connection is not blocked. Otherwise the buffers of HTTP and TLS would take another 200 KiB of
    /// a stream, which newer prices could no longer replace.
    ///
    /// `held_at` notes the flushes at the beginning of the wait. Each flush gives a response one turn, even if a
    /// download on the same connection has blocked it again.
    fn poll_unblocked(&self, held_at: &mut Option<u64>, cx: &Context<'_>) -> Poll<()> {
        let State { held, flushes, .. } = &mut *self.0.state.lock();
        let has_turn = held_at.is_some_and(|at| at != *flushes);
        let (Some(held), false) = (held, has_turn) else {
            *held_at = None;
            return Poll::Ready(());
        };

        *held_at = Some(*flushes);
        if !held.iter().any(|known| known.will_wake(cx.waker())) {
            held.push(cx.waker().clone());
        }
        Poll::Pending
    }
}

/// An open request.
#[derive(Debug)]
pub(super) struct OpenRequest {
    timeouts: ConnectionTimeouts,
    key: usize,
}

impl OpenRequest {
    /// Sets since when a part of the response has been waiting for the client.
    fn set_waiting(&self, since: Option<Instant>) {
        if let Some(waiting) = self.timeouts.0.state.lock().requests.get_mut(self.key) {
            *waiting = since;
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut state = self.timeouts.0.state.lock();
        state.requests.try_remove(self.key);
        state.idle_since = Instant::now();
    }
}

/// A connection that reports its progress.
#[derive(Debug)]
pub(super) struct TimedStream<T> {
    inner: T,
    timeouts: ConnectionTimeouts,
}

impl<T> TimedStream<T> {
    pub(super) fn new(inner: T, timeouts: ConnectionTimeouts) -> Self {
        Self { inner, timeouts }
    }

    /// The connection itself, after it has left the HTTP server.
    pub(crate) fn into_inner(self) -> T {
        self.inner
    }

    fn report<R>(&self, written: Poll<R>) -> Poll<R> {
        self.timeouts.has_written(written.is_pending());
        written
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TimedStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, into);
        if into.filled().len() > before {
            self.timeouts.has_read();
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for TimedStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.report(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, bytes);
        self.report(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With TLS, writes go to a buffer, so only flushing shows that the connection is blocked.
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        if flushed.is_ready() {
            self.timeouts.has_flushed();
            return flushed;
        }
        self.report(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.report(ended)
    }
}

/// The body of a response. It keeps the permits of its request until it is sent or dropped.
pub(super) struct TimedBody<G> {
    body: Body,
    request: OpenRequest,
    held_at: Option<u64>,
    _held: G,
}

impl<G: Send + Unpin + 'static> TimedBody<G> {
    /// Wraps the body of the response to a request. `held` is dropped with the body.
    pub(super) fn wrap(body: Body, request: OpenRequest, held: G) -> Body {
        Body::new(Self { body, request, held_at: None, _held: held }.boxed_unsync())
    }
}

impl<G: Unpin> HttpBody for TimedBody<G> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { request, held_at, .. } = &mut *self;
        if request.timeouts.poll_unblocked(held_at, cx).is_pending() {
            // The connection itself has a timeout while it is blocked.
            self.request.set_waiting(None);
            return Poll::Pending;
        }

        // The connection asks for more only when it has sent the previous part.
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        self.request.set_waiting(matches!(polled, Poll::Ready(Some(_))).then(Instant::now));
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: TimeoutLimits = TimeoutLimits {
        header: Duration::from_secs(10),
        keep_alive: Duration::from_secs(75),
        write: Duration::from_secs(30),
    };

    fn after(seconds: u64) -> Instant {
        Instant::now() + Duration::from_secs(seconds)
    }

    #[tokio::test]
    async fn response_is_held_back_until_the_connection_has_sent_its_buffers() {
        use futures_util::future::poll_immediate;
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter, duplex};

        let timeouts = ConnectionTimeouts::new(Instant::now());
        let (mut client, server) = duplex(1);
        let mut server = TimedStream::new(BufWriter::new(server), timeouts.clone());
        server.write_all(b"ab").await.unwrap();
        assert!(poll_immediate(server.flush()).await.is_none());
        // Like TLS, the buffer still accepts data.
        server.write_all(b"c").await.unwrap();

        let mut body = TimedBody::wrap(Body::from("price"), timeouts.begin_request(true), ());
        assert!(poll_immediate(body.frame()).await.is_none());
        let mut text = [0; 3];
        tokio::try_join!(server.flush(), client.read_exact(&mut text)).unwrap();

        // A download blocks the connection again before the response gets its turn.
        server.write_all(b"de").await.unwrap();
        assert!(poll_immediate(server.flush()).await.is_none());
        assert!(poll_immediate(body.frame()).await.is_some());
        assert!(poll_immediate(body.frame()).await.is_none());
    }

    #[test]
    fn first_header_timeout_begins_with_the_connection() {
        let timeouts = ConnectionTimeouts::new(Instant::now());
        assert_eq!(timeouts.expired(LIMITS, after(9)), None);
        assert_eq!(timeouts.expired(LIMITS, after(10)), Some(TimeoutKind::Header));
        let request = timeouts.begin_request(false);
        assert_eq!(timeouts.expired(LIMITS, after(10_000)), None, "a request has no time limit");
        drop(request);
    }

    #[test]
    fn later_header_timeouts_begin_with_the_first_byte() {
        let timeouts = ConnectionTimeouts::new(Instant::now());
        drop(timeouts.begin_request(false));
        assert_eq!(timeouts.expired(LIMITS, after(74)), None);
        assert_eq!(timeouts.expired(LIMITS, after(76)), Some(TimeoutKind::KeepAlive));
        timeouts.ask_to_close();
        assert_eq!(timeouts.expired(LIMITS, after(1)), Some(TimeoutKind::KeepAlive));
        timeouts.has_read();
        assert_eq!(timeouts.expired(LIMITS, after(1)), None, "the next request has begun");
        assert_eq!(timeouts.expired(LIMITS, after(11)), Some(TimeoutKind::Header));
    }

    #[test]
    fn http2_pings_do_not_count_as_requests() {
        let timeouts = ConnectionTimeouts::new(Instant::now());
        drop(timeouts.begin_request(true));
        timeouts.has_read();
        assert_eq!(timeouts.expired(LIMITS, after(70)), None);
        assert_eq!(timeouts.expired(LIMITS, after(76)), Some(TimeoutKind::KeepAlive));
        let request = timeouts.begin_request(true);
        assert_eq!(timeouts.expired(LIMITS, after(1_000)), None);
        drop(request);
    }

    #[test]
    fn client_that_reads_nothing_times_out() {
        let timeouts = ConnectionTimeouts::new(Instant::now());
        let request = timeouts.begin_request(true);
        request.set_waiting(Some(Instant::now()));
        assert_eq!(timeouts.expired(LIMITS, after(31)), Some(TimeoutKind::Write));
        request.set_waiting(None);
        assert_eq!(timeouts.expired(LIMITS, after(31)), None);
        timeouts.has_written(true);
        timeouts.has_written(true);
        assert_eq!(timeouts.expired(LIMITS, after(31)), Some(TimeoutKind::Write));
        timeouts.has_written(false);
        assert_eq!(timeouts.expired(LIMITS, after(31)), None);
        drop(request);
    }
}
