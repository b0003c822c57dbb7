//! Quotes and updates of the public gRPC API.
//!
//! The parser reads a message in place. It copies no fields, and stops before it builds more quotes than a batch may have. A property test
//! checks that it agrees with prost.

mod book;

use bytes::{Buf as _, Bytes};
use prost::{
    DecodeError,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use serde::Deserialize;
use tickwire_proto::v1 as pb;

use super::{
    BodyError,
    misnamed::{Meant, Misnamed},
    number, push,
    refused::{RefusedBook, price_notice, refused_field, undated_notice},
    trade::TradeTexts,
};
use crate::{
    Batch, Field, PublisherMark, Quote, QuoteFields, Rejection, Symbol,
    halt::TradingStatus,
    named::NamedFields,
    signed::{PriceRange, SignedSymbols},
    timestamp::quote_ts,
};

/// Decodes a `PublishRequest` with at most `quotes_max` quotes. Four megabytes can hold two million empty quotes, so decoding stops at the
/// first excess one.
///
/// # Errors
/// If the message is malformed or has too many quotes.
pub fn decode_publish(message: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
    decode_signed_publish(message, quotes_max, &SignedSymbols::default())
}

/// Like [`decode_publish`], for a node with these signed symbols.
///
/// # Errors
/// The same.
pub fn decode_signed_publish(message: &[u8], quotes_max: usize, signed: &SignedSymbols) -> Result<Batch, BodyError> {
    let mut batch = Batch::with_capacity(quotes_max.min(message.len() / QUOTE_BYTES_USUAL + 1));
    let mut rest = message;
    while !rest.is_empty() {
        match field(&mut rest)? {
            (1, Value::Bytes(quote)) => {
                let mut fields = Fields::read(quote)?;
                if !signed.is_empty() {
                    fields.range = signed.range_of(std::str::from_utf8(fields.texts[SYMBOL]).unwrap_or_default());
                }
                push(&mut batch, quotes_max, || {
                    if fields.status.is_some() || fields.has_named {
                        fields.record_with_named(quote)
                    } else {
                        fields.record(quote)
                    }
                })?;
                fields.check_texts(&batch)?;
                batch.note_refusal(|rejection| fields.notice(quote, rejection));
            }
            (1, _) => return Err(malformed("field 1 is not a message")),
            _ => {}
        }
    }
    Ok(batch)
}

/// A low estimate for the size of an encoded quote. It decides the initial capacity of a batch.
const QUOTE_BYTES_USUAL: usize = 48;

/// The number of text fields in a quote. The index of a text is its field number minus one; `ts` has a field number between them.
const TEXTS: usize = 10;
const SYMBOL: usize = 0;
const FIRST_NUMBER: usize = 1;
const TS: usize = 7;
const ID: usize = 8;
const PUBLISHER: usize = 9;

/// The number of the map with the named fields.
const NAMED: u32 = 26;

/// The fields of a quote as slices of the message. An empty text means that the field is absent.
#[derive(Default)]
struct Fields<'a> {
    texts: [&'a [u8]; TEXTS],
    ts: i64,
    pseq: u64,
    /// `None` for most quotes, which have none of these fields.
    trade: Option<TradeTexts<'a>>,
    has_book: bool,
    has_named: bool,
    /// The texts of `status` and `reason`.
    status: Option<[&'a [u8]; 2]>,
    range: PriceRange,
}

/// The value of a field.
enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    /// A type that no known field has.
    Other,
}

impl<'a> Fields<'a> {
    fn read(mut message: &'a [u8]) -> Result<Self, BodyError> {
        let mut fields = Self::default();
        while !message.is_empty() {
            match field(&mut message)? {
                (8, Value::Varint(ts)) => fields.ts = ts.cast_signed(),
                (11, Value::Varint(pseq)) => fields.pseq = pseq,
                (number @ (1..=7 | 9 | 10), Value::Bytes(text)) => {
                    replace(&mut fields.texts[number as usize - 1], text)?
                }
                (12, Value::Bytes(text)) => replace(&mut fields.trade.get_or_insert_default().trade, text)?,
                (13, Value::Bytes(text)) => replace(&mut fields.trade.get_or_insert_default().side, text)?,
                (14, Value::Bytes(text)) => replace(&mut fields.trade.get_or_insert_default().effect, text)?,
                (15, Value::Bytes(text)) => replace(&mut fields.trade.get_or_insert_default().action, text)?,
                (16, Value::Bytes(text)) => replace(&mut fields.trade.get_or_insert_default().auction, text)?,
                (17, Value::Bytes(kind)) => fields.has_book = !kind.is_empty(),
                (number @ (24 | 25), Value::Bytes(text)) => {
                    check_text(text)?;
                    fields.status.get_or_insert_default()[number as usize - 24] = text;
                }
                (NAMED, Value::Bytes(entry)) => {
                    map_entry(entry)?;
                    fields.has_named = true;
                }
                (number @ 1..=16, _) => {
                    return Err(malformed(&format!("field {number} of a quote has the wrong type")));
                }
                _ => {}
            }
        }
        Ok(fields)
    }

    #[inline]
    fn is_book(&self) -> bool {
        self.has_book
            && self.texts[FIRST_NUMBER..TS].iter().all(|text| text.is_empty())
            && self.trade.as_ref().is_none_or(|texts| texts.trade.is_empty())
    }

    #[inline(always)]
    fn record(&self, message: &[u8]) -> Result<Quote, Rejection> {
        if self.is_book() {
            return book::decode(message, self);
        }
        match &self.trade {
            None => self.build(Quote::new),
            Some(trade) => self.build(|fields| trade.record(fields)),
        }
    }

    #[cold]
    fn record_with_named(&self, message: &[u8]) -> Result<Quote, Rejection> {
        if !self.has_named {
            return self.record_with_status(message);
        }
        if self.is_book() {
            return Err(NamedFields::on_book());
        }

        let mut named = NamedFields::default();
        let mut rest = message;
        while let Ok((number, value)) = field(&mut rest) {
            if let (NAMED, Value::Bytes(entry)) = (number, value)
                && let Ok([name, text]) = map_entry(entry)
            {
                named.set(name, (!text.is_empty()).then_some(text.as_bytes()))?;
            }
        }
        named.admit(self.range)?;
        self.build(|fields| Quote::with_named_fields(fields, named, |_| self.record_with_status(message)))
    }

    #[cold]
    fn record_with_status(&self, message: &[u8]) -> Result<Quote, Rejection> {
        let [status, reason] = self.status.unwrap_or_default();
        match TradingStatus::parse(status, &String::from_utf8_lossy(reason)) {
            Some(status) => self.build(|fields| status.record(fields, |_| self.record(message))),
            None => {
                let mut misnamed = Misnamed::default();
                misnamed.note(Meant::Event, status);
                misnamed.check(self.record(message)?)
            }
        }
    }

    /// Parses the fields that all records have, and passes them to `finish`. A `ts` of 0 means that it is absent.
    #[inline(always)]
    fn build(&self, finish: impl FnOnce(QuoteFields) -> Result<Quote, Rejection>) -> Result<Quote, Rejection> {
        let text = |place: usize| std::str::from_utf8(self.texts[place]).unwrap_or_default();
        let mut fields = QuoteFields::new(Symbol::new(text(SYMBOL))?);
        for (field, text) in Field::ALL.into_iter().zip(&self.texts[FIRST_NUMBER..TS]) {
            if !text.is_empty() {
                *fields.number_mut(field) = number(field, text, self.range)?;
            }
        }
        fields.ts = (self.ts != 0).then(|| quote_ts(self.ts)).transpose()?;
        fields.id = Some(text(ID)).filter(|id| !id.is_empty()).map(Into::into);
        // In proto3 an absent `pseq` is the same as 0. If there is a publisher, 0 is its first number.
        fields.mark = match (text(PUBLISHER), self.pseq) {
            ("", 0) => None,
            ("", _) => return Err(Rejection::MissingField("pseq needs publisher")),
            (publisher, pseq) => Some(PublisherMark { publisher: publisher.into(), pseq }),
        };
        finish(fields)
    }

    /// The notice about this record, which was refused.
    #[cold]
    fn notice(&self, message: &[u8], rejection: &Rejection) -> Option<Quote> {
        let text = |place: usize| std::str::from_utf8(self.texts[place]).ok().filter(|text| !text.is_empty());
        let symbol = Symbol::new(text(SYMBOL)?).ok()?;
        let ts = (self.ts != 0).then(|| quote_ts(self.ts)).transpose();
        let publisher = text(PUBLISHER).map(Into::into);
        if self.is_book() {
            let pseq = (self.pseq != 0).then_some(self.pseq);
            return book::notice(message, RefusedBook { symbol, ts: ts.ok().flatten(), seq: None, publisher, pseq });
        }
        let mark = publisher.map(|publisher| PublisherMark { publisher, pseq: self.pseq });
        let fields = QuoteFields {
            ts: ts.clone().ok().flatten(),
            id: text(ID).map(Into::into),
            mark,
            ..QuoteFields::new(symbol)
        };
        let numbers = Field::ALL.into_iter().zip(self.texts[FIRST_NUMBER..TS].iter().copied());
        let trade = self.trade.unwrap_or_default();
        let notice =
            price_notice(fields, numbers, trade.parse_refused().ok()?, trade.misnamed(), refused_field(rejection))?;
        Some(if ts.is_ok() { notice } else { undated_notice(&notice, &[]) })
    }

    /// Checks that every text is UTF-8, as protobuf requires. Symbol and numbers of an accepted quote are ASCII and need no check.
    fn check_texts(&self, batch: &Batch) -> Result<(), BodyError> {
        let from = if batch.ends_with_quote() { ID } else { 0 };
        if let Some(trade) = &self.trade {
            [trade.trade, trade.side, trade.effect, trade.action, trade.auction]
                .into_iter()
                .try_for_each(check_text)?;
        }
        self.texts[from..].iter().try_for_each(|text| check_text(text))
    }
}

/// The key and the value in an entry of a map of texts.
#[cold]
fn map_entry(mut entry: &[u8]) -> Result<[&str; 2], BodyError> {
    let mut texts = [""; 2];
    while !entry.is_empty() {
        if let (number @ (1 | 2), Value::Bytes(text)) = field(&mut entry)? {
            texts[number as usize - 1] = std::str::from_utf8(text).map_err(|_| malformed("a text is not UTF-8"))?;
        }
    }
    Ok(texts)
}

/// Stores a text. If a field occurs twice, the last one counts. But both must be valid UTF-8.
#[inline]
fn replace<'a>(known: &mut &'a [u8], text: &'a [u8]) -> Result<(), BodyError> {
    check_text(std::mem::replace(known, text))
}

