//! Pauses the polling of statistics or bars while their symbol gets no prices.
//!
//! A *signal* says that the symbol has changed at its owner, and ends the pause.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
};

use tickwire_bars::Interval;

use crate::{quotes::SymbolStatistics, rows::Follow};

/// A topic's `busyness` rises by two with each changed response, and falls by one with each unchanged one. From this
/// value on, the topic would never pause, so it stops asking for signals.
const BUSY_FROM: u8 = 6;
const BUSY_MAX: u8 = 10;

/// The longest pause while time alone changes a topic: a bar is open, or quotes still count in the rate and the spread.
const SHORT_PAUSE_US: i64 = 5_000_000;

/// How often an open bar is read although the clock is past its end, because its feed is behind.
const OVERDUE_PAUSE_US: i64 = 1_000_000;

/// The owner may add a price to its bars long after the signal. So a pause is at most this many times as long as the
/// symbol has been silent.
const PAUSE_PER_SILENCE: i64 = 7;

/// For so many ticks, new statistics are not read again. Following a symbol always causes a first signal in this time.
const FIRST_TICKS: u8 = 4;

/// When a topic must be read again.
#[derive(Debug, Default)]
pub(super) struct IdleBackoff {
    follow: Option<Follow>,
    signal: Arc<Signal>,
    /// Whether the last tick has found no signal.
    is_calm: bool,
    /// The same at the start of the current read.
    was_calm_at_read: bool,
    busyness: u8,
    ticks: u8,
    now_us: i64,
    calm_since_us: i64,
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

impl IdleBackoff {
    /// Call it with each tick, before the reads. `follow` asks for the signals of the symbol.
    pub(super) fn tick(&mut self, now_us: i64, follow: impl FnOnce(Waker) -> Follow) {
        self.now_us = now_us;
        self.ticks = self.ticks.saturating_add(1);
        self.is_calm = self.follow.is_some() && !self.signal.0.swap(false, Ordering::Relaxed);
        if !self.is_calm {
            self.was_calm_at_read = false;
            self.calm_since_us = now_us;
            self.until_us = 0;
            // Only a row that is read reports when it expires.
            self.follow.iter().for_each(|follow| drop(follow.read()));
        }

        if self.busyness >= BUSY_FROM {
            self.follow = None;
        } else if self.follow.is_none() {
            self.follow = Some(follow(Arc::clone(&self.signal).into()));
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.now_us < self.until_us
    }

    /// Whether the topic is less than a second old.
    pub(super) fn is_new(&self) -> bool {
        (1..=FIRST_TICKS).contains(&self.ticks)
    }

    pub(super) fn begin_read(&mut self) {
        self.was_calm_at_read = self.is_calm;
    }

    /// Takes the answer to a read. The activity does not count for `has_changed`, because time alone changes it.
    pub(super) fn note_statistics(&mut self, statistics: &SymbolStatistics, has_changed: bool) {
        let session_ends = statistics.session.as_ref().and_then(|session| session.next_us);
        let rate_falls = statistics.activity.filter(|it| it.has_quotes()).map(|_| self.now_us + SHORT_PAUSE_US);
        self.note(has_changed, session_ends.into_iter().chain(rate_falls).min());
    }

    /// The same for bars.
    pub(super) fn note_bars(&mut self, newest: NewestBar, has_changed: bool) {
        let until_us = match newest {
            NewestBar::Complete => None,
            NewestBar::Open { end_us } if self.now_us < end_us => Some(end_us.min(self.now_us + SHORT_PAUSE_US)),
            NewestBar::Open { .. } => Some(self.now_us + OVERDUE_PAUSE_US),
            NewestBar::Unsettled => Some(self.now_us),
        };
        self.note(has_changed, until_us);
    }

    /// Without a new price, a topic changes only at `until_us`, or when a minute ends.
    fn note(&mut self, has_changed: bool, until_us: Option<i64>) {
        self.busyness = if has_changed { BUSY_MAX.min(self.busyness + 2) } else { self.busyness.saturating_sub(1) };
        if has_changed || !self.was_calm_at_read {
            return;
        }

        let minute = Interval::Minute.micros();
        let next_minute = (self.now_us.div_euclid(minute) + 1) * minute;
        let longest = self.now_us + (self.now_us - self.calm_since_us).saturating_mul(PAUSE_PER_SILENCE).min(minute);
        self.until_us = until_us.unwrap_or(i64::MAX).min(next_minute).min(longest);
    }
}

/// What subscribers know of the newest bar of a topic.
#[derive(Debug, Clone, Copy)]
pub(super) enum NewestBar {
    Complete,
    /// It ends at this time, or earlier with its session.
    Open {
        end_us: i64,
    },
    /// The next read may show it complete. Or there is none, and no signal says which node gets the first price.
    Unsettled,
}
