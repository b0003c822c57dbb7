//! Serves one connection, from its first byte to its last request.

use std::{
    convert::Infallible,
    fmt,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use ::metrics::Gauge;
use axum::{
    Router,
    body::Body,
    http::{HeaderValue, header},
    response::Response,
};
use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, poll_immediate, ready};
use hyper::{
    Request, StatusCode, Version,
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
    upgrade::Upgraded,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::server::Acceptor;
use tickwire_access::admission::{Connection, ConnectionLimiter, LimitExceeded, Via};
use tickwire_channels::Transport;
use tickwire_runtime::{lifecycle::Tasks, metrics, metrics::Counted, tls::Tls};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::Instant,
};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};
use tower::Service as _;

use super::{
    AcceptedStream, DirectRoute, Port, PortKind, PortProtocol,
    direct::DirectConnection,
    endless::{EndlessResponse, Handover, SendError},
    idle::HttpConnections,
    proxy_protocol,
    proxy_protocol::ProxyHeader,
    refuse,
    rewind::RewindStream,
    timeouts::{ConnectionTimeouts, TimedBody, TimedStream, TimeoutKind, TimeoutLimits},
};

/// Serves the connections of a port.
pub(super) struct Server {
    kind: PortKind,
    router: Router,
    direct: Option<Arc<dyn DirectRoute>>,
    limiter: Option<Arc<ConnectionLimiter>>,
    tls: Option<Arc<Tls>>,
    limits: TimeoutLimits,
    http1: http1::Builder,
    http2: http2::Builder<Tasks>,
    connections: Arc<HttpConnections>,
    protocol: Option<Arc<dyn PortProtocol>>,
    tasks: Tasks,
}

/// The state of an HTTP connection that outlives the HTTP server, which is dropped during an endless response.
struct ServedConnection {
    connection: Connection,
    timeouts: ConnectionTimeouts,
    /// When the connection reaches its maximum age.
    retires_at: Option<Instant>,
}

/// The head of a request. The address of an event stream may name a thousand topics.
const HEAD_BYTES: u32 = 64 * 1024;

/// How long an idle client may take to read that its connection closes.
const GOODBYE: Duration = Duration::from_secs(5);

