//! The changes that are not saved yet. This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::{Bound, Range},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_market::SavedSymbol;
use tickwire_pubsub::{Epoch, Stamp};
use tickwire_store::{Change, StoreStamp};

/// The keys of last values begin with it, followed by the symbol.
pub(crate) const QUOTES: &[u8] = b"quote/";

/// The most changes in one transaction.
pub(super) const BATCH: usize = 5_000;

/// The pause before a change is tried again whose database is absent, while the other databases work.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The newest change of each key that is not saved yet. A slow store costs no more memory than one value for each symbol.
#[derive(Debug, Default)]
pub(super) struct PendingChanges(BTreeMap<Bytes, Pending>);

#[derive(Debug)]
struct Pending {
    /// An earlier removal with a higher stamp. Without it, the store could keep its value and ignore the change.
    removal: Option<Change>,
    change: Change,
    since: Instant,
    retry_at: Instant,
    /// Whether the store works, but could not save it: one of several databases is absent.
    is_held_up: bool,
    stored: StoredValue,
}

/// What becomes of the stored value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoredValue {
    Replaced,
    /// It may have bars that the change lacks.
    Unread,
    /// It belongs to a removed symbol, so it must not be added to a later change.
    Removed,
}

impl PendingChanges {
    /// Adds a change. It replaces an earlier one of the same key, except for a newer value, which the store would keep too.
    pub(super) fn add(&mut self, change: Change, now: Instant) {
        let (Change::Put { key, stamp, .. } | Change::Delete { key, stamp }) = &change;
        let is_removal = matches!(change, Change::Delete { stamp: StoreStamp::MAX, .. });
        match self.0.entry(key.clone()) {
            Entry::Vacant(place) => {
                let stored = if is_removal { StoredValue::Removed } else { StoredValue::Replaced };
                place.insert(Pending { removal: None, change, since: now, retry_at: now, is_held_up: false, stored });
            }
            Entry::Occupied(known) => {
                let known = known.into_mut();
                if is_removal {
                    known.stored = StoredValue::Removed;
                }
                let stamp = *stamp;
                if !matches!(&known.change, Change::Put { stamp: newest, .. } if *newest > stamp) {
                    let earlier = std::mem::replace(&mut known.change, change);
                    // An unconditional removal is not kept, because a retry of it could remove the value of a later
                    // owner.
                    let is_higher = |it: &Change| match it {
                        Change::Delete { stamp: removed, .. } => stamp < *removed && *removed < StoreStamp::MAX,
                        Change::Put { .. } => false,
                    };
                    known.removal = known.removal.take().into_iter().chain([earlier]).find(is_higher);
                }
            }
        }
    }

    /// Notes that the stored value of a key must be read before its change is committed.
    pub(super) fn set_unread(&mut self, key: &[u8]) {
        if let Some(pending) = self.0.get_mut(key).filter(|pending| pending.stored == StoredValue::Replaced) {
            pending.stored = StoredValue::Unread;
        }
    }

    /// The keys of a batch whose stored values must be read first. The batch must be sorted by key.
    pub(super) fn unread_in(&self, batch: &[Change]) -> Vec<Bytes> {
        let Some((first, last)) = batch.first().zip(batch.last()) else { return Vec::new() };
        let range = self.0.range::<Bytes, _>(key_of(first)..=key_of(last));
        let unread = range.filter(|(_, pending)| pending.stored == StoredValue::Unread).map(|(key, _)| key);
        unread.filter(|key| batch.binary_search_by_key(key, key_of).is_ok()).cloned().collect()
    }

    /// The changes that are due, in batches: all removals, and at most `values_max` values.
    pub(super) fn batches(&self, now: Instant, values_max: usize) -> Vec<Vec<Change>> {
        let mut values = 0;
        let is_taken = |Pending { change, .. }: &&Pending| {
            values += usize::from(matches!(change, Change::Put { .. }));
            values <= values_max || matches!(change, Change::Delete { .. })
        };
        let due = self.0.values().filter(|pending| pending.retry_at <= now);
        let due: Vec<_> = due.filter(is_taken).collect();
        let changes = |pending: &&Pending| pending.removal.clone().into_iter().chain([pending.change.clone()]);
        due.chunks(BATCH).map(|batch| batch.iter().flat_map(changes).collect()).collect()
    }

