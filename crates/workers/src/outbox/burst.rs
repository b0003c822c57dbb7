//! The messages of one worker turn, as bytes that all sockets share.
//!
//! All messages that a turn finds for a topic form a [`Burst`]. Their frames are concatenated once per encoding, and a socket without other
//! data is written this buffer directly. The pending bursts of a socket are a linked list in an arena of the worker, so a delivery needs no
//! allocation and no reference count. Sockets that are behind, wait for a join's reply, or have asked for an interval are offered the messages
//! one by one.

use std::{cell::OnceCell, sync::Arc, time::Instant};

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, Class, OriginId, Topic};

use super::write::Tally;
use crate::encoding::{ENCODINGS, Encoding};

/// The maximum number of bytes of several bursts that are combined into one write. They are copied into a buffer that the worker keeps.
const COMBINED_BYTES_MAX: usize = 64 * 1024;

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
    topic: Option<Topic>,
    messages: SmallVec<[Arc<Broadcast>; 1]>,
    lossless: bool,
    /// The numbers of the oldest and the newest update that the burst covers.
    first: u64,
    last: u64,
    /// Whether only the newest update is kept, because the worker is late.
    conflate: bool,
    /// The time at which the oldest update was accepted.
    oldest_accepted_at: Instant,
    /// Channels that must not receive some of the messages.
    excluded: SmallVec<[OriginId; 2]>,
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
            topic: None,
            messages: SmallVec::new(),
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

    fn begin(&mut self, message: Arc<Broadcast>, number: u64, conflate: bool) {
        self.topic = Some(message.topic.clone());
        self.lossless = message.class == Class::Lossless;
        (self.first, self.last) = (number, number);
        self.conflate = conflate;
        self.oldest_accepted_at = message.accepted_at;
        self.excluded.extend(message.except);
        self.messages.push(message);
    }

    /// Adds a message. `false`: it does not continue this burst.
    fn extend(&mut self, message: &Arc<Broadcast>, number: u64) -> bool {
        if self.lossless != (message.class == Class::Lossless) || !(self.lossless || number == self.last + 1) {
            return false;
        }
        self.last = number;
        self.excluded.extend(message.except);
        if self.conflate {
            self.messages.clear();
        }
        self.messages.push(Arc::clone(message));
        true
    }

    fn clear(&mut self) {
        let had_own_frames = self.single().is_none();
        self.topic = None;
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

    /// The topic of the messages.
    pub(crate) fn topic(&self) -> Option<&Topic> {
        self.topic.as_ref()
    }

    /// The first message.
    pub(super) fn oldest(&self) -> Option<&Arc<Broadcast>> {
        self.messages.first()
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
        self.excluded.contains(&origin)
    }

    /// The time at which the oldest update was accepted.
    pub(super) fn oldest_accepted_at(&self) -> Instant {
        self.oldest_accepted_at
    }

    /// The messages with their numbers.
    pub(super) fn messages(&self) -> impl DoubleEndedIterator<Item = (&Arc<Broadcast>, u64)> + ExactSizeIterator {
        self.messages.iter().enumerate().map(|(index, message)| (message, self.number(index)))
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
    pub(super) fn bytes(&self, encoding: &Encoding) -> Option<&Bytes> {
        if let Some(message) = self.single() {
            return encoding.frame(message);
        }
        self.frames.get_or_init(Box::default)[encoding.number].get_or_init(|| self.build(encoding)).as_ref()
    }

    /// The only message, if it is written as it is.
    fn single(&self) -> Option<&Broadcast> {
        match self.messages.as_slice() {
            [one] if self.n() == 1 => Some(one),
            _ => None,
        }
    }

    fn build(&self, encoding: &Encoding) -> Option<Bytes> {
        match self.messages.as_slice() {
            [one] => encoding.merged_frame(one, self.n()),
            all => {
                let frames = all.iter().map(|message| encoding.frame(message));
                let frames: Option<SmallVec<[&Bytes; 16]>> = frames.collect();
                let frames = frames?;
                let mut bytes = Vec::with_capacity(frames.iter().map(|frame| frame.len()).sum());
                for frame in frames {
                    bytes.extend_from_slice(frame);
                }
                Some(bytes.into())
            }
        }
    }

    /// Counts the deliveries since the last call.
    fn count(&mut self, now: Instant, tally: &mut Tally) {
        let sockets = u64::from(std::mem::take(&mut self.sockets_written));
        tally.deliveries += sockets * self.messages.len() as u64;
        if self.lossless {
            return;
        }
        for message in &self.messages {
            tally.lag.record(now.saturating_duration_since(message.accepted_at), sockets);
        }
        let merged = self.merged();
        if merged > 0 {
            tally.conflated += merged * sockets;
            tally.lag.record(now.saturating_duration_since(self.oldest_accepted_at), merged * sockets);
        }
    }
}

impl Bursts {
    /// Starts a burst. With `conflate`, only its newest update is kept.
    pub(crate) fn begin(&mut self, message: Arc<Broadcast>, number: u64, conflate: bool) -> BurstId {
        let id = BurstId(u32::try_from(self.used).unwrap_or(u32::MAX));
        if self.used == self.bursts.len() {
            self.bursts.push(Burst::new(message.accepted_at));
        }
        self.bursts[self.used].begin(message, number, conflate);
        self.used += 1;
        id
    }

    /// Adds a message to a burst of the same topic that no socket has taken yet. `false`: it does not continue the burst.
    pub(crate) fn extend(&mut self, id: BurstId, message: &Arc<Broadcast>, number: u64) -> bool {
        self.bursts[id.0 as usize].extend(message, number)
    }

    /// The number of bursts in this turn.
    pub(crate) fn len(&self) -> usize {
        self.used
    }

    /// The capacity for pending bursts.
    #[cfg(test)]
    pub(super) fn pending_capacity(&self) -> usize {
        self.pending.capacity()
    }

    /// The burst at an index in this turn.
    pub(crate) fn id(&self, index: usize) -> Option<BurstId> {
        (index < self.used).then(|| u32::try_from(index).ok().map(BurstId)).flatten()
    }

    pub(crate) fn get(&self, id: BurstId) -> &Burst {
        &self.bursts[id.0 as usize]
    }

    /// Returns a message of a burst, its number, and the time at which the oldest update that it stands for was accepted.
    pub(crate) fn message(&self, id: BurstId, index: usize) -> Option<(Arc<Broadcast>, u64, Instant)> {
        let burst = self.get(id);
        let message = burst.messages.get(index)?;
        let number = burst.number(index);
        let oldest_accepted_at = if burst.conflate { burst.oldest_accepted_at } else { message.accepted_at };
        Some((Arc::clone(message), number, oldest_accepted_at))
    }

    /// Appends a burst to a socket's list, for the join in `slot`.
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
        // A list of an earlier turn, which panicked, is no longer valid.
        let head = (list.turn == self.turn).then_some(list.head);
        let at = |index: u32| self.pending[index as usize];
        std::iter::successors(head.map(at), move |pending| pending.next.map(at))
            .map(|pending| (pending.burst, pending.slot))
    }

    /// All pending bursts of a socket in one buffer. `None`: there are no pending bursts, or too many bytes to copy.
    pub(super) fn bytes(&mut self, list: PendingBursts, encoding: &Encoding) -> Option<&[u8]> {
        let head = self.pending.get(list.head as usize).filter(|_| list.turn == self.turn)?;
        if head.next.is_none() {
            return self.bursts[head.burst.0 as usize].bytes(encoding).map(|bytes| bytes.as_ref());
        }
        let ids: SmallVec<[BurstId; 32]> = self.pending(list).map(|(burst, _)| burst).collect();
        let Self { bursts, combined, .. } = self;
        if combined.encoding != Some(encoding.number) || combined.bursts.as_slice() != ids.as_slice() {
            combined.encoding = None;
            combined.bytes.clear();
            for id in &ids {
                let bytes = bursts[id.0 as usize].bytes(encoding)?;
                if combined.bytes.len() + bytes.len() > COMBINED_BYTES_MAX {
                    return None;
                }
                combined.bytes.extend_from_slice(bytes);
            }
            combined.bursts.clear();
            combined.bursts.extend_from_slice(&ids);
            combined.encoding = Some(encoding.number);
        }
        Some(&combined.bytes)
    }

    /// Counts one more socket that was written this burst.
    pub(super) fn count_write(&mut self, id: BurstId) {
        let burst = &mut self.bursts[id.0 as usize];
        burst.sockets_written += 1;
        if burst.sockets_written == 1 {
            self.uncounted.push(id);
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
        for id in self.uncounted.drain(..) {
            self.bursts[id.0 as usize].count(now, tally);
        }
    }

    /// Ends the turn, after all pending bursts were written or moved to the queues.
    pub(crate) fn end(&mut self, tally: &mut Tally) {
        if self.used == 0 {
            return;
        }
        self.count(tally);
        for burst in &mut self.bursts[..self.used] {
            burst.clear();
        }
        self.used = 0;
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
