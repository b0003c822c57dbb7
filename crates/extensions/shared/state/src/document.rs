//! A document of Yjs with its cursors: the content of a `doc` topic.

use std::{collections::VecDeque, sync::Arc, time::Instant};

use bytes::Bytes;
use tickwire_yjs::{Awareness, AwarenessError, AwarenessLimits, Document, Update};

use crate::{
    change::Writer,
    fold::{Accepted, Fold},
};

/// The memory for recent changes, which serve nodes and clients that are slightly behind. Those further behind get the
/// whole document, so the recent changes may take as much memory as the document, within these limits.
const RECENT_BYTES_MIN: usize = 16 << 10;
const RECENT_BYTES_MAX: usize = 256 << 10;

/// The memory of a change without its text, approximately.
const AROUND_CHANGE: usize = size_of::<RecordedEdit>() + 64;

/// Identifies a connection in the cluster: the fingerprint and the start time of its node, and its channel.
type Connection = (u64, u64, u64);

/// A change that a client asks for.
#[derive(Debug, Clone)]
pub struct DocumentChange {
    /// What happens.
    pub edit: Edit,
    /// The client.
    pub writer: Arc<Writer>,
    /// How large the document may become.
    pub bytes_max: usize,
}

/// An action on a document.
#[derive(Debug, Clone)]
pub enum Edit {
    /// The text changes.
    Update(Update),
    /// The whole copy of a client that has just connected. The server usually has most of it.
    Offline(Update),
    /// Cursors have moved: an awareness update.
    Cursors(Bytes),
    /// The client has left. Once applied, this holds the awareness update that removes its cursors.
    Leave(Bytes),
}

/// Why a change is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DocumentRefusal {
    /// The document would exceed its limit. Deletions are still possible.
    Full,
    /// The cursors are not valid: a code and a description.
    Cursors(String, String),
}

impl DocumentRefusal {
    /// The stable code of `docs/codes.md`.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Full => "document_full",
            Self::Cursors(code, _) => code,
        }
    }
}

/// A change with its position.
#[derive(Debug, Clone)]
pub struct RecordedEdit {
    /// The position.
    pub seq: u64,
    /// The edit. An awareness update is reduced to the states that were new.
    pub edit: Edit,
    /// The client.
    pub writer: Arc<Writer>,
}

/// Content that one node sends to another.
#[derive(Debug, Clone, Default)]
pub struct DocumentPart {
    /// The whole document. `None` if the receiver needs only the recent changes.
    pub whole: Option<WholeDocument>,
    /// The newest changes, without those in `whole`.
    pub recent: Vec<RecordedEdit>,
}

/// A whole document.
#[derive(Debug, Clone, Default)]
pub struct WholeDocument {
    /// The compacted part, and the highest position in it.
    pub compacted: (u64, Bytes),
    /// The later updates, with their positions.
    pub updates: Vec<(u64, Bytes)>,
    /// The cursors of each client.
    pub cursors: Vec<(Arc<Writer>, Bytes)>,
}

/// A document with its cursors.
#[derive(Debug)]
pub struct SharedDocument {
    document: Document,
    cursors: Awareness<Connection, Option<Arc<str>>>,
    recent: VecDeque<RecordedEdit>,
    recent_bytes: usize,
    /// `recent` has all changes after this position.
    forgotten: u64,
    stored: Stored,
    /// Whether an edit did not fit. Compaction may make room, because it removes deleted text.
    lacks_room: bool,
}

/// What the store has of a document.
#[derive(Debug, Default)]
struct Stored {
    /// The highest position in the stored compacted part. `None` if that part is missing or outdated.
    compacted: Option<u64>,
    /// The positions of later updates, in their order.
    updates: Vec<u64>,
    /// The positions of updates that it should delete.
    outdated: Vec<u64>,
}

impl Stored {
    /// Notes that the document was replaced, so that all of it is saved again.
    fn replace(&mut self) {
        self.compacted = None;
        self.outdated.append(&mut self.updates);
    }
}

/// The changes of a document for the store.
#[derive(Debug, Clone, Default)]
pub struct UnsavedDocument {
    /// The compacted part, and the highest position in it, unless the store has it.
    pub compacted: Option<(u64, Bytes)>,
    /// Later updates with their positions.
    pub updates: Vec<(u64, Bytes)>,
    /// The positions of updates that the store can delete.
    pub outdated: Vec<u64>,
}

impl Default for SharedDocument {
    fn default() -> Self {
        let cursors = Awareness::new(AwarenessLimits::default());
        Self {
            document: Document::default(),
            cursors,
            recent: VecDeque::new(),
            recent_bytes: 0,
            forgotten: 0,
            stored: Stored::default(),
            lacks_room: false,
        }
    }
}

impl SharedDocument {
    /// The document.
    #[must_use]
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// The document, to compact it.
    pub fn document_mut(&mut self) -> &mut Document {
        &mut self.document
    }

    /// Whether the document should be compacted now. `is_idle` means that nobody changes it any more.
    pub fn needs_compaction(&mut self, is_idle: bool) -> bool {
        let lacks_room = std::mem::take(&mut self.lacks_room);
        self.document.needs_compaction() || ((is_idle || lacks_room) && self.document.updates_len() > 0)
    }