/// Parses one field. Returns its number and value.
#[inline(always)]
fn field<'a>(message: &mut &'a [u8]) -> Result<(u32, Value<'a>), BodyError> {
    // The usual field is a short text, whose key and length take one byte each.
    if let [key @ 8..0x80, length @ ..0x80, rest @ ..] = *message
        && key & 7 == WireType::LengthDelimited as u8
        && let Some((bytes, rest)) = rest.split_at_checked(usize::from(*length))
    {
        *message = rest;
        return Ok((u32::from(key >> 3), Value::Bytes(bytes)));
    }

    let (number, wire_type) = decode_key(message).map_err(unreadable)?;
    let value = match wire_type {
        WireType::Varint => Value::Varint(decode_varint(message).map_err(unreadable)?),
        WireType::LengthDelimited => {
            let length = decode_varint(message).map_err(unreadable)?;
            let bytes = usize::try_from(length).ok().and_then(|length| message.get(..length));
            let bytes = bytes.ok_or_else(|| malformed("a field is longer than its message"))?;
            message.advance(bytes.len());
            Value::Bytes(bytes)
        }
        other => {
            skip_field(other, number, message, DecodeContext::default()).map_err(unreadable)?;
            Value::Other
        }
    };
    Ok((number, value))
}

#[inline]
fn check_text(text: &[u8]) -> Result<(), BodyError> {
    if text.is_empty() || std::str::from_utf8(text).is_ok() { Ok(()) } else { Err(malformed("a text is not UTF-8")) }
}

