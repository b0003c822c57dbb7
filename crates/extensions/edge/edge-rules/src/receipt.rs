//! How far the core cluster has published the queue of an edge node.
//!
//! All core nodes share the receipt, and change it only by compare-and-swap. A link claims it, publishes a batch, and
//! advances it. So a batch that the edge node sends again over another link is dropped, even while the first link is
//! still publishing it.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};
use tickwire_faults::mutated;

use crate::EdgeMutation;

/// A claim that lasts longer belongs to a node that has died. Its last batch is then published again.
const CLAIM_MAX: Duration = Duration::from_secs(5);

/// The position of one queue. Stores have it as JSON, so new fields need a default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The position of the first message that is not published.
    pub next: u64,
    /// The link that publishes a batch at the moment.
    claimed_by: Option<u32>,
    /// The time of the last published message, in microseconds since the Unix epoch. The next message must get a later
    /// time, even if the next link measures the clock of the edge node differently.
    #[serde(default)]
    pub sent_us: i64,
}

/// What a link does with a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// All its messages are duplicates.
    Confirm,
    /// Another link publishes. Read the receipt again in a moment.
    Wait,
    /// Write this receipt. If that succeeds, publish these positions and [finish](Receipt::finished).
    Claim(Receipt, Range<u64>),
}

impl Receipt {
    /// The next step for a batch with these positions. `unchanged_for` is the time for which the link has seen this
    /// receipt.
    #[must_use]
    pub fn step(self, link: u32, batch: Range<u64>, unchanged_for: Duration) -> Step {
        let first = if mutated(EdgeMutation::RepeatsPublished) { batch.start } else { self.next.max(batch.start) };
        if first >= batch.end {
            return Step::Confirm;
        }
        let is_claimed = self.claimed_by.is_some_and(|other| other != link) && unchanged_for < CLAIM_MAX;
        if is_claimed && !mutated(EdgeMutation::ClaimIgnored) {
            return Step::Wait;
        }
        Step::Claim(Self { claimed_by: Some(link), ..self }, first..batch.end)
    }

    /// The receipt after a link has published the messages before `end`, the last one with the time `sent_us`.
    #[must_use]
    pub fn finished(self, link: u32, end: u64, sent_us: i64) -> Self {
        Self {
            next: self.next.max(end),
            claimed_by: self.claimed_by.filter(|other| *other != link),
            sent_us: self.sent_us.max(sent_us),
        }
    }
}

/// The id under which the core cluster tracks a queued message. A restored data directory uses positions again, so each
/// run of the edge node has its own id. Messages that 0.4.0 has queued name no run, and use the id of the directory.
#[must_use]
pub fn queue_of(run: Option<u64>, directory: u64) -> u64 {
    run.filter(|_| !mutated(EdgeMutation::RunIgnored)).unwrap_or(directory)
}
