//! Parser for the best bid and ask (`bookTicker`) of Binance, live or recorded.
//!
//! A message is the payload alone (a raw stream) or in an envelope with the name of its stream (a combined stream). The stream can be one
//! of a single instrument or `!bookTicker`, which has all instruments of a futures market. Replies of the REST API have the same values
//! under longer names.

use std::borrow::Cow;
use std::collections::BTreeMap;

use memchr::memmem;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;
use tickwire_quotes::{Decimal, DecimalError, Quote, QuoteFields, Rejection, TimeUnit};

/// The message is malformed.
#[derive(Debug, thiserror::Error)]
pub(super) enum MessageError {
    #[error("not a JSON object: expected {{\"stream\":…,\"data\":{{…}}}}")]
    NotAnObject,
    #[error("not a bookTicker message: {0}")]
    Json(#[from] serde_json::Error),
    #[error("not a trade message: {0}")]
    Trade(serde_json::Error),
    #[error("not a depth message: {0}")]
    Depth(serde_json::Error),
    #[error("{field} is {seen:?}: {source}")]
    Number { field: &'static str, seen: String, source: DecimalError },
}

/// Best bid and ask of one instrument, with the digits that the venue sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BookTicker<'a> {
    /// The venue's name of the instrument, such as `BTCUSDT`.
    pub(super) instrument: Cow<'a, str>,
    /// The number of the order book's state. It rises with every change.
    pub(super) update_id: Option<u64>,
    pub(super) bid: Option<Decimal>,
    pub(super) bid_size: Option<Decimal>,
    pub(super) ask: Option<Decimal>,
    pub(super) ask_size: Option<Decimal>,
    /// The venue's time in nanoseconds since the Unix epoch. Futures streams have it, and spot streams do not.
    pub(super) venue_ns: Option<i64>,
}

impl BookTicker<'_> {
    pub(super) fn into_owned(self) -> BookTicker<'static> {
        BookTicker { instrument: Cow::Owned(self.instrument.into_owned()), ..self }
    }

    /// Validates the quote. `fields` has its symbol and its time.
    pub(super) fn record(&self, fields: QuoteFields) -> Result<Quote, Rejection> {
        Quote::new(QuoteFields {
            bid: self.bid,
            ask: self.ask,
            bid_size: self.bid_size,
            ask_size: self.ask_size,
            ..fields
        })
    }
}

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    data: Option<Data<'a>>,
}

/// The payload. Prices and sizes are strings, and the others whole numbers, but programs that store messages may write both in another way.
#[derive(Deserialize)]
struct Data<'a> {
    #[serde(borrow, alias = "symbol")]
    s: Cow<'a, str>,
    #[serde(borrow, alias = "bidPrice")]
    b: &'a RawValue,
    #[serde(borrow, rename = "B", alias = "bidQty")]
    bid_size: &'a RawValue,
    #[serde(borrow, alias = "askPrice")]
    a: &'a RawValue,
    #[serde(borrow, rename = "A", alias = "askQty")]
    ask_size: &'a RawValue,
    #[serde(borrow, alias = "lastUpdateId")]
    u: Option<&'a RawValue>,
    #[serde(borrow, rename = "T", alias = "time")]
    transaction_time: Option<&'a RawValue>,
    #[serde(borrow, rename = "E")]
    event_time: Option<&'a RawValue>,
}

/// The event type of the payload, and the end of every stream's name.
const MARK: &[u8] = b"bookTicker\"";
/// The event type. Payloads of spot streams have none.
const EVENT_TYPE: &[u8] = b"\"e\":";

/// Whether a message may be a best bid and ask.
pub(super) fn is_candidate(message: &[u8]) -> bool {
    is_marked(message) || has_both_sides(message)
}

fn is_marked(message: &[u8]) -> bool {
    memmem::find(message, MARK).is_some()
}

