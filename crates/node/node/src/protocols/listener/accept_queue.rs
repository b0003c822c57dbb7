//! The accept loop of a port, and the connections that have not sent a request yet.
//!
//! When many clients reconnect, the kernel's queue must not overflow. So connections are accepted at once and served at
//! a limited rate. A waiting connection costs a file descriptor and a few words of memory. It gets a task only when its
//! first bytes arrive, if at all.

use std::{
    collections::VecDeque,
    io,
    io::{Read as _, Write as _},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::{Gauge, gauge};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{FutureExt as _, future::poll_immediate};
use mio::{Events, Token};
use slab::Slab;
use tickwire_access::admission::{Connection, Via};
use tickwire_channels::{Adopting, SocketInfo, Transport};
use tickwire_faults::{Unit, point};
use tickwire_runtime::{lifecycle::Tasks, metrics, metrics::Counted, telemetry::Throttle};
use tokio::{
    io::{Interest, unix::AsyncFd},
    net::TcpStream,
};

use super::{
    PendingUpgrade, Port, PortProtocol, SocketUpgrades, Takeover, UpgradeDecision, adopt, proxy_protocol,
    rewind::RewindStream, serve::Server, timeouts::TimeoutKind, upgrade::encode_head,
};

/// The token of the listener.
const LISTENER: Token = Token(usize::MAX);

/// How many connections are accepted and served before the task yields to others.
const ACCEPTS_PER_TURN: usize = 256;
const SERVED_PER_TURN: usize = 32;
/// Fewer connections are served while the kernel's queue has more: a client that finds the queue full retries after a
/// second at the earliest.
const SERVED_WHILE_ACCEPTING: usize = 8;

/// The shortest pause when `limits.accepts_per_second` is reached. A wake-up for each connection would cost more than
/// the connection.
const PACE_PAUSE_MIN: Duration = Duration::from_millis(5);

/// How much of the first request is read here. The HTTP server reads longer requests.
const READ_BYTES: usize = 8 * 1024;

/// The listener of a port and its connections without a request.
#[derive(Debug)]
pub(crate) struct AcceptQueue {
    listener: mio::net::TcpListener,
    poll: mio::Poll,
    /// Wakes the task when `poll` has events.
    poll_ready: AsyncFd<mio::Registry>,
    events: Events,
    /// Accepted connections that have not been read yet.
    accepted: VecDeque<PendingConnection>,
    /// Connections without any bytes yet. `poll` reports their first bytes.
    silent: Slab<Silent>,
    /// The keys of the silent connections whose first bytes have arrived.
    readable: VecDeque<usize>,
    /// Whether the kernel's queue may have more connections.
    acceptable: bool,
    /// No connection is accepted before this time.
    accept_at: Instant,
    /// No connection is served before this time.
    serve_at: Instant,
    /// When silent connections are next checked for timeouts.
    sweep_at: Instant,
    buffer: Vec<u8>,
    open: Gauge,
    server: Arc<Server>,
    tasks: Tasks,
}

/// An accepted connection without a request.
#[derive(Debug)]
struct PendingConnection {
    stream: mio::net::TcpStream,
    connection: Connection,
    since: Instant,
    counted: Counted,
}

#[derive(Debug)]
struct Silent {
    connection: PendingConnection,
    is_readable: bool,
}

impl AcceptQueue {
    pub(super) fn new(port: &Port, tasks: &Tasks) -> io::Result<Self> {
        let poll = mio::Poll::new()?;
        let mut listener = mio::net::TcpListener::from_std(port.listener.try_clone()?);
        poll.registry().register(&mut listener, LISTENER, mio::Interest::READABLE)?;
        let now = Instant::now();
        Ok(Self {
            listener,
            poll_ready: watch(poll.registry().try_clone()?)?,
            poll,
            events: Events::with_capacity(256),
            accepted: VecDeque::new(),
            silent: Slab::new(),
            readable: VecDeque::new(),
            acceptable: true,
            accept_at: now,
            serve_at: now,
            sweep_at: now,
            buffer: vec![0; READ_BYTES],
            open: gauge!(metrics::OPEN, "port" => port.kind.label),
            server: Arc::new(Server::new(port, tasks)),
            tasks: tasks.clone(),
        })
    }

    /// Accepts and serves connections until the tasks are cancelled. Waiting connections are then closed.
    pub(super) async fn run(&mut self, port: &Port) {
        let cancelled = self.tasks.cancelled().clone();
        loop {
            let waited = tokio::select! {
                biased;
                () = cancelled.cancelled() => return,
                waited = self.wait() => waited,
            };
            if let Err(error) = waited {
                tracing::error!(port = port.kind.label, %error, "cannot poll connections");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            let now = Instant::now();
            self.accept(port, now);
            self.serve_next(port, now);
            self.sweep(now);
        }
    }

    /// Waits until there is something to do, and handles the events of the poll.
    async fn wait(&mut self) -> io::Result<()> {
        let to_serve = !self.accepted.is_empty() || !self.readable.is_empty();
        if to_serve && self.serve_at > Instant::now() {
            // The rate is used up, so new connections would have to wait too. The kernel's queue has room for such a
            // short time.
            tokio::time::sleep_until(self.serve_at.into()).await;
        }
        let due =
            [(to_serve, self.serve_at), (self.acceptable, self.accept_at), (!self.silent.is_empty(), self.sweep_at)];
        let due = due.into_iter().filter_map(|(is_due, at)| is_due.then_some(at)).min();
        match due {
            None => self.poll_events().await,
            Some(at) if at > Instant::now() => match tokio::time::timeout_at(at.into(), self.poll_events()).await {
                Ok(polled) => polled,
                Err(_) => Ok(()),
            },
            Some(_) => {
                // Other tasks get a turn, then new events are handled too.
                tokio::task::yield_now().await;
                self.poll_events().now_or_never().unwrap_or(Ok(()))
            }
        }
    }

    /// Waits for events of the poll.
    async fn poll_events(&mut self) -> io::Result<()> {
        let mut ready = self.poll_ready.readable().await?;
        match self.poll.poll(&mut self.events, Some(Duration::ZERO)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        let mut count = 0;
        for event in &self.events {
            count += 1;
            if event.token() == LISTENER {
                self.acceptable = true;
            } else if let Some(silent) = self.silent.get_mut(event.token().0)
                && !std::mem::replace(&mut silent.is_readable, true)
            {
                self.readable.push_back(event.token().0);
            }
        }
        if count < self.events.capacity() {
            ready.clear_ready();
        }
        Ok(())
    }

    /// Accepts the connections in the kernel's queue.
    fn accept(&mut self, port: &Port, now: Instant) {
        if !self.acceptable || self.accept_at > now {
            return;
        }
        for _ in 0..ACCEPTS_PER_TURN {
            match self.listener.accept() {
                Ok((stream, peer)) => self.admit(port, stream, peer, now),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.acceptable = false;
                    return;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    if let Some(pause) = accept_failed(port.kind.label, &error) {
                        self.accept_at = now + pause;
                        return;
                    }
                }
            }
            if self.accept_at > now {
                return;
            }
        }
    }

    /// Queues a connection, or refuses it if it exceeds a limit.
    fn admit(&mut self, port: &Port, stream: mio::net::TcpStream, peer: SocketAddr, now: Instant) {
        point(Unit::Accept, || port.kind.label);
        let connection = match &port.limiter {
            None => Connection { peer, via: Via::Direct, permit: None, address: None },
            Some(limiter) => match limiter.admit_connection(peer, now) {
                Ok(connection) => connection,
                Err(exceeded) => {
                    // Refusing costs time too, so refused connections count in the rate.
                    let wait = limiter.pace(now);
                    self.accept_at = if wait.is_zero() { now } else { now + wait.max(PACE_PAUSE_MIN) };
                    if let Ok(stream) = TcpStream::from_std(stream.into()) {
                        self.server.replace_idle_or_refuse(stream, peer, exceeded, &self.open);
                    }
                    return;
                }
            },
        };
        self.server.keep_free_slots(now.into());
        let counted = Counted::of(&self.open);
        self.accepted.push_back(PendingConnection { stream, connection, since: now, counted });
    }

    /// Reads the first bytes of new and readable connections, at the rate of `limits.accepts_per_second`.
    fn serve_next(&mut self, port: &Port, now: Instant) {
        let mut adopting = port.sockets.as_ref().map(|sockets| sockets.workers.adopting());
        let plain = port.protocol.as_ref().filter(|_| port.tls.is_none());
        let mut direct_to_workers = plain.and_then(|protocol| Some((protocol, protocol.workers()?.adopting())));
        for _ in 0..if self.acceptable { SERVED_WHILE_ACCEPTING } else { SERVED_PER_TURN } {
            if self.serve_at > now {
                return;
            }
            let pending = match self.readable.pop_front() {
                Some(key) => self.take_silent(key),
                None => {
                    let Some(pending) = self.accepted.pop_front() else { return };
                    if let Some(limiter) = &port.limiter {
                        let wait = limiter.pace(now);
                        self.serve_at = if wait.is_zero() { now } else { now + wait.max(PACE_PAUSE_MIN) };
                    }
                    pending
                }
            };
            let silent = match &mut direct_to_workers {
                Some((protocol, adopting)) if !self.server.needs_proxy_header(&pending.connection) => {
                    self.read_connect(protocol, adopting, pending)
                }
                // In some protocols the server speaks first.
                _ if self.server.speaks_first() => {
                    self.serve_from_start(pending, Vec::new());
                    None
                }
                _ => self.read_request(port, adopting.as_mut(), pending),
            };
            if let Some(silent) = silent {
                self.watch_silent(silent);
            }
        }
    }

    /// Reads the first bytes of a connection and passes it on. Returns the connection if it has not sent anything yet.
    fn read_request(
        &mut self,
        port: &Port,
        adopting: Option<&mut Adopting<'_>>,
        mut pending: PendingConnection,
    ) -> Option<PendingConnection> {
        let (Some(sockets), Some(adopting)) = (&port.sockets, adopting) else {
            return self.serve_unread(pending);
        };
        let Some(read) = first_data(pending.stream.read(&mut self.buffer)).ok()? else { return Some(pending) };
        let bytes = &self.buffer[..read];
        match sockets.accept(bytes, &pending.connection) {
            None if proxy_protocol::may_begin(bytes) => self.serve_from_start(pending, bytes.to_vec()),
            None => self.serve_http(pending, Bytes::copy_from_slice(bytes), None),
            Some((upgrade, len)) => self.answer_upgrade(sockets, adopting, pending, upgrade, read, len),
        }
        None
    }

    /// Reads the first message of a client, and usually gives the connection to a worker at once. Returns the
    /// connection if it has not sent anything yet.
    fn read_connect(
        &mut self,
        protocol: &Arc<dyn PortProtocol>,
        adopting: &mut tickwire_workers::Adopting<'_>,
        mut pending: PendingConnection,
    ) -> Option<PendingConnection> {
        let Some(read) = first_data(pending.stream.read(&mut self.buffer)).ok()? else { return Some(pending) };
        let bytes = &self.buffer[..read];
        let takeover = match proxy_protocol::may_begin(bytes) {
            true => Takeover::Declined(pending.stream),
            false => Arc::clone(protocol).take_over(pending.stream, bytes, &pending.connection, adopting),
        };
        match takeover {
            Takeover::Done => {}
            Takeover::Later(login) => {
                let counted = pending.counted;
                self.tasks.spawn("connection", login.map(|()| drop(counted)));
            }
            Takeover::Declined(stream) => {
                self.serve_from_start(PendingConnection { stream, ..pending }, bytes.to_vec())
            }
        }
        None
    }

    /// Has the server read a connection from its first byte. Returns the connection if it has not sent anything yet.
    fn serve_unread(&self, pending: PendingConnection) -> Option<PendingConnection> {
        if first_data(pending.stream.peek(&mut [0])).ok()?.is_none() {
            return Some(pending);
        }
        self.serve_from_start(pending, Vec::new());
        None
    }

    /// Has the server serve a connection, which may begin with a PROXY header. `read` are its first bytes.
    fn serve_from_start(&self, pending: PendingConnection, read: Vec<u8>) {
        let PendingConnection { stream, connection, since, counted } = pending;
        let server = Arc::clone(&self.server);
        self.tasks.spawn("connection", async move {
            let _counted = counted;
            if let Ok(stream) = TcpStream::from_std(stream.into()) {
                server.serve(stream, read, connection, since.into()).await;
            }
        });
    }

    /// Has the HTTP server serve a connection. `read` are its first bytes, `answer` is the response to its first
    /// request if there is one already.
    fn serve_http(&self, pending: PendingConnection, read: Bytes, answer: Option<Response>) {
        let server = Arc::clone(&self.server);
        self.tasks.spawn("connection", serve_read(server, pending, read, answer));
    }

    /// Answers an upgrade request of `len` bytes, of which the buffer holds `read` bytes with what follows.
    fn answer_upgrade(
        &self,
        sockets: &SocketUpgrades,
        adopting: &mut Adopting<'_>,
        pending: PendingConnection,
        upgrade: PendingUpgrade,
        read: usize,
        len: usize,
    ) {
        let PendingUpgrade { mut decision, is_costly } = upgrade;
        let bytes = &self.buffer[..read];
        // A slow decision gets its own task, so that it does not delay other connections.
        let decided = if is_costly { None } else { poll_immediate(&mut decision).now_or_never().flatten() };
        match decided {
            Some(UpgradeDecision { response, socket: Some(info) }) => {
                upgrade_to_socket(pending, &response, info, Bytes::copy_from_slice(&bytes[len..]), adopting);
            }
            Some(UpgradeDecision { response, socket: None }) => {
                self.serve_http(pending, Bytes::copy_from_slice(bytes), Some(response));
            }
            None => {
                let read = Bytes::copy_from_slice(bytes);
                let workers = sockets.workers.clone();
                let server = Arc::clone(&self.server);
                let cancelled = self.tasks.cancelled().clone();
                self.tasks.spawn("connection", async move {
                    let Some(decided) = cancelled.run_until_cancelled(decision).await else { return };
                    let UpgradeDecision { response, socket } = decided;
                    match socket {
                        Some(info) => {
                            let leftover = Bytes::copy_from_slice(&read[len..]);
                            upgrade_to_socket(pending, &response, info, leftover, &mut workers.adopting());
                        }
                        None => serve_read(server, pending, read, Some(response)).await,
                    }
                });
            }
        }
    }

    /// Has the poll report the first bytes of a connection.
    fn watch_silent(&mut self, mut connection: PendingConnection) {
        let entry = self.silent.vacant_entry();
        let registry = self.poll.registry();
        match registry.register(&mut connection.stream, Token(entry.key()), mio::Interest::READABLE) {
            Ok(()) => drop(entry.insert(Silent { connection, is_readable: false })),
            Err(error) => tracing::warn!(%error, "cannot poll a connection; closing it"),
        }
    }

    fn take_silent(&mut self, key: usize) -> PendingConnection {
        let Silent { mut connection, .. } = self.silent.remove(key);
        // If this fails, the registration ends with the file descriptor.
        let _ = self.poll.registry().deregister(&mut connection.stream);
        connection
    }

    /// Closes connections that have been silent for too long.
    fn sweep(&mut self, now: Instant) {
        if self.silent.is_empty() || self.sweep_at > now {
            return;
        }
        let timeout = self.server.header_timeout();
        self.sweep_at = now + timeout / 4;
        // A readable connection was in time, even if the node has been too busy to read it.
        let is_late = |silent: &Silent| !silent.is_readable && silent.connection.since + timeout <= now;
        let late: Vec<_> = self.silent.iter().filter(|(_, silent)| is_late(silent)).map(|(key, _)| key).collect();
        for key in late {
            let pending = self.take_silent(key);
            self.server.report_timeout(TimeoutKind::Header, pending.connection.peer);
        }
    }
}

/// Has the runtime watch the file descriptor of a poll.
#[expect(
    deprecated,
    reason = "the replacement is unsafe; the danger is a descriptor that changes, and that of a poll never does"
)]
fn watch(poll: mio::Registry) -> io::Result<AsyncFd<mio::Registry>> {
    AsyncFd::with_interest(poll, Interest::READABLE)
}

