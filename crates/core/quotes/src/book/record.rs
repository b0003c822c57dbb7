//! The records from which a book is built.

use std::num::NonZeroU32;

use smol_str::SmolStr;

use super::side::{Level, Side};
use crate::{Decimal, Quote, Rejection, rejection::excerpt, signed::HOW_TO_ALLOW};

/// What a record does to a book.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BookKind {
    /// Replaces it.
    #[default]
    Snapshot,
    /// Changes some levels.
    Delta,
    /// Says that the publisher has lost its source.
    Stale,
}

impl BookKind {
    /// Its name in every format.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Delta => "delta",
            Self::Stale => "stale",
        }
    }

    /// Parses the name in upper or lower case.
    ///
    /// # Errors
    /// If the name is unknown.
    pub fn parse(text: &[u8]) -> Result<Self, Rejection> {
        let mut kinds = [Self::Snapshot, Self::Delta, Self::Stale].into_iter();
        let kind = kinds.find(|kind| text.eq_ignore_ascii_case(kind.as_str().as_bytes()));
        kind.ok_or_else(|| invalid_book(format!("book is {:?}, expected snapshot, delta or stale", excerpt(text))))
    }
}

/// The fields of a book record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BookFields {
    /// What the record does.
    pub kind: BookKind,
    /// The levels of buyers.
    pub bids: Vec<Level>,
    /// The levels of sellers.
    pub asks: Vec<Level>,
    /// The number of the book after this record.
    pub seq: Option<u64>,
    /// The number of the book before this delta. By default, it is one less.
    pub prev: Option<u64>,
    /// Whether a snapshot has only the best levels. It sets `known_to` to the worst prices.
    pub is_partial: bool,
    /// The bid and the ask beyond which a snapshot may lack levels.
    pub known_to: [Option<Decimal>; 2],
    /// Of a snapshot: the levels of a side that stay after each record. Some venues do not remove the levels that leave their window.
    pub window: Option<NonZeroU32>,
    /// A book has one publisher at a time.
    pub publisher: Option<SmolStr>,
}

/// A valid book record. Each side has a price at most once, and the best one first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BookRecord(pub(super) BookFields);

impl BookRecord {
    /// The most levels of both sides together.
    pub const LEVELS_MAX: usize = 100_000;
    /// A publisher whose name begins with this sends a record each second, so its silence shows sooner.
    pub const FEED_PREFIX: &str = "tickwire/";

    /// Validates the fields, whose levels may have any order. If a delta has a price twice, the last one counts.
    ///
    /// # Errors
    /// If there are too many levels, a price is zero or twice in a snapshot, a delta has no number, or the publisher's name is too long.
    pub fn new(mut fields: BookFields) -> Result<Self, Rejection> {
        check_level_count(fields.bids.len() + fields.asks.len())?;
        if fields.kind == BookKind::Delta && fields.seq.is_none() {
            return Err(invalid_book("a delta needs book_seq"));
        }
        if fields.publisher.as_ref().is_some_and(|name| !(1..=Quote::MARK_BYTES_MAX).contains(&name.len())) {
            return Err(Rejection::InvalidMark("publisher must have 1 to 128 bytes"));
        }
        sort_levels(&mut fields.bids, Side::Bid, fields.kind)?;
        sort_levels(&mut fields.asks, Side::Ask, fields.kind)?;
        if fields.is_partial {
            fields.known_to = [&fields.bids, &fields.asks].map(|levels| levels.last().map(|worst| worst.price));
        }
        // This comes last, because an empty level also tells how far a side is known.
        if fields.kind == BookKind::Snapshot {
            fields.bids.retain(|level| !level.size.is_zero());
            fields.asks.retain(|level| !level.size.is_zero());
        }
        Ok(Self(fields))
    }

    /// The content.
    #[must_use]
    pub fn fields(&self) -> &BookFields {
        &self.0
    }

    /// Whether a price is zero or negative.
    pub(crate) fn has_sign(&self) -> bool {
        let BookFields { bids, asks, known_to, .. } = &self.0;
        let lowest = [bids.last(), asks.first()].into_iter().flatten().map(|level| level.price);
        lowest.chain(known_to.iter().flatten().copied()).any(Decimal::has_sign)
    }

    /// The number of levels on both sides.
    #[must_use]
    pub fn level_count(&self) -> usize {
        self.0.bids.len() + self.0.asks.len()
    }
}

fn sort_levels(levels: &mut Vec<Level>, side: Side, kind: BookKind) -> Result<(), Rejection> {
    if levels.iter().any(|level| !level.price.is_price()) {
        return Err(invalid_book(format!(
            "a price in {side} is 0; to remove a level, set its size to 0; {HOW_TO_ALLOW}"
        )));
    }
    levels.sort_by(|left, right| side.compare(right.price, left.price));
    if kind != BookKind::Snapshot {
        Level::keep_last_of_each_price(levels);
        // The record can wait for its owner.
        if levels.capacity() > 4 * levels.len() + 64 {
            levels.shrink_to_fit();
        }
        return Ok(());
    }
    if let Some(pair) = levels.windows(2).find(|pair| pair[0].price == pair[1].price) {
        return Err(invalid_book(format!(
            "{side} has the price {} twice; add up the orders of a price",
            pair[0].price
        )));
    }
    Ok(())
}

/// Decoders call this while they read, so that a record never takes more memory than the largest valid one.
pub(crate) fn check_level_count(count: usize) -> Result<(), Rejection> {
    if count > BookRecord::LEVELS_MAX {
        return Err(invalid_book("a record has at most 100,000 levels; send the best ones, with partial"));
    }
    Ok(())
}

/// The rejection of a malformed book record.
#[cold]
pub fn invalid_book(problem: impl Into<String>) -> Rejection {
    Rejection::Remote { code: "invalid_book".to_owned(), message: problem.into(), retryable: false }
}
