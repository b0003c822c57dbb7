//! The messages of Binance that feeds read.

use crate::book_ticker::{self, BookTicker, MessageError};
use crate::venue_trade::{self, VenueTrade};

/// A quote or a trade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum VenueMessage<'a> {
    Quote(BookTicker<'a>),
    Trade(VenueTrade<'a>),
}

impl<'a> VenueMessage<'a> {
    /// Whether a message may be a quote or a trade. Others, such as depth, are skipped without parsing.
    pub(super) fn is_candidate(message: &[u8]) -> bool {
        book_ticker::is_candidate(message) || venue_trade::stream_of(message).is_some()
    }

    /// Parses one message. `None` for complete messages of other kinds.
    pub(super) fn parse(message: &'a [u8]) -> Result<Option<Self>, MessageError> {
        match book_ticker::parse(message)? {
            Some(ticker) => Ok(Some(Self::Quote(ticker))),
            None => Ok(venue_trade::parse(message)?.map(Self::Trade)),
        }
    }

    /// The venue's name of the instrument.
    pub(super) fn instrument(&self) -> &str {
        match self {
            Self::Quote(ticker) => &ticker.instrument,
            Self::Trade(trade) => &trade.instrument,
        }
    }

    /// The venue's time in nanoseconds since the Unix epoch. Spot quotes have none.
    pub(super) fn venue_ns(&self) -> Option<i64> {
        match self {
            Self::Quote(ticker) => ticker.venue_ns,
            Self::Trade(trade) => trade.venue_ns,
        }
    }

    pub(super) fn into_owned(self) -> VenueMessage<'static> {
        match self {
            Self::Quote(ticker) => VenueMessage::Quote(ticker.into_owned()),
            Self::Trade(trade) => VenueMessage::Trade(trade.into_owned()),
        }
    }
}
