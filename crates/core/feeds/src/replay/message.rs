//! The messages of a recorded stream that are played.

use memchr::memmem;

use crate::book_ticker::MessageError;
use crate::venue_depth::{self, Depth};
use crate::venue_message::VenueMessage;

/// What is read from a stream. Depth is most of its bytes, so it is parsed only on request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Content {
    #[default]
    Prices,
    PricesAndDepth,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message<'a> {
    Price(VenueMessage<'a>),
    Depth(Box<Depth>),
}

impl Content {
    /// Whether a message, or one in a string of it, may be depth that is wanted.
    pub(super) fn wants_depth_of(self, message: &[u8]) -> bool {
        self == Self::PricesAndDepth
            && (has(message, b"depthUpdate") || has(message, b"lastUpdateId"))
            && !is_of_top_levels(message)
    }
}

impl<'a> Message<'a> {
    /// Parses one message. `None` for complete messages of other kinds.
    pub(super) fn parse(message: &'a [u8], content: Content) -> Result<Option<Self>, MessageError> {
        let depth = match content {
            Content::PricesAndDepth if venue_depth::is_delta(message) => venue_depth::parse_delta(message)?,
            Content::PricesAndDepth if is_snapshot(message) => venue_depth::parse_snapshot(message)?,
            _ => return Ok(VenueMessage::parse(message)?.map(Self::Price)),
        };
        Ok(Some(Self::Depth(Box::new(depth))))
    }

    pub(super) fn venue_ns(&self) -> Option<i64> {
        match self {
            Self::Price(message) => message.venue_ns(),
            Self::Depth(depth) => depth.venue_ns,
        }
    }

    pub(super) fn into_owned(self) -> Message<'static> {
        match self {
            Self::Price(message) => Message::Price(message.into_owned()),
            Self::Depth(depth) => Message::Depth(depth),
        }
    }
}

/// Whether this is an answer of the REST API.
fn is_snapshot(message: &[u8]) -> bool {
    has(message, b"\"lastUpdateId\"") && has(message, b"\"bids\"") && !is_of_top_levels(message)
}

/// Whether the message is from a stream such as `depth20`. Without its envelope, it would look like a delta or a snapshot.
fn is_of_top_levels(message: &[u8]) -> bool {
    ["@depth5", "@depth10", "@depth20"].iter().any(|stream| has(message, stream.as_bytes()))
}

fn has(message: &[u8], text: &[u8]) -> bool {
    memmem::find(message, text).is_some()
}
