//! The parts of book records that JSON and protobuf share.

use std::num::NonZeroU32;

use crate::{
    Decimal, DecimalError, PublisherMark, Quote, QuoteFields, Rejection,
    book::{
        record::{BookFields, BookRecord, invalid_book},
        side::{Level, Side},
    },
    rejection::excerpt,
    signed::PriceRange,
};

/// Parses a level. A size that is too small to be stored is zero.
pub(super) fn level(side: Side, price: &[u8], size: &[u8], range: PriceRange) -> Result<Level, Rejection> {
    let refuse = |name, problem, seen| invalid_book(format!("a {name} in {side} {problem}, seen {:?}", excerpt(seen)));
    let price = range.parse(price).map_err(|problem| refuse("price", PriceRange::explain(problem), price))?;
    match Decimal::parse(size) {
        Ok(size) => Ok(Level { price, size }),
        Err(DecimalError::TooSmall) => Ok(Level { price, size: Decimal::ZERO }),
        Err(problem) => Err(refuse("size", problem.to_string(), size)),
    }
}

/// Zero means that there is no window.
pub(super) fn window(levels: u64) -> Option<NonZeroU32> {
    NonZeroU32::new(levels.try_into().unwrap_or(u32::MAX))
}

/// Validates a record. Unlike a quote, it may name its publisher without `pseq`.
pub(super) fn record(mut fields: QuoteFields, book: BookFields, pseq: Option<u64>) -> Result<Quote, Rejection> {
    if let Some(pseq) = pseq {
        let publisher = book.publisher.clone().ok_or(Rejection::MissingField("pseq needs publisher"))?;
        fields.mark = Some(PublisherMark { publisher, pseq });
    }
    Quote::new_book(fields, BookRecord::new(book)?)
}
