//! A document at rest: bytes, and the updates since they were compacted.

use bytes::Bytes;

use crate::{
    StateVector, Update,
    merge::{Merged, merge, subtract},
    ranges::{ClockRange, difference, normalize},
    update::{deletions, insertions},
};

/// After this many updates a document needs compaction, so that clients that join do not wait for more.
const UPDATES_MIN: usize = 256;

/// Compaction reads the whole document. So a long one waits until its updates have a 32nd of its length, or until there
/// are this many.
const UPDATES_MAX: usize = 4_096;

/// A document of Yjs as bytes. As a live document of `yrs` it would take 2 to 11 times as much memory.
#[derive(Debug, Clone, Default)]
pub struct Document {
    base: Base,
    /// The updates since the last compaction, one after the other. An update of one letter has 20 to 30 bytes, and a
    /// buffer for each would need twice as much again.
    tail: Vec<u8>,
    entries: Vec<Entry>,
}

/// An update in the tail.
#[derive(Debug, Clone, Copy)]
struct Entry {
    seq: u64,
    end: usize,
}

/// The compacted part.
#[derive(Debug, Clone)]
struct Base {
    bytes: Bytes,
    /// Where the deletions begin in `bytes`.
    deletions_at: usize,
    /// The state vector of `bytes`, encoded. Documents with many clients that have written little would take too much
    /// memory otherwise.
    state: Box<[u8]>,
    /// The insertions in `bytes` after the first gap of a client.
    pending: Vec<ClockRange>,
    /// The highest number of an update in `bytes`.
    seq: u64,
}

/// The content of a document at one moment, for a thread that computes.
#[derive(Debug, Clone)]
pub struct Snapshot {
    base: Bytes,
    tail: Vec<u8>,
    seq: u64,
}

/// The result of a compaction.
#[derive(Debug, Clone)]
pub struct Compacted {
    base: Base,
    from: Snapshot,
}

impl Default for Base {
    fn default() -> Self {
        let bytes = Bytes::from_static(&[0, 0]);
        Self { bytes, deletions_at: 1, state: Box::new([0]), pending: Vec::new(), seq: 0 }
    }
}

impl Base {
    fn state_vector(&self) -> StateVector {
        StateVector::decode(&self.state).unwrap_or_default()
    }
}

impl Document {
    /// Appends an update. `seq` is its position in the topic. After a network partition, append the other copy in the
    /// same way.
    pub fn append(&mut self, seq: u64, update: &Update) {
        self.tail.extend_from_slice(update.bytes());
        self.entries.push(Entry { seq, end: self.tail.len() });
    }

    /// The part of an update that the document does not contain, or `None` if it contains all of it.
    ///
    /// Use it for step 2 of a client, which repeats all deletions each time the client connects. Other updates are new,
    /// and the check costs more than it saves.
    #[must_use]
    pub fn unknown_part(&self, update: &Update) -> Option<Update> {
        if update.is_empty() {
            return None;
        }
        let mut deleted = deletions(&self.base.bytes[self.base.deletions_at..], &self.tail);
        normalize(&mut deleted);
        let (state, mut pending) = self.insertions();
        normalize(&mut pending);
        let Merged { bytes, ranges, deletions_at } = subtract(update.bytes(), &state, &deleted);
        let is_known = difference(&ranges, &pending).is_empty() && bytes[deletions_at..] == [0];
        (!is_known).then(|| Update::checked(bytes))
    }

    /// The compacted part.
    #[must_use]
    pub fn compacted(&self) -> &Bytes {
        &self.base.bytes
    }

    /// The highest number of an update in the compacted part.
    #[must_use]
    pub fn compacted_seq(&self) -> u64 {
        self.base.seq
    }

    /// The updates since the last compaction, with their numbers.
    pub fn updates(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let starts = std::iter::once(0).chain(self.entries.iter().map(|entry| entry.end));
        starts.zip(&self.entries).map(|(start, entry)| (entry.seq, &self.tail[start..entry.end]))
    }

