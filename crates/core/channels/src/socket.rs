//! Information about a connection, and its limits.

use std::{
    any::Any,
    fmt,
    net::SocketAddr,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_workers::{Client, Encoding};

use crate::{
    close::CloseReason,
    deflate::Deflate,
    encoding::encoding,
    handshake::Params,
    serializer::{Wire, WireFormat},
    websocket::{self, close_frame},
    worker::socket_memory,
};

/// The limits of all sockets of one mount.
#[derive(Debug, Clone)]
pub struct MountLimits {
    /// A client that sends nothing for this long is closed with 1002 `idle_timeout`.
    pub idle_timeout: Duration,
    /// The largest frame and the largest fragmented message.
    pub websocket: websocket::Limits,
    /// The maximum number of channels that one socket may join. Further joins are refused with `too many channels joined`.
    pub channels_max: usize,
    /// The maximum number of messages and control frames per second from a client, which is also the largest burst. Clients that send more are
    /// closed with 1008 `message_rate`. `None`: no limit.
    pub messages_per_second: Option<NonZeroU32>,
}

impl Default for MountLimits {
    fn default() -> Self {
        Self {
            idle_timeout: Duration::from_secs(90),
            websocket: websocket::Limits::default(),
            channels_max: 1_000,
            messages_per_second: NonZeroU32::new(5_000),
        }
    }
}

/// A connection, described by the code that accepted it. Channels can read it.
#[derive(Clone)]
pub struct SocketInfo {
    /// The client's address.
    pub peer: SocketAddr,
    /// The client's wire format.
    pub format: WireFormat,
    /// The negotiated compression of messages.
    pub deflate: Option<Deflate>,
    /// The query parameters of the upgrade request.
    pub params: Params,
    /// An identifier for disconnecting the socket.
    pub id: Option<String>,
    /// The user that the connection belongs to.
    pub user: Option<String>,
    /// Any data that the application attaches for its channels, such as the claims of a token.
    pub assigns: Arc<dyn Any + Send + Sync>,
    /// The limits of the mount.
    pub limits: Arc<MountLimits>,
    /// The time at which the socket is closed with 1001 `token_expired`.
    pub expires_at: Option<Instant>,
    /// The time at which the socket is closed with 1012 `max_connection_age`, so that its client reconnects, perhaps to another node.
    pub retires_at: Option<Instant>,
}

impl SocketInfo {
    /// Describes a connection with its required properties. All others have their defaults.
    #[must_use]
    pub fn new(peer: SocketAddr, format: WireFormat, limits: Arc<MountLimits>) -> Self {
        Self {
            peer,
            format,
            deflate: None,
            params: Params::default(),
            id: None,
            user: None,
            assigns: Arc::new(()),
            limits,
            expires_at: None,
            retires_at: None,
        }
    }

    /// The format and compression of the frames for this connection.
    #[must_use]
    pub fn wire(&self) -> Wire {
        Wire { format: self.format, deflate: self.deflate.map(|deflate| deflate.window()) }
    }

    /// The data that the application attached, if its type is `T`.
    #[must_use]
    pub fn assigned<T: 'static>(&self) -> Option<&T> {
        self.assigns.downcast_ref()
    }
}

impl Client for SocketInfo {
    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    fn protocol(&self) -> &'static str {
        self.format.protocol()
    }

    fn encoding(&self) -> &'static Encoding {
        encoding(self.wire())
    }

    fn idle_timeout(&self) -> Duration {
        self.limits.idle_timeout
    }

    fn messages_per_second(&self) -> Option<NonZeroU32> {
        self.limits.messages_per_second
    }

    fn message_max(&self) -> usize {
        self.limits.websocket.message_max
    }

    fn expires_at(&self) -> Option<Instant> {
        self.expires_at
    }

    fn retires_at(&self) -> Option<Instant> {
        self.retires_at
    }

    fn farewell(&self, reason: CloseReason) -> Bytes {
        reason.code().map(|code| close_frame(code, reason.as_str())).unwrap_or_default()
    }

    fn memory(&self, subscriptions: usize) -> usize {
        size_of::<Self>() + socket_memory(subscriptions)
    }
}

/// Leaves out the parameters, because one of them may be a token.
impl fmt::Debug for SocketInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketInfo")
            .field("peer", &self.peer)
            .field("format", &self.format)
            .field("id", &self.id)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}
