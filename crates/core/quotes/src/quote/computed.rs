//! Quotes that are computed from other symbols. They bring the age of their inputs, so that their symbol is never
//! fresher than these.

use std::time::Duration;

use super::{PublisherMark, Quote};

/// The reason for a computed quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComputedKind {
    /// Only the status of an input has changed. The quote is not an update.
    Status,
    /// The inputs were read again. The quote is an update only if its value is new.
    Repeat,
    /// An input has changed.
    Update,
}

/// The freshness of the inputs of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InputAge {
    /// The age of the oldest input when the value was accepted.
    pub age: Duration,
    /// Whether an input is stale or absent, whatever its age is.
    pub is_stale: bool,
}

/// The facts that a computed quote brings to the owner of its symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComputedTerms {
    /// The reason for the quote.
    pub kind: ComputedKind,
    /// The freshness of its inputs.
    pub inputs: InputAge,
    /// Whether it counts in bars.
    pub has_bar: bool,
}

impl ComputedTerms {
    /// Makes a quote a computed one. Only its mark identifies it.
    #[must_use]
    pub fn attach(self, mut quote: Quote, mark: PublisherMark) -> Quote {
        quote.extras_mut().computed = Some(self);
        Quote { id: None, mark: Some(mark), ..quote }
    }
}
