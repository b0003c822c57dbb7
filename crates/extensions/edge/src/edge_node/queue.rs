//! The messages that wait for the core cluster, in segments on disk like those of the tick log.
//!
//! A record is a length in four bytes, little-endian, followed by the message. The file `confirmed` has the position up
//! to which the core cluster has confirmed them. It is not synced, because after a crash the core cluster drops the
//! duplicates.

use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant, SystemTime},
};

use bytes::{Buf as _, Bytes};
use futures_util::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tickwire_edge_rules::{Batch, EdgePacket, FromEdge, QueuedMessage, queue_of};
use tickwire_runtime::telemetry;
use tickwire_store::{
    SizeLimit,
    segments::{Block, BlockRead, BlockReader, LogError, Removal, Retention, SegmentWriter},
};
use tokio::sync::{mpsc, watch};

use crate::metrics;

/// A block or a batch of this size gets no further message.
const BATCH_BYTES: usize = 64 << 10;

/// The most unconfirmed batches. More would delay the requests of clients on a slow link.
const WINDOW: usize = 4;

/// The most bytes that may wait to be written.
const UNSAVED_BYTES_MAX: usize = 16 << 20;

/// How often confirmed segments are removed, and the pause after a failure.
const UPKEEP: Duration = Duration::from_millis(250);

const CONFIRMED: &str = "confirmed";

#[derive(Debug)]
pub(super) struct DiskQueue {
    directory: PathBuf,
    id: u64,
    /// A random id for each start of the node. A restored data directory uses positions again, so the core cluster
    /// identifies a message by its run and its position.
    pub(super) run: u64,
    limit: SizeLimit,
    drops_oldest: bool,
    state: Mutex<State>,
    changed: Condvar,
    /// The position after the last synced message.
    synced: watch::Sender<u64>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct State {
    unsaved: Vec<Block>,
    /// This includes the blocks that are being written.
    unsaved_bytes: usize,
    disk_bytes: u64,
    /// The size that `edge.queue_bytes` and the free disk space allowed at the last check.
    bytes_max: u64,
    /// The positions of the oldest waiting message, and of the next new one.
    first: u64,
    next: u64,
    error: Option<String>,
    is_closed: bool,
}

impl DiskQueue {
    /// Opens or creates the queue, and starts the thread that writes it. Blocks.
    pub(super) fn open(directory: &Path, limit: SizeLimit, drops_oldest: bool) -> io::Result<Arc<Self>> {
        let retention = Retention { age: Duration::MAX, bytes: limit };
        let (mut writer, _) = SegmentWriter::open(directory, retention).map_err(io::Error::other)?;
        let confirmed = fs::read_to_string(directory.join(CONFIRMED)).ok().and_then(|text| text.trim().parse().ok());
        let first = confirmed.unwrap_or(0).clamp(writer.first_at_open(), writer.end());
        let next = writer.next_position();
        let queue = Arc::new(Self {
            directory: directory.to_owned(),
            id: writer.id(),
            run: fastrand::u64(1..),
            limit,
            drops_oldest,
            state: Mutex::new(State { first, next, ..State::default() }),
            changed: Condvar::new(),
            synced: watch::Sender::new(writer.end()),
            writer: Mutex::default(),
        });
        queue.remove_old(&mut writer, first).map_err(io::Error::other)?;
        let written = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("edge-queue".to_owned()).spawn(move || written.write(writer))?;
        *queue.writer.lock() = Some(thread);
        Ok(queue)
    }

    /// The number of messages that the core cluster has not confirmed.
    pub(super) fn waiting(&self) -> u64 {
        let state = self.state.lock();
        state.next - state.first
    }

    pub(super) fn fill(&self) -> f64 {
        let state = self.state.lock();
        state.disk_bytes as f64 / state.bytes_max as f64
    }

    pub(super) fn error(&self) -> Option<String> {
        self.state.lock().error.clone()
    }

    pub(super) fn is_full(&self) -> bool {
        let state = self.state.lock();
        let bytes = state.disk_bytes + state.unsaved_bytes as u64;
        !self.drops_oldest && bytes >= state.bytes_max && state.first < state.next
    }

    pub(super) fn is_behind(&self) -> bool {
        let state = self.state.lock();
        state.unsaved_bytes >= UNSAVED_BYTES_MAX || state.error.is_some() || state.is_closed
    }

