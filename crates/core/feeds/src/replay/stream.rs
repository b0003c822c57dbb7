//! Parses recorded messages of a WebSocket, in the forms in which people record them.
//!
//! A record is a JSON message of the venue, and usually the time at which it was received:
//!
//! - before the message: `1723161256207640365 {…}`, `1626992741.06217: {…}`, `2021-07-22T00:00:01.062Z {…}`, `[1626992741062, {…}]`
//! - around the message: `{"ts": 1626992741062, "msg": {…}}`, also with the message as a string
//! - not at all, as `websocat` and `wscat` print messages. Then the venue's times set the pace.

use std::borrow::Cow;
use std::collections::BTreeMap;

use memchr::memmem;
use serde_json::value::RawValue;
use tickwire_quotes::{TimeUnit, excerpt, parse_ts, quote_ts};

use super::message::{Content, Message};
use crate::book_ticker::{self, MessageError};
use crate::venue_message::VenueMessage;

/// The reason why a record is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(
        "receive time is {0:?}, expected the time since 1970 in nanoseconds, microseconds, milliseconds or seconds, or a date and time, \
         before the message"
    )]
    ReceiveTime(String),
    #[error(
        "the quote has no time: there is no receive time before the message, and no message up to here has a time of the venue; record \
         with times, for example with \"| ts %.s\""
    )]
    NoTime,
    #[error(transparent)]
    Message(#[from] MessageError),
}

/// A recorded quote, trade or book record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StreamQuote<'a> {
    /// The receive time in nanoseconds since the Unix epoch, or the venue's time if none was recorded.
    pub(super) received_ns: i64,
    pub(super) message: Message<'a>,
}

/// Parses the records of a stream in order.
#[derive(Debug, Clone, Default)]
pub(super) struct StreamParser {
    pub(super) content: Content,
    /// The newest time of the venue in a record without a receive time.
    venue_clock_ns: Option<i64>,
    /// How many of the first [`COMPARED`] receive times were read, and how many of them count from the start of the recording.
    compared: u8,
    offsets: u8,
}

/// One receive time is not enough to know that all count from the start of the recording, because the first line of a file can be cut.
const COMPARED: u8 = 2;
/// Times before this one are not dates, but count from the start of a recording.
const FIRST_DATE_NS: i64 = 365 * 24 * 3600 * 1_000_000_000;

/// The time of a record that has none, and is played together with the one before it.
pub(super) const NO_TIME: i64 = i64::MIN;

/// How deep a message can be in wrappers of the program that recorded it.
const WRAPPERS_MAX: usize = 3;

/// The text before a message.
#[derive(Debug, PartialEq, Eq)]
enum Prefix {
    Received(i64),
    /// There is no time.
    Plain,
    /// The recording client sent this message.
    Sent,
}

impl StreamParser {
    /// Parses a record. `None` for notes of the recorder and for complete messages that are not played.
    pub(super) fn parse<'a>(&mut self, record: &'a [u8]) -> Result<Option<StreamQuote<'a>>, StreamError> {
        let record = record.trim_ascii();
        let Some(start) = memchr::memchr(b'{', record) else {
            return if record.is_empty() || is_note(record) { Ok(None) } else { Err(MessageError::NotAnObject.into()) };
        };
        let prefix = match &record[..start] {
            coloured if coloured.contains(&ESCAPE) => prefix(&without_colours(coloured), self.has_offsets())?,
            plain => prefix(plain, self.has_offsets())?,
        };
        if let Prefix::Received(time) = prefix
            && self.compared < COMPARED
        {
            self.compared += 1;
            self.offsets += u8::from(time < FIRST_DATE_NS);
        }
        if prefix == Prefix::Sent {
            return Ok(None);
        }
        let message = unquoted(without_suffix(&record[start..]));
        let found = match message {
            Cow::Borrowed(message) => find_quote(message, self.content, 0)?,
            Cow::Owned(message) => find_quote(&message, self.content, 0)?.map(Found::into_owned),
        };
        let outer = if let Prefix::Received(time) = prefix { Some(time) } else { None };
        let Some(Found { received_ns, message }) = found else {
            if outer.is_none() {
                self.venue_clock_ns = event_time(&record[start..]).or(self.venue_clock_ns);
            }
            return Ok(None);
        };
        let received_ns = match outer.or(received_ns) {
            Some(time) => time,
            None => {
                // Trades and depth are sent some time after they were made.
                let is_delayed = !matches!(message, Message::Price(VenueMessage::Quote(_)));
                let sent_ns = is_delayed.then(|| event_time(&record[start..])).flatten();
                self.venue_clock_ns = sent_ns.or(message.venue_ns()).or(self.venue_clock_ns);
                // A spot snapshot has no time, and no later message replaces it.
                let fallback = matches!(message, Message::Depth(_)).then_some(NO_TIME);
                self.venue_clock_ns.or(fallback).ok_or(StreamError::NoTime)?
            }
        };
        Ok(Some(StreamQuote { received_ns, message }))
    }

    /// Whether the receive times are nanoseconds since the start of the recording.
    fn has_offsets(&self) -> bool {
        self.offsets == COMPARED
    }
}

