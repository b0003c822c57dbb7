//! A book record as JSON.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{Record, pseq, raw, string, trim_start, ts, unquoted};
use crate::{
    Decimal, Quote, QuoteFields, Rejection, Symbol,
    book::{
        record::{BookFields, BookKind, check_level_count, invalid_book},
        side::{Level, Side},
    },
    decode::{book, is_nan, refused::RefusedBook},
    parse_whole,
    rejection::excerpt,
    signed::{PriceRange, SignedSymbols},
};

/// The keys that only book records have. Quotes may use them for anything.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BookTexts<'a> {
    #[serde(borrow, deserialize_with = "raw")]
    book: Option<&'a str>,
    // A record can have one side, so a side under another key would be lost in silence.
    #[serde(borrow, deserialize_with = "raw", alias = "Bids", alias = "BIDS")]
    bids: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw", alias = "Asks", alias = "ASKS", alias = "offers", alias = "Offers")]
    asks: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    book_seq: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    book_prev: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    partial: Option<&'a str>,
    #[serde(borrow, deserialize_with = "raw")]
    window: Option<&'a str>,
}

/// `None` if the text of this record is not meant for a book.
pub(super) fn decode(text: &str, record: &Record<'_>, signed: &SignedSymbols) -> Option<Result<Quote, Rejection>> {
    if has_price(record) {
        return None;
    }
    let texts: BookTexts<'_> = serde_json::from_str(text).ok()?;
    let has_levels = texts.bids.or(texts.asks).is_some();
    // These keys without values mean that there are no orders. But a table of quotes and books has them in each row.
    let may_be_quote = record.bid.or(record.ask).or(record.bid_size).or(record.ask_size).is_some();
    match present(texts.book).map(|kind| BookKind::parse(kind.as_bytes())) {
        Some(Ok(BookKind::Snapshot)) if !has_levels && may_be_quote => None,
        Some(Ok(BookKind::Snapshot)) if !has_levels => Some(Err(invalid_book("a snapshot needs bids or asks"))),
        Some(Ok(kind)) => Some(read(kind, &texts, record, signed)),
        _ if may_be_quote => None,
        Some(Err(rejection)) => Some(Err(rejection)),
        None => has_levels.then_some(Err(Rejection::MissingField("bids and asks need book: snapshot or delta"))),
    }
}

/// The notice about a refused record, if it is meant for a book.
pub(super) fn notice(text: &str, record: &Record<'_>, refused: RefusedBook) -> Option<Quote> {
    let texts: BookTexts<'_> = serde_json::from_str(text).ok().filter(|_| !has_price(record))?;
    BookKind::parse(present(texts.book)?.as_bytes()).ok()?;
    RefusedBook { seq: whole("book_seq", texts.book_seq).ok().flatten(), ..refused }.notice()
}

fn has_price(record: &Record<'_>) -> bool {
    [record.bid, record.ask, record.last, record.trade].into_iter().any(|value| present(value).is_some())
}

fn read(
    kind: BookKind,
    texts: &BookTexts<'_>,
    record: &Record<'_>,
    signed: &SignedSymbols,
) -> Result<Quote, Rejection> {
    let name = record.symbol.ok_or(Rejection::MissingField("a book record needs symbol"))?;
    let fields = QuoteFields { ts: ts(record.ts)?, ..QuoteFields::new(Symbol::new(&string("symbol", name)?)?) };
    let publisher = record.publisher.map(|publisher| string("publisher", publisher)).transpose()?;
    let range = signed.range_of(fields.symbol.as_str());
    let mut book = BookFields {
        kind,
        bids: levels(Side::Bid, texts.bids, range)?,
        asks: levels(Side::Ask, texts.asks, range)?,
        seq: whole("book_seq", texts.book_seq)?,
        prev: whole("book_prev", texts.book_prev)?,
        is_partial: is_partial(texts.partial)?,
        window: whole("window", texts.window)?.and_then(book::window),
        publisher: publisher.as_deref().map(Into::into),
        ..BookFields::default()
    };
    if kind == BookKind::Delta && texts.bids.or(texts.asks).is_none() {
        // Its levels may be under other keys, so it must not advance the book.
        if book.prev.is_some() && book.prev != book.seq {
            return Err(invalid_book("a delta needs bids or asks, which may be empty"));
        }
        book.prev = book.seq;
    }
    book::record(fields, book, record.pseq.map(pseq).transpose()?)
}