    /// Appends a message. The future resolves when it is synced.
    pub(super) fn append(&self, message: &[u8]) -> BoxFuture<'static, ()> {
        let mut state = self.state.lock();
        let open = state.unsaved.pop_if(|block| block.payload.len() < BATCH_BYTES);
        let mut block = open.unwrap_or(Block { records: 0, payload: Vec::new() });
        block.records += 1;
        block.payload.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_le_bytes());
        block.payload.extend(message);
        state.unsaved.push(block);
        state.unsaved_bytes += 4 + message.len();
        state.next += 1;
        self.changed.notify_one();
        let end = state.next;
        let mut synced = self.synced.subscribe();
        Box::pin(async move {
            if synced.wait_for(|synced| *synced >= end).await.is_err() {
                // The node ends, and the publisher must get no acknowledgement.
                std::future::pending().await
            }
        })
    }

    /// Forgets the messages before a position. Returns their number.
    pub(super) fn remove_before(&self, position: u64) -> u64 {
        let mut state = self.state.lock();
        let removed = position.min(state.next).saturating_sub(state.first);
        state.first += removed;
        removed
    }

    fn drop_before(&self, position: u64, cause: &str) {
        let dropped = self.remove_before(position);
        if dropped > 0 {
            metrics::count_messages("dropped", dropped);
            let cause = format_args!("{dropped} messages: {cause}");
            telemetry::refused("edge_queue_full", "messages for the core cluster were dropped", &cause);
        }
    }

    /// Writes the last messages, and ends the thread. Blocks.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
        if let Some(thread) = self.writer.lock().take() {
            // A panic was logged by its hook.
            let _ = thread.join();
        }
    }

    /// The loop of the writing thread. Messages that arrive during a sync share the next one.
    fn write(&self, mut writer: SegmentWriter) {
        let mut blocks = Vec::new();
        let mut noted = None;
        let mut noted_at = Instant::now();
        loop {
            let mut state = self.state.lock();
            if state.unsaved.is_empty() && !state.is_closed {
                self.changed.wait_for(&mut state, UPKEEP);
            }
            blocks.append(&mut state.unsaved);
            let first = state.first;
            let is_closed = state.is_closed;
            let needs_room = state.disk_bytes > self.limit.bytes();
            drop(state);

            let mut result = self.save(&mut writer, &mut blocks);
            let is_due = (noted != Some(first) || needs_room) && (is_closed || noted_at.elapsed() >= UPKEEP);
            if is_due || result.is_err() || (self.drops_oldest && self.fill() > 1.0) {
                (noted, noted_at) = (Some(first), Instant::now());
                result = result.and(self.remove_old(&mut writer, first));
            }
            let error = result.err().map(|error| error.to_string());
            if error.is_some() && self.error().is_none() {
                tracing::error!(
                    error,
                    "the queue for the core cluster cannot be written; its topics are refused until it can"
                );
            }
            self.state.lock().error.clone_from(&error);
            if is_closed {
                return;
            }
            if error.is_some() {
                noted = None;
                self.changed.wait_while_for(&mut self.state.lock(), |state| !state.is_closed, UPKEEP);
            }
        }
    }

    /// After a failure, the blocks stay for the next attempt.
    fn save(&self, writer: &mut SegmentWriter, blocks: &mut Vec<Block>) -> Result<(), LogError> {
        // A small queue writes one block at a time, so that its segments keep their size.
        while !blocks.is_empty() {
            let count = if self.limit.bytes() / 8 < UNSAVED_BYTES_MAX as u64 { 1 } else { blocks.len() };
            let written = writer.append(&blocks[..count], SystemTime::now())?;
            let mut state = self.state.lock();
            state.unsaved_bytes -= blocks.drain(..count).map(|block| block.payload.len()).sum::<usize>();
            state.disk_bytes += written;
            self.synced.send_replace(writer.end());
        }
        Ok(())
    }

    fn remove_old(&self, writer: &mut SegmentWriter, first: u64) -> Result<(), LogError> {
        writer.remove_before(first)?;
        let removal = Removal { needed: Some(first), keeps_excess: !self.drops_oldest, is_disk_full: false };
        let retained = writer.remove_old(removal, SystemTime::now())?;

        let mut state = self.state.lock();
        state.disk_bytes = retained.bytes;
        state.bytes_max = retained.bytes_max;
        drop(state);
        self.drop_before(retained.first, "the queue has reached edge.queue_bytes, or fills the disk");

        let path = self.directory.join(CONFIRMED);
        let new = self.directory.join(CONFIRMED).with_extension("new");
        // Without this file, a restart only repeats more messages.
        let _ = fs::write(&new, first.to_string()).and_then(|()| fs::rename(&new, &path));
        Ok(())
    }

    /// Groups messages into batches, so that each batch has those of one run of the node.
    fn batches(&self, first: u64, messages: Vec<Bytes>) -> Vec<Batch> {
        let mut batches = Vec::<Batch>::new();
        for (message, position) in messages.into_iter().zip(first..) {
            let run = QueuedMessage::decode(message.clone()).and_then(|queued| queued.run);
            let queue = queue_of(run, self.id);
            match batches.last_mut().filter(|batch| batch.queue == queue) {
                Some(batch) => batch.messages.push(message),
                None => batches.push(Batch { queue, first: position, messages: vec![message] }),
            }
        }
        batches
    }

    /// Sends all waiting messages and later ones over a link. `confirmed` has the position that the core cluster has
    /// confirmed on it.
    pub(super) async fn send(self: Arc<Self>, link: mpsc::Sender<EdgePacket>, mut confirmed: watch::Receiver<u64>) {
        let mut synced = self.synced.subscribe();
        let mut next = 0;
        let mut in_flight = VecDeque::new();
        let reader = Arc::new(Mutex::new(BlockReader::new(&self.directory, self.id)));
        loop {
            next = self.state.lock().first.max(next);
            let Ok(end) = synced.wait_for(|end| *end > next).await.map(|end| *end) else { return };
            let reading = Arc::clone(&reader);
            let read = tokio::task::spawn_blocking(move || read_batch(&mut reading.lock(), next, end)).await;
            match read.map_err(|error| error.to_string()).and_then(|read| read.map_err(|error| error.to_string())) {
                Ok(Read::Messages(messages)) => {
                    for batch in self.batches(next, messages) {
                        next += batch.messages.len() as u64;
                        in_flight.push_back(next);
                        if link.send(FromEdge::Messages(batch).into_packet()).await.is_err() {
                            return;
                        }
                        if let Some(oldest) = (in_flight.len() >= WINDOW).then(|| in_flight.pop_front()).flatten() {
                            let _ = confirmed.wait_for(|confirmed| *confirmed >= oldest).await;
                        }
                    }
                }
                Ok(Read::Gap(end)) => {
                    let sent = in_flight.drain(..).next_back().unwrap_or_default();
                    if confirmed.wait_for(|confirmed| *confirmed >= sent).await.is_err() {
                        return;
                    }
                    self.drop_before(end, "their segment is damaged or was removed");
                    next = end;
                }
                Err(error) => {
                    telemetry::warn("edge_queue_full", "the queue for the core cluster cannot be read", &error);
                    *reader.lock() = BlockReader::new(&self.directory, self.id);
                    tokio::time::sleep(UPKEEP).await;
                }
            }
        }
    }
}