/// Whether this looks like a payload of a spot stream, which does not name its type. The payload of `24hrTicker` has the same fields and an
/// event type.
fn has_both_sides(message: &[u8]) -> bool {
    let has = |key: &[u8]| memmem::find(message, key).is_some();
    (has(b"\"B\":") && has(b"\"A\":") && !has(EVENT_TYPE)) || (has(b"\"bidPrice\":") && has(b"\"askPrice\":"))
}

/// Whether a message that cannot be read has both sides of a spot payload, and is not just a message of another kind.
#[cold]
fn is_damaged_quote(message: &[u8]) -> bool {
    let members = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(message);
    let has_sides =
        |members: BTreeMap<String, IgnoredAny>| ["b", "B", "a", "A"].iter().all(|key| members.contains_key(*key));
    has_both_sides(message) && members.map_or(true, has_sides)
}

/// Parses one message. `None` for complete messages of other kinds.
pub(super) fn parse(message: &[u8]) -> Result<Option<BookTicker<'_>>, MessageError> {
    let message = message.trim_ascii();
    // This cheap check detects truncated messages of any kind, which would otherwise be skipped as messages of other kinds.
    if !(message.starts_with(b"{") && message.ends_with(b"}")) {
        return Err(MessageError::NotAnObject);
    }
    let marked = is_marked(message);
    if !marked && !has_both_sides(message) {
        return Ok(None);
    }
    let data = match serde_json::from_slice::<Envelope<'_>>(message) {
        Ok(Envelope { data: Some(data) }) => data,
        Ok(Envelope { data: None }) => match serde_json::from_slice(message) {
            Ok(data) => data,
            // The names of streams are also in requests and their replies.
            Err(_) if memmem::find(message, EVENT_TYPE).is_none() && !is_damaged_quote(message) => return Ok(None),
            Err(error) => return Err(error.into()),
        },
        Err(_) if !marked && !is_damaged_quote(message) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    Ok(Some(BookTicker {
        bid: number("b", data.b)?,
        bid_size: number("B", data.bid_size)?,
        ask: number("a", data.a)?,
        ask_size: number("A", data.ask_size)?,
        update_id: data.u.and_then(whole).and_then(|id| id.try_into().ok()),
        venue_ns: data.transaction_time.or(data.event_time).and_then(whole).and_then(unix_ns),
        instrument: data.s,
    }))
}

/// Whether the venue announces that it will close the connection.
pub(super) fn is_shutdown(message: &[u8]) -> bool {
    memmem::find(message, b"serverShutdown\"").is_some()
}

/// Converts a time of the venue to nanoseconds. Its unit is milliseconds, or microseconds if the client asked for them.
pub(super) fn unix_ns(time: i64) -> Option<i64> {
    time.checked_mul(TimeUnit::of(time.unsigned_abs()).nanoseconds().into())
}

/// The value of `1723161257465`, `"1723161257465"` or `1723161257465.0`.
pub(super) fn whole(value: &RawValue) -> Option<i64> {
    let text = value.get().trim_matches('"');
    text.split_once('.').map_or(text, |(whole, _)| whole).parse().ok()
}

