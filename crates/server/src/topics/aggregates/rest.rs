//! Lets a `stats:` topic rest while its symbol is silent.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
};

use tickwire_market::bars::Interval;

use crate::topics::{quotes::LastDay, rows::Follow};

/// After so many changed answers in a row, a topic is read every second anyway, and needs no signals.
const CHANGES_OF_BUSY_TOPIC: u8 = 3;

/// The longest rest while the quotes of the last minute still count in the rate and the spread.
const RATE_REST_US: i64 = 5_000_000;

/// The first subscriber has just got the statistics. In these ticks, the first signal of the symbol arrives and passes.
const FIRST_TICKS: u8 = 4;

/// When the statistics of a symbol must be read again.
#[derive(Debug, Default)]
pub(super) struct Rest {
    follow: Option<Follow>,
    signal: Arc<Signal>,
    /// Whether the last tick has found no signal. The bars have then had time to follow the last change.
    is_calm: bool,
    /// The same at the start of the current read.
    was_calm_at_read: bool,
    changes_in_a_row: u8,
    ticks: u8,
    now_us: i64,
    until_us: i64,
}

#[derive(Debug, Default)]
struct Signal(AtomicBool);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Rest {
    /// Call it with each tick, before the reads. `follow` asks for the signals of the symbol.
    pub(super) fn tick(&mut self, now_us: i64, follow: impl FnOnce(Waker) -> Follow) {
        self.now_us = now_us;
        self.ticks = self.ticks.saturating_add(1);
        self.is_calm = self.follow.is_some() && !self.signal.0.swap(false, Ordering::Relaxed);
        if !self.is_calm {
            self.was_calm_at_read = false;
            self.until_us = 0;
            // Only a row that is read reports when it expires.
            self.follow.iter().for_each(|follow| drop(follow.read()));
        }

        if self.changes_in_a_row >= CHANGES_OF_BUSY_TOPIC {
            self.follow = None;
        } else if self.follow.is_none() {
            self.follow = Some(follow(Arc::clone(&self.signal).into()));
        }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.ticks <= FIRST_TICKS || self.now_us < self.until_us
    }

    pub(super) fn begin_read(&mut self) {
        self.was_calm_at_read = self.is_calm;
    }

    /// Takes the answer to the read. The activity does not count for `has_changed`, because time alone changes it.
    pub(super) fn note(&mut self, statistics: &LastDay, has_changed: bool) {
        self.changes_in_a_row = if has_changed { self.changes_in_a_row.saturating_add(1) } else { 0 };
        if has_changed || !self.was_calm_at_read {
            return;
        }

        // Without a new price, the statistics change only when a minute or a session ends, or the rate falls.
        let minute = Interval::Minute.micros();
        let next_minute = (self.now_us.div_euclid(minute) + 1) * minute;
        let session_ends = statistics.session.as_ref().and_then(|session| session.next_us);
        let rate_falls = statistics.activity.filter(|it| it.has_quotes()).map(|_| self.now_us + RATE_REST_US);
        self.until_us = session_ends.into_iter().chain(rate_falls).fold(next_minute, i64::min);
    }
}
