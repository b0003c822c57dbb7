//! What readers ask the owner of a book, and its answers.

use std::time::Duration;

use bytes::Bytes;
use tickwire_pubsub::Stamp;
use tickwire_quotes::ViewShape;

use crate::Symbol;

/// Why a view is stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaleReason {
    /// Changes are missing.
    Gap,
    /// The publisher has lost its source.
    Source,
    /// No new record has arrived for too long.
    Silent,
    /// The records arrive too long after their time at the venue.
    Late,
    /// The owner has no book.
    NoBook,
    /// The owner does not answer.
    Unreachable,
}

impl StaleReason {
    pub(super) const ALL: [Self; 6] =
        [Self::Gap, Self::Source, Self::Silent, Self::Late, Self::NoBook, Self::Unreachable];

    /// Its name in views.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Gap => "gap",
            Self::Source => "source",
            Self::Silent => "silent",
            Self::Late => "late",
            Self::NoBook => "no_book",
            Self::Unreachable => "unreachable",
        }
    }
}

/// A request for a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BookQuery {
    pub(crate) symbol: Symbol,
    pub(super) shape: ViewShape,
    /// The version that the reader has.
    pub(super) known: Option<Stamp>,
}

impl BookQuery {
    pub(crate) fn depth(&self) -> usize {
        self.shape.depth
    }
}

/// The answer to a [`BookQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BookAnswer {
    /// The owner has a book.
    Book(BookReading),
    /// The owner has none.
    NoBook,
    /// The node does not own the symbol now, or the link to it is full. Ask again.
    Later,
    /// There is no link to the node, or it did not answer in time.
    Unreachable,
}

/// The state of a book at its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BookReading {
    pub(super) version: Stamp,
    /// The members of the JSON object, without symbol and status. Empty if the reader has this version.
    pub(super) view: Bytes,
    pub(super) stale: Option<StaleReason>,
    /// The time since the last record, with its delay.
    pub(super) age: Duration,
}
