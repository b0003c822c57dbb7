//! Complete bars that have left the memory before a store has them.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Bar, compact::CompactBars, metrics as names};

/// The most bars of the process that wait for the store, which are 56 MB. A replay at full speed can complete as many between two saves. If the store
/// does not work for hours, the bars after that are missing in it.
const BARS_MAX: usize = 1_000_000;

/// The number of bars that wait.
static WAITING: AtomicUsize = AtomicUsize::new(0);

/// Bars that the store still needs although the memory has no place for them.
#[derive(Debug)]
pub(super) struct Overflow {
    /// Bars before this time are saved. Without a store, no bar is needed.
    saved_until: i64,
    bars: CompactBars,
}

impl Overflow {
    pub(super) fn new(is_saved: bool) -> Self {
        Self { saved_until: if is_saved { i64::MIN } else { i64::MAX }, bars: CompactBars::default() }
    }

    /// Removes the oldest bars from the memory.
    pub(super) fn take_oldest(&mut self, memory: &mut CompactBars, count: usize) {
        if count > 0 && self.saved_until < i64::MAX {
            let mut bars = std::mem::take(&mut self.bars);
            let (known, newest) = (bars.len(), bars.newest());
            for bar in memory.iter_any().take(count).filter(|any| any.bar.start >= self.saved_until) {
                if WAITING.fetch_add(1, Ordering::Relaxed) < BARS_MAX {
                    bars.push(bar, BARS_MAX);
                } else {
                    WAITING.fetch_sub(1, Ordering::Relaxed);
                    metrics::counter!(names::UNSAVED).increment(1);
                }
            }
            // Earlier bars can come from another node.
            let is_in_order = bars.get::<Bar>(known).is_none_or(|next| newest.is_none_or(|newest| newest < next.start));
            self.bars = if is_in_order { bars } else { united(bars) };
        }
        memory.remove_oldest(count);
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
    pub(super) fn take_past(&mut self, mut past: CompactBars) {
        if self.saved_until < i64::MAX {
            self.saved_until = i64::MIN;
        }
        let count = past.len();
        self.take_oldest(&mut past, count);
    }

    pub(super) fn bars(&self) -> &CompactBars {
        &self.bars
    }

    /// The rows before this time will not be written again.
    pub(super) fn set_saved(&mut self, until: i64) {
        self.saved_until = self.saved_until.max(until);
        let saved = self.bars.before(until);
        WAITING.fetch_sub(saved, Ordering::Relaxed);
        self.bars.remove_oldest(saved);
        if self.bars.is_empty() {
            // This also frees the memory.
            self.bars = CompactBars::default();
        }
    }

    /// The allocated memory in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        self.bars.capacity_bytes()
    }
}

/// Puts bars in order, and unites those of the same time.
fn united(bars: CompactBars) -> CompactBars {
    let before = bars.len();
    let united = CompactBars::unite(vec![bars], i64::MIN..i64::MAX, usize::MAX);
    WAITING.fetch_sub(before - united.len(), Ordering::Relaxed);
    united
}

impl Drop for Overflow {
    fn drop(&mut self) {
        WAITING.fetch_sub(self.bars.len(), Ordering::Relaxed);
    }
}
