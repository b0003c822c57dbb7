//! Reduces a batch to one change for each key. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Change, Committed, KEY_BYTES_MAX, StoreError, StoreStamp};

/// A batch in the order of its keys, so that two writers lock rows in the same order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) changes: BTreeMap<Bytes, KeyChange>,
}

/// What a batch does to one key.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyChange {
    /// Nothing changes if the stored value is newer than this. It is later than the stamp of `put` if the batch deletes the key first.
    pub(crate) newest_replaced: StoreStamp,
    /// The new value. Without one, the key is deleted.
    pub(crate) put: Option<(StoreStamp, Bytes)>,
}

impl KeyChange {
    fn add(&mut self, stamp: StoreStamp, value: Option<Bytes>) {
        if self.put.as_ref().is_none_or(|(earlier, _)| *earlier <= stamp) {
            self.newest_replaced = self.newest_replaced.max(stamp);
            self.put = value.map(|value| (stamp, value));
        }
    }
}

impl Batch {
    pub(crate) fn new(changes: Vec<Change>) -> Result<Self, StoreError> {
        let mut sorted = Vec::with_capacity(changes.len());
        for change in changes {
            let (key, stamp, value) = match change {
                Change::Put { key, stamp, value } => (key, stamp, Some(value)),
                Change::Delete { key, stamp } => (key, stamp, None),
            };
            if key.len() > KEY_BYTES_MAX {
                return Err(StoreError::KeyTooLong(key.len()));
            }
            #[cfg(feature = "testing")]
            let value = value.map(crate::testing::with_added_field);
            sorted.push((key, stamp, value));
        }
        // Most batches are already in order, so sorting is cheaper than a search for each key. The changes of one key keep their order.
        sorted.sort_by(|one, other| one.0.cmp(&other.0));
        let mut merged = Vec::<(Bytes, KeyChange)>::with_capacity(sorted.len());
        for (key, stamp, value) in sorted {
            match merged.last_mut().filter(|last| last.0 == key) {
                Some((_, change)) => change.add(stamp, value),
                None => {
                    let mut change = KeyChange::default();
                    change.add(stamp, value);
                    merged.push((key, change));
                }
            }
        }
        Ok(Self { changes: merged.into_iter().collect() })
    }

    /// The keys that only disappear, with the newest stamps that may disappear.
    pub(crate) fn deleted(&self) -> impl Iterator<Item = (&[u8], StoreStamp)> {
        self.changes
            .iter()
            .filter(|(_, change)| change.put.is_none())
            .map(|(key, change)| (&**key, change.newest_replaced))
    }

    /// The keys that get a new value although the stored one may be newer, with the newest stamps that may disappear.
    pub(crate) fn replaced(&self) -> impl Iterator<Item = (&[u8], StoreStamp)> {
        self.changes.iter().filter_map(|(key, change)| {
            let (stamp, _) = change.put.as_ref()?;
            (*stamp < change.newest_replaced).then_some((&**key, change.newest_replaced))
        })
    }

    /// The keys that get a new value, with the value.
    pub(crate) fn puts(&self) -> impl Iterator<Item = (&[u8], StoreStamp, &[u8])> {
        self.changes.iter().filter_map(|(key, change)| {
            let (stamp, value) = change.put.as_ref()?;
            Some((&**key, *stamp, &**value))
        })
    }

    /// The result of a commit that stored this number of values.
    pub(crate) fn committed(&self, stored: usize) -> Committed {
        Committed { stored, outdated: self.puts().count().saturating_sub(stored), ..Committed::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(seq: u64) -> StoreStamp {
        StoreStamp { seq, ..StoreStamp::default() }
    }

    fn put(key: &'static str, seq: u64) -> Change {
        Change::Put { key: key.into(), stamp: stamp(seq), value: seq.to_string().into() }
    }

    fn delete(key: &'static str, seq: u64) -> Change {
        Change::Delete { key: key.into(), stamp: stamp(seq) }
    }

    /// The merged change of each key: the newest replaced stamp, and the number of the put.
    fn merged(changes: Vec<Change>) -> Vec<(u64, Option<u64>)> {
        let batch = Batch::new(changes).unwrap();
        let numbers = |change: &KeyChange| (change.newest_replaced.seq, change.put.as_ref().map(|(at, _)| at.seq));
        batch.changes.values().map(numbers).collect()
    }

    #[test]
    fn newest_put_of_a_key_remains() {
        assert_eq!(merged(vec![put("a", 2), put("b", 1), put("a", 3), put("a", 1)]), [(3, Some(3)), (1, Some(1))]);
    }

    /// Applies changes one by one to a stored value.
    fn applied(changes: &[Change], mut stored: Option<u64>) -> Option<u64> {
        for change in changes {
            let (Change::Put { stamp, .. } | Change::Delete { stamp, .. }) = change;
            if stored.is_none_or(|stored| stored <= stamp.seq) {
                stored = matches!(change, Change::Put { .. }).then_some(stamp.seq);
            }
        }
        stored
    }

    #[test]
    fn merged_change_has_the_effect_of_all_changes() {
        // All sequences of three changes with four stamps.
        let changes: Vec<_> = (1..5).flat_map(|seq| [put("a", seq), delete("a", seq)]).collect();
        for number in 0..changes.len().pow(3) {
            let digit = |place: u32| changes[number / changes.len().pow(place) % changes.len()].clone();
            let changes = [digit(0), digit(1), digit(2)];
            let (newest_replaced, put) = merged(changes.to_vec())[0];
            for stored in [None, Some(0), Some(1), Some(2), Some(3), Some(4), Some(5)] {
                let is_kept = stored.is_some_and(|stored| stored > newest_replaced);
                let result = if is_kept { stored } else { put };
                assert_eq!(result, applied(&changes, stored), "{changes:?} on {stored:?}");
            }
        }
    }

    #[test]
    fn each_key_counts_once() {
        let batch = Batch::new(vec![put("a", 1), put("a", 2), put("b", 1), delete("c", 1)]).unwrap();
        assert_eq!(batch.committed(1), Committed { stored: 1, outdated: 1, ..Committed::default() });
    }
}
