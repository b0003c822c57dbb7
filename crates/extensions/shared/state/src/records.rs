//! Records by key: the content of a `state` topic.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Instant,
};

use hashbrown::{HashMap, HashSet};
use tickwire_faults::{Mutation, mutated};

use crate::{
    change::{Action, Change, Key, Limits, Operation},
    fold::{Accepted, Fold},
    mutation::StateMutation,
    record::{Content, Json, Record, Version, write_fields, write_text},
};

/// The number of dropped records that are remembered. Nodes and clients that have missed more than that get the whole
/// state.
const DROPPED_MAX: usize = 4_096;

/// The number of dropped records that are remembered because the store still has them.
const UNSAVED_DROPPED_MAX: usize = 100_000;

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// A record has changed after the position in `if`.
    Conflict {
        /// The record.
        key: Key,
        /// Its value. `None` if it does not exist.
        record: Option<Json>,
        /// The position of its newest change.
        seq: u64,
    },
    /// The record belongs to another client.
    NotOwner(Key),
    /// The record would exceed its size limit.
    RecordTooLarge(Key),
    /// The state would have too many records or bytes.
    Full,
}

impl Refusal {
    /// The stable code of `docs/codes.md`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Conflict { .. } => "conflict",
            Self::NotOwner(_) => "not_owner",
            Self::RecordTooLarge(_) => "record_too_large",
            Self::Full => "state_full",
        }
    }
}

/// Records that one node sends to another.
#[derive(Debug, Clone, Default)]
pub struct RecordsPart {
    /// The records, also dropped ones, in the order of their positions.
    pub records: Vec<(Key, Arc<Record>)>,
    /// In a whole state, records that were dropped up to this position may be missing.
    pub forgotten: u64,
}

/// The records of a topic.
#[derive(Debug, Default)]
pub struct Records {
    records: HashMap<Key, Arc<Record>>,
    /// The position of each record's newest change.
    by_seq: BTreeSet<(u64, Key)>,
    /// When records end.
    by_expiry: BTreeSet<(i64, Key)>,
    /// Dropped records, oldest first. Some exist again.
    dropped: VecDeque<(u64, Key)>,
    /// Records that were dropped up to this position may be forgotten.
    forgotten: u64,
    /// The position that the store has. `None` without a store.
    saved: Option<u64>,
    /// Deletions for the store, of records that went back to an older version. A store keeps the later version of a row
    /// until it is deleted.
    reverted: HashMap<Key, Arc<Record>>,
    live: usize,
    bytes: usize,
}

