//! How far the core has published the queue of a site.
//!
//! All nodes share the receipt, and change it only on the condition that nobody else has. A link claims it, publishes a batch, and moves it on. So a
//! batch that the site sends again on another link is dropped, also while the first link still publishes it.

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
    /// The time of the last published message, in microseconds since the Unix epoch.
    #[serde(default)]
    sent_us: i64,
}

/// What a link does with a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// All its messages are repeats.
    Confirm,
    /// Another link publishes. Read the receipt again in a moment.
    Wait,
    /// Write this receipt. If that succeeds, publish these positions and [finish](Receipt::finished).
    Claim(Receipt, Range<u64>),
}

impl Receipt {
    /// The next step for a batch with these positions. `unchanged_for` is the time for which the link has seen this receipt.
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

    /// The receipt after a link has published the messages before `end`.
    #[must_use]
    pub fn finished(self, link: u32, end: u64) -> Self {
        Self { next: self.next.max(end), claimed_by: self.claimed_by.filter(|other| *other != link), ..self }
    }

    /// The time of the last message of a queue. The next one must be later, also if the next link measures the site's
    /// clock differently.
    #[must_use]
    pub fn last_sent_us(self) -> i64 {
        self.sent_us
    }

    /// The receipt after a message with this time.
    #[must_use]
    pub fn with_last_sent(self, sent_us: i64) -> Self {
        Self { sent_us: self.sent_us.max(sent_us), ..self }
    }
}

/// The queue whose receipt counts for a message. A restored folder uses positions again, so each run of the edge node has its own.
#[must_use]
pub fn queue_of(run: Option<u64>, folder: u64) -> u64 {
    run.filter(|_| !mutated(EdgeMutation::RunIgnored)).unwrap_or(folder)
}
