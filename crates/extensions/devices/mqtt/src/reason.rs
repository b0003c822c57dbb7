//! Reason codes of version 5, and the return codes of version 3.1.1.

/// Tells a client what has happened (version 5, section 2.4).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Reason {
    /// Also the normal end of a connection, and QoS 0 in a SUBACK.
    Success = 0x00,
    /// The server ends the connection and wants the will to be sent. Clients use it.
    DisconnectWithWill = 0x04,
    /// Nobody has subscribed to the topic.
    NoMatchingSubscribers = 0x10,
    /// There was no such subscription.
    NoSubscriptionExisted = 0x11,
    /// For errors without a code of their own.
    Unspecified = 0x80,
    /// The bytes are not a packet.
    MalformedPacket = 0x81,
    /// The packet is not allowed, or not now.
    ProtocolError = 0x82,
    /// The server could do this, but will not.
    ImplementationSpecific = 0x83,
    /// The version is unknown.
    UnsupportedProtocolVersion = 0x84,
    /// The client identifier is not allowed.
    InvalidClientId = 0x85,
    /// The credential is wrong.
    BadCredentials = 0x86,
    /// The client has no permission to do this.
    NotAuthorized = 0x87,
    /// The server cannot be used now.
    ServerUnavailable = 0x88,
    /// The server has too many connections.
    ServerBusy = 0x89,
    /// The server stops.
    ServerShuttingDown = 0x8b,
    /// The authentication method is unknown.
    BadAuthenticationMethod = 0x8c,
    /// The client was silent for too long.
    KeepAliveTimeout = 0x8d,
    /// Another connection uses the same client identifier.
    SessionTakenOver = 0x8e,
    /// The filter is not valid.
    InvalidFilter = 0x8f,
    /// The topic is not valid.
    InvalidTopic = 0x90,
    /// The packet identifier is in use.
    PacketIdInUse = 0x91,
    /// The packet identifier is not known.
    PacketIdNotFound = 0x92,
    /// The client has sent more unacknowledged messages than it may.
    ReceiveMaximumExceeded = 0x93,
    /// The topic alias is not valid.
    InvalidTopicAlias = 0x94,
    /// The packet is too long.
    PacketTooLarge = 0x95,
    /// The client sends too fast.
    MessageRateTooHigh = 0x96,
    /// A limit is reached.
    QuotaExceeded = 0x97,
    /// The payload does not have the expected format.
    InvalidPayload = 0x99,
    /// An operator has ended the connection.
    AdministrativeAction = 0x98,
    /// Shared subscriptions are not supported.
    SharedSubscriptionsNotSupported = 0x9e,
    /// The connection has reached its maximum age or its credential has expired.
    MaximumConnectTime = 0xa0,
    /// Filters with wildcards are not supported here.
    WildcardsNotSupported = 0xa2,
}

impl Reason {
    /// The number in packets.
    #[must_use]
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Whether it reports an error.
    #[must_use]
    pub const fn is_error(self) -> bool {
        self.code() >= 0x80
    }

    /// The code for a packet. Clients take a code that the packet may not carry for a malformed packet, so the nearest
    /// allowed one replaces it.
    pub(crate) fn code_in(self, packet: ReasonPacket) -> u8 {
        let similar = match self {
            Self::InvalidTopic => Self::InvalidFilter,
            Self::InvalidFilter => Self::InvalidTopic,
            Self::ServerShuttingDown => Self::ServerUnavailable,
            Self::ServerUnavailable => Self::ServerBusy,
            Self::BadCredentials | Self::BadAuthenticationMethod => Self::NotAuthorized,
            _ if self.is_error() => Self::Unspecified,
            _ => Self::Success,
        };
        let mut codes = [self, similar, Self::Unspecified].into_iter().map(Self::code);
        codes.find(|code| packet.may_carry(*code)).unwrap_or(Self::PacketIdNotFound.code())
    }
}

/// The packets of servers that carry a reason code.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReasonPacket {
    ConnAck,
    /// Also PUBREC.
    PubAck,
    /// Also PUBCOMP.
    PubRel,
    SubAck,
    UnsubAck,
    Disconnect,
}

impl ReasonPacket {
    /// Sections 3.2.2.2, 3.4.2.1, 3.6.2.1, 3.9.3, 3.11.3 and 3.14.2.1.
    const fn may_carry(self, code: u8) -> bool {
        match self {
            Self::ConnAck => matches!(code, 0 | 0x80..=0x8a | 0x8c | 0x90 | 0x95 | 0x97 | 0x99..=0x9d | 0x9f),
            Self::PubAck => matches!(code, 0 | 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99),
            Self::PubRel => matches!(code, 0 | 0x92),
            Self::SubAck => matches!(code, 0..=2 | 0x80 | 0x83 | 0x87 | 0x8f | 0x91 | 0x97 | 0x9e | 0xa1 | 0xa2),
            Self::UnsubAck => matches!(code, 0 | 0x11 | 0x80 | 0x83 | 0x87 | 0x8f | 0x91),
            Self::Disconnect => matches!(code, 0 | 0x80..=0x83 | 0x87 | 0x89 | 0x8b | 0x8d..=0x90 | 0x93..=0xa2),
        }
    }
}

/// The response to a CONNECT of version 3.1.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ReturnCode {
    /// The connection is accepted.
    Accepted = 0,
    /// The version is unknown.
    UnacceptableVersion = 1,
    /// The client identifier is not allowed.
    IdentifierRejected = 2,
    /// The server cannot be used now.
    ServerUnavailable = 3,
    /// The credential is wrong.
    BadCredentials = 4,
    /// The client may not connect.
    NotAuthorized = 5,
}

impl From<Reason> for ReturnCode {
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Success => Self::Accepted,
            Reason::UnsupportedProtocolVersion => Self::UnacceptableVersion,
            Reason::InvalidClientId => Self::IdentifierRejected,
            Reason::BadCredentials | Reason::BadAuthenticationMethod => Self::BadCredentials,
            // Clients try again after "unavailable", but the topic of their will would stay wrong.
            Reason::NotAuthorized | Reason::InvalidTopic => Self::NotAuthorized,
            _ => Self::ServerUnavailable,
        }
    }
}
