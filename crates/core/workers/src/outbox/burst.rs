//! The messages of one worker turn, as bytes that all sockets share.
//!
//! All messages that a turn finds for a topic form a [`Burst`]. Their frames are concatenated once per encoding, and a socket without other
//! data is written this buffer directly. The pending bursts of a socket are a linked list in an arena of the worker, so a delivery needs no
//! allocation and no reference count. Sockets that are behind or wait for a join's reply are offered the messages one by one.

mod message;

use std::{cell::OnceCell, sync::Arc, time::Instant};

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, OriginId, Stamp, UpdateBatch};

use self::message::Batches;
pub(crate) use self::message::Message;
use super::write::Tally;
use crate::encoding::{ENCODINGS, Encoding};

/// The maximum number of bytes of several bursts that are combined into one write. They are copied into a buffer that the worker keeps.
const COMBINED_BYTES_MAX: usize = 256 * 1024;

/// A longer burst might not fit into that buffer, and gets its own.
const BATCHED_MAX: usize = 512;

/// The clock is read once for this many writes. The recorded lag is too high by at most the duration of these writes.
const WRITES_PER_CLOCK_READ: u32 = 16;

/// The numbers of bursts, messages per burst, and pending bursts for which memory is kept between turns. Memory for more pending bursts is kept
/// while turns use it.
const BURSTS_KEPT: usize = 4_096;
const MESSAGES_KEPT: usize = 64;
const PENDING_KEPT: usize = 16_384;

/// The index of a burst in the current turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BurstId(u32);

/// Messages of one topic, in order. They are either all lossless, or all updates with consecutive numbers.
pub(crate) struct Burst {
    messages: SmallVec<Message, 1>,
    /// The stamp of the first of these messages.
    first_stamp: Option<Stamp>,
    /// Whether the frames can be written as batches have them.
    is_batched: bool,
    lossless: bool,
    /// The numbers of the oldest and the newest update that the burst covers.
    first: u64,
    last: u64,
    /// Whether only the newest update is kept, because the worker is late.
    conflate: bool,
    /// The time at which the oldest update was accepted.
    oldest_accepted_at: Instant,
    /// Channels that must not receive some of the messages.
    excluded: SmallVec<OriginId, 2>,
    /// The frames of several messages, or of a merged one. Allocated on first use, because most bursts have one message, which has its frame.
    frames: OnceCell<Box<[OnceCell<Option<Bytes>>; ENCODINGS]>>,
    /// The number of sockets that were written this burst since the clock was last read.
    sockets_written: u32,
}

/// The pending bursts of one socket: a linked list in the arena of a turn.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingBursts {
    turn: u64,
    head: u32,
    tail: u32,
}

#[derive(Debug, Clone, Copy)]
struct PendingBurst {
    burst: BurstId,
    slot: u32,
    next: Option<u32>,
}

/// The bursts of a turn, and the sockets' lists of pending bursts.
#[derive(Default)]
pub(crate) struct Bursts {
    /// The first `used` bursts belong to the current turn. The others are kept for their memory.
    bursts: Vec<Burst>,
    used: usize,
    batches: Vec<Arc<UpdateBatch>>,
    pending: Vec<PendingBurst>,
    turn: u64,
    /// The bursts that were written since the clock was last read.
    uncounted: Vec<BurstId>,
    writes_since_clock_read: u32,
    combined: CombinedBursts,
}

/// Several bursts in one buffer, for all sockets with the same pending bursts.
#[derive(Default)]
struct CombinedBursts {
    bursts: Vec<BurstId>,
    encoding: Option<usize>,
    bytes: Vec<u8>,
}

impl Burst {
    fn new(now: Instant) -> Self {
        Self {
            messages: SmallVec::new(),
            first_stamp: None,
            is_batched: false,
            lossless: false,
            first: 0,
            last: 0,
            conflate: false,
            oldest_accepted_at: now,
            excluded: SmallVec::new(),
            frames: OnceCell::new(),
            sockets_written: 0,
        }
    }

    #[inline]
    fn begin(&mut self, message: Message, number: u64, conflate: bool, batches: &Batches) {
        (self.lossless, self.is_batched, self.conflate) = (message.is_lossless(), true, conflate);
        (self.first, self.first_stamp) = (number, message.stamp(batches));
        self.oldest_accepted_at = message.accepted_at(batches);
        self.push(message, number);
    }

