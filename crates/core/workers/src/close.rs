//! Close codes and close reasons of sockets.

use std::fmt;

/// The close codes of RFC 6455 §7.4 that the server sends.
///
/// phoenix.js 1.6 and 1.7 do not reconnect after 1000, so the server sends it only in response to a client's close frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CloseCode {
    /// 1000: the client closed the connection.
    Normal,
    /// 1001: the server disconnects this socket.
    GoingAway,
    /// 1002: the client violated the WebSocket protocol, or was silent for too long.
    Protocol,
    /// 1007: a text message is not valid UTF-8, or a compressed message is invalid.
    InvalidData,
    /// 1008: the client violated a rule of the server.
    Policy,
    /// 1009: a frame or message is too large.
    TooBig,
    /// 1011: a message could not be decoded, or the server had an internal error.
    InternalError,
    /// 1012: the server restarts. The client can reconnect immediately.
    ServiceRestart,
    /// 1013: the client or the server is overloaded. The client should reconnect later.
    TryAgainLater,
}

impl CloseCode {
    /// The numeric code in the close frame.
    #[must_use]
    pub const fn code(self) -> u16 {
        match self {
            Self::Normal => 1000,
            Self::GoingAway => 1001,
            Self::Protocol => 1002,
            Self::InvalidData => 1007,
            Self::Policy => 1008,
            Self::TooBig => 1009,
            Self::InternalError => 1011,
            Self::ServiceRestart => 1012,
            Self::TryAgainLater => 1013,
        }
    }
}

impl fmt::Display for CloseCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.code())
    }
}

/// Why a socket ended. This is the label `reason` of `tickwire_disconnects_total` and the reason in the close frame. The names are stable, and
/// `docs/codes.md` explains each of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The client sent a close frame.
    ClientClose,
    /// The connection ended without a close frame. Nothing more can be sent.
    ConnectionLost,
    /// The client violated the WebSocket protocol.
    ProtocolError,
    /// The client sent nothing for too long.
    IdleTimeout,
    /// A text message is not valid UTF-8.
    InvalidUtf8,
    /// A compressed message could not be decompressed.
    InvalidDeflate,
    /// A frame exceeds the limit.
    FrameTooBig,
    /// A fragmented or compressed message exceeds the limit.
    MessageTooBig,
    /// The client sent an empty fragment that does not end its message. Without this rule, a client could send an endless message at no cost.
    EmptyFragment,
    /// A message does not have the socket's wire format.
    UndecodableMessage,
    /// The server panicked while it handled this socket.
    InternalError,
    /// The client reads too slowly, and its queue of messages that cannot be merged is full.
    SlowConsumer,
    /// The client accepted no data for too long. A close frame cannot be sent either.
    WriteTimeout,
    /// The client sends more messages than its limit allows.
    MessageRate,
    /// The server disconnected this socket by its id.
    Disconnected,
    /// The token of the connection has expired.
    TokenExpired,
    /// The connection has reached its maximum age. The client reconnects, perhaps to a node with fewer connections.
    MaxConnectionAge,
    /// The server is draining its connections before it stops.
    Shutdown,
}

impl CloseReason {
    /// All reasons, for tables and tests.
    pub const ALL: [Self; 18] = [
        Self::ClientClose,
        Self::ConnectionLost,
        Self::ProtocolError,
        Self::IdleTimeout,
        Self::InvalidUtf8,
        Self::InvalidDeflate,
        Self::FrameTooBig,
        Self::MessageTooBig,
        Self::EmptyFragment,
        Self::UndecodableMessage,
        Self::InternalError,
        Self::SlowConsumer,
        Self::WriteTimeout,
        Self::MessageRate,
        Self::Disconnected,
        Self::TokenExpired,
        Self::MaxConnectionAge,
        Self::Shutdown,
    ];

    /// The stable name, used as metric label and as reason in the close frame.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ClientClose => "client_close",
            Self::ConnectionLost => "connection_lost",
            Self::ProtocolError => "protocol_error",
            Self::IdleTimeout => "idle_timeout",
            Self::InvalidUtf8 => "invalid_utf8",
            Self::InvalidDeflate => "invalid_deflate",
            Self::FrameTooBig => "frame_too_big",
            Self::MessageTooBig => "message_too_big",
            Self::EmptyFragment => "empty_fragment",
            Self::UndecodableMessage => "undecodable_message",
            Self::InternalError => "internal_error",
            Self::SlowConsumer => "slow_consumer",
            Self::WriteTimeout => "write_timeout",
            Self::MessageRate => "message_rate",
            Self::Disconnected => "disconnected",
            Self::TokenExpired => "token_expired",
            Self::MaxConnectionAge => "max_connection_age",
            Self::Shutdown => "shutdown",
        }
    }

    /// The matching close code. `None` if no close frame can be sent.
    #[must_use]
    pub const fn code(self) -> Option<CloseCode> {
        Some(match self {
            Self::ConnectionLost | Self::WriteTimeout => return None,
            Self::ClientClose => CloseCode::Normal,
            Self::ProtocolError | Self::IdleTimeout => CloseCode::Protocol,
            Self::InvalidUtf8 | Self::InvalidDeflate => CloseCode::InvalidData,
            Self::FrameTooBig | Self::MessageTooBig => CloseCode::TooBig,
            Self::EmptyFragment | Self::MessageRate => CloseCode::Policy,
            Self::UndecodableMessage | Self::InternalError => CloseCode::InternalError,
            Self::SlowConsumer => CloseCode::TryAgainLater,
            Self::Disconnected | Self::TokenExpired => CloseCode::GoingAway,
            Self::MaxConnectionAge | Self::Shutdown => CloseCode::ServiceRestart,
        })
    }
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn reasons_are_unique_labels_that_fit_into_a_close_frame() {
        let names: HashSet<_> = CloseReason::ALL.iter().map(|reason| reason.as_str()).collect();
        assert_eq!(names.len(), CloseReason::ALL.len());
        for name in names {
            assert!(
                name.len() <= 123 && name.bytes().all(|byte| byte == b'_' || byte.is_ascii_lowercase() || byte == b'8')
            );
        }
    }

    #[test]
    fn only_a_client_close_is_answered_with_1000() {
        for reason in CloseReason::ALL {
            assert_eq!(reason.code() == Some(CloseCode::Normal), reason == CloseReason::ClientClose);
        }
    }
}
