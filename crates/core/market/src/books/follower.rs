//! The view of a book that the clients of one node see.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tickwire_faults::mutated;
use tickwire_quotes::ViewShape;

use super::{
    BookMutation,
    reading::{BookAnswer, BookQuery, BookReading, StaleReason},
};
use crate::Symbol;

/// After this time without an answer of the owner, a view is stale.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

const NO_LEVELS: &[u8] = br#""bids":[],"asks":[]"#;

/// Turns the answers of changing owners into views that never go back. At most one of its queries may be on its way.
#[derive(Debug, Clone)]
pub struct BookFollower {
    query: BookQuery,
    /// A stale view keeps it.
    view: Bytes,
    stale: Option<StaleReason>,
    /// When the owner of this view had its last record.
    last_record: Option<Instant>,
    last_answer: Instant,
    is_ready: bool,
}

impl BookFollower {
    /// A follower without a view.
    #[must_use]
    pub fn new(symbol: Symbol, shape: ViewShape, now: Instant) -> Self {
        Self {
            query: BookQuery { symbol, shape, known: None },
            view: Bytes::from_static(NO_LEVELS),
            stale: Some(StaleReason::Unreachable),
            last_record: None,
            last_answer: now,
            is_ready: false,
        }
    }

    /// The symbol of the book.
    #[must_use]
    pub fn symbol(&self) -> &Symbol {
        &self.query.symbol
    }

    /// The next question for the owner.
    #[must_use]
    pub fn query(&self) -> BookQuery {
        self.query.clone()
    }

    /// Takes the answer to a query that was sent at `asked`. Returns whether the view has changed, or is the first one.
    pub fn apply(&mut self, answer: BookAnswer, asked: Instant) -> bool {
        match answer {
            BookAnswer::Book(reading) => {
                self.last_answer = asked;
                self.read(reading, asked)
            }
            BookAnswer::NoBook => {
                self.last_answer = asked;
                self.set_stale(Some(StaleReason::NoBook))
            }
            BookAnswer::Later => self.expire(asked),
            BookAnswer::Unreachable => self.lose_owner(),
        }
    }

    /// Makes the view stale if the last answer is too old. Returns whether that has changed it.
    pub fn expire(&mut self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_answer) >= ANSWER_TIMEOUT && self.lose_owner()
    }

    fn lose_owner(&mut self) -> bool {
        !mutated(BookMutation::LiveWithoutOwner) && self.set_stale(Some(StaleReason::Unreachable))
    }

    fn read(&mut self, BookReading { version, view, stale, age }: BookReading, asked: Instant) -> bool {
        let last_record = asked.checked_sub(age);
        // Each side of a split can have a book, and the claim that wins says nothing about which is newer.
        let is_other_book = self.query.known.is_some_and(|known| known.epoch != version.epoch);
        if is_other_book && last_record < self.last_record && !mutated(BookMutation::OlderBookShown) {
            return self.set_stale(stale.or(Some(StaleReason::Gap)));
        }
        self.query.known = Some(version);
        self.last_record = last_record;
        let is_new = !view.is_empty() && view != self.view;
        if is_new {
            // A slice would keep the whole answer in memory.
            self.view = Bytes::copy_from_slice(&view);
        }
        self.set_stale(stale) || is_new
    }

    fn set_stale(&mut self, stale: Option<StaleReason>) -> bool {
        let has_changed = !self.is_ready || self.stale != stale;
        self.is_ready = true;
        self.stale = stale;
        has_changed
    }

    /// Whether the owner has answered, or has failed to.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// `None` if the view is live.
    #[must_use]
    pub fn stale_reason(&self) -> Option<StaleReason> {
        self.stale
    }

    /// The view as clients get it. A symbol has no characters that JSON escapes.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        let start = format!(r#"{{"symbol":"{}","#, self.query.symbol);
        let end = match self.stale {
            None => r#","status":"ok"}"#.to_owned(),
            Some(reason) => format!(r#","status":"stale","reason":"{}"}}"#, reason.as_str()),
        };
        [start.as_bytes(), &self.view, end.as_bytes()].concat().into()
    }
}