/// The first byte of a TLS connection, a handshake record (RFC 8446, section 5.1). No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 22;

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl Server {
    pub(super) fn new(port: &Port, tasks: &Tasks) -> Self {
        /// The same limit as for sockets.
        const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
        let limits =
            TimeoutLimits { header: port.timeouts.header, keep_alive: port.timeouts.keep_alive, write: WRITE_TIMEOUT };
        Self {
            kind: port.kind,
            router: port.router.clone(),
            direct: port.direct.clone(),
            limiter: port.limiter.clone(),
            tls: port.tls.clone(),
            limits,
            http1: http1_builder(),
            http2: http2_builder(tasks),
            connections: Arc::default(),
            protocol: port.protocol.clone(),
            tasks: tasks.clone(),
        }
    }

    /// Whether the port has another protocol than HTTP.
    fn has_other_protocol(&self) -> bool {
        self.protocol.is_some()
    }

    /// Whether a client may wait for the server before it sends anything.
    pub(super) fn speaks_first(&self) -> bool {
        self.protocol.as_ref().is_some_and(|protocol| protocol.workers().is_none())
    }

    /// Whether the port has another protocol than HTTP, and that protocol accepts PROXY headers.
    fn has_proxy_protocol(&self) -> bool {
        self.protocol.as_ref().is_some_and(|protocol| protocol.has_proxy_protocol())
    }

    /// Keeps some slots free for further connections.
    pub(super) fn keep_free_slots(&self, now: Instant) {
        if let Some(limiter) = &self.limiter {
            self.connections.keep_free_slots(limiter, now);
        }
    }

    /// Takes a connection that exceeds a limit. It is served if it can have the slot of an idle connection, and refused
    /// otherwise.
    pub(super) fn replace_idle_or_refuse(
        self: &Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        exceeded: LimitExceeded,
        open: &Gauge,
    ) {
        let Some(limiter) = self.limiter.clone() else { return };
        if self.has_other_protocol() {
            return self.refuse(&limiter, stream, Vec::new(), peer, exceeded);
        }
        let started = Instant::now();
        let Some(waiting) = self.connections.replace_idle(peer, exceeded, started) else {
            return self.refuse(&limiter, stream, Vec::new(), peer, exceeded);
        };
        let (server, open) = (Arc::clone(self), open.clone());
        self.tasks.spawn("connection", async move {
            let admitted = server.connections.wait_for_slot(&limiter, peer).await;
            drop(waiting);
            match admitted {
                Ok(connection) => {
                    let _counted = Counted::of(&open);
                    server.serve(stream, Vec::new(), connection, started).await;
                }
                Err(exceeded) => server.refuse(&limiter, stream, Vec::new(), peer, exceeded),
            }
        });
    }

    /// Serves a connection. `read` are its first bytes if any were read, which happens only on ports without TLS.
    pub(super) async fn serve(&self, stream: TcpStream, read: Vec<u8>, connection: Connection, started: Instant) {
        let Some((stream, read, connection)) = Box::pin(self.pass_proxy(stream, read, connection, started)).await
        else {
            return;
        };
        if let Some(protocol) = &self.protocol {
            return Box::pin(self.serve_protocol(&**protocol, stream, read, connection, started)).await;
        }
        let peer = connection.peer;
        let first = tokio::select! {
            first = tokio::time::timeout_at(started + self.limits.header, first_byte(&read, &stream)) => first,
            () = self.tasks.cancelled().cancelled() => return,
        };
        let refused = match (first, &self.tls) {
            (Err(_), _) => return self.report_timeout(TimeoutKind::Header, peer),
            // The client closed the connection without a request, as health checks of load balancers do.
            (Ok(None), _) => return,
            (Ok(Some(TLS_HANDSHAKE)), Some(tls)) => {
                return Box::pin(self.serve_tls(tls, stream, connection, started)).await;
            }
            (Ok(Some(_)), Some(_)) => send_refusal(Box::pin(refuse::plain_on_tls(stream, self.kind.label, peer))).await,
            (Ok(Some(first)), None) => {
                let stream = RewindStream::of_tcp(read.into(), stream).await;
                return Box::pin(self.serve_plain(first, stream, connection, started, None)).await;
            }
        };
        log_refusal(refused, peer);
    }

    /// Tells a client that there are too many connections, unless too many clients are being told at the moment.
    fn refuse(
        &self,
        limiter: &ConnectionLimiter,
        mut stream: TcpStream,
        mut read: Vec<u8>,
        peer: SocketAddr,
        exceeded: LimitExceeded,
    ) {
        const TIMEOUT: Duration = Duration::from_secs(1);
        if self.speaks_first() {
            // CoAP clients take the end of the connection for a refusal, and the server does not know how the protocol
            // of a custom listener refuses.
            return exceeded.report(peer);
        }
        let Some(protocol) = self.protocol.clone() else {
            return refuse::connection(self.tls.as_deref(), limiter, stream, read, peer, exceeded, &self.tasks);
        };
        exceeded.report(peer);
        let Ok(permit) = Arc::clone(&limiter.refusals).try_acquire_owned() else { return };
        let tls = self.tls.as_ref().map(|tls| TlsAcceptor::from(tls.config(self.kind.alpn)));
        self.tasks.spawn("refusal", async move {
            let _permit = permit;
            let told = async {
                proxy_protocol::read(&mut stream, &mut read).await?;
                match tls {
                    None => protocol.refuse(AcceptedStream::Plain(stream, read)).await,
                    Some(tls) => protocol.refuse(AcceptedStream::Tls(Box::new(tls.accept(stream).await?))).await,
                }
            };
            // It does not matter whether the client reads it.
            let _ = tokio::time::timeout(TIMEOUT, told).await;
        });
    }

    /// Whether a connection must begin with a PROXY header. On the other ports, a trusted proxy may name its clients in
    /// its requests instead.
    pub(super) fn needs_proxy_header(&self, connection: &Connection) -> bool {
        connection.via == Via::ProxyItself && self.has_proxy_protocol()
    }

    /// Reads the PROXY header of a connection, if it has one. Returns the bytes after it, and the connection of the
    /// client. `None` if it is refused.
    ///
    /// Only trusted proxies are believed. Other headers are skipped: a load balancer that preserves the addresses of
    /// its clients sends them too, and then the connection has the right address already.
    async fn pass_proxy(
        &self,
        mut stream: TcpStream,
        mut read: Vec<u8>,
        connection: Connection,
        started: Instant,
    ) -> Option<(TcpStream, Vec<u8>, Connection)> {
        if self.speaks_first() && !self.has_proxy_protocol() {
            // Any bytes may belong to the protocol, and its client may wait for the server.
            return Some((stream, read, connection));
        }
        let header = self.read_proxy_header(&mut stream, &mut read, &connection, started).await?;
        let (ProxyHeader::Client(client), Via::ProxyItself, Some(limiter)) = (header, connection.via, &self.limiter)
        else {
            return Some((stream, read, connection));
        };
        let admitted = match self.has_other_protocol() {
            true => limiter.admit_proxied(&connection, client),
            false => limiter.admit_passed_on(&connection, client),
        };
        match admitted {
            Ok(connection) => Some((stream, read, connection)),
            Err(exceeded) => {
                self.refuse(limiter, stream, read, client, exceeded);
                None
            }
        }
    }

    /// `None` if the connection has ended or is refused.
    async fn read_proxy_header(
        &self,
        stream: &mut TcpStream,
        read: &mut Vec<u8>,
        connection: &Connection,
        started: Instant,
    ) -> Option<ProxyHeader> {
        let reading = tokio::time::timeout_at(started + self.limits.header, proxy_protocol::read(stream, read));
        let header = tokio::select! {
            header = reading => header,
            () = self.tasks.cancelled().cancelled() => return None,
        };
        let is_needed = self.needs_proxy_header(connection);
        let is_allowed = !self.has_other_protocol() || self.has_proxy_protocol();
        let cause = match header {
            Ok(Ok(ProxyHeader::Absent)) if is_needed => "the connection does not begin with a PROXY header",
            Ok(Ok(header)) if is_allowed || header == ProxyHeader::Absent => return Some(header),
            Ok(Ok(_)) => "the connection begins with a PROXY header, but mqtt.proxy_protocol is not set",
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => &error.to_string(),
            // Health checks of load balancers close the connection.
            Ok(Err(_)) => return None,
            Err(_) if is_needed => "no PROXY header in limits.header_timeout",
            Err(_) => {
                self.report_timeout(TimeoutKind::Header, connection.peer);
                return None;
            }
        };
        refuse::log("proxy_header", self.kind.label, connection.peer, cause);
        None
    }

    async fn serve_protocol(
        &self,
        protocol: &dyn PortProtocol,
        stream: TcpStream,
        read: Vec<u8>,
        connection: Connection,
        started: Instant,
    ) {
        let Some(tls) = &self.tls else {
            return protocol.serve(AcceptedStream::Plain(stream, read), connection, started + self.limits.header).await;
        };
        let config = tls.config(self.kind.alpn);
        let stream = match Box::pin(handshake(stream, config, started, self.limits.header)).await {
            Ok(stream) => AcceptedStream::Tls(Box::new(stream)),
            Err(reason) => return refuse::log("tls_handshake", self.kind.label, connection.peer, &reason),
        };
        protocol.serve(stream, connection, Instant::now() + self.limits.header).await;
    }

    /// Serves a connection on a port without TLS. `first` is its first byte, `answer` is the response to its first
    /// request if there is one already.
    pub(super) async fn serve_plain(
        &self,
        first: u8,
        stream: RewindStream<TcpStream>,
        connection: Connection,
        started: Instant,
        answer: Option<Response>,
    ) {
        let peer = connection.peer;
        if first == TLS_HANDSHAKE {
            let refused = send_refusal(Box::pin(refuse::tls_on_plain(stream, self.kind.label, peer))).await;
            return log_refusal(refused, peer);
        }
        Box::pin(self.serve_http(stream, connection, started, answer)).await;
    }

    async fn serve_tls(&self, tls: &Tls, stream: TcpStream, connection: Connection, started: Instant) {
        let config = tls.config(self.kind.alpn);
        // Without the boxes, this future would have room for several TLS sessions as long as the connection lives.
        let connected = tokio::select! {
            connected = Box::pin(handshake(stream, config, started, self.limits.header)) => connected.map(Box::new),
            () = self.tasks.cancelled().cancelled() => return,
        };
        match connected {
            Ok(stream) => Box::pin(self.serve_http(RewindStream::new(stream), connection, Instant::now(), None)).await,
            Err(reason) => refuse::log("tls_handshake", self.kind.label, connection.peer, &reason),
        }
    }

    /// How long a client may take for the head of a request.
    pub(super) fn header_timeout(&self) -> Duration {
        self.limits.header
    }

    /// Counts and logs a connection that is closed because of a timeout.
    pub(super) fn report_timeout(&self, kind: TimeoutKind, peer: SocketAddr) {
        let port = self.kind.label;
        match kind {
            TimeoutKind::Header => {
                refuse::log(kind.code(), port, peer, "client sent no complete request head in limits.header_timeout");
            }
            TimeoutKind::Write => refuse::log(kind.code(), port, peer, "client does not read the response"),
            // This is how most long connections end, so it is not logged.
            TimeoutKind::KeepAlive => metrics::refused(kind.code()),
        }
    }

    /// Serves a connection until it ends, times out or has to close. The time for its first request counts from
    /// `started`.
    async fn serve_http<T>(
        &self,
        mut stream: RewindStream<T>,
        connection: Connection,
        started: Instant,
        mut first_response: Option<Response>,
    ) where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let peer = connection.peer;
        let retires_at = self.limiter.as_ref().and_then(|limiter| limiter.retires_at()).map(Instant::from_std);
        let http = ServedConnection { connection, timeouts: ConnectionTimeouts::new(started), retires_at };
        let _listed = self.connections.add(peer, &http.timeouts);
        // The boxes are freed before an endless response is sent.
        let Some(version) = Box::pin(self.read_version(&mut stream, &http, started)).await else { return };
        if let Some(route) = self.direct.as_deref().filter(|_| first_response.is_none() && stream.has_unread(b"POST")) {
            match Box::pin(self.serve_direct(route, &mut stream, &http)).await {
                Ok(unanswered) => stream.rewind(&unanswered),
                // A timeout of the kernel means a dead client, not a slow one.
                Err(error) if error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none() => {
                    return self.report_timeout(TimeoutKind::Write, peer);
                }
                Err(error) => return log_end(&error),
            }
        }
        loop {
            let served = Box::pin(self.serve_requests(stream, version, &http, first_response.take())).await;
            let Some((returned, response)) = served else { return };
            stream = returned;
            let is_last = response.is_last;
            match response.send(&mut stream, self.limits.write).await {
                Ok(()) if is_last => return,
                Ok(()) => {}
                Err(SendError::SlowReader(_)) => return self.report_timeout(TimeoutKind::Write, peer),
                Err(SendError::Ended(error)) => return log_end(&error),
            }
        }
    }

    /// Serves requests without the HTTP server, until the connection may have to end.
    async fn serve_direct(
        &self,
        route: &dyn DirectRoute,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        ServedConnection { connection, timeouts, retires_at }: &ServedConnection,
    ) -> io::Result<BytesMut> {
        let until = async {
            let is_over = |now| timeouts.expired(self.limits, now).is_some() || retires_at.is_some_and(|at| at <= now);
            while !is_over(Instant::now()) {
                let next = Instant::now() + self.limits.check_interval();
                tokio::select! {
                    () = tokio::time::sleep_until(retires_at.map_or(next, |at| at.min(next))) => {}
                    () = timeouts.close_asked() => {}
                    () = self.tasks.cancelled().cancelled() => return,
                }
            }
        };
        let limiter = self.limiter.as_deref();
        let direct = DirectConnection { route, connection, limiter, timeouts, write_timeout: self.limits.write };
        direct.serve(&mut TimedStream::new(stream, timeouts.clone()), until).await
    }

    /// Whether a connection begins with HTTP/2, or else with HTTP/1. `None` if it fails, times out or has to close
    /// before that is known.
    async fn read_version<T: AsyncRead + Unpin>(
        &self,
        stream: &mut RewindStream<T>,
        http: &ServedConnection,
        started: Instant,
    ) -> Option<Version> {
        /// RFC 9113, section 3.4.
        const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        // A busy node may get here late. With a deadline in the past, it would not read the bytes that were in time.
        let deadline = (started + self.limits.header).max(Instant::now() + Duration::from_millis(1));
        tokio::select! {
            biased;
            has_preface = stream.starts_with(HTTP2_PREFACE) => match has_preface {
                Ok(true) => return Some(Version::HTTP_2),
                Ok(false) => return Some(Version::HTTP_11),
                Err(error) => log_end(&error),
            },
            () = tokio::time::sleep_until(deadline) => self.report_timeout(TimeoutKind::Header, http.connection.peer),
            () = self.should_close(&http.timeouts, http.retires_at) => {}
        }
        None
    }

    /// Has the HTTP server serve requests. Returns the connection if an endless response leaves the server, and `None`
    /// if the connection is over.
    async fn serve_requests<T>(
        &self,
        stream: RewindStream<T>,
        version: Version,
        http: &ServedConnection,
        first_response: Option<Response>,
    ) -> Option<(RewindStream<T>, EndlessResponse)>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let ServedConnection { connection, timeouts, retires_at } = http;
        let retires_at = *retires_at;
        let first_response = Mutex::new(first_response);
        let handover = Handover::default();
        let service = service_fn(|request: Request<Incoming>| {
            let is_http2 = request.version() >= Version::HTTP_2;
            let open_request = timeouts.begin_request(is_http2);
            let offer = handover.offer(&request);
            let answer = match first_response.lock().take() {
                Some(answer) => Either::Left(ready(Ok((answer, connection.clone())))),
                None => Either::Right(self.answer(connection, request)),
            };
            let cancelled = self.tasks.cancelled().clone();
            async move {
                let (mut response, connection) = answer.await?;
                let is_last = cancelled.is_cancelled() || retires_at.is_some_and(|at| at <= Instant::now());
                if is_last && !is_http2 {
                    announce_close(&mut response);
                }
                let response = response.map(|body| TimedBody::wrap(body, open_request, connection));
                Ok::<_, Infallible>(match offer {
                    Some(offer) => offer.apply(response),
                    None => response,
                })
            }
        });
        let stream = TokioIo::new(TimedStream::new(stream, timeouts.clone()));
        let mut served = if version == Version::HTTP_2 {
            Either::Right(self.http2.serve_connection(stream, service))
        } else {
            Either::Left(self.http1.serve_connection(stream, service).with_upgrades())
        };
        let mut checks = tokio::time::interval(self.limits.check_interval());
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut should_close = pin!(self.should_close(timeouts, retires_at));
        let mut closing_since: Option<Instant> = None;
        let mut response = loop {
            let checked_at = tokio::select! {
                // Received bytes are read before the timeouts are checked, so that a busy node does not close
                // connections that were in time.
                biased;
                ended = &mut served => {
                    if let Err(error) = ended {
                        log_end(&error);
                    }
                    return None;
                }
                response = poll_fn(|_| handover.poll_take(timeouts)) => break response,
                now = checks.tick() => Some(now),
                () = timeouts.close_asked() => Some(Instant::now()),
                () = should_close.as_mut(), if closing_since.is_none() => None,
            };
            if let Some(now) = checked_at {
                match (timeouts.expired(self.limits, now), closing_since) {
                    (None, _) => continue,
                    (Some(TimeoutKind::KeepAlive), None) => {
                        self.report_timeout(TimeoutKind::KeepAlive, connection.peer)
                    }
                    (Some(TimeoutKind::KeepAlive), Some(since)) if now < since + GOODBYE => continue,
                    (Some(TimeoutKind::KeepAlive), Some(_)) => return None,
                    (Some(kind), _) => {
                        self.report_timeout(kind, connection.peer);
                        return None;
                    }
                }
            }
            closing_since = Some(Instant::now());
            match &mut served {
                // Finishes the current request and accepts no further one.
                Either::Left(served) => Pin::new(served).graceful_shutdown(),
                // The client learns which of its requests will be served, and sends the next one on another connection.
                Either::Right(served) => Pin::new(served).graceful_shutdown(),
            }
        };
        response.is_last |= closing_since.is_some();
        let Either::Left(served) = served else { return None };
        let parts = served.into_parts()?;
        let mut stream = parts.io.into_inner().into_inner();
        // The client may have sent its next request already.
        stream.rewind(&parts.read_buf);
        Some((stream, response))
    }

    /// Waits until the connection has to close, because the node drains or the connection has reached its maximum age.
    ///
    /// HTTP/2 can announce the end at any time. HTTP/1.1 can only announce it in a response, with `Connection: close`.
    /// Without that a client that publishes in a loop would lose the request that it is sending. So an old HTTP/1.1
    /// connection stays open for its next request, and a draining node waits a moment for it.
    async fn should_close(&self, timeouts: &ConnectionTimeouts, retires_at: Option<Instant>) {
        const LAST_REQUEST: Duration = Duration::from_secs(1);
        let cancelled = self.tasks.cancelled();
        if let Some(at) = retires_at {
            let is_old = tokio::time::timeout_at(at, cancelled.cancelled()).await.is_err();
            if is_old && timeouts.is_http2() {
                return;
            }
        }
        cancelled.cancelled().await;
        // Nobody publishes on the admin port, and it ends last.
        if self.kind.is_public && !timeouts.is_http2() {
            tokio::time::sleep(LAST_REQUEST).await;
        }
    }

    /// Answers a request. The returned connection holds the permits of the request, until the response is sent.
    fn answer(
        &self,
        connection: &Connection,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = Result<(Response, Connection), Infallible>> + Send + 'static {
        let admitted = match &self.limiter {
            Some(limiter) => limiter.admit_request(connection, request.headers()),
            None => Ok(connection.clone()),
        };
        let (mut router, kind, own) = (self.router.clone(), self.kind, connection.clone());
        async move {
            match admitted {
                Ok(connection) => {
                    request.extensions_mut().insert(connection.clone());
                    Ok((router.call(request.map(Body::new)).await?, connection))
                }
                Err((peer, exceeded)) => {
                    exceeded.report(peer);
                    Ok((kind.refusal(exceeded), own))
                }
            }
        }
    }
}