    /// The number of updates since the last compaction.
    #[must_use]
    pub fn updates_len(&self) -> usize {
        self.entries.len()
    }

    /// The length of the document in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.base.bytes.len() + self.tail.len()
    }

    /// Whether the document should be compacted now. Documents with updates that nobody changes any more should be
    /// compacted too.
    #[must_use]
    pub fn needs_compaction(&self) -> bool {
        let is_worth_it = self.tail.len() >= self.base.bytes.len() / 32 || self.entries.len() >= UPDATES_MAX;
        self.entries.len() >= UPDATES_MIN && is_worth_it
    }

    /// The insertions that the document contains without a gap.
    #[must_use]
    pub fn state_vector(&self) -> StateVector {
        self.insertions().0
    }

    /// The insertions up to the first gap of each client, and after it.
    fn insertions(&self) -> (StateVector, Vec<ClockRange>) {
        let mut state = self.base.state_vector();
        let mut pending = self.base.pending.clone();
        pending.extend(insertions(&self.tail));
        state.extend(&mut pending);
        (state, pending)
    }

    /// Updates that bring a client up to date without reading the compacted part, if the client has nothing or all of
    /// it. Send the first as step 2 and the second as an update.
    #[must_use]
    pub fn quick_answer(&self, known: &StateVector) -> Option<Vec<Bytes>> {
        // Clients with `yrs` 0.28 lose insertions that arrive before the ones they depend on, so the two parts must be
        // joined then.
        if !self.base.pending.is_empty() {
            return None;
        }
        if known.is_empty() {
            let later = (!self.tail.is_empty()).then(|| merge(&[&self.tail], known).bytes);
            return Some([self.base.bytes.clone()].into_iter().chain(later).collect());
        }
        // State vectors do not contain deletions, so every client may lack some.
        let deletions = || [&[0], &self.base.bytes[self.base.deletions_at..]].concat();
        known.covers(&self.base.state_vector()).then(|| vec![merge(&[&deletions(), &self.tail], known).bytes])
    }

    /// The content for [`Snapshot::compact`] and [`Snapshot::missing`]. Only the updates since the last compaction are
    /// copied.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let seq = self.entries.iter().map(|entry| entry.seq).fold(self.base.seq, u64::max);
        Snapshot { base: self.base.bytes.clone(), tail: self.tail.clone(), seq }
    }

    /// Replaces the part that was compacted, and keeps later updates. Returns whether the document still contained this
    /// part: another compaction may have been faster.
    pub fn replace(&mut self, compacted: Compacted) -> bool {
        let Compacted { base, from } = compacted;
        let is_same_base = std::ptr::eq(&*self.base.bytes, &*from.base);
        let Some(later) = self.tail.strip_prefix(&*from.tail).filter(|_| is_same_base) else { return false };
        self.tail = later.to_vec();
        let end = from.tail.len();
        let entries = self.entries.iter().filter(|entry| entry.end > end);
        self.entries = entries.map(|entry| Entry { end: entry.end - end, ..*entry }).collect();
        self.base = base;
        true
    }
}

impl Snapshot {
    /// Joins all updates, and removes deleted content. Takes about 1 ms for 100 KB.
    #[must_use]
    pub fn compact(self) -> Compacted {
        let Merged { bytes, deletions_at, ranges: mut pending } =
            merge(&[&self.base, &self.tail], &StateVector::default());
        let mut state = StateVector::default();
        state.extend(&mut pending);
        pending.shrink_to_fit();
        let state = state.encode().into();
        Compacted { base: Base { bytes, deletions_at, state, pending, seq: self.seq }, from: self }
    }

    /// One update with everything that a client with this state vector lacks. Takes as long as compaction.
    #[must_use]
    pub fn missing(&self, known: &StateVector) -> Bytes {
        merge(&[&self.base, &self.tail], known).bytes
    }
}

impl Compacted {
    /// The update, for a store.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.base.bytes
    }
}