fn unreadable(error: DecodeError) -> BodyError {
    malformed(&error.to_string())
}

fn malformed(problem: &str) -> BodyError {
    BodyError::Malformed(format!("the message cannot be read: {problem}"))
}

/// The payload of `update` as this server writes it.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Update {
    symbol: String,
    bid: String,
    ask: String,
    bid_size: String,
    ask_size: String,
    last: String,
    last_size: String,
    last_ts: i64,
    ts: i64,
    crossed: bool,
    source: String,
    epoch: String,
    seq: u64,
    n: Option<u64>,
}

/// Converts the payload of `update` to a message of the public gRPC API. `n` is taken from the payload, or 1 if it is absent. A caller that
/// merged updates must set it.
///
/// # Errors
/// If the payload is not an update.
pub fn update_from_json(payload: &Bytes) -> Result<pb::Update, serde_json::Error> {
    let update: Update = serde_json::from_slice(payload)?;
    Ok(pb::Update {
        symbol: update.symbol,
        bid: update.bid,
        ask: update.ask,
        bid_size: update.bid_size,
        ask_size: update.ask_size,
        last: update.last,
        last_size: update.last_size,
        ts: update.ts,
        epoch: update.epoch,
        seq: update.seq,
        n: update.n.unwrap_or(1),
        crossed: update.crossed,
        source: update.source,
        last_ts: update.last_ts,
    })
}

#[cfg(test)]
mod tests;
