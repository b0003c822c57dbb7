//! Parser for the order books of Binance, live or recorded: deltas from the stream `depth`, and snapshots from the REST API.

use memchr::memmem;
use serde::Deserialize;
use serde_json::value::RawValue;
use smol_str::SmolStr;
use tickwire_quotes::{BookFields, BookKind, Decimal, Level};

use crate::book_ticker::{MessageError, unix_ns, whole};

/// A delta or a snapshot, with the venue's numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Depth {
    /// Most snapshots do not name their instrument.
    pub(crate) instrument: Option<SmolStr>,
    /// The venue's time in nanoseconds since the Unix epoch. Spot snapshots have none.
    pub(crate) venue_ns: Option<i64>,
    pub(crate) book: BookFields,
}

impl Depth {
    /// The venue's time in microseconds.
    pub(crate) fn ts(&self) -> Option<i64> {
        self.venue_ns.map(|time| time.div_euclid(1_000))
    }
}

type RawLevels<'a> = Vec<[&'a RawValue; 2]>;

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    data: Data<'a>,
}

#[derive(Deserialize)]
struct Data<'a> {
    #[serde(rename = "s", alias = "symbol")]
    instrument: Option<String>,
    #[serde(borrow, alias = "b")]
    bids: RawLevels<'a>,
    #[serde(borrow, alias = "a")]
    asks: RawLevels<'a>,
    #[serde(rename = "U")]
    first_id: Option<u64>,
    #[serde(rename = "u", alias = "lastUpdateId")]
    last_id: u64,
    /// Only futures have it. Their instruments share one sequence of numbers.
    #[serde(rename = "pu")]
    previous_id: Option<i64>,
    #[serde(borrow, rename = "T")]
    transaction_time: Option<&'a RawValue>,
    #[serde(borrow, rename = "E")]
    event_time: Option<&'a RawValue>,
}

/// Whether a message claims to be a delta. Streams such as `depth20` have the same event type, but never remove a level.
pub(crate) fn is_delta(message: &[u8]) -> bool {
    const STREAM: &[u8] = b"@depth";
    let after_stream = || message.get(memmem::find(message, STREAM)? + STREAM.len());
    memmem::find(message, b"\"depthUpdate\"").is_some() && !after_stream().is_some_and(u8::is_ascii_digit)
}

/// Parses a delta of a combined or a raw stream.
pub(crate) fn parse_delta(message: &[u8]) -> Result<Depth, MessageError> {
    let data = if memmem::find(message, b"\"data\"").is_some() {
        serde_json::from_slice(message).map(|envelope: Envelope<'_>| envelope.data)
    } else {
        serde_json::from_slice(message)
    };
    data.map_err(MessageError::Depth)?.into_depth(BookKind::Delta)
}

/// Parses a snapshot. It counts as partial, because it does not say how many levels were requested.
pub(crate) fn parse_snapshot(body: &[u8]) -> Result<Depth, MessageError> {
    serde_json::from_slice::<Data<'_>>(body).map_err(MessageError::Depth)?.into_depth(BookKind::Snapshot)
}

impl Data<'_> {
    fn into_depth(self, kind: BookKind) -> Result<Depth, MessageError> {
        let previous_id = self.previous_id.and_then(|id| id.try_into().ok());
        let book = BookFields {
            kind,
            bids: levels(&self.bids)?,
            asks: levels(&self.asks)?,
            seq: Some(self.last_id),
            prev: previous_id.or(self.first_id.map(|id| id.saturating_sub(1))),
            is_partial: kind == BookKind::Snapshot,
            ..BookFields::default()
        };
        let venue_ns = self.transaction_time.or(self.event_time).and_then(whole).and_then(unix_ns);
        Ok(Depth { instrument: self.instrument.map(SmolStr::from), venue_ns, book })
    }
}

fn levels(raw: &RawLevels<'_>) -> Result<Vec<Level>, MessageError> {
    raw.iter().map(|[price, size]| Ok(Level { price: number("price", price)?, size: number("size", size)? })).collect()
}

fn number(field: &'static str, value: &RawValue) -> Result<Decimal, MessageError> {
    let text = value.get().trim_matches('"');
    Decimal::parse(text.as_bytes()).map_err(|source| MessageError::Number { field, seen: text.to_owned(), source })
}
