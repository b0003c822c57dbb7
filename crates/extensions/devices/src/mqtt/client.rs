//! A connected client, as the workers see it.

use std::{
    net::SocketAddr,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tickwire_access::admission::SocketPermit;
use tickwire_auth::Principal;
use tickwire_broker::{Address, Broker, Connection};
use tickwire_mqtt::{Dialect, Reason, Version, write};
use tickwire_pubsub::Topic;
use tickwire_workers::{Client, CloseReason, Encoding};

use super::{encoding, protocol::socket_memory, websocket, websocket::FramedStart};
use crate::messages::name_of;

/// A connection whose first packet was accepted.
pub(crate) struct MqttClient {
    pub(super) peer: SocketAddr,
    pub(super) version: Version,
    pub(super) dialect: Dialect,
    pub(super) is_websocket: bool,
    pub(super) principal: Arc<Principal>,
    pub(super) connection: Connection,
    /// The CONNACK packet.
    pub(super) accepted: Bytes,
    /// For a WebSocket, the decoder and the bytes that followed the first packet, until a worker takes them.
    pub(super) framed: Mutex<Option<Box<FramedStart>>>,
    /// How many topic aliases the client accepts.
    pub(super) alias_max: u16,
    /// The longest packet that the client accepts.
    pub(super) packet_max: usize,
    /// The longest packet that the server accepts.
    pub(super) own_packet_max: usize,
    pub(super) idle_timeout: Duration,
    pub(super) messages_per_second: Option<NonZeroU32>,
    pub(super) expires_at: Option<Instant>,
    pub(super) retires_at: Option<Instant>,
    pub(super) _permit: SocketPermit,
}

/// The reason code for a client when the server closes its connection.
pub(super) fn reason_of(reason: CloseReason) -> Reason {
    match reason {
        CloseReason::ClientClose => Reason::Success,
        CloseReason::ProtocolError | CloseReason::EmptyFragment => Reason::ProtocolError,
        CloseReason::InvalidUtf8 | CloseReason::InvalidDeflate | CloseReason::UndecodableMessage => {
            Reason::MalformedPacket
        }
        CloseReason::FrameTooBig | CloseReason::MessageTooBig => Reason::PacketTooLarge,
        CloseReason::IdleTimeout => Reason::KeepAliveTimeout,
        CloseReason::MessageRate => Reason::MessageRateTooHigh,
        CloseReason::SlowConsumer => Reason::QuotaExceeded,
        CloseReason::Disconnected => Reason::AdministrativeAction,
        CloseReason::TokenExpired | CloseReason::MaxConnectionAge => Reason::MaximumConnectTime,
        CloseReason::Shutdown => Reason::ServerShuttingDown,
        CloseReason::InternalError | CloseReason::ConnectionLost | CloseReason::WriteTimeout => Reason::Unspecified,
    }
}

impl MqttClient {
    /// The address of the connection, if its worker has it under this key.
    pub(super) fn address(&self, key: usize) -> Address {
        Address { key, number: self.connection.number() }
    }

    /// A packet as the client expects it: alone, or in a WebSocket frame.
    pub(super) fn frame(&self, packet: Bytes) -> Bytes {
        if self.is_websocket && !packet.is_empty() { websocket::frame(&packet) } else { packet }
    }
}

impl Client for MqttClient {
    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn user(&self) -> Option<&str> {
        self.principal.name().map(|name| &**name)
    }

    fn id(&self) -> Option<&str> {
        Some(&self.connection.id().client_id)
    }

    fn protocol(&self) -> &'static str {
        match self.version {
            Version::V3 if self.dialect.is_3_1() => "mqtt 3.1",
            Version::V3 => "mqtt 3.1.1",
            Version::V5 => "mqtt 5",
        }
    }

    fn encoding(&self) -> &'static Encoding {
        encoding::of(self.version, self.is_websocket)
    }

    fn idle_timeout(&self) -> Duration {
        self.idle_timeout
    }

    fn messages_per_second(&self) -> Option<NonZeroU32> {
        self.messages_per_second
    }

    fn message_max(&self) -> usize {
        self.own_packet_max
    }

    fn expires_at(&self) -> Option<Instant> {
        self.expires_at
    }

    fn retires_at(&self) -> Option<Instant> {
        self.retires_at
    }

    fn farewell(&self, reason: CloseReason) -> Bytes {
        self.frame(write::refused(self.version, reason_of(reason)))
    }

    fn memory(&self, _subscriptions: usize) -> usize {
        size_of::<Self>() + Broker::SESSION_BYTES + socket_memory()
    }

    fn own_subscriptions(&self) -> usize {
        let mut count = 0;
        self.connection.subscriptions(|_, is_routed| count += usize::from(is_routed));
        count
    }

    fn own_topics(&self, limit: usize) -> Vec<Topic> {
        let mut topics = Vec::new();
        self.connection.subscriptions(|subscribed, is_routed| {
            if is_routed && topics.len() < limit {
                topics.extend(name_of(subscribed.filter.as_str()).and_then(|name| Topic::new(&name).ok()));
            }
        });
        topics
    }
}
