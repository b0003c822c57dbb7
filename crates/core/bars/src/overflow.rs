//! Complete bars that have left the memory before a store has them.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{AnyBar, Bar, Interval, compact::CompactBars, metrics as names, packed::PackedBars, resting::Transfer};

/// The most bars of the process that wait for the store, which are about 30 MB. A replay at full speed can complete as many between two saves.
/// Further bars are dropped, and the next one gets a gap.
const BARS_MAX: usize = 2_000_000;

/// Seconds leave room for the longer bars, which stay in the store for years.
const SHORT_BARS_MAX: usize = BARS_MAX / 2;

/// The number of bars that wait.
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Whether so many bars wait for the store that further ones are dropped.
#[must_use]
pub fn is_overflow_full() -> bool {
    WAITING.load(Ordering::Relaxed) >= SHORT_BARS_MAX
}

/// Bars that the store still needs although the memory has no place for them.
#[derive(Debug)]
pub(super) struct Overflow {
    /// Bars before this time are saved. Without a store, no bar is needed.
    saved_until: i64,
    /// The limit of [`WAITING`] for these bars.
    waiting_max: usize,
    bars: PackedBars,
}

impl Overflow {
    pub(super) fn new(length: i64, is_saved: bool) -> Self {
        Self {
            saved_until: if is_saved { i64::MIN } else { i64::MAX },
            waiting_max: if length < Interval::Minute.micros() { SHORT_BARS_MAX } else { BARS_MAX },
            bars: PackedBars::default(),
        }
    }

    /// Removes the oldest bars from the memory.
    pub(super) fn take_oldest(&mut self, memory: &mut PackedBars, count: usize) {
        if count == 0 {
            return;
        }
        let mut is_after_loss = false;
        let has_store = self.saved_until < i64::MAX;
        let unsaved = if has_store { memory.before(self.saved_until)..count } else { 0..0 };
        for mut any in unsaved.filter_map(|position| memory.get_any(position)) {
            any.bar.gap |= is_after_loss;
            is_after_loss = !self.keep(any);
        }
        memory.remove_oldest(count);
        if is_after_loss && let Some(next) = memory.get_any(0) {
            memory.put(AnyBar { bar: Bar { gap: true, ..next.bar }, ..next });
        }
    }

    /// Returns whether there was room for the bar.
    fn keep(&mut self, any: AnyBar) -> bool {
        // Earlier bars can come from another node.
        let known = self.bars.get_any(self.bars.before(any.bar.start));
        if let Some(same) = known.filter(|known| known.bar.start == any.bar.start) {
            let united = CompactBars::unite(vec![[same, any].into_iter().collect()], i64::MIN..i64::MAX, 1);
            united.iter_any().for_each(|any| self.bars.put(any));
        } else if WAITING.fetch_add(1, Ordering::Relaxed) < self.waiting_max {
            self.bars.put(any);
        } else {
            WAITING.fetch_sub(1, Ordering::Relaxed);
            metrics::counter!(names::UNSAVED).increment(1);
            return false;
        }
        true
    }

    /// Removes the bars that start after a time.
    pub(super) fn remove_after(&mut self, time: i64) {
        let kept = self.bars.before(time.saturating_add(1));
        WAITING.fetch_sub(self.bars.len() - kept, Ordering::Relaxed);
        self.bars.truncate(kept);
        self.keep_from(time);
    }

    /// The rows from this time on will be written again.
    pub(super) fn keep_from(&mut self, time: i64) {
        if self.saved_until < i64::MAX {
            self.saved_until = self.saved_until.min(time);
        }
    }

    /// Takes bars that are older than all bars which the store has.
    pub(super) fn take_past(&mut self, mut past: PackedBars) {
        if self.saved_until < i64::MAX {
            self.saved_until = i64::MIN;
        }
        let count = past.len();
        self.take_oldest(&mut past, count);
    }

    /// Gives the oldest bar a gap. Returns whether there is one.
    pub(super) fn mark_oldest(&mut self) -> bool {
        let Some(oldest) = self.bars.get_any(0) else { return false };
        self.bars.put(AnyBar { bar: Bar { gap: true, ..oldest.bar }, ..oldest });
        true
    }

    pub(super) fn has_store(&self) -> bool {
        self.saved_until < i64::MAX
    }

    pub(super) fn bars(&self) -> &PackedBars {
        &self.bars
    }

    /// The rows before this time will not be written again.
    pub(super) fn set_saved(&mut self, until: i64) {
        self.saved_until = self.saved_until.max(until);
        self.remove_before(until);
    }

    pub(super) fn remove_before(&mut self, time: i64) {
        let removed = self.bars.before(time);
        WAITING.fetch_sub(removed, Ordering::Relaxed);
        self.bars.remove_oldest(removed);
    }

    /// There must be no waiting bars.
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        io.time(&mut self.saved_until);
    }

    /// The allocated memory in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        self.bars.capacity_bytes()
    }
}

impl Drop for Overflow {
    fn drop(&mut self) {
        WAITING.fetch_sub(self.bars.len(), Ordering::Relaxed);
    }
}

#[test]
fn bar_after_dropped_ones_has_a_gap() {
    let length = Interval::Minute.micros();
    let bar = |minute| super::timed::TimedBar::<Bar>::new(minute * length, 0, tickwire_quotes::Decimal::ZERO, ()).bar;
    let mut memory: PackedBars = (0..4).map(|minute| bar(minute).into()).collect();
    let mut overflow = Overflow::new(length, true);
    overflow.waiting_max = 0;
    overflow.take_oldest(&mut memory, 2);
    assert_eq!(memory.iter_as::<Bar>().collect::<Vec<_>>(), [Bar { gap: true, ..bar(2) }, bar(3)]);
}