    /// Adds a message. `false`: it does not continue this burst.
    fn extend(&mut self, message: Message, number: u64, batches: &Batches) -> bool {
        if self.lossless != message.is_lossless() || !(self.lossless || number == self.last + 1) {
            return false;
        }
        if self.conflate {
            self.messages.clear();
            (self.first_stamp, self.is_batched) = (message.stamp(batches), false);
        }
        self.is_batched &= self.messages.len() < BATCHED_MAX;
        self.push(message, number);
        true
    }

    #[inline]
    fn push(&mut self, message: Message, number: u64) {
        self.last = number;
        if let Some(single) = message.single() {
            self.excluded.extend(single.except);
            self.is_batched = false;
        }
        self.messages.push(message);
    }

    fn clear(&mut self) {
        let had_own_frames = self.only().is_none();
        self.messages.clear();
        if self.messages.capacity() > MESSAGES_KEPT {
            self.messages.shrink_to_fit();
        }
        self.excluded.clear();
        if let Some(frames) = self.frames.get_mut().filter(|_| had_own_frames) {
            frames.fill_with(OnceCell::new);
        }
        self.sockets_written = 0;
    }

    pub(super) fn first_stamp(&self) -> Option<Stamp> {
        self.first_stamp
    }

    pub(super) fn is_batched(&self) -> bool {
        self.is_batched
    }

    /// The number of messages.
    pub(super) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    /// The number of the oldest update that the burst covers. `None` for lossless messages.
    pub(super) fn first_update(&self) -> Option<u64> {
        (!self.lossless).then_some(self.first)
    }

    /// The number of the newest update.
    pub(super) fn last_number(&self) -> u64 {
        self.last
    }

    /// Whether a channel must not receive some of the messages.
    pub(super) fn excludes(&self, origin: OriginId) -> bool {
        !self.excluded.is_empty() && self.excluded.contains(&origin)
    }

    /// The index of the first message that a limited join may need: usually, only the newest update.
    pub(crate) fn first_for_limited(&self) -> usize {
        if self.lossless || !self.excluded.is_empty() { 0 } else { self.messages.len() - 1 }
    }

    /// The time at which the oldest update was accepted.
    pub(super) fn oldest_accepted_at(&self) -> Instant {
        self.oldest_accepted_at
    }

    /// The messages that are in no batch.
    pub(super) fn singles(&self) -> impl Iterator<Item = &Broadcast> {
        self.messages.iter().filter_map(Message::single)
    }

    /// The number of the message at an index.
    fn number(&self, index: usize) -> u64 {
        match self {
            Self { lossless: true, .. } => 0,
            Self { conflate: true, last, .. } => *last,
            Self { first, .. } => first + index as u64,
        }
    }

    /// The number of updates that the remaining message stands for.
    fn n(&self) -> u64 {
        if self.conflate && !self.lossless { self.last - self.first + 1 } else { 1 }
    }

    /// The number of updates that the worker has left out because it was late.
    pub(super) fn merged(&self) -> u64 {
        self.n() - 1
    }

    /// The concatenated frames. `None`: the encoding cannot represent one of the messages.
    #[inline]
    fn bytes<'a>(&'a self, encoding: &Encoding, batches: &'a Batches) -> Option<&'a Bytes> {
        if let Some(message) = self.only() {
            return encoding.frame(message.broadcast(batches));
        }
        self.frames.get_or_init(Box::default)[encoding.number].get_or_init(|| self.build(encoding, batches)).as_ref()
    }

    /// The only message, if it is written as it is.
    fn only(&self) -> Option<&Message> {
        match self.messages.as_slice() {
            [one] if self.n() == 1 => Some(one),
            _ => None,
        }
    }

    fn build(&self, encoding: &Encoding, batches: &Batches) -> Option<Bytes> {
        match self.messages.as_slice() {
            [one] => encoding.merged_frame(one.broadcast(batches), self.n()),
            all => {
                let frames = all.iter().map(|message| encoding.frame(message.broadcast(batches)));
                let frames: Option<SmallVec<&Bytes, 16>> = frames.collect();
                let frames = frames?;
                let mut bytes = Vec::with_capacity(frames.iter().map(|frame| frame.len()).sum());
                for frame in frames {
                    bytes.extend_from_slice(frame);
                }
                Some(bytes.into())
            }
        }
    }

