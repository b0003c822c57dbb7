//! Why a packet cannot be read.

use crate::Reason;

/// A client has violated the protocol. Its connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct DecodeError {
    /// The kind of the violation.
    pub kind: ErrorKind,
    /// The violation, for the log.
    pub what: &'static str,
}

/// The kinds of violations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The bytes are not a packet.
    Malformed,
    /// The packet is not allowed, or not now.
    Protocol,
    /// The packet is longer than the limit.
    TooLarge,
    /// The client speaks another version.
    Version,
}

impl DecodeError {
    pub(crate) const fn malformed(what: &'static str) -> Self {
        Self { kind: ErrorKind::Malformed, what }
    }

    /// A packet that is not allowed.
    #[must_use]
    pub const fn protocol(what: &'static str) -> Self {
        Self { kind: ErrorKind::Protocol, what }
    }

    /// The reason for the client.
    #[must_use]
    pub const fn reason(&self) -> Reason {
        match self.kind {
            ErrorKind::Malformed => Reason::MalformedPacket,
            ErrorKind::Protocol => Reason::ProtocolError,
            ErrorKind::TooLarge => Reason::PacketTooLarge,
            ErrorKind::Version => Reason::UnsupportedProtocolVersion,
        }
    }
}
