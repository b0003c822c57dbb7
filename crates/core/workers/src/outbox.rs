//! The queue of data that waits to be written to one socket. Pure: it writes into any writer.
//!
//! Frames that must arrive are queued as bytes. Messages that may be conflated are queued as shared messages, so that a newer one can replace
//! one that waits. The number of updates that a message stands for (`n`) is known only when it is written. It follows from the message's number
//! and the join's [`Cursor`].
//!
//! While the socket accepts all data, nothing is merged. Once it has refused data ([`Outbox::is_blocked`]), a newer update replaces a waiting
//! one of the same join in place, and a snapshot replaces all waiting messages of its join.
//!
//! The queue is usually empty. Sockets that keep up [take](Outbox::queue_burst) the turn's [bursts](Bursts), whose bytes all sockets share, and
//! have written them when the turn ends. Pending bursts are written before the queue.

mod burst;
mod held;
mod join;
mod rewrite;
mod write;

use std::{collections::VecDeque, sync::Arc, time::Instant};

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, Class, Cursor, Epoch, OriginId, Role, Stamp};

use self::{
    burst::PendingBursts,
    join::{BeforeReply, Join, JoinDetails},
    rewrite::{Rewrite, Rewrites},
};
pub(crate) use self::{
    burst::{BurstId, Bursts, Message},
    write::Tally,
};
use crate::{
    encoding::{BATCH_ENCODING, Encoding},
    socket::ensure_slot,
};

/// The maximum number of messages that may wait for the reply of one join, without messages that may be conflated.
const BEFORE_REPLY_MAX: usize = 1_024;

/// A snapshot searches a queue of at most this length for the messages that it replaces. When a node fails, thousands of snapshots arrive at once.
const SEARCHED_ENTRIES_MAX: usize = 4_096;

/// The most bytes that an update counts if it [merges](Broadcast::merges) changes. All sockets share its frame, and a blocked one keeps a single
/// update of each join. So a few busy topics with large messages must not make it a slow consumer.
const CHANGES_BYTES_MAX: usize = 512;

/// Entries can also be inserted at the front, which decreases the number.
const FRONT_NUMBER_START: u64 = 1 << 62;

/// The data that waits to be written to one socket.
pub(crate) struct Outbox {
    encoding: &'static Encoding,
    /// Whether this is the [`BATCH_ENCODING`].
    takes_batch_frames: bool,
    blocked: bool,
    /// The bursts of this turn that the socket must still receive, before all entries.
    pending_bursts: Option<PendingBursts>,
    entries: VecDeque<Entry>,
    /// The number of control frames in front of the data.
    control_frames: usize,
    /// The number of the first entry. The number of an entry is this plus its index, and does not change while the entry waits.
    front_number: u64,
    /// The length of all entries. Each update counts with its length without `n`.
    bytes: usize,
    /// The number of published messages that were written.
    written: u64,
    /// The number of updates that were replaced by newer ones before they were written.
    merged: u64,
    joins: Vec<Option<Join>>,
    rewrites: Rewrites,
}

enum Entry {
    /// A reply or a push.
    Frame(Bytes),
    /// A control frame that was queued in front of data.
    Control(Bytes),
    /// A broadcast that must not be merged.
    Lossless(Bytes),
    /// A broadcast that a newer one may replace. `number` comes from the [`Track`](tickwire_pubsub::Track) of the join's topic.
    Latest { message: Arc<Broadcast>, slot: u32, number: u64 },
    /// The rest of a frame that was written in part.
    Remainder(Bytes),
    /// A newer entry has replaced this one.
    Removed,
}

/// The result of offering a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OfferResult {
    /// The message was queued or waits for a tick, or the join does not need it.
    Accepted,
    /// The queue of messages that must not be lost is full.
    Overflow,
}

impl Outbox {
    /// The memory of a join.
    pub(crate) const JOIN_BYTES: usize = size_of::<Option<Join>>() + size_of::<JoinDetails>();

    pub(crate) fn new(encoding: &'static Encoding) -> Self {
        Self {
            encoding,
            takes_batch_frames: BATCH_ENCODING.get().is_some_and(|it| std::ptr::eq(*it, encoding)),
            blocked: false,
            pending_bursts: None,
            entries: VecDeque::new(),
            control_frames: 0,
            front_number: FRONT_NUMBER_START,
            bytes: 0,
            written: 0,
            merged: 0,
            joins: Vec::new(),
            rewrites: Rewrites::default(),
        }
    }

