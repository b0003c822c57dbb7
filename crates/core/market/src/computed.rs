//! Quotes that are computed from other symbols. They bring the age of their inputs, so that their symbol is never fresher than these.
//!
//! The age travels in the `id` of a quote, and stays with the value as the mark of a publisher. So replicas, handovers and stores keep it, and nodes up
//! to 0.4.0 take the quote like any other.

use std::time::Duration;

use smol_str::{SmolStr, format_smolstr};
use tickwire_quotes::internal::identify;

use crate::{PublisherMark, Quote};

const PREFIX: &str = "tickwire-inputs/";
const LIVE: &str = "tickwire-inputs/ok";
const STALE: &str = "tickwire-inputs/stale";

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
    /// Adds the terms and a mark to a quote without an id.
    #[must_use]
    pub fn attach(self, mut quote: Quote, mark: PublisherMark) -> Quote {
        let Self { kind, inputs: InputAge { age, is_stale }, has_bar } = self;
        // The mark makes the id unique, because older nodes drop a repeated one.
        let PublisherMark { publisher, pseq } = &mark;
        let id = format_smolstr!("{PREFIX}{}/{}/{is_stale}/{has_bar}/{publisher}/{pseq}", kind as u8, age.as_micros());
        identify(&mut quote, mark, Some(&id));
        quote
    }

    /// The terms in the id of a quote, if it is a computed one.
    pub(crate) fn read(id: &str) -> Option<Self> {
        const KINDS: [ComputedKind; 3] = [ComputedKind::Status, ComputedKind::Repeat, ComputedKind::Update];
        let mut parts = id.strip_prefix(PREFIX)?.split('/');
        let kind = *KINDS.get(parts.next()?.parse::<usize>().ok()?)?;
        let age = Duration::from_micros(parts.next()?.parse().ok()?);
        let is_stale = parts.next()?.parse().ok()?;
        Some(Self { kind, inputs: InputAge { age, is_stale }, has_bar: parts.next()?.parse().ok()? })
    }
}

impl InputAge {
    pub(crate) fn to_mark(self) -> PublisherMark {
        let publisher = SmolStr::new_static(if self.is_stale { STALE } else { LIVE });
        PublisherMark { publisher, pseq: self.age.as_micros().try_into().unwrap_or(u64::MAX) }
    }

    pub(crate) fn of_mark(mark: &PublisherMark) -> Option<Self> {
        let is_stale = mark.publisher == STALE;
        (is_stale || mark.publisher == LIVE).then(|| Self { age: Duration::from_micros(mark.pseq), is_stale })
    }
}
