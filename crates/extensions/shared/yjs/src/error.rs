//! Why input of a client is refused.

use crate::{ANY_DEPTH_MAX, CLOCK_MAX};

/// The bytes do not follow the encoding of Yjs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ends too early, or it claims more than it contains.
    #[error("a length or count is {claimed}, but only {left} bytes are left")]
    Truncated {
        /// The length in bytes, or the number of entries with at least one byte each.
        claimed: u64,
        /// The bytes that are left.
        left: usize,
    },
    /// JavaScript cannot represent the number.
    #[error("a number does not fit in 53 bits")]
    NumberTooLarge,
    /// Clients would fail to decode the text.
    #[error("a text is not UTF-8")]
    NotUtf8,
}

impl DecodeError {
    /// A stable name for clients.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Truncated { .. } => "truncated",
            Self::NumberTooLarge => "number_too_large",
            Self::NotUtf8 => "not_utf8",
        }
    }
}

/// An update cannot be accepted, because clients could not read it, or because no real client creates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    /// The bytes are not an update.
    #[error("the update cannot be decoded: {0}")]
    Invalid(#[from] DecodeError),
    /// Bytes follow the delete set.
    #[error("{0} bytes follow the end of the update")]
    TrailingBytes(usize),
    /// The type of some content is unknown.
    #[error("the update contains content of the unknown type {0}")]
    UnknownContent(u8),
    /// A text that must be JSON is something else.
    #[error("an embed or a format of the update is not JSON")]
    InvalidJson,
    /// A gap or a deletion without length.
    #[error("the update contains a gap or a deletion without length")]
    EmptyBlock,
    /// An insertion refers to itself, or to a later one of its client.
    #[error("an insertion of the update refers to a later one")]
    ForwardReference,
    /// A clock counts the insertions of one client. No real client gets this far.
    #[error("a clock of the update is {0}, but the maximum is {CLOCK_MAX}")]
    ClockTooLarge(u64),
    /// Values contain each other.
    #[error("a value of the update is nested in more than {ANY_DEPTH_MAX} others")]
    TooDeep,
}

impl UpdateError {
    /// A stable name for clients.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Invalid(_)
            | Self::TrailingBytes(_)
            | Self::EmptyBlock
            | Self::InvalidJson
            | Self::ForwardReference => "invalid_update",
            Self::UnknownContent(_) => "unknown_content",
            Self::ClockTooLarge(_) => "clock_too_large",
            Self::TooDeep => "update_too_deep",
        }
    }
}

/// A message with cursors cannot be accepted. Nothing of it was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AwarenessError {
    /// The bytes are not an awareness update.
    #[error("the cursors cannot be decoded: {0}")]
    Invalid(#[from] DecodeError),
    /// A state is not JSON.
    #[error("the state of client {client} is not JSON")]
    InvalidJson {
        /// The client id of the state.
        client: u64,
    },
    /// `yrs` reads clocks of 32 bits, and no client moves its cursor that often.
    #[error("the clock of client {client} is {clock}, but the maximum is {CLOCK_MAX}")]
    ClockTooLarge {
        /// The client id of the state.
        client: u64,
        /// Its clock.
        clock: u64,
    },
    /// A state is longer than the limit.
    #[error("the state of client {client} has {bytes} bytes, but the maximum is {max}")]
    StateTooLarge {
        /// The client id of the state.
        client: u64,
        /// Its length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// A connection has states for too many client ids.
    #[error("the connection has states for more than {max} client ids")]
    TooManyClients {
        /// The limit.
        max: usize,
    },
}

impl AwarenessError {
    /// A stable name for clients.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Invalid(_) | Self::InvalidJson { .. } | Self::ClockTooLarge { .. } => "invalid_cursor",
            Self::StateTooLarge { .. } => "cursor_too_large",
            Self::TooManyClients { .. } => "too_many_cursors",
        }
    }
}