    /// Removes the changes that were committed, unless newer ones have arrived. The keys in `unsaved` are tried again later.
    pub(super) fn committed(&mut self, changes: &[Change], unsaved: &BTreeSet<Bytes>, now: Instant) {
        for change in changes {
            let key = key_of(change);
            let Entry::Occupied(mut entry) = self.0.entry(key.clone()) else { continue };
            let pending = entry.get_mut();
            if unsaved.contains(key) {
                (pending.retry_at, pending.is_held_up) = (now + RETRY_INTERVAL, true);
            } else if pending.removal.as_ref() == Some(change) {
                pending.removal = None;
            } else if is_same(&pending.change, change) && pending.removal.is_none() {
                entry.remove();
            }
        }
    }

    /// Drops the changes of keys with this beginning.
    pub(super) fn forget(&mut self, prefix: &[u8]) {
        let keys = self.0.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).map(|(key, _)| key);
        let keys: Vec<_> = keys.take_while(|key| key.starts_with(prefix)).cloned().collect();
        for key in keys {
            self.0.remove(&key);
        }
    }

    pub(super) fn has_any(&self, keys: Range<Bytes>) -> bool {
        self.0.range(keys.start..).next().is_some_and(|(key, _)| *key < keys.end)
    }

    /// The number of changes that no absent database holds up.
    pub(super) fn due(&self) -> usize {
        self.0.values().filter(|pending| !pending.is_held_up).count()
    }

    /// Drops changes that an absent database holds up, except for `kept` of them. Returns their number.
    pub(super) fn drop_held_up(&mut self, kept: usize) -> usize {
        let excess = (self.len() - self.due()).saturating_sub(kept);
        if excess > 0 {
            let mut dropped = 0;
            self.0.retain(|_, pending| {
                let is_dropped = pending.is_held_up && dropped < excess;
                dropped += usize::from(is_dropped);
                !is_dropped
            });
        }
        excess
    }

    /// How long the oldest change has been waiting.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        let oldest = self.0.values().map(|pending| pending.since).min();
        oldest.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

fn key_of(change: &Change) -> &Bytes {
    let (Change::Put { key, .. } | Change::Delete { key, .. }) = change;
    key
}

/// Compares two changes of one key. One is usually a clone of the other, and its value need not be read.
fn is_same(one: &Change, other: &Change) -> bool {
    match (one, other) {
        (Change::Put { stamp, value, .. }, Change::Put { stamp: other_stamp, value: other_value, .. }) => {
            stamp == other_stamp && (std::ptr::eq::<[u8]>(&**value, &**other_value) || value == other_value)
        }
        _ => one == other,
    }
}

pub(super) fn quote_change(saved: SavedSymbol) -> Change {
    let Stamp { epoch: Epoch { clock, incarnation, node }, seq } = saved.stamp;
    let key = [QUOTES, saved.symbol.as_str().as_bytes()].concat().into();
    let stamp = StoreStamp { clock, incarnation, node, seq };
    match saved.value {
        Some(value) => Change::Put { key, stamp, value },
        None => Change::Delete { key, stamp },
    }
}

#[cfg(test)]
mod tests {
    use tickwire_market::Symbol;

    use super::*;

