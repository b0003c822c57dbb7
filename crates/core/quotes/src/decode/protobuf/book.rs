//! A book record as protobuf.

use super::{Fields, PUBLISHER, SYMBOL, Value, field};
use crate::{
    Quote, QuoteFields, Rejection, Symbol,
    book::{
        record::{BookFields, BookKind, check_level_count, invalid_book},
        side::{Level, Side},
    },
    decode::{book, refused::RefusedBook},
    signed::PriceRange,
    timestamp::quote_ts,
};

/// Reads the message again, for the fields that quotes lack. A `pseq` of 0 is absent.
#[cold]
pub(super) fn decode(mut message: &[u8], common: &Fields<'_>) -> Result<Quote, Rejection> {
    let text = |place: usize| std::str::from_utf8(common.texts[place]).unwrap_or_default();
    let mut fields = QuoteFields::new(Symbol::new(text(SYMBOL))?);
    fields.ts = (common.ts != 0).then(|| quote_ts(common.ts)).transpose()?;
    let publisher = Some(text(PUBLISHER)).filter(|name| !name.is_empty()).map(Into::into);
    let mut book = BookFields { publisher, ..BookFields::default() };
    while !message.is_empty() {
        match next_field(&mut message)? {
            (17, Value::Bytes(kind)) => book.kind = BookKind::parse(kind)?,
            (18, Value::Bytes(bid)) => book.bids.push(level(Side::Bid, bid, common.range)?),
            (19, Value::Bytes(ask)) => book.asks.push(level(Side::Ask, ask, common.range)?),
            (20, Value::Varint(seq)) => book.seq = Some(seq),
            (21, Value::Varint(prev)) => book.prev = Some(prev),
            (22, Value::Varint(flag)) => book.is_partial = flag != 0,
            (23, Value::Varint(levels)) => book.window = book::window(levels),
            (number @ 17..=23, _) => return Err(invalid_book(format!("field {number} has the wrong type"))),
            _ => {}
        }
        check_level_count(book.bids.len() + book.asks.len())?;
    }
    book::record(fields, book, (common.pseq != 0).then_some(common.pseq))
}

/// The notice about a refused record, if its kind is known.
pub(super) fn notice(mut message: &[u8], mut refused: RefusedBook) -> Option<Quote> {
    while !message.is_empty() {
        match next_field(&mut message).ok()? {
            (17, Value::Bytes(kind)) if BookKind::parse(kind).is_err() => return None,
            (20, Value::Varint(seq)) => refused.seq = Some(seq),
            _ => {}
        }
    }
    refused.notice()
}

fn level(side: Side, mut message: &[u8], range: PriceRange) -> Result<Level, Rejection> {
    let [mut price, mut size]: [&[u8]; 2] = Default::default();
    while !message.is_empty() {
        match next_field(&mut message)? {
            (1, Value::Bytes(text)) => price = text,
            (2, Value::Bytes(text)) => size = text,
            _ => {}
        }
    }
    book::level(side, price, size, range)
}

#[inline(never)]
fn next_field<'a>(message: &mut &'a [u8]) -> Result<(u32, Value<'a>), Rejection> {
    field(message).map_err(|error| invalid_book(error.to_string()))
}