    /// Counts the deliveries since the last call. `lag` gets times of acceptance, each with its number of updates.
    fn count(&mut self, batches: &Batches, tally: &mut Tally, mut lag: impl FnMut(&mut Tally, Instant, u64)) {
        let sockets = u64::from(std::mem::take(&mut self.sockets_written));
        tally.deliveries += sockets * self.messages.len() as u64;
        if self.lossless {
            return;
        }
        for message in &self.messages {
            lag(tally, message.accepted_at(batches), sockets);
        }
        let merged = self.merged();
        if merged > 0 {
            tally.conflated += merged * sockets;
            lag(tally, self.oldest_accepted_at, merged * sockets);
        }
    }
}

impl CombinedBursts {
    /// `None`: a frame is missing, or the buffer is full.
    #[inline]
    fn append(&mut self, frame: Option<&[u8]>) -> Option<()> {
        let frame = frame.filter(|frame| self.bytes.len() + frame.len() <= COMBINED_BYTES_MAX)?;
        self.bytes.extend_from_slice(frame);
        Some(())
    }
}

impl PendingBursts {
    fn iter(self, arena: &[PendingBurst], turn: u64) -> impl Iterator<Item = (BurstId, u32)> {
        // A list of an earlier turn, which panicked, is no longer valid.
        let mut next = (self.turn == turn).then_some(self.head);
        std::iter::from_fn(move || {
            let pending = arena[next? as usize];
            next = pending.next;
            Some((pending.burst, pending.slot))
        })
    }
}

impl Bursts {
    /// Keeps a batch until the turn ends, and returns its place for [`Message::Batched`].
    pub(crate) fn add_batch(&mut self, batch: Arc<UpdateBatch>) -> usize {
        self.batches.push(batch);
        self.batches.len() - 1
    }

    /// Starts a burst. With `conflate`, only its newest update is kept.
    pub(crate) fn begin(&mut self, message: impl Into<Message>, number: u64, conflate: bool) -> BurstId {
        let message = message.into();
        let id = BurstId(u32::try_from(self.used).unwrap_or(u32::MAX));
        if self.used == self.bursts.len() {
            self.bursts.push(Burst::new(message.accepted_at(&self.batches)));
        }
        self.bursts[self.used].begin(message, number, conflate, &self.batches);
        self.used += 1;
        id
    }

    /// Adds a message to a burst of the same topic that no socket has taken yet. `false`: it does not continue the burst.
    pub(crate) fn extend(&mut self, id: BurstId, message: &(impl Into<Message> + Clone), number: u64) -> bool {
        self.bursts[id.0 as usize].extend(message.clone().into(), number, &self.batches)
    }

    /// The capacity for pending bursts.
    #[cfg(test)]
    pub(super) fn pending_capacity(&self) -> usize {
        self.pending.capacity()
    }

    /// The frames of a burst in any encoding. `None`: the encoding cannot represent one of the messages.
    #[inline]
    pub(super) fn encoded(&self, id: BurstId, encoding: &Encoding) -> Option<&Bytes> {
        self.get(id).bytes(encoding, &self.batches)
    }

    /// The messages of a burst with their numbers.
    pub(super) fn messages(&self, id: BurstId) -> impl DoubleEndedIterator<Item = (&Arc<Broadcast>, u64)> {
        let burst = self.get(id);
        burst.messages.iter().enumerate().map(|(index, it)| (it.broadcast(&self.batches), burst.number(index)))
    }

    #[inline]
    pub(crate) fn get(&self, id: BurstId) -> &Burst {
        &self.bursts[id.0 as usize]
    }

    /// Returns a message of a burst, its number, and the time at which the oldest update that it stands for was accepted.
    pub(crate) fn message(&self, id: BurstId, index: usize) -> Option<(Arc<Broadcast>, u64, Instant)> {
        let burst = self.get(id);
        let message = burst.messages.get(index)?.broadcast(&self.batches);
        let number = burst.number(index);
        let oldest_accepted_at = if burst.conflate { burst.oldest_accepted_at } else { message.accepted_at };
        Some((Arc::clone(message), number, oldest_accepted_at))
    }

    /// Appends a burst to a socket's list, for the join in `slot`.
    #[inline]
    pub(super) fn add_pending(&mut self, list: &mut Option<PendingBursts>, burst: BurstId, slot: u32) {
        let index = u32::try_from(self.pending.len()).unwrap_or(u32::MAX);
        self.pending.push(PendingBurst { burst, slot, next: None });
        match list.as_mut().filter(|list| list.turn == self.turn) {
            Some(list) => {
                self.pending[list.tail as usize].next = Some(index);
                list.tail = index;
            }
            None => *list = Some(PendingBursts { turn: self.turn, head: index, tail: index }),
        }
    }