pub(super) fn number(field: &'static str, value: &RawValue) -> Result<Option<Decimal>, MessageError> {
    let text = value.get().trim_matches('"');
    if text.is_empty() || text == "null" {
        return Ok(None);
    }
    let parsed = Decimal::parse(text.as_bytes());
    parsed.map(Some).map_err(|source| MessageError::Number { field, seen: text.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(message: &str) -> Vec<String> {
        let ticker = parse(message.as_bytes()).unwrap().unwrap_or_else(|| panic!("no quote in {message}"));
        let numbers = [ticker.bid, ticker.bid_size, ticker.ask, ticker.ask_size];
        let numbers = numbers.map(|number| number.map_or_else(|| "-".to_owned(), |number| number.to_string()));
        [vec![ticker.instrument.into_owned()], numbers.to_vec()].concat()
    }

    #[test]
    fn messages_of_every_kind_of_stream_keep_their_digits() {
        for (message, expected) in [
            (
                r#"{"stream":"btcusdt@bookTicker","data":{"u":7,"s":"BTCUSDT","b":"61837.63000000","B":"3.78826000","a":"61837.64000000","A":"1.54698000"}}"#,
                ["BTCUSDT", "61837.63000000", "3.78826000", "61837.64000000", "1.54698000"],
            ),
            (
                r#"{"stream":"!bookTicker","data":{"e":"bookTicker","u":7,"s":"X","b":"1.0","B":"2","a":"3","A":"4"}}"#,
                ["X", "1.0", "2", "3", "4"],
            ),
            (r#"{"u":7,"s":"币安","b":"1.0","B":"2","a":"3","A":"4"}"#, ["币安", "1.0", "2", "3", "4"]),
            (r#"{"u":7,"s":"\u5e01\u5b89","b":1.0,"B":2,"a":null,"A":""}"#, ["币安", "1.0", "2", "-", "-"]),
            (
                r#"{"symbol":"LTCBTC","bidPrice":"4.00","bidQty":"431.0","askPrice":"4.01","askQty":"9"}"#,
                ["LTCBTC", "4.00", "431.0", "4.01", "9"],
            ),
        ] {
            assert_eq!(texts(message), expected, "{message}");
        }
    }

    #[test]
    fn venue_time_is_in_milliseconds_or_microseconds() {
        for (time, expected) in [
            ("1723161257465", 1_723_161_257_465_000_000),
            ("1723161257465001", 1_723_161_257_465_001_000),
            ("1723161257465.0", 1_723_161_257_465_000_000),
            ("\"1723161257465\"", 1_723_161_257_465_000_000),
        ] {
            let message = format!(
                r#"{{"e":"bookTicker","u":1,"s":"BTCUSD_PERP","ps":"BTCUSD","b":"1","B":"35","a":"2","A":"1645","T":{time},"E":1}}"#
            );
            assert_eq!(parse(message.as_bytes()).unwrap().unwrap().venue_ns, Some(expected));
        }
    }

    #[test]
    fn messages_of_other_streams_are_skipped() {
        for other in [
            r#"{"stream":"btcusdt@trade","data":{"e":"trade","p":"1"}}"#,
            r#"{"lastUpdateId":1,"bids":[["1","2"]],"asks":[]}"#,
            r#"{"result":null,"id":1}"#,
            r#"{"result":["btcusdt@bookTicker"],"id":3}"#,
            r#"{"method":"SUBSCRIBE","params":["btcusdt@bookTicker"],"id":1}"#,
            r#"{"e":"24hrTicker","s":"BNBBTC","b":"1","B":"10","a":"2","A":"100","w":"1"}"#,
            r#"{"stream":"!serverShutdown","data":{"e":"serverShutdown","E":1770123456789}}"#,
        ] {
            assert_eq!(parse(other.as_bytes()).unwrap(), None, "{other}");
        }
    }

    #[test]
    fn shutdown_is_recognised_in_raw_and_combined_streams() {
        assert!(is_shutdown(br#"{"stream":"!serverShutdown","data":{"e":"serverShutdown","E":1}}"#));
        assert!(is_shutdown(br#"{"e":"serverShutdown","E":1770123456789}"#));
        assert!(!is_shutdown(br#"{"result":null,"id":1}"#));
    }

    #[test]
    fn malformed_message_error_quotes_the_input() {
        for (garbage, word) in [
            (r#"{"stream":"btcusdt@bookTicker","data":{"s":"BTCUSDT","b":"1.2.3","B":"1","a":"2","A":"1"}}"#, "1.2.3"),
            (r#"{"stream":"btcusdt@bookTicker","data":{"s":"BTCUSDT"}}"#, "missing field"),
            (r#"{"stream":"btcusdt@depth","data":{"b":[["1""#, "not a JSON object"),
            ("", "not a JSON object"),
            ("\u{0}\u{1}", "not a JSON object"),
        ] {
            let error = parse(garbage.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
    }
}