    /// Takes everything that the store lacks, and from then on counts it as stored. With `is_all`, it takes the whole
    /// document, because the store may have lost rows.
    pub fn take_unsaved(&mut self, is_all: bool) -> UnsavedDocument {
        if is_all {
            self.stored.replace();
        }
        let Stored { compacted, updates: stored, mut outdated } = std::mem::take(&mut self.stored);
        let seq = self.document.compacted_seq();
        let updates: Vec<_> = self.document.updates().map(|(seq, _)| seq).collect();
        let later = self.document.updates().filter(|(seq, _)| stored.binary_search(seq).is_err());
        let later = later.map(|(seq, update)| (seq, Bytes::copy_from_slice(update))).collect();
        outdated.extend(stored);
        outdated.retain(|seq| updates.binary_search(seq).is_err());
        self.stored = Stored { compacted: Some(seq), updates, outdated: Vec::new() };
        let is_new = compacted != Some(seq);
        let compacted = is_new.then(|| (seq, self.document.compacted().clone()));
        UnsavedDocument { compacted, updates: later, outdated }
    }

    /// Notes the positions of updates that the store has from an earlier run or another node.
    pub fn found_in_store(&mut self, updates: impl IntoIterator<Item = u64>) {
        self.stored.outdated.extend(updates);
    }

    /// All cursors as an awareness update. `None` if there are none.
    #[must_use]
    pub fn cursors(&self) -> Option<Vec<u8>> {
        self.cursors.all()
    }

    /// The changes after a position. `None` if only the whole document has them.
    #[must_use]
    pub fn changes_after(&self, after: u64) -> Option<impl Iterator<Item = &RecordedEdit>> {
        let newer = self.recent.partition_point(|change| change.seq <= after);
        (after >= self.forgotten).then(|| self.recent.range(newer..))
    }

    /// Whether an awareness update of a client can contain something new. Clients send back all cursors that they
    /// receive.
    #[must_use]
    pub fn has_news(&self, writer: &Writer, update: &[u8]) -> bool {
        self.cursors.has_news_from(connection(writer), update)
    }

    /// The memory of the document and its newest changes in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.document.size() + self.recent_bytes + size_of::<Self>()
    }

    /// Forgets cursors that were not renewed.
    pub fn expire_cursors(&mut self, now: Instant) {
        // Clients do the same on their own.
        let _ = self.cursors.expire(now);
    }

    /// Forgets the changes that only slow nodes and clients need. A document that nobody changes takes little more
    /// memory than its bytes.
    pub fn rest(&mut self) {
        self.forgotten = self.recent.back().map_or(self.forgotten, |newest| newest.seq);
        (self.recent, self.recent_bytes) = (VecDeque::new(), 0);
    }

    /// Removes the cursors of clients whose nodes are gone. Returns whether there were any.
    pub fn drop_lost(&mut self, is_alive: impl Fn((u64, u64)) -> bool, accepted: Accepted) -> bool {
        let is_lost = |(node, incarnation, _): &Connection| !is_alive((*node, *incarnation));
        let lost = self.cursors.states().map(|(connection, ..)| connection).filter(is_lost);
        let lost: Vec<_> = lost.collect();
        for (node, incarnation, channel) in &lost {
            let writer = Arc::new(Writer { node: (*node, *incarnation), channel: *channel, user: None });
            self.leave(&writer, accepted.seq);
        }
        !lost.is_empty()
    }

    /// Removes everything. Returns whether there was something.
    pub fn clear(&mut self, accepted: Accepted) -> bool {
        let is_empty = self.is_empty();
        self.reset(accepted.seq);
        !is_empty
    }

    /// Begins again without content.
    fn reset(&mut self, seq: u64) {
        self.stored.replace();
        *self = Self { forgotten: seq, stored: std::mem::take(&mut self.stored), ..Self::default() };
    }

    fn leave(&mut self, writer: &Arc<Writer>, seq: u64) -> bool {
        let Some(removed) = self.cursors.remove_connection(connection(writer)) else { return false };
        self.record(RecordedEdit { seq, edit: Edit::Leave(removed.into()), writer: Arc::clone(writer) });
        true
    }

    fn edit(&mut self, update: Update, seq: u64, writer: &Arc<Writer>) {
        self.document.append(seq, &update);
        self.record(RecordedEdit { seq, edit: Edit::Update(update), writer: Arc::clone(writer) });
    }

    fn record(&mut self, change: RecordedEdit) {
        self.recent_bytes += change.memory();
        self.recent.push_back(change);
        let bytes_max = self.document.size().clamp(RECENT_BYTES_MIN, RECENT_BYTES_MAX);
        while self.recent_bytes > bytes_max
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= oldest.memory();
            self.forgotten = oldest.seq;
        }
    }

    fn move_cursors(
        &mut self,
        update: &Bytes,
        seq: u64,
        writer: &Arc<Writer>,
        now: Instant,
    ) -> Result<bool, AwarenessError> {
        let change = self.cursors.apply(update, connection(writer), &writer.user, now)?;
        let Some(change) = change else { return Ok(false) };
        let edit = Edit::Cursors(change.into());
        self.record(RecordedEdit { seq, edit, writer: Arc::clone(writer) });
        Ok(true)
    }

    fn add_whole(&mut self, whole: WholeDocument, seq: Option<u64>, now: Instant) {
        let (compacted_seq, compacted) = whole.compacted;
        let updates = [(compacted_seq, compacted)].into_iter().chain(whole.updates);
        for (own_seq, update) in updates {
            // The other node has checked it before.
            if let Ok(update) = Update::check(update)
                && !update.is_empty()
            {
                self.document.append(seq.unwrap_or(own_seq), &update);
            }
        }
        for (writer, state) in whole.cursors {
            // A cursor is short-lived, so one that is no longer valid can be ignored.
            let _ = self.cursors.apply(&state, connection(&writer), &writer.user, now);
        }
    }
}