impl Records {
    /// The number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.live
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.live == 0
    }

    /// The size of all records in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A record that exists.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<Record>> {
        self.records.get(key).filter(|record| record.is_live())
    }

    /// Writes all records as a JSON object.
    pub fn write_state(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        let live = self.records.iter().filter(|(_, record)| record.is_live());
        write_members(out, live.map(|(key, record)| (key, &**record)), |out, record| record.content.write(out));
        out.push(b'}');
    }

    /// Writes the changes after a position as the members `put`, `patch` and `drop`. Applying a change twice, or an
    /// older one after a newer one that includes it, leads to the same state in the end. `false`: too much was
    /// forgotten, and the whole state is necessary.
    #[must_use]
    pub fn write_changes(&self, after: u64, out: &mut Vec<u8>) -> bool {
        let Some(RecordsPart { records: changed, .. }) = self.since(after) else { return false };
        let live = || changed.iter().filter(|(_, record)| record.is_live());
        out.extend_from_slice(b"\"put\":{");
        let replaced = live().filter(|(_, record)| record.patch_since(after).is_none());
        write_members(out, replaced.map(|(key, record)| (key, &**record)), |out, record| record.content.write(out));
        out.extend_from_slice(b"},\"patch\":{");
        let patched = live().filter(|(_, record)| record.patch_since(after).is_some_and(|mut it| it.next().is_some()));
        write_members(out, patched.map(|(key, record)| (key, &**record)), |out, record| {
            write_fields(out, record.patch_since(after).into_iter().flatten());
        });
        out.extend_from_slice(b"},\"drop\":[");
        for (index, (key, _)) in changed.iter().filter(|(_, record)| !record.is_live()).enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_text(out, key);
        }
        out.push(b']');
        true
    }

    /// When the next record ends.
    #[must_use]
    pub fn next_expiry_us(&self) -> Option<i64> {
        self.by_expiry.first().map(|(at, _)| *at)
    }

    /// Drops the records whose time has come. Returns whether there were any.
    pub fn expire(&mut self, accepted: Accepted) -> bool {
        let mut any = false;
        while self.next_expiry_us().is_some_and(|at| at <= accepted.at_us)
            && let Some((_, key)) = self.by_expiry.pop_first()
        {
            any |= self.drop_record(&key, accepted, true);
        }
        any
    }

    /// Drops the records that end with a client whose node is gone.
    ///
    /// That node may only be on the other side of a network partition. So these records keep their version, and return
    /// in a merge if the other side still has them.
    ///
    /// Returns whether the state counts as changed. It also does if it only has records of clients that are still here,
    /// because the other side drops those, and gets them back only if the two copies have to be merged.
    pub fn drop_lost(&mut self, is_alive: impl Fn((u64, u64)) -> bool, accepted: Accepted) -> bool {
        let is_lost = |record: &Record| record.owner.as_ref().is_some_and(|owner| !is_alive(owner.node));
        let mut ending =
            self.records.iter().filter(|(_, record)| record.is_live() && record.ends_with_owner).peekable();
        let is_changed = ending.peek().is_some();
        let lost: Vec<_> = ending.filter(|(_, record)| is_lost(record)).map(|(key, _)| Arc::clone(key)).collect();
        lost.iter().for_each(|key| {
            self.drop_record(key, accepted, false);
        });
        is_changed
    }

    /// Drops all records. Returns whether there were any.
    pub fn clear(&mut self, accepted: Accepted) -> bool {
        let live = self.records.iter().filter(|(_, record)| record.is_live());
        let live: Vec<_> = live.map(|(key, _)| Arc::clone(key)).collect();
        live.iter().for_each(|key| {
            self.drop_record(key, accepted, true);
        });
        !live.is_empty()
    }

    fn drop_record(&mut self, key: &Key, accepted: Accepted, is_later: bool) -> bool {
        let Some(before) = self.records.get(key).filter(|record| record.is_live()) else { return false };
        let version = if is_later { version_of(accepted) } else { before.version };
        self.set(key, Arc::new(Record::dropped(accepted.seq, version)));
        true
    }

    /// Replaces a record, and keeps the indexes and totals in order.
    fn set(&mut self, key: &Key, record: Arc<Record>) {
        let key = match self.records.get_key_value(key) {
            Some((known, before)) => {
                let known = Arc::clone(known);
                self.by_seq.remove(&(before.seq, Arc::clone(&known)));
                if let Some(at) = before.expires_us {
                    self.by_expiry.remove(&(at, Arc::clone(&known)));
                }
                let highest = self.reverted.remove(key);
                let highest = highest.as_ref().unwrap_or(before);
                if record.version < highest.version {
                    let removal = Record::withdrawn(record.seq.max(highest.seq), highest.version);
                    self.reverted.insert(Arc::clone(&known), Arc::new(removal));
                }
                self.live -= usize::from(before.is_live());
                self.bytes -= cost(&known, before);
                known
            }
            None => Arc::clone(key),
        };
        self.by_seq.insert((record.seq, Arc::clone(&key)));
        if let Some(at) = record.expires_us {
            self.by_expiry.insert((at, Arc::clone(&key)));
        }
        self.live += usize::from(record.is_live());
        self.bytes += cost(&key, &record);
        if !record.is_live() {
            self.dropped.push_back((record.seq, Arc::clone(&key)));
        }
        self.records.insert(key, record);
        self.forget_dropped();
    }

    /// The records that have changed after a position, in their order.
    fn changed_since(&self, after: u64) -> Vec<(Key, Arc<Record>)> {
        let changed = self.by_seq.range((after.saturating_add(1), Key::default())..);
        changed.filter_map(|(_, key)| Some((Arc::clone(key), Arc::clone(self.records.get(key)?)))).collect()
    }

    fn forget_dropped(&mut self) {
        let may_forget =
            |(seq, _): &(u64, Key), len| self.saved.is_none_or(|saved| *seq <= saved) || len > UNSAVED_DROPPED_MAX;
        while self.dropped.len() > DROPPED_MAX
            && self.dropped.front().is_some_and(|oldest| may_forget(oldest, self.dropped.len()))
            && let Some((seq, key)) = self.dropped.pop_front()
        {
            if self.records.get(&key).is_some_and(|record| !record.is_live() && record.seq == seq) {
                self.records.remove(&key);
                self.reverted.remove(&key);
                self.by_seq.remove(&(seq, key));
                self.forgotten = self.forgotten.max(seq);
            }
        }
    }

    /// Adds the records of another leader. Of two versions of a record, the later one wins, or with `is_replaced`
    /// theirs.
    fn add_copy(&mut self, other: RecordsPart, seq: u64, is_replaced: bool) {
        // Clients of the other side may have seen records that it has dropped and forgotten.
        self.forgotten = self.forgotten.max(other.forgotten.min(seq));
        let mut known_there = HashSet::with_capacity(other.records.len());
        for (key, theirs) in other.records {
            let ours = self.records.get(&key);
            let is_theirs_later = |ours: &Record| is_replaced || theirs.rank() > ours.rank();
            // If the positions differ, one side got the record only in a later merge, and some of its followers still
            // lack it.
            let is_known_to_all = |ours: &Record| {
                let has_two_positions = theirs.seq != ours.seq && !mutated(StateMutation::MergeKeepsEarlierPosition);
                ours.rank() == theirs.rank() && !has_two_positions
            };
            let kept = match ours {
                Some(ours) if is_known_to_all(ours) => None,
                Some(ours) if !is_theirs_later(ours) => Some(&**ours),
                _ => Some(&*theirs),
            };
            if let Some(kept) = kept {
                let kept = Arc::new(kept.merged_at(seq));
                self.set(&key, kept);
            }
            known_there.insert(key);
        }
        let only_here = self.records.iter().filter(|(key, _)| !known_there.contains(*key));
        let only_here: Vec<_> = only_here.map(|(key, record)| (Arc::clone(key), Arc::clone(record))).collect();
        for (key, record) in only_here {
            self.set(
                &key,
                Arc::new(match is_replaced && record.is_live() {
                    true if mutated(StateMutation::WithdrawnRecordWins) => Record::dropped(seq, record.version),
                    true => Record::withdrawn(seq, record.version),
                    false => record.merged_at(seq),
                }),
            );
        }
    }

    fn check_condition(&self, key: &Key, seq: u64, accepted: Accepted) -> Result<(), Refusal> {
        let known = self.records.get(key);
        let has_changed = match known {
            // The client has seen positions that this state never reached, so its changes were lost in a fault.
            _ if seq >= accepted.seq => true,
            None => false,
            Some(record) if seq == 0 => record.is_live(),
            Some(record) => record.seq > seq,
        };
        if has_changed { Err(self.conflict(key)) } else { Ok(()) }
    }

    fn conflict(&self, key: &Key) -> Refusal {
        let known = self.records.get(key);
        let record =
            known.filter(|record| record.is_live()).map(|record| String::from_utf8_lossy(&record.to_json()).into());
        Refusal::Conflict { key: Arc::clone(key), record, seq: known.map_or(0, |record| record.seq) }
    }

    /// The records after a change, if its conditions and limits allow it.
    fn prepare<'a>(&self, change: &'a Change, accepted: Accepted) -> Result<Vec<(&'a Key, Record)>, Refusal> {
        for (key, seq) in &change.conditions {
            self.check_condition(key, *seq, accepted)?;
        }
        let mut changed = Vec::with_capacity(change.operations.len());
        let mut live = self.live;
        let mut bytes = self.bytes;
        for operation in &change.operations {
            let Some(record) = self.changed(operation, change, accepted)? else { continue };
            if let Some(before) = self.records.get(&operation.key) {
                live -= usize::from(before.is_live());
                bytes -= cost(&operation.key, before);
            }
            live += usize::from(record.is_live());
            bytes += cost(&operation.key, &record);
            changed.push((&operation.key, record));
        }
        let Limits { records, bytes: bytes_max, .. } = change.limits;
        // A state that is too large after a change of the limits can still shrink.
        if (live > records && live > self.live) || (bytes > bytes_max && bytes > self.bytes) {
            return Err(Refusal::Full);
        }
        Ok(changed)
    }

    /// The record after an operation. `None` if nothing happens.
    fn changed(&self, operation: &Operation, change: &Change, accepted: Accepted) -> Result<Option<Record>, Refusal> {
        let Operation { key, action, rule } = operation;
        let before = self.records.get(key).filter(|record| record.is_live());
        if let (true, Some(writer), Some(before)) = (rule.is_owned, &change.writer, before)
            && !before.owner.as_ref().is_some_and(|owner| writer.is(owner))
        {
            return Err(Refusal::NotOwner(Arc::clone(key)));
        }
        let (content, put_seq) = match action {
            Action::Drop if before.is_none() => return Ok(None),
            Action::End if !before.is_some_and(|before| before.ends_with(change.writer.as_ref())) => return Ok(None),
            Action::Drop | Action::End => return Ok(Some(Record::dropped(accepted.seq, version_of(accepted)))),
            Action::Put(content) => (content.clone(), accepted.seq),
            Action::Patch(patch) => {
                let mut content = before.map_or(Content::Dropped, |before| before.content.clone());
                let is_whole = content.patch(patch, accepted.seq);
                (content, before.filter(|_| !is_whole).map_or(accepted.seq, |before| before.put_seq))
            }
        };
        if content.len() > change.limits.record_bytes {
            return Err(Refusal::RecordTooLarge(Arc::clone(key)));
        }
        let owner = match &change.writer {
            Some(writer) if rule.is_owned || rule.ends_with_writer => Some((Arc::clone(writer), rule.ends_with_writer)),
            Some(_) => None,
            // A server that changes a record does not take it from its owner.
            None => before.and_then(|before| Some((before.owner.clone()?, before.ends_with_owner))),
        };
        Ok(Some(Record {
            content,
            seq: accepted.seq,
            put_seq,
            version: version_of(accepted),
            ends_with_owner: owner.as_ref().is_some_and(|(_, ends)| *ends),
            owner: owner.map(|(owner, _)| owner),
            expires_us: rule
                .ttl
                .map(|ttl| accepted.at_us.saturating_add(i64::try_from(ttl.as_micros()).unwrap_or(i64::MAX))),
        }))
    }

    /// Tries a change, without applying it.
    ///
    /// # Errors
    /// If these records would refuse it.
    pub fn check_change(&self, change: &Change, accepted: Accepted) -> Result<(), Refusal> {
        self.prepare(change, accepted).map(drop)
    }

    /// The changes after a position, in the order in which a store must apply them.
    #[must_use]
    pub fn unsaved_records(&self, after: u64) -> RecordsPart {
        let mut part = self.since(after).unwrap_or_else(|| self.everything());
        let removals = part.records.iter().filter_map(|(key, _)| self.reverted.get_key_value(key));
        let removals: Vec<_> = removals.map(|(key, removal)| (Arc::clone(key), Arc::clone(removal))).collect();
        part.records.splice(..0, removals);
        part
    }
}