    /// The length of all queued data.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of published messages that the socket has accepted.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// The number of updates that were replaced by newer ones before the socket accepted them.
    pub(crate) fn merged(&self) -> u64 {
        self.merged
    }

    /// The length of the data behind the first frame. The first frame may have any size; a slow consumer is recognised by the data that
    /// accumulates after it.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.bytes - self.entries.front().map_or(0, |first| first.len(self.encoding))
    }

    /// The numbers of the waiting entries.
    pub(crate) fn entry_numbers(&self) -> std::ops::Range<u64> {
        self.front_number..self.front_number + self.entries.len() as u64
    }

    /// Whether the queue is empty. Pending bursts do not count.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the socket has refused data and has not accepted everything since.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Marks the socket as blocked before the first write.
    pub(crate) fn block(&mut self) {
        self.blocked = true;
    }

    /// Queues a frame that must arrive.
    pub(crate) fn push(&mut self, frame: Bytes) {
        self.append(Entry::Frame(frame));
    }

    /// Queues a control frame. While the socket accepts all data, clients receive replies in the order of their requests. When the socket is
    /// blocked, control frames overtake data: a client whose pong waits behind megabytes of prices would assume that the server is dead. A frame
    /// that was written in part is finished first.
    pub(crate) fn push_control(&mut self, frame: Bytes) {
        if !self.blocked {
            return self.append(Entry::Frame(frame));
        }
        self.bytes += frame.len();
        let partly_written = usize::from(matches!(self.entries.front(), Some(Entry::Remainder(_))));
        // Only control frames are in front of it, and no join refers to their numbers.
        self.entries.insert(partly_written + self.control_frames, Entry::Control(frame));
        self.control_frames += 1;
        self.front_number -= 1;
    }

    /// Starts to collect published messages for a pending join.
    pub(crate) fn open_join(&mut self, slot: u32, origin: OriginId) {
        let slot = slot as usize;
        ensure_slot(&mut self.joins, slot);
        self.joins[slot] = Some(Join::new(origin));
    }

    /// Whether a join waits for its reply.
    pub(crate) fn is_pending(&self, slot: u32) -> bool {
        matches!(self.joins.get(slot as usize), Some(Some(join)) if join.details.before_reply.is_some())
    }

    /// Changes each frame of a join before it is written.
    pub(crate) fn rewrite_frames(&mut self, slot: u32, rewrite: Rewrite) {
        self.rewrites.set(slot, rewrite);
    }

    /// Starts to send published messages, after the join's reply has been queued. Messages that were collected in the meantime come first.
    /// Messages that `floor` covers are omitted. A limited join begins at the current version of its topic.
    pub(crate) fn start_join(
        &mut self,
        slot: u32,
        cursor: Cursor,
        floor: Option<Stamp>,
        limited_from: Option<u32>,
        now: Instant,
    ) {
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return };
        let Some(before_reply) = join.details.before_reply.take() else { return };
        join.cursor = cursor;
        join.details.floor = floor;
        join.is_limited = limited_from.is_some();
        join.fetched_version = limited_from.unwrap_or(0);
        let BeforeReply { latest, lossless } = *before_reply;
        for (message, number) in latest.into_iter().flatten().chain(lossless.into_iter().map(|message| (message, 0))) {
            self.offer(slot, &message, number, now);
        }
    }

    /// Removes joins and their messages that may be conflated. Frames that were queued for them stay, and so do changes in front of
    /// a frame.
    pub(crate) fn close_joins(&mut self, slots: &[u32], bursts: &Bursts) {
        let is_open = |joins: &[Option<Join>], slot: u32| matches!(joins.get(slot as usize), Some(Some(_)));
        if !slots.iter().any(|slot| is_open(&self.joins, *slot)) {
            return;
        }
        self.flush_to_queue(bursts);
        self.keep_changes(slots);
        for slot in slots {
            self.joins.get_mut(*slot as usize).and_then(Option::take);
            self.rewrites.remove(*slot);
        }
        for entry in &mut self.entries {
            if matches!(entry, Entry::Latest { slot, .. } if !is_open(&self.joins, *slot)) {
                self.bytes -= entry.remove(self.encoding);
            }
        }
    }

    /// Adds a whole burst of a join's topic, to be written before the turn ends. `false`: the caller must [offer](Self::offer) the messages one
    /// by one, because other data waits or the join does not need exactly these messages.
    #[inline]
    pub(crate) fn queue_burst(&mut self, slot: u32, id: BurstId, bursts: &mut Bursts) -> bool {
        if self.blocked || !self.entries.is_empty() || self.rewrites.get(slot).is_some() {
            return false;
        }
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return false };
        let burst = bursts.get(id);
        let has_frames =
            || (self.takes_batch_frames && burst.is_batched()) || bursts.encoded(id, self.encoding).is_some();
        if !join.takes_whole(burst) || !has_frames() {
            return false;
        }
        bursts.add_pending(&mut self.pending_bursts, id, slot);
        true
    }

    /// Moves the pending bursts to the front of the queue, as if their messages had been offered one by one.
    fn flush_to_queue(&mut self, bursts: &Bursts) {
        let Some(pending_bursts) = self.pending_bursts.take() else { return };
        let pending: SmallVec<(BurstId, u32), 16> = bursts.pending(pending_bursts).collect();
        for &(id, slot) in pending.iter().rev() {
            let burst = bursts.get(id);
            for (message, number) in bursts.messages(id).rev() {
                self.prepend(slot, message, number, burst.oldest_accepted_at());
            }
        }
    }

    fn prepend(&mut self, slot: u32, message: &Arc<Broadcast>, number: u64, oldest_accepted_at: Instant) {
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return };
        self.front_number -= 1;
        let entry = if message.class == Class::Lossless {
            let Some(frame) = self.encoding.frame(message) else { return };
            Entry::Lossless(frame.clone())
        } else {
            // Existing entries come later in the queue and are newer.
            join.details.newest_update.get_or_insert(self.front_number);
            join.details.oldest_accepted_at = Some(oldest_accepted_at);
            Entry::Latest { message: Arc::clone(message), slot, number }
        };
        self.bytes += entry.len(self.encoding);
        self.entries.push_front(entry);
    }

    /// Offers a message that was published on a join's topic. `number` is the number of an update on its topic. `oldest_accepted_at` is the time
    /// at which the oldest update that the message stands for was accepted.
    pub(crate) fn offer(
        &mut self,
        slot: u32,
        message: &Arc<Broadcast>,
        number: u64,
        oldest_accepted_at: Instant,
    ) -> OfferResult {
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return OfferResult::Accepted };
        if !join.details.needs(message) {
            return OfferResult::Accepted;
        }
        if let Some(before_reply) = &mut join.details.before_reply {
            return before_reply.keep(message, number);
        }
        match message.class {
            Class::Lossless => {
                if let Some(frame) = self.encoding.frame(message) {
                    let frame = self.rewrites.get(slot).map_or_else(|| frame.clone(), |rewrite| rewrite(frame));
                    self.append(Entry::Lossless(frame));
                }
                OfferResult::Accepted
            }
            Class::Latest(role) => {
                if role == Role::Update {
                    join.details.oldest_accepted_at.get_or_insert(oldest_accepted_at);
                }
                if !(join.is_limited && join.hold(role, message, number)) {
                    self.queue_latest(slot, role, message, number);
                }
                OfferResult::Accepted
            }
        }
    }

    fn queue_latest(&mut self, slot: u32, role: Role, message: &Arc<Broadcast>, number: u64) {
        let Some(len) = counted_len(message, self.encoding) else { return };
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return };
        let entry = Entry::Latest { message: Arc::clone(message), slot, number };
        if role == Role::Snapshot {
            let newest = [join.details.newest_update.take(), join.details.newest_status.take()];
            if self.blocked {
                self.remove_before_snapshot(slot, newest);
            }
            return self.append(entry);
        }
        let next_number = self.front_number + self.entries.len() as u64;
        let newest =
            if role == Role::Update { &mut join.details.newest_update } else { &mut join.details.newest_status };
        if self.blocked
            && let Some(entry_number) = *newest
            && let Some(old) = self.entries.get_mut(index_of(entry_number, self.front_number))
            // Pending bursts are inserted in front of a queued snapshot. An update of the snapshot's epoch must not replace a message in front
            // of it.
            && let Entry::Latest { message: older, .. } = &*old
            && older.stamp.map(|stamp| stamp.epoch) == message.stamp.map(|stamp| stamp.epoch)
        {
            self.bytes = self.bytes + len - old.len(self.encoding);
            *old = entry;
            return;
        }
        *newest = Some(next_number);
        self.append(entry);
    }

    fn append(&mut self, entry: Entry) {
        self.bytes += entry.len(self.encoding);
        self.entries.push_back(entry);
    }

    /// Keeps only the newest message of each join and role. This is the last attempt before a slow socket is closed.
    pub(crate) fn compact(&mut self) {
        self.merge_changes();
        let Self { encoding, entries, joins, front_number, bytes, .. } = self;
        for (index, entry) in entries.iter_mut().enumerate() {
            let Entry::Latest { message, slot, .. } = entry else { continue };
            let Some(Some(join)) = joins.get(*slot as usize) else { continue };
            let newest = match message.class {
                Class::Latest(Role::Update) => join.details.newest_update,
                Class::Latest(Role::Status) => join.details.newest_status,
                _ => continue,
            };
            if newest.is_some_and(|entry_number| index_of(entry_number, *front_number) > index) {
                *bytes -= entry.remove(encoding);
            }
        }
    }

    /// Replaces all updates of a join that [merge](Broadcast::merges) changes with the newest one, in the place of the oldest one. Replies between
    /// them may refer to the changes, and must not overtake them.
    fn merge_changes(&mut self) {
        let Self { encoding, entries, joins, front_number, bytes, .. } = self;
        for index in 0..entries.len() {
            let Some((slot, epoch)) = entries[index].changes() else { continue };
            let Some(Some(join)) = joins.get_mut(slot as usize) else { continue };
            let Some(newest) = join.details.newest_update.map(|number| index_of(number, *front_number)) else {
                continue;
            };
            if newest < index {
                *bytes -= entries[index].remove(encoding);
            } else if entries.get(newest).and_then(Entry::changes) == Some((slot, epoch)) {
                entries.swap(index, newest);
                join.details.newest_update = Some(*front_number + index as u64);
            }
        }
    }

    /// Removes everything except the rest of a frame that was written in part, to make room for a close frame.
    pub(crate) fn clear(&mut self) {
        self.front_number += self.entries.len() as u64;
        self.pending_bursts = None;
        self.joins = Vec::new();
        self.bytes = 0;
        self.control_frames = 0;
        let rest = std::mem::take(&mut self.entries).pop_front().filter(|entry| matches!(entry, Entry::Remainder(_)));
        if let Some(rest) = rest {
            self.append(rest);
        }
    }

    /// Removes the messages that a snapshot replaces. In a long queue these are only the join's `newest` entries, and older ones are still written.
    fn remove_before_snapshot(&mut self, slot: u32, newest: [Option<u64>; 2]) {
        let is_replaced = |entry: &Entry| matches!(entry, Entry::Latest { slot: of, .. } if *of == slot);
        if self.entries.len() <= SEARCHED_ENTRIES_MAX {
            for entry in self.entries.iter_mut().filter(|entry| is_replaced(entry)) {
                self.bytes -= entry.remove(self.encoding);
            }
            return;
        }
        for number in newest.into_iter().flatten() {
            if let Some(entry) = self.entries.get_mut(index_of(number, self.front_number)) {
                self.bytes -= entry.remove(self.encoding);
            }
        }
    }
}