/// Whether the receive times count from the start of the recording in another unit than nanoseconds. Nobody receives a message every
/// microsecond.
pub(super) fn has_coarse_offsets(lines: &[Vec<u8>]) -> bool {
    let mut parser = StreamParser::default();
    let times: Vec<i64> = lines.iter().filter_map(|line| Some(parser.parse(line).ok()??.received_ns)).collect();
    let [first, .., last] = times[..] else { return false };
    let messages = i64::try_from(times.len() - 1).unwrap_or(i64::MAX);
    last < FIRST_DATE_NS && last.saturating_sub(first) <= messages.saturating_mul(1_000)
}

/// Whether a line is a message after its receive time in digits. This is certain enough to be a recording without looking for a quote.
pub(super) fn is_timed_message(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    let digits = line.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let message = &line[digits..];
    digits > 0 && message.first() == Some(&b' ') && message.trim_ascii_start().starts_with(b"{")
}

const ESCAPE: u8 = 0x1b;

/// Removes the escape sequences for colours, which `wscat` writes.
fn without_colours(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text.iter().copied();
    while let Some(byte) = rest.next() {
        if byte == ESCAPE {
            // A sequence is `ESC [`, then numbers, then a letter.
            let _ = rest.by_ref().find(u8::is_ascii_alphabetic);
        } else {
            plain.push(byte);
        }
    }
    plain
}

/// Whether a line without a JSON object belongs to the recording: an address, a bracket of a list, an array of another venue, or what
/// `wscat` says of its connection.
fn is_note(line: &[u8]) -> bool {
    let opened = line.trim_ascii_start();
    memmem::find(line, b"://").is_some()
        || line.contains(&b'[')
        || line.contains(&b']')
        || [&b"Connected"[..], b"Disconnected", b"#", b">"].iter().any(|start| opened.starts_with(start))
}

/// Characters around a receive time or a message that have no meaning.
fn is_decoration(character: char) -> bool {
    character.is_ascii_whitespace() || "[](),;:\"'<|=-".contains(character)
}

fn prefix(text: &[u8], has_offsets: bool) -> Result<Prefix, StreamError> {
    if text.is_empty() {
        return Ok(Prefix::Plain);
    }
    let invalid = || StreamError::ReceiveTime(excerpt(text));
    let whole = std::str::from_utf8(text).map_err(|_| invalid())?;
    if whole.contains("://") || whole.trim_matches(is_decoration).starts_with('>') {
        return Ok(Prefix::Sent);
    }
    let plain = whole.trim_matches(is_decoration);
    // `b'{…}'` is how Python prints bytes. `data:` begins a line of an event stream.
    let plain =
        plain.strip_suffix('b').filter(|rest| rest.is_empty() || rest.ends_with(is_decoration)).unwrap_or(plain);
    let plain = plain.trim_matches(is_decoration);
    if plain.is_empty() || plain == "data" {
        return Ok(Prefix::Plain);
    }
    let offset = if has_offsets { plain.parse().ok() } else { None };
    offset.or_else(|| receive_time(plain)).map(Prefix::Received).ok_or_else(invalid)
}

