//! Decoders for the bodies that publishers send: JSON, NDJSON, CSV and protobuf. Each returns a [`Batch`].
//!
//! An invalid record is rejected at its index, and the others are accepted. If a body does not have the expected format or has too many
//! records, the whole body is refused.

mod book;
pub(crate) mod csv;
pub(crate) mod json;
pub(crate) mod misnamed;
mod ndjson;
pub(crate) mod notes;
pub(crate) mod protobuf;
pub(crate) mod refused;
pub(crate) mod trade;
pub(crate) mod unread;

pub use self::{
    csv::decode_csv,
    json::decode_json,
    ndjson::decode_ndjson,
    protobuf::{decode_publish, update_from_json},
};
use smol_str::SmolStr;

use crate::{Batch, Decimal, DecimalError, Field, PublisherMark, Quote, Rejection, signed::PriceRange};

/// The reason why a whole body is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body does not have the expected format.
    #[error("{0}")]
    Malformed(String),
    /// The body has too many quotes.
    #[error("a batch holds at most {limit} quotes (market.batch_max); send several")]
    TooManyQuotes {
        /// The limit.
        limit: usize,
    },
}

impl BodyError {
    /// The stable code in `docs/codes.md`.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::TooManyQuotes { .. } => "too_large",
        }
    }
}

/// Adds a record to a batch with at most `limit` records.
#[inline]
fn push(batch: &mut Batch, limit: usize, quote: impl FnOnce() -> Result<Quote, Rejection>) -> Result<(), BodyError> {
    if batch.len() >= limit {
        return Err(BodyError::TooManyQuotes { limit });
    }
    batch.push(quote());
    Ok(())
}

/// Parses a number of a quote in any format. `None` for `NaN`, which pandas and other programs write if there is no value.
///
/// A size that is too small to be stored is zero. A price is not, because zero would be another price or none.
#[inline]
pub(crate) fn number(field: Field, text: &[u8], range: PriceRange) -> Result<Option<Decimal>, Rejection> {
    match Decimal::parse(text) {
        Ok(number) if range == PriceRange::Positive || !number.is_zero() => Ok(Some(number)),
        _ => unusual_number(field, text, range),
    }
}

#[cold]
fn unusual_number(field: Field, text: &[u8], range: PriceRange) -> Result<Option<Decimal>, Rejection> {
    let range = if field.is_price() { range } else { PriceRange::Positive };
    match range.parse(text) {
        Ok(number) => Ok(Some(number)),
        Err(DecimalError::TooSmall) if !field.is_price() => Ok(Some(Decimal::ZERO)),
        Err(_) if is_nan(text) => Ok(None),
        Err(problem) => Err(Rejection::number(field, problem, text)),
    }
}

fn is_nan(text: &[u8]) -> bool {
    text.eq_ignore_ascii_case(b"nan")
}

/// Combines `publisher` and `pseq`. Each of them requires the other.
pub(crate) fn mark(publisher: Option<SmolStr>, pseq: Option<u64>) -> Result<Option<PublisherMark>, Rejection> {
    match (publisher, pseq) {
        (None, None) => Ok(None),
        (Some(publisher), Some(pseq)) => Ok(Some(PublisherMark { publisher, pseq })),
        (Some(_), None) => Err(Rejection::MissingField("publisher needs pseq")),
        (None, Some(_)) => Err(Rejection::MissingField("pseq needs publisher")),
    }
}

#[cfg(test)]
mod tests;