impl Entry {
    /// Leaves an empty entry in its place. Returns the length that it had.
    fn remove(&mut self, encoding: &Encoding) -> usize {
        std::mem::replace(self, Self::Removed).len(encoding)
    }

    /// The slot and the epoch of an update that [merges](Broadcast::merges) changes.
    fn changes(&self) -> Option<(u32, Epoch)> {
        let Self::Latest { message, slot, .. } = self else { return None };
        let has_changes = message.merges.is_some() && message.class == Class::Latest(Role::Update);
        Some((*slot, message.stamp.filter(|_| has_changes)?.epoch))
    }

    fn len(&self, encoding: &Encoding) -> usize {
        match self {
            Self::Frame(frame) | Self::Control(frame) | Self::Lossless(frame) | Self::Remainder(frame) => frame.len(),
            Self::Latest { message, .. } => counted_len(message, encoding).unwrap_or(0),
            Self::Removed => 0,
        }
    }
}

/// The length with which a message that may be conflated counts. `None` if it has no frame.
#[inline]
fn counted_len(message: &Broadcast, encoding: &Encoding) -> Option<usize> {
    let len = encoding.frame(message)?.len();
    Some(if len > CHANGES_BYTES_MAX && message.merges.is_some() { CHANGES_BYTES_MAX } else { len })
}

/// The index of an entry in the queue. Joins forget the numbers of entries that have left the queue.
fn index_of(entry_number: u64, front_number: u64) -> usize {
    usize::try_from(entry_number - front_number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