/// Parses a receive time. Words after it, such as the level of a log line, are skipped.
fn receive_time(text: &str) -> Option<i64> {
    let words = |count: usize| text.match_indices(' ').nth(count - 1).map_or(text, |(end, _)| &text[..end]);
    let first = words(1).trim_end_matches(is_decoration);
    unix_number(first).or_else(|| {
        [first, words(2).trim_end_matches(is_decoration)].into_iter().find_map(|date| {
            let utc = || parse_ts(format!("{date}Z").as_bytes());
            date.contains(':').then(|| parse_ts(date.as_bytes()).or_else(|_| utc()).ok())??.checked_mul(1_000)
        })
    })
}

/// Converts a number with an optional fraction to nanoseconds since the Unix epoch. Its unit is recognised by its magnitude. Whole numbers
/// that are too small for a date are nanoseconds.
fn unix_number(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number =
        !whole.is_empty() && [whole, fraction].iter().all(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    let number: i64 = whole.parse().ok().filter(|_| is_number)?;
    if quote_ts(number).ok()? < FIRST_DATE_NS / 1_000 {
        return fraction.is_empty().then_some(number);
    }
    let unit = i64::from(TimeUnit::of(number.unsigned_abs()).nanoseconds());
    let fraction: i64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    number.checked_mul(unit)?.checked_add(i64::try_from(i128::from(fraction) * i128::from(unit) / 1_000_000_000).ok()?)
}

/// Removes what follows a message: the end of a list, a string or a colour. A truncated message is returned whole.
fn without_suffix(message: &[u8]) -> &[u8] {
    let end = message.iter().rposition(|byte| *byte == b'}').map_or(message.len(), |last| last + 1);
    let (object, suffix) = message.split_at(end);
    let is_decorated = suffix.first() == Some(&ESCAPE) || suffix.iter().all(|byte| is_decoration(char::from(*byte)));
    if is_decorated { object } else { message }
}

/// Removes the quoting of a message that was written as a cell of a CSV file (`""`) or as a JSON string (`\"`).
fn unquoted(message: &[u8]) -> Cow<'_, [u8]> {
    let is_cell = message.starts_with(b"{\"\"") && message.get(3).is_some_and(u8::is_ascii_alphabetic);
    let text = std::str::from_utf8(message).ok();
    match text {
        Some(text) if is_cell => Cow::Owned(text.replace("\"\"", "\"").into_bytes()),
        Some(text) if message.starts_with(b"{\\\"") => match serde_json::from_str::<String>(&format!("\"{text}\"")) {
            Ok(text) => Cow::Owned(text.into_bytes()),
            Err(_) => Cow::Borrowed(message),
        },
        _ => Cow::Borrowed(message),
    }
}

struct Found<'a> {
    /// The receive time from a wrapper around the message.
    received_ns: Option<i64>,
    message: Message<'a>,
}

impl Found<'_> {
    fn into_owned(self) -> Found<'static> {
        Found { received_ns: self.received_ns, message: self.message.into_owned() }
    }
}

/// Finds the quote or trade in a message, or in the message that a wrapper has in it.
fn find_quote(message: &[u8], content: Content, depth: usize) -> Result<Option<Found<'_>>, MessageError> {
    let has_quote = || VenueMessage::is_candidate(message) || is_escaped(message) || content.wants_depth_of(message);
    let is_plain = message.starts_with(b"{\"stream\":") || !has_quote();
    if !is_plain
        && depth < WRAPPERS_MAX
        && let Some((time, inner)) = without_wrapper(message)
    {
        let found = match inner {
            Cow::Borrowed(inner) => find_quote(inner, content, depth + 1)?,
            Cow::Owned(inner) => find_quote(&inner, content, depth + 1)?.map(Found::into_owned),
        };
        return Ok(found.map(|found| Found { received_ns: found.received_ns.or(time), ..found }));
    }
    Ok(Message::parse(message, content)?.map(|message| Found { received_ns: None, message }))
}

/// Whether there may be a quote or a trade in a string of the message.
fn is_escaped(message: &[u8]) -> bool {
    let has = |text: &[u8]| memmem::find(message, text).is_some();
    has(b"bookTicker\\\"") || (has(b"\\\"B\\\":") && has(b"\\\"A\\\":")) || (has(b"rade\\\"") && has(b"\\\"e\\\":"))
}