impl Fold for Records {
    type Change = Change;
    type Part = RecordsPart;
    type Refusal = Refusal;

    fn apply(&mut self, change: &Change, accepted: Accepted) -> Result<bool, Refusal> {
        let changed = self.prepare(change, accepted)?;
        let is_changed = !changed.is_empty();
        for (key, record) in changed {
            self.set(key, Arc::new(record));
        }
        Ok(is_changed)
    }

    fn check_positions(&self, change: &Change, is_known: impl Fn(&str, u64) -> bool) -> Result<(), Refusal> {
        let Some(epoch) = &change.epoch else { return Ok(()) };
        let mut seen = change.conditions.iter().filter(|(_, seq)| *seq > 0);
        seen.find(|(_, seq)| !is_known(epoch, *seq)).map_or(Ok(()), |(key, _)| Err(self.conflict(key)))
    }

    fn seen_position(change: &Change) -> u64 {
        change.conditions.iter().map(|(_, seq)| *seq).max().unwrap_or_default()
    }

    fn conflict_position(refusal: &Refusal) -> Option<u64> {
        match refusal {
            Refusal::Conflict { seq, .. } => Some(*seq),
            Refusal::NotOwner(_) | Refusal::RecordTooLarge(_) | Refusal::Full => None,
        }
    }