async fn serve_read(server: Arc<Server>, pending: PendingConnection, read: Bytes, answer: Option<Response>) {
    let PendingConnection { stream, connection, since, counted } = pending;
    let _counted = counted;
    let (Ok(stream), Some(first)) = (TcpStream::from_std(stream.into()), read.first().copied()) else { return };
    server.serve_plain(first, RewindStream::of_tcp(read, stream).await, connection, since.into(), answer).await;
}

/// Sends the 101 and gives the connection to a socket worker.
fn upgrade_to_socket(
    mut pending: PendingConnection,
    response: &Response,
    info: Arc<SocketInfo>,
    leftover: Bytes,
    adopting: &mut Adopting<'_>,
) {
    let head = encode_head(response);
    // Nothing has been written before, so the whole head fits into the socket buffer.
    match pending.stream.write(&head) {
        Ok(written) if written == head.len() => {
            adopt(adopting, Transport::Prepared(pending.stream.into()), info, leftover);
        }
        outcome => tracing::debug!(?outcome, "connection lost during its upgrade"),
    }
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// The length of the first data of a connection. `None` if it has not sent anything yet.
///
/// # Errors
/// If the connection is gone. Health checks of load balancers close it without a request.
fn first_data(read: io::Result<usize>) -> io::Result<Option<usize>> {
    match read {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(len) => Ok(Some(len)),
        Err(error) if is_transient(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The pause after a failed accept. If the process has no file descriptors left, the loop must not spin. If the client
/// has already gone, there is no pause.
fn accept_failed(port: &'static str, error: &io::Error) -> Option<Duration> {
    static FAILED: Throttle = Throttle::new(Duration::from_secs(1));
    if matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset) {
        return None;
    }
    metrics::refused("accept_error");
    if let Some(held_back) = FAILED.pass(Instant::now()) {
        tracing::error!(port, %error, held_back, "cannot accept connections; check the limit of open files");
    }
    Some(ACCEPT_PAUSE)
}