/// The text of a value, unless it is one of the ways to write that there is none.
fn present(value: Option<&str>) -> Option<&str> {
    value.map(unquoted).filter(|text| !matches!(*text, "" | "null") && !is_nan(text.as_bytes()))
}

fn whole(key: &str, value: Option<&str>) -> Result<Option<u64>, Rejection> {
    let Some(text) = present(value).map(str::as_bytes) else { return Ok(None) };
    let refuse = || invalid_book(format!("{key} must be a whole number from 0, seen {}", excerpt(text)));
    parse_whole(text).map(Some).ok_or_else(refuse)
}

fn is_partial(value: Option<&str>) -> Result<bool, Rejection> {
    match present(value).map(str::to_ascii_lowercase).as_deref() {
        None | Some("false" | "0") => Ok(false),
        Some("true" | "1") => Ok(true),
        Some(other) => Err(invalid_book(format!("partial must be true or false, seen {}", excerpt(other.as_bytes())))),
    }
}

/// Reads a side. The text is valid JSON.
fn levels(side: Side, value: Option<&str>, range: PriceRange) -> Result<Vec<Level>, Rejection> {
    let Some(text) = present(value).and(value) else { return Ok(Vec::new()) };
    let mut rest = text.strip_prefix('[').ok_or_else(|| not_levels(side, text))?;
    let mut levels = Vec::new();
    loop {
        rest = trim_start(rest.strip_prefix(',').unwrap_or(rest));
        if rest.starts_with(']') {
            return Ok(levels);
        }
        let (level, length) = match plain_level(rest.as_bytes()) {
            Some((level, length)) if level.price.is_price() => (level, length),
            _ => any_level(side, rest, range)?,
        };
        levels.push(level);
        check_level_count(levels.len())?;
        rest = trim_start(&rest[length..]);
    }
}

/// A pair in plain notation at the start of a text, and its length.
#[inline]
fn plain_level(text: &[u8]) -> Option<(Level, usize)> {
    let (price, rest) = plain_number(text.strip_prefix(b"[")?)?;
    let (size, rest) = plain_number(rest.strip_prefix(b",")?.trim_ascii_start())?;
    Some((Level { price, size }, text.len() - rest.strip_prefix(b"]")?.len()))
}

#[inline]
fn plain_number(text: &[u8]) -> Option<(Decimal, &[u8])> {
    let Some(quoted) = text.strip_prefix(b"\"") else { return Decimal::parse_plain(text) };
    let (number, rest) = Decimal::parse_plain(quoted)?;
    Some((number, rest.strip_prefix(b"\"")?))
}

fn any_level(side: Side, text: &str, range: PriceRange) -> Result<(Level, usize), Rejection> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let Some(Ok(FirstTwo(texts))) = values.next() else { return Err(not_levels(side, text)) };
    let [price, size] = texts.map(|text| unquoted(text.get()).as_bytes());
    Ok((book::level(side, price, size, range)?, values.byte_offset()))
}

fn not_levels(side: Side, seen: &str) -> Rejection {
    invalid_book(format!("{side} must be a list of [price, size], seen {}", excerpt(seen.as_bytes())))
}

/// The start of an array. Venues add times or the number of orders to a level.
struct FirstTwo<'a>([&'a RawValue; 2]);

impl<'de> Deserialize<'de> for FirstTwo<'de> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_seq(FirstTwoVisitor)
    }
}

struct FirstTwoVisitor;

impl<'de> Visitor<'de> for FirstTwoVisitor {
    type Value = FirstTwo<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a price and a size")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut next = || elements.next_element()?.ok_or_else(|| A::Error::custom("too short"));
        let pair = FirstTwo([next()?, next()?]);
        while elements.next_element::<IgnoredAny>()?.is_some() {}
        Ok(pair)
    }
}