impl Fold for SharedDocument {
    type Change = DocumentChange;
    type Part = DocumentPart;
    type Refusal = DocumentRefusal;

    fn apply(&mut self, change: &DocumentChange, accepted: Accepted) -> Result<bool, DocumentRefusal> {
        let DocumentChange { edit, writer, bytes_max } = change;
        let seq = accepted.seq;
        let update = match edit {
            Edit::Update(update) => Some(update.clone()),
            Edit::Offline(update) => self.document.unknown_part(update),
            Edit::Cursors(update) => {
                let moved = self.move_cursors(update, seq, writer, accepted.now);
                return moved.map_err(|error| DocumentRefusal::Cursors(error.code().to_owned(), error.to_string()));
            }
            Edit::Leave(_) => return Ok(self.leave(writer, seq)),
        };
        let Some(update) = update else { return Ok(false) };
        let is_over = self.document.size() + update.bytes().len() > *bytes_max;
        if is_over && !update.insertions().is_empty() {
            self.lacks_room = true;
            return Err(DocumentRefusal::Full);
        }
        self.edit(update, seq, writer);
        Ok(true)
    }

    fn since(&self, after: u64) -> Option<DocumentPart> {
        let recent = self.changes_after(after)?.cloned().collect();
        Some(DocumentPart { whole: None, recent })
    }

    fn everything(&self) -> DocumentPart {
        let cursor = |((node, incarnation, channel), user, state): (Connection, &Option<Arc<str>>, Vec<u8>)| {
            let writer = Writer { node: (node, incarnation), channel, user: user.clone() };
            (Arc::new(writer), state.into())
        };
        let updates = self.document.updates().map(|(seq, update)| (seq, Bytes::copy_from_slice(update)));
        let whole = WholeDocument {
            compacted: (self.document.compacted_seq(), self.document.compacted().clone()),
            updates: updates.collect(),
            cursors: self.cursors.states().map(cursor).collect(),
        };
        DocumentPart { whole: Some(whole), recent: Vec::new() }
    }

    fn receive(&mut self, part: DocumentPart, _: bool, seq: u64, now: Instant) {
        if let Some(whole) = part.whole {
            self.reset(seq);
            self.add_whole(whole, None, now);
        }
        let known = self.recent.back().map_or(self.forgotten, |newest| newest.seq);
        for RecordedEdit { seq, edit, writer } in part.recent.into_iter().filter(|change| change.seq > known) {
            match edit {
                Edit::Update(update) | Edit::Offline(update) => self.edit(update, seq, &writer),
                Edit::Cursors(update) => {
                    // The leader has accepted it. A copy that knows a newer cursor keeps that one.
                    let _ = self.move_cursors(&update, seq, &writer, now);
                }
                Edit::Leave(_) => {
                    self.leave(&writer, seq);
                }
            }
        }
    }

    fn merge(&mut self, other: DocumentPart, seq: u64, now: Instant) {
        let DocumentPart { whole, .. } = other;
        self.add_whole(whole.unwrap_or_default(), Some(seq), now);
        // Clients on both sides of the partition lack something. Forgetting the recent changes gives them all the whole
        // document.
        let compacted = self.document.snapshot().compact();
        self.document.replace(compacted);
        (self.recent, self.recent_bytes, self.forgotten) = (VecDeque::new(), 0, seq);
    }

    fn is_empty(&self) -> bool {
        self.document.updates_len() == 0 && self.document.size() <= 2 && self.cursors.is_empty()
    }

    fn size(change: &DocumentChange) -> usize {
        match &change.edit {
            Edit::Update(update) | Edit::Offline(update) => update.bytes().len(),
            Edit::Cursors(update) | Edit::Leave(update) => update.len(),
        }
    }
}

impl RecordedEdit {
    fn memory(&self) -> usize {
        let text = match &self.edit {
            Edit::Update(update) | Edit::Offline(update) => update.bytes(),
            Edit::Cursors(update) | Edit::Leave(update) => update,
        };
        AROUND_CHANGE + text.len()
    }
}

fn connection(writer: &Writer) -> Connection {
    (writer.node.0, writer.node.1, writer.channel)
}
