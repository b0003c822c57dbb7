//! The bytes of a connection, as custom code reads and writes them.

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tickwire_access::admission;
use tickwire_node::protocols::listener::ByteStream;
use tickwire_workers::CloseReason;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::{
    ConnectionReport, DeviceGateway, Session,
    session::{Inbox, Login},
};
use crate::Error;

/// The connection of a client to one of your listeners. It reads and writes bytes, with or without TLS, so it works
/// with the codecs of `tokio-util`.
///
/// Call `flush` after writing: with TLS, bytes can otherwise remain in a buffer.
///
/// The connection closes when your function returns. The node also closes it if the client does not log in within
/// `limits.header_timeout`, is silent for too long, or its [`Session`] ends. After a login, your function then has one
/// second to say goodbye, before its future is dropped.
pub struct Connection {
    pub(super) gateway: Arc<DeviceGateway>,
    pub(super) certificate: Option<String>,
    pub(super) socket: Arc<SharedSocket>,
}

/// The socket of a connection. The node can take it from custom code at any time, so that an endless loop keeps no
/// socket open.
pub(super) struct SharedSocket {
    listener: &'static str,
    peer: SocketAddr,
    opened_at: Instant,
    pub(super) state: Mutex<SocketState>,
    pub(super) inbox: Arc<Inbox>,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

pub(super) struct SocketState {
    stream: Option<Box<dyn ByteStream>>,
    /// What the connection counts towards the limits. A login takes it over.
    admitted: Option<admission::Connection>,
    read_at: Instant,
    idle_timeout: Duration,
    /// Whether the client has closed the connection, or it is broken.
    pub(super) is_lost: bool,
}

impl Connection {
    /// The address of the client. Behind a trusted proxy, it is the address that the proxy names.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.socket.peer
    }

    /// Sets the heartbeat: the node closes the connection when your function has read no byte for this long. The
    /// default and the maximum are one and a half times `mqtt.keep_alive_max`.
    pub fn set_idle_timeout(&self, timeout: Duration) {
        let longest = self.gateway.idle_timeout_max();
        self.socket.state.lock().idle_timeout = timeout.min(longest);
        self.socket.inbox.changed.notify_one();
    }

    /// Identifies the client by a token or an API key. With an empty token, its TLS certificate names it. A connection
    /// has one attempt.
    ///
    /// When this returns, commands from all nodes reach the device.
    ///
    /// # Errors
    /// `unauthorized`, `token_invalid`, `token_expired`, `key_invalid` or `key_expired` for a wrong credential;
    /// `connections_per_user` or `accepts_per_address` at a limit; `keys_unavailable`, `busy` or `shutdown` if the
    /// client should try again; `repeated_login` for a second attempt.
    pub async fn login(&mut self, token: &str) -> Result<Session, Error> {
        let admitted = self.socket.state.lock().admitted.take();
        let connection = admitted
            .ok_or_else(|| Error::reported("repeated_login", format!("{} has tried to log in before", self.peer())))?;
        let inbox = Arc::clone(&self.socket.inbox);
        let certificate = self.certificate.take();
        let login = Login { listener: self.socket.listener, token: token.to_owned(), certificate, connection, inbox };
        self.gateway.node_runtime.run(Session::open(Arc::clone(&self.gateway), login)).await?
    }
}

impl SharedSocket {
    pub(super) fn new(
        listener: &'static str,
        stream: Box<dyn ByteStream>,
        admitted: admission::Connection,
        idle_timeout: Duration,
    ) -> Self {
        let opened_at = Instant::now();
        let peer = admitted.peer;
        let state = SocketState {
            stream: Some(stream),
            admitted: Some(admitted),
            read_at: opened_at,
            idle_timeout,
            is_lost: false,
        };
        Self {
            listener,
            peer,
            opened_at,
            state: Mutex::new(state),
            inbox: Arc::default(),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
        }
    }

    pub(super) fn report(&self) -> ConnectionReport {
        let idle = self.state.lock().read_at.elapsed();
        ConnectionReport {
            listener: self.listener,
            peer: self.peer,
            user: self.inbox.name(),
            idle,
            age: self.opened_at.elapsed(),
        }
    }

    /// When the connection will have been silent for too long.
    pub(super) fn idle_at(&self) -> Instant {
        let state = self.state.lock();
        state.read_at + state.idle_timeout
    }

    /// Takes the socket from custom code, whose reads and writes fail from now on.
    pub(super) fn take(&self) -> Option<Box<dyn ByteStream>> {
        let mut state = self.state.lock();
        state.admitted = None;
        let stream = state.stream.take();
        drop(state);
        self.reader.wake();
        self.writer.wake();
        stream
    }

    fn poll<T>(&self, act: impl FnOnce(Pin<&mut dyn ByteStream>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let mut state = self.state.lock();
        let Some(stream) = &mut state.stream else {
            let reason = self.inbox.ended().unwrap_or(CloseReason::Disconnected);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason.as_str())));
        };
        let polled = act(Pin::new(&mut **stream));
        state.is_lost |= matches!(polled, Poll::Ready(Err(_)));
        polled
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.socket.reader.register(context.waker());
        let room = into.remaining();
        std::task::ready!(self.socket.poll(|stream| stream.poll_read(context, into)))?;
        let mut state = self.socket.state.lock();
        if into.remaining() < room {
            state.read_at = Instant::now();
        } else {
            state.is_lost |= room > 0;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket.writer.register(context.waker());
        self.socket.poll(|stream| stream.poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.writer.register(context.waker());
        self.socket.poll(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.writer.register(context.waker());
        self.socket.poll(|stream| stream.poll_shutdown(context))
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("port", &self.socket.listener)
            .field("peer", &self.socket.peer)
            .finish_non_exhaustive()
    }
}
