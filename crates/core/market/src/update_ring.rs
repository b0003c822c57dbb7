//! The last updates of a symbol, for clients that resume.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::value::Value;

/// A stored update. It has the numbers, not the JSON. Few updates are ever requested, and encoding these is cheaper than storing the JSON
/// of all.
#[derive(Debug)]
struct Entry {
    accepted: Instant,
    value: Value,
}

/// The memory for one stored update, plus a half for unused capacity.
const ENTRY_BYTES: usize = size_of::<Entry>() + size_of::<Entry>() / 2;

/// The initial capacity of a ring.
const PLACES_MIN: usize = 4;

/// The newest updates of one epoch without gaps. The oldest is removed first.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    entries: VecDeque<Entry>,
    /// The `seq` of the newest update, even if it was removed.
    last_seq: u64,
    /// No stored update expires before this time. Most checks of the age end here, and need not read the oldest update, which has long left the processor's cache.
    kept_until: Option<Instant>,
}

impl Ring {
    /// Adds the next update and keeps the newest `count`, which is at least 1.
    pub(crate) fn push(&mut self, value: Value, accepted: Instant, count: usize) {
        self.last_seq += 1;
        while self.entries.len() >= count {
            self.entries.pop_front();
        }
        let places = self.entries.len();
        if places == self.entries.capacity() {
            // The capacity grows by half instead of doubling, because the updates are most of the market's memory.
            self.entries.reserve_exact((places / 2).max(PLACES_MIN).min(count - places));
        }
        self.entries.push_back(Entry { accepted, value });
    }

    /// Brings the place of the next update into the processor's cache. In a full ring, the oldest update is there.
    pub(crate) fn load_next(&self) {
        let is_full = self.entries.len() == self.entries.capacity();
        let nearest = if is_full { self.entries.front() } else { self.entries.back() };
        if let Some(Entry { accepted, value }) = nearest {
            std::hint::black_box((*accepted, value.ts.is_some(), value.sides.ask.is_some()));
        }
    }

    /// Restores the ring of an epoch that continues here. `kept` has the last updates, oldest first, and `last_seq` is the number of the
    /// newest.
    pub(crate) fn resumed(last_seq: u64, kept: impl Iterator<Item = (Instant, Value)>, count: usize) -> Self {
        let mut ring = Self::default();
        for (accepted, value) in kept {
            ring.push(value, accepted, count);
        }
        ring.last_seq = last_seq;
        ring
    }

    /// The stored updates with their acceptance times, oldest first.
    pub(crate) fn kept(&self) -> impl ExactSizeIterator<Item = (Instant, &Value)> {
        self.entries.iter().map(|entry| (entry.accepted, &entry.value))
    }

    /// Removes the oldest update.
    pub(crate) fn pop(&mut self) {
        self.entries.pop_front();
        self.give_back();
    }

    /// Removes the updates older than `age`.
    pub(crate) fn expire(&mut self, now: Instant, age: Duration) {
        if self.kept_until.is_some_and(|until| now <= until) {
            return;
        }
        // Acceptance times never decrease.
        while self.entries.pop_front_if(|entry| now.saturating_duration_since(entry.accepted) > age).is_some() {}
        self.kept_until = self.entries.front().and_then(|entry| entry.accepted.checked_add(age));
        self.give_back();
    }

    /// Frees memory if less than half of the capacity is used, for example after a symbol became silent.
    fn give_back(&mut self) {
        let (filled, places) = (self.entries.len(), self.entries.capacity());
        if filled == 0 || (places > PLACES_MIN && filled < places / 2) {
            self.entries.shrink_to(filled + filled / 4);
        }
    }

    /// After [`expire`](Self::expire): the time until which no update expires. `None` if there is none.
    pub(crate) fn kept_until(&self) -> Option<Instant> {
        self.kept_until
    }

    /// The size of the stored updates in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES
    }

    /// All updates after `seq` with their sequence numbers, oldest first. `None` if one of them was removed or `seq` was never assigned.
    pub(crate) fn after(&self, seq: u64) -> Option<impl ExactSizeIterator<Item = (u64, &Value)>> {
        let missed = usize::try_from(self.last_seq.checked_sub(seq)?).ok()?;
        let skip = self.entries.len().checked_sub(missed)?;
        Some(self.entries.range(skip..).enumerate().map(move |(place, entry)| (seq + 1 + place as u64, &entry.value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(ring: &Ring, seq: u64) -> Option<Vec<u64>> {
        let tell = |(seq, value): (u64, &Value)| {
            assert_eq!(value.ts, i64::try_from(seq).ok(), "a value must have its own sequence number");
            seq
        };
        Some(ring.after(seq)?.map(tell).collect())
    }

    fn value(seq: u32) -> Value {
        Value { ts: Some(seq.into()), ..Value::default() }
    }

    #[test]
    fn ring_returns_updates_only_if_none_is_missing() {
        let start = Instant::now();
        let mut ring = Ring::default();
        assert_eq!(after(&ring, 0), Some(vec![]));
        for seq in 1..=5_u32 {
            ring.push(value(seq), start + Duration::from_secs(seq.into()), 3);
        }
        assert_eq!(after(&ring, 5), Some(vec![]));
        assert_eq!(after(&ring, 2), Some(vec![3, 4, 5]));
        assert_eq!(after(&ring, 1), None, "2 is gone");
        assert_eq!(after(&ring, 6), None, "6 was never assigned");
        ring.expire(start + Duration::from_secs(7), Duration::from_secs(2));
        assert_eq!(after(&ring, 4), Some(vec![5]));
        assert_eq!(after(&ring, 3), None);
        ring.pop();
        assert_eq!((ring.bytes(), after(&ring, 5)), (0, Some(vec![])));
    }

    /// `bytes` must match the memory that the ring really uses, apart from its spare capacity.
    #[test]
    fn ring_capacity_follows_its_length() {
        let start = Instant::now();
        let mut ring = Ring::default();
        for seq in 1..=1_000 {
            ring.push(value(seq), start, 500);
            assert!(ring.entries.capacity() <= ring.entries.len() * 3 / 2 + PLACES_MIN);
        }
        assert_eq!(ring.entries.len(), 500);
        for _ in 0..500 {
            ring.pop();
            assert!(ring.entries.capacity() <= ring.entries.len() * 2 + 2 * PLACES_MIN);
        }
        ring.push(value(1), start, 500);
        ring.expire(start + Duration::from_secs(9), Duration::from_secs(8));
        assert_eq!(ring.entries.capacity(), 0);
    }
}