    fn since(&self, after: u64) -> Option<RecordsPart> {
        if after < self.forgotten {
            return None;
        }
        Some(RecordsPart { records: self.changed_since(after), forgotten: 0 })
    }

    fn everything(&self) -> RecordsPart {
        RecordsPart { records: self.changed_since(0), forgotten: self.forgotten }
    }

    fn receive(&mut self, part: RecordsPart, is_complete: bool, seq: u64, _: Instant) {
        if is_complete {
            self.forgotten = part.forgotten.min(seq);
        }
        let mut missing = Vec::new();
        if is_complete && !mutated(Mutation::DroppedKept) {
            let sent: HashSet<&Key> = part.records.iter().map(|(key, _)| key).collect();
            let unsent = self.records.iter().filter(|(key, record)| record.is_live() && !sent.contains(key));
            missing.extend(unsent.map(|(key, record)| (Arc::clone(key), record.version)));
        }
        for (key, record) in part.records {
            self.set(&key, record);
        }
        for (key, version) in missing {
            self.set(&key, Arc::new(Record::withdrawn(seq, version)));
        }
    }

    fn merge(&mut self, other: RecordsPart, seq: u64, _: Instant) {
        self.add_copy(other, seq, false);
    }

    fn replace(&mut self, other: RecordsPart, seq: u64, _: Instant) {
        self.add_copy(other, seq, true);
    }