    fn change(symbol: &str, seq: u64) -> Change {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq };
        let value = Some(Bytes::from(seq.to_string()));
        quote_change(SavedSymbol { symbol: Symbol::new(symbol).unwrap(), stamp, value })
    }

    #[test]
    fn only_the_newest_value_of_a_symbol_waits() {
        let (mut pending, now) = (PendingChanges::default(), Instant::now());
        pending.add(change("A", 1), now);
        pending.add(change("B", 1), now);
        let first = pending.batches(now, usize::MAX).remove(0);
        assert_eq!(first, [change("A", 1), change("B", 1)]);
        let later = now + Duration::from_secs(1);
        pending.add(change("A", 2), later);
        pending.committed(&first, &BTreeSet::new(), later);
        assert_eq!(pending.len(), 1, "the second value of A is not saved yet");
        assert_eq!(pending.lag(later), Duration::from_secs(1));
        let second = pending.batches(later, usize::MAX).remove(0);
        assert_eq!(second, [change("A", 2)]);
        pending.committed(&second, &BTreeSet::new(), later);
        assert_eq!((pending.len(), pending.lag(later)), (0, Duration::ZERO));
    }

    #[test]
    fn older_change_does_not_replace_a_newer_value() {
        let (mut pending, now) = (PendingChanges::default(), Instant::now());
        let delete = |seq| Change::Delete { key: "quote/A".into(), stamp: StoreStamp { seq, ..StoreStamp::MAX } };
        let put = |seq| Change::Put {
            key: "quote/A".into(),
            stamp: StoreStamp { seq, ..StoreStamp::MAX },
            value: Bytes::new(),
        };
        let steps = [(put(5), put(5)), (delete(4), put(5)), (put(4), put(5)), (delete(5), delete(5))];
        for (change, expected) in steps {
            pending.add(change, now);
            assert_eq!(pending.batches(now, usize::MAX), [[expected]]);
        }
        for change in [put(1), delete(2), put(3)] {
            pending.add(change.clone(), now);
            assert_eq!(pending.batches(now, usize::MAX), [[delete(5), change]], "the store may still have 5");
        }
        pending.committed(&[delete(5), put(1)], &BTreeSet::new(), now);
        assert_eq!(pending.batches(now, usize::MAX), [[put(3)]]);
        [delete(u64::MAX), put(4)].into_iter().for_each(|change| pending.add(change, now));
        assert_eq!(pending.batches(now, usize::MAX), [[put(4)]]);
        pending.forget(b"quote/B");
        assert_eq!(pending.len(), 1);
        pending.forget(b"quote/");
        assert_eq!(pending.len(), 0);
    }

    #[test]
    fn stored_value_is_read_unless_it_was_removed() {
        let (mut pending, now) = (PendingChanges::default(), Instant::now());
        pending.add(Change::Delete { key: "quote/B".into(), stamp: StoreStamp::MAX }, now);
        ["A", "B", "C", "D"].into_iter().for_each(|symbol| pending.add(change(symbol, 1), now));
        [b"quote/A", b"quote/B", b"quote/D"].into_iter().for_each(|key| pending.set_unread(key));
        pending.add(change("A", 2), now);

        assert_eq!(pending.unread_in(&pending.batches(now, 3)[0]), ["quote/A"]);
    }

    /// Otherwise a removal would be confirmed before it is complete.
    #[test]
    fn removals_do_not_wait_for_many_values() {
        let (mut pending, now) = (PendingChanges::default(), Instant::now());
        ["A", "B", "D"].into_iter().for_each(|symbol| pending.add(change(symbol, 1), now));
        let delete = Change::Delete { key: "quote/C".into(), stamp: StoreStamp::MAX };
        pending.add(delete.clone(), now);
        assert_eq!(pending.batches(now, 1), [[change("A", 1), delete]]);
    }

    #[test]
    fn changes_for_an_absent_database_wait() {
        let (mut pending, now) = (PendingChanges::default(), Instant::now());
        pending.add(change("A", 1), now);
        pending.add(change("B", 1), now);
        let batch = pending.batches(now, usize::MAX).remove(0);
        pending.committed(&batch, &BTreeSet::from(["quote/A".into()]), now);
        pending.add(change("A", 2), now);
        assert_eq!(pending.batches(now, usize::MAX), [[]; 0]);
        let later = now + RETRY_INTERVAL;
        assert_eq!(pending.batches(later, usize::MAX), [[change("A", 2)]]);
        assert_eq!(pending.lag(later), RETRY_INTERVAL);
        pending.add(change("C", 1), now);
        assert_eq!((pending.due(), pending.drop_held_up(1), pending.drop_held_up(0)), (1, 0, 1));
        assert_eq!((pending.len(), pending.due()), (1, 1));
    }
}