    /// The pending bursts of a socket in order, each with the slot of its join.
    pub(super) fn pending(&self, list: PendingBursts) -> impl Iterator<Item = (BurstId, u32)> {
        list.iter(&self.pending, self.turn)
    }

    /// All pending bursts of a socket in one buffer. `None`: there are no pending bursts, or too many bytes to copy.
    pub(super) fn bytes(
        &mut self,
        list: PendingBursts,
        encoding: &Encoding,
        takes_batch_frames: bool,
    ) -> Option<&[u8]> {
        let Self { bursts, batches, combined, pending, turn, .. } = self;
        let head = pending.get(list.head as usize).filter(|_| list.turn == *turn)?;
        if head.next.is_none() {
            let burst = &bursts[head.burst.0 as usize];
            if !(takes_batch_frames && burst.is_batched) {
                return burst.bytes(encoding, batches).map(|bytes| bytes.as_ref());
            } else if let Some(message) = burst.only() {
                return message.frame(batches);
            }
        }
        let ids = || list.iter(pending, *turn).map(|(id, _)| id);
        if combined.encoding != Some(encoding.number) || !ids().eq(combined.bursts.iter().copied()) {
            combined.encoding = None;
            combined.bytes.clear();
            combined.bursts.clear();
            for id in ids() {
                let burst = &bursts[id.0 as usize];
                if takes_batch_frames && burst.is_batched {
                    burst.messages.iter().try_for_each(|message| combined.append(message.frame(batches)))?;
                } else {
                    combined.append(burst.bytes(encoding, batches).map(|bytes| bytes.as_ref()))?;
                }
                combined.bursts.push(id);
            }
            combined.encoding = Some(encoding.number);
        }
        Some(&combined.bytes)
    }

    /// Counts one more socket that was written these bursts. `written` gets each of them with the slot of its join.
    pub(super) fn count_written(&mut self, list: PendingBursts, mut written: impl FnMut(&Burst, u32)) {
        for (id, slot) in list.iter(&self.pending, self.turn) {
            let burst = &mut self.bursts[id.0 as usize];
            burst.sockets_written += 1;
            if burst.sockets_written == 1 {
                self.uncounted.push(id);
            }
            written(burst, slot);
        }
    }

    /// Counts a system call. Reads the clock after every [`WRITES_PER_CLOCK_READ`] calls and records the deliveries with that time.
    pub(super) fn count_call(&mut self, tally: &mut Tally) {
        tally.calls += 1;
        self.writes_since_clock_read += 1;
        if self.writes_since_clock_read == WRITES_PER_CLOCK_READ {
            self.count(tally);
        }
    }

    fn count(&mut self, tally: &mut Tally) {
        self.writes_since_clock_read = 0;
        if self.uncounted.is_empty() {
            return;
        }
        let now = Instant::now();
        // The updates of a batch have the same time, and are recorded together.
        let (mut time, mut count) = (now, 0);
        for id in self.uncounted.drain(..) {
            self.bursts[id.0 as usize].count(&self.batches, tally, |tally, accepted_at, updates| {
                if accepted_at != time && count > 0 {
                    tally.lag.record(now.saturating_duration_since(time), std::mem::take(&mut count));
                }
                (time, count) = (accepted_at, count + updates);
            });
        }
        tally.lag.record(now.saturating_duration_since(time), count);
    }

    /// Ends the turn, after all pending bursts were written or moved to the queues.
    pub(crate) fn end(&mut self, tally: &mut Tally) {
        if self.used == 0 && self.batches.is_empty() {
            return;
        }
        self.count(tally);
        for burst in &mut self.bursts[..self.used] {
            burst.clear();
        }
        self.used = 0;
        self.batches.clear();
        if self.pending.len() < self.pending.capacity() / 8 {
            self.pending.shrink_to(PENDING_KEPT);
        }
        self.pending.clear();
        self.turn += 1;
        self.combined.encoding = None;
        if self.bursts.len() > BURSTS_KEPT {
            self.bursts.truncate(BURSTS_KEPT);
            self.bursts.shrink_to(BURSTS_KEPT);
        }
    }
}