    fn saved(&mut self, seq: u64) {
        self.saved = Some(seq);
    }

    fn is_empty(&self) -> bool {
        self.live == 0
    }

    fn size(change: &Change) -> usize {
        let size = |operation: &Operation| {
            let content = match &operation.action {
                Action::Put(content) => content.len(),
                Action::Patch(fields) => {
                    fields.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, |value| value.len())).sum()
                }
                Action::Drop | Action::End => 0,
            };
            size_of::<Operation>() + operation.key.len() + content
        };
        let conditions = change.conditions.iter().map(|(key, _)| size_of::<(Key, u64)>() + key.len());
        change.operations.iter().map(size).chain(conditions).sum()
    }
}

impl Record {
    fn dropped(seq: u64, version: Version) -> Self {
        let content = Content::Dropped;
        Self { content, seq, put_seq: seq, version, owner: None, ends_with_owner: false, expires_us: None }
    }

    /// A tombstone for a record that the leader lacks, although nobody is known to have dropped it. It has the version
    /// because a store needs that to delete the row.
    fn withdrawn(seq: u64, version: Version) -> Self {
        Self { put_seq: 0, ..Self::dropped(seq, version) }
    }

    fn is_withdrawn(&self) -> bool {
        !self.is_live() && self.put_seq == 0
    }

    /// The record with the higher rank wins a merge. A withdrawn record always loses. With equal versions the live one
    /// wins, because the other side dropped it only for having lost the node of its owner.
    fn rank(&self) -> (bool, Version, bool) {
        (!self.is_withdrawn(), self.version, self.is_live())
    }

    /// A copy at the position of a merge.
    fn merged_at(&self, seq: u64) -> Self {
        Self { seq, put_seq: if self.is_withdrawn() { 0 } else { seq }, ..self.clone() }
    }
}

fn version_of(accepted: Accepted) -> Version {
    Version { at_us: accepted.at_us, node: accepted.node }
}

/// The size of a record for the limits. It includes the indexes, which take about as much memory as a short record.
fn cost(key: &Key, record: &Record) -> usize {
    const AROUND: usize = 128;
    if record.is_live() { AROUND + key.len() + record.content.len() } else { 0 }
}

fn write_members<'a>(
    out: &mut Vec<u8>,
    records: impl Iterator<Item = (&'a Key, &'a Record)>,
    write: impl Fn(&mut Vec<u8>, &Record),
) {
    for (index, (key, record)) in records.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_text(out, key);
        out.push(b':');
        write(out, record);
    }
}

#[cfg(test)]
mod tests;
