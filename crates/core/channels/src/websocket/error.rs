//! Protocol errors of WebSocket clients.

use super::CONTROL_PAYLOAD_MAX;
use crate::{close::CloseReason, deflate::InflateError};

/// A protocol error of a client. Data after it cannot be interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The frame is not masked. Clients must mask every frame.
    #[error("the client's frame is not masked")]
    Unmasked,
    /// A reserved bit is set, and no negotiated extension uses it on this frame.
    #[error("reserved bits are set in the frame header {first:#04x}")]
    ReservedBits {
        /// The first byte of the header.
        first: u8,
    },
    /// RFC 6455 reserves this opcode.
    #[error("opcode {opcode:#x} is reserved")]
    ReservedOpcode {
        /// The received opcode.
        opcode: u8,
    },
    /// A control frame (close, ping or pong) is fragmented.
    #[error("a control frame is fragmented")]
    FragmentedControl,
    /// A control frame is too long.
    #[error("a control frame has more than {CONTROL_PAYLOAD_MAX} bytes")]
    LongControl,
    /// There is no incomplete message to continue.
    #[error("a continuation frame without a message to continue")]
    StrayContinuation,
    /// A new message starts before the previous one is complete.
    #[error("a new message started before the fragmented one was complete")]
    Interleaved,
    /// The length is not encoded in as few bytes as possible.
    #[error("the length {len} is not in its shortest form")]
    LongLength {
        /// The announced length in bytes.
        len: u64,
    },
    /// The payload of a close frame is invalid.
    #[error("a close frame with {payload}")]
    BadClose {
        /// The error in the payload.
        payload: BadClose,
    },
    /// A text message is not valid UTF-8.
    #[error("a text message is not UTF-8")]
    InvalidUtf8,
    /// The frame exceeds the limit.
    #[error("a frame of {len} bytes, the limit is {max}")]
    FrameTooBig {
        /// The announced length in bytes.
        len: u64,
        /// [`Limits::frame_max`](super::Limits::frame_max).
        max: usize,
    },
    /// The fragments together exceed the limit.
    #[error("a fragmented message of at least {len} bytes, the limit is {max}")]
    MessageTooBig {
        /// The length of all fragments, including the announced one, in bytes.
        len: usize,
        /// [`Limits::message_max`](super::Limits::message_max).
        max: usize,
    },
    /// A compressed message is invalid, or exceeds the limit.
    #[error(transparent)]
    Inflate(#[from] InflateError),
    /// A fragment is empty and does not end its message.
    #[error("an empty continuation frame that does not end its message")]
    EmptyFragment,
}

/// The error in a client's close frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadClose {
    /// The payload has one byte, but a code needs two.
    OneByte,
    /// The code is not allowed in close frames.
    Code(u16),
    /// The reason is not valid UTF-8.
    Reason,
}

impl std::fmt::Display for BadClose {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::OneByte => f.write_str("one byte of payload"),
            Self::Code(code) => write!(f, "the code {code}"),
            Self::Reason => f.write_str("a reason that is not UTF-8"),
        }
    }
}

impl ProtocolError {
    /// The reason for the close frame to the client.
    #[must_use]
    pub fn reason(&self) -> CloseReason {
        match self {
            Self::InvalidUtf8 => CloseReason::InvalidUtf8,
            Self::FrameTooBig { .. } => CloseReason::FrameTooBig,
            Self::MessageTooBig { .. } | Self::Inflate(InflateError::TooBig { .. }) => CloseReason::MessageTooBig,
            Self::Inflate(InflateError::Invalid) => CloseReason::InvalidDeflate,
            Self::EmptyFragment => CloseReason::EmptyFragment,
            Self::Unmasked
            | Self::ReservedBits { .. }
            | Self::ReservedOpcode { .. }
            | Self::FragmentedControl
            | Self::LongControl
            | Self::StrayContinuation
            | Self::Interleaved
            | Self::LongLength { .. }
            | Self::BadClose { .. } => CloseReason::ProtocolError,
        }
    }
}