enum Read {
    Messages(Vec<Bytes>),
    /// The messages before this position are missing.
    Gap(u64),
}

/// Reads whole blocks from a position on. Blocks.
fn read_batch(reader: &mut BlockReader, from: u64, end: u64) -> Result<Read, LogError> {
    let mut messages = Vec::new();
    let mut bytes = 0;
    while from + (messages.len() as u64) < end && bytes < BATCH_BYTES {
        let at = from + messages.len() as u64;
        let (first, Block { records, payload }) = match reader.read(at..end)? {
            BlockRead::Block { first, block } => (first, block),
            BlockRead::Gap { end, .. } if messages.is_empty() => return Ok(Read::Gap(end)),
            BlockRead::Gap { .. } => break,
        };
        bytes += payload.len();
        let mut rest = Bytes::from(payload);
        for position in first..first + u64::from(records) {
            // The checksum of the block makes a wrong length unlikely. It would give an empty message, which the core
            // cluster refuses.
            let length = rest.try_get_u32_le().map_or(0, |length| length as usize).min(rest.len());
            let message = rest.split_to(length);
            if position >= at {
                messages.push(message);
            }
        }
    }
    Ok(Read::Messages(messages))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first batch that a new link gets.
    async fn first_batch(queue: &Arc<DiskQueue>) -> Batch {
        let (link, mut packets) = mpsc::channel(1);
        let (_confirmations, confirmed) = watch::channel(0);
        tokio::select! {
            () = Arc::clone(queue).send(link, confirmed) => unreachable!(),
            packet = packets.recv() => match FromEdge::from_packet(packet.unwrap()) {
                Some(FromEdge::Messages(batch)) => batch,
                other => panic!("{other:?}"),
            },
        }
    }

    #[tokio::test]
    async fn unconfirmed_messages_are_sent_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DiskQueue::open(directory.path(), SizeLimit::Fixed(1 << 20), false).unwrap();
        futures_util::future::join_all(["a", "b", "c"].map(|message| queue.append(message.as_bytes()))).await;
        assert_eq!(queue.remove_before(1), 1);
        queue.close();
        let opened = DiskQueue::open(directory.path(), SizeLimit::Fixed(1 << 20), false).unwrap();
        opened.append(b"d").await;
        let messages = ["b", "c", "d"].map(Bytes::from).into();
        assert_eq!(first_batch(&opened).await, Batch { queue: queue.id, first: 1, messages });
        opened.close();
    }

    #[tokio::test]
    async fn queue_without_a_fixed_limit_keeps_all_messages_while_the_disk_has_room() {
        for drops_oldest in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let queue = DiskQueue::open(directory.path(), SizeLimit::WhileRoom(1 << 20), drops_oldest).unwrap();
            for _ in 0..15 {
                queue.append(&[0; 100 << 10]).await;
            }
            queue.close();

            assert_eq!((queue.is_full(), queue.waiting(), first_batch(&queue).await.first), (false, 15, 0));
        }
    }

    #[tokio::test]
    async fn full_queue_refuses_or_loses_its_oldest_messages() {
        for drops_oldest in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let queue = DiskQueue::open(directory.path(), SizeLimit::Fixed(1 << 20), drops_oldest).unwrap();
            let mut appended = 0;
            while appended < 30 && !queue.is_full() {
                queue.append(&[0; 100 << 10]).await;
                appended += 1;
            }
            queue.close();
            let first = first_batch(&queue).await.first;
            assert_eq!((appended == 30, first > 0), (drops_oldest, drops_oldest));
            assert!((8..=11).contains(&queue.waiting()) && first + queue.waiting() == appended);
        }
    }
}