/// Returns the message in a wrapper, and the time beside it. `None` if the object has no message in it.
fn without_wrapper(object: &[u8]) -> Option<(Option<i64>, Cow<'_, [u8]>)> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(object).ok()?;
    let inner = members.values().find_map(|value| match value.get() {
        text if text.starts_with('{') => Some(Cow::Borrowed(text.as_bytes())),
        text if text.starts_with("\"{") => {
            serde_json::from_str::<String>(text).ok().map(|text| Cow::Owned(text.into_bytes()))
        }
        _ => None,
    })?;
    let time_of = |names: &[&str]| {
        let named =
            |(name, _): &(&String, &&RawValue)| names.iter().any(|part| name.to_ascii_lowercase().contains(part));
        members.iter().filter(named).find_map(|(_, value)| receive_time(value.get().trim_matches('"')))
    };
    // The recorder's own clock comes first, if there are several times.
    Some((time_of(&["recv", "receive", "local", "arriv"]).or_else(|| time_of(&["time", "ts", "date"])), inner))
}

/// The event time of any message of the venue.
fn event_time(message: &[u8]) -> Option<i64> {
    let at = memmem::find(message, b"\"E\":")? + 4;
    let digits = message[at..].trim_ascii_start();
    let length = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
    book_ticker::unix_ns(std::str::from_utf8(&digits[..length]).ok()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMBINED: &str =
        r#"{"stream":"x@bookTicker","data":{"u":1,"s":"X","b":"1.10","B":"2","a":"1.20","A":"4","T":1626992741012}}"#;
    const RAW: &str = r#"{"u":1,"s":"X","b":"1.10","B":"2","a":"1.20","A":"4"}"#;

    fn parsed(record: &str) -> Option<(i64, String)> {
        let quote =
            StreamParser::default().parse(record.as_bytes()).unwrap_or_else(|error| panic!("{record}: {error}"))?;
        let Message::Price(VenueMessage::Quote(ticker)) = quote.message else { panic!("{record} is a trade") };
        assert_eq!(ticker.instrument, "X");
        Some((quote.received_ns, ticker.bid.unwrap().to_string()))
    }

    #[test]
    fn receive_time_has_any_usual_form() {
        let quoted = serde_json::to_string(RAW).unwrap();
        let cell = RAW.replace('"', "\"\"");
        for (record, expected) in [
            (format!("1626992741062170365 {RAW}"), 1_626_992_741_062_170_365),
            (format!("1626992741062170 {RAW}"), 1_626_992_741_062_170_000),
            (format!("1626992741062\t{RAW}"), 1_626_992_741_062_000_000),
            (format!("1626992741 {RAW}"), 1_626_992_741_000_000_000),
            (format!("1626992741.06217: {RAW}"), 1_626_992_741_062_170_000),
            (format!("1626992741.06217: b'{RAW}'"), 1_626_992_741_062_170_000),
            (format!("1626992741062,{RAW}"), 1_626_992_741_062_000_000),
            (format!("1626992741062,\"{cell}\""), 1_626_992_741_062_000_000),
            (format!("1626992741062 {quoted}"), 1_626_992_741_062_000_000),
            (format!("[1626992741062, {RAW}],"), 1_626_992_741_062_000_000),
            (format!("2021-07-22T22:25:41.062Z {RAW}"), 1_626_992_741_062_000_000),
            (format!("2021-07-23T00:25:41.0621700+02:00 {RAW}"), 1_626_992_741_062_170_000),
            (format!("[2021-07-22 22:25:41.062] {RAW}"), 1_626_992_741_062_000_000),
            (format!("2021-07-22 22:25:41,062 INFO {RAW}"), 1_626_992_741_062_000_000),
            (format!("2021-07-22 22:25:41,062 - INFO - {RAW}"), 1_626_992_741_062_000_000),
            (format!("[2021-07-22T22:25:41Z] < {RAW}"), 1_626_992_741_000_000_000),
            (format!(r#"{{"ts":1626992741062,"msg":{RAW}}}"#), 1_626_992_741_062_000_000),
            (format!(r#"{{"msg":{COMBINED},"time":1626992741.5}}"#), 1_626_992_741_500_000_000),
            (format!(r#"{{"received_at":"2021-07-22T22:25:41Z","raw":{quoted}}}"#), 1_626_992_741_000_000_000),
            (format!(r#"{{"timestamp":5,"localTimestamp":1626992741062,"data":{RAW}}}"#), 1_626_992_741_062_000_000),
            (format!("5 {COMBINED}"), 5),
        ] {
            assert_eq!(parsed(&record), Some((expected, "1.10".to_owned())), "{record}");
        }
    }

    #[test]
    fn records_without_a_receive_time_have_the_time_of_the_venue() {
        let expected = Some((1_626_992_741_012_000_000, "1.10".to_owned()));
        for record in [
            COMBINED.to_owned(),
            format!("< {COMBINED}"),
            format!("\u{1b}[34m< {COMBINED}\u{1b}[39m"),
            format!("data: {COMBINED}"),
            format!("  {COMBINED},"),
        ] {
            assert_eq!(parsed(&record), expected, "{record}");
        }
        let mut parser = StreamParser::default();
        assert!(parser.parse(RAW.as_bytes()).unwrap_err().to_string().contains("the quote has no time"));
        let depth = br#"{"e":"depthUpdate","E":1626992741070,"s":"X"}"#;
        assert_eq!(parser.parse(depth).unwrap(), None);
        let quote = parser.parse(RAW.as_bytes()).unwrap().unwrap();
        assert_eq!(quote.received_ns, 1_626_992_741_070_000_000, "the last known time of the venue");
    }

    #[test]
    fn trades_are_found_in_the_same_forms_as_quotes() {
        let trade = r#"{"e":"aggTrade","E":1626992741070,"s":"X","a":7,"p":"1","q":"2","T":1626992741012}"#;
        let quoted = serde_json::to_string(trade).unwrap();
        for (record, received_ms) in [
            (trade.to_owned(), 1_626_992_741_070),
            (format!("1626992741.099: {trade}"), 1_626_992_741_099),
            (format!(r#"{{"ts":1626992741099,"msg":{trade}}}"#), 1_626_992_741_099),
            (format!(r#"{{"ts":1626992741099,"raw":{quoted}}}"#), 1_626_992_741_099),
        ] {
            let found = StreamParser::default().parse(record.as_bytes()).unwrap().expect(&record);
            assert_eq!(found.received_ns, received_ms * 1_000_000, "{record}");
            assert_eq!(found.message.venue_ns(), Some(1_626_992_741_012_000_000), "{record}");
        }
    }

    #[test]
    fn notes_and_sent_messages_are_skipped() {
        let subscribe = r#"{"method":"SUBSCRIBE","params":["x@bookTicker"],"id":1}"#;
        for record in [
            "wss://fstream.binance.com/stream <-> 1626992740.1".to_owned(),
            format!("wss://fstream.binance.com/ws <- 1626992740.5: {subscribe}"),
            format!("> {subscribe}"),
            subscribe.to_owned(),
            "Connected (press CTRL+C to quit)".to_owned(),
            String::new(),
            "  ".to_owned(),
            "[".to_owned(),
            "]".to_owned(),
            "1618677543.8: [123,\"hb\"]".to_owned(),
        ] {
            assert_eq!(parsed(&record), None, "{record}");
        }
    }

    #[test]
    fn damaged_records_are_errors() {
        for (record, word) in [
            (format!("abc {COMBINED}"), "receive time is \"abc \""),
            (format!("12.5 {COMBINED}"), "receive time is \"12.5 \""),
            (format!("20240102093000 {COMBINED}"), "receive time is \"20240102093000 \""),
            ("12 {\"stream\":\"x@bookT".to_owned(), "not a JSON object"),
            (format!(r#"{{"ts":1626992741062,"msg":{RAW},}}"#), "trailing comma"),
            (format!("5 {}", RAW.replace(r#""s":"X","#, "")), "missing field `s`"),
            ("rubbish".to_owned(), "not a JSON object"),
            (format!("5 {}", &COMBINED[..COMBINED.len() - 1]), "not a bookTicker message"),
        ] {
            let error = StreamParser::default().parse(record.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
    }
}