/// Tells an HTTP/1.1 client that the connection closes after this response. An upgrade needs the header for itself, and
/// ends the requests anyway.
fn announce_close(response: &mut Response) {
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Sends the explanation of a refusal. `None` if the client does not read it in time.
///
/// The refusal is boxed because it has a buffer, which would otherwise be part of the task of every connection.
async fn send_refusal<T>(refusal: Pin<Box<impl Future<Output = T>>>) -> Option<T> {
    const TIMEOUT: Duration = Duration::from_secs(1);
    tokio::time::timeout(TIMEOUT, refusal).await.ok()
}

/// Usually the client has closed the connection.
fn log_end(error: &impl fmt::Display) {
    tracing::debug!(%error, "connection ended");
}

fn log_refusal(sent: Option<std::io::Result<()>>, peer: SocketAddr) {
    if let Some(Err(error)) = sent {
        tracing::debug!(%peer, %error, "client closed the connection before it read why it was refused");
    }
}

/// Performs the TLS handshake. The client has `timeout` for its first message, counted from `started`, and again for
/// its answer to ours. The time that the node needs for the signature, or waits for it when many clients connect, does
/// not count.
async fn handshake(
    stream: TcpStream,
    config: Arc<rustls::ServerConfig>,
    started: Instant,
    timeout: Duration,
) -> Result<TlsStream<TcpStream>, String> {
    let failed = |error: std::io::Error| format!("the TLS handshake failed: {error}");
    let late = |_| format!("no TLS handshake in {timeout:?}; see limits.header_timeout");
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let hello = tokio::time::timeout_at(started + timeout, hello).await.map_err(late)?.map_err(failed)?;
    let mut rest = pin!(hello.into_stream(config));
    // The first poll computes the signature.
    match poll_immediate(rest.as_mut()).await {
        Some(connected) => connected.map_err(failed),
        None => tokio::time::timeout(timeout, rest).await.map_err(late)?.map_err(failed),
    }
}

/// The first byte of a connection, which is peeked at unless it was read. `None` if the client closes the connection
/// before.
async fn first_byte(read: &[u8], stream: &TcpStream) -> Option<u8> {
    if let Some(first) = read.first() {
        return Some(*first);
    }
    let mut first = [0];
    let peeked = stream.peek(&mut first).await;
    matches!(peeked, Ok(1)).then_some(first[0])
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(HEAD_BYTES as usize).half_close(false);
    builder
}

fn http2_builder(tasks: &Tasks) -> http2::Builder<Tasks> {
    const PING_INTERVAL: Duration = Duration::from_secs(20);
    /// Open requests of one connection.
    const STREAMS_MAX: u32 = 100;
    /// Streams that a client opens and resets before the server handles them. A connection with more of them is closed
    /// (CVE-2023-44487).
    const RESETS_MAX: usize = 20;
    /// Streams that the server resets because of a late frame. This happens whenever a call is refused before its
    /// message has arrived. hyper counts them over the whole life of a connection, and a proxy keeps one connection
    /// with the calls of many clients for days.
    const LATE_FRAMES_MAX: usize = 1_000_000;
    /// Buffered bytes of one response. With the number of streams this bounds the memory of a connection. Newer prices
    /// cannot replace these bytes.
    const SEND_BUFFER: usize = 16 * 1024;
    /// HTTP/2 counts 32 bytes more for each header, and HTTP/1.1 allows 100 headers.
    const HEADER_LIST_BYTES: u32 = HEAD_BYTES + 100 * 32;
    let mut builder = http2::Builder::new(tasks.clone());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(LATE_FRAMES_MAX)
        .initial_stream_window_size(super::STREAM_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER)
        // This also limits CONTINUATION frames (CVE-2024-27316).
        .max_header_list_size(HEADER_LIST_BYTES);
    builder
}

/// Takes an upgraded connection from the HTTP server, with the bytes that have already been read. `None` if the
/// connection does not come from a listener of this module.
pub fn into_transport(upgraded: Upgraded) -> Option<std::io::Result<(Transport, Bytes)>> {
    let upgraded = match unwrap_upgraded::<TcpStream>(upgraded) {
        Ok((read, stream)) => return Some(stream.into_std().map(|stream| (Transport::Tcp(stream), read))),
        Err(upgraded) => upgraded,
    };
    let (read, stream) = unwrap_upgraded::<Box<TlsStream<TcpStream>>>(upgraded).ok()?;
    let (stream, session) = (*stream).into_inner();
    Some(stream.into_std().map(|stream| (Transport::Tls(stream, Box::new(session)), read)))
}

/// The bytes that have already been read, and the connection, if it is a `T`.
fn unwrap_upgraded<T>(upgraded: Upgraded) -> Result<(Bytes, T), Upgraded>
where
    T: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let parts = upgraded.downcast::<TokioIo<TimedStream<RewindStream<T>>>>()?;
    let mut stream = parts.io.into_inner().into_inner();
    // Copying frees hyper's buffer of 8 KiB. Most clients have sent nothing yet.
    stream.rewind(&parts.read_buf);
    Ok(stream.into_parts())
}
