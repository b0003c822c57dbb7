//! The messages that wait to be sent to one peer. Each lane has a queue, and urgent lanes are sent first.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tickwire_proto::mesh::v1::{Packet, Route, Run, Unserved};
use tickwire_pubsub::{Lane, SendError};
use tokio::time::Instant;

use crate::wire;

/// The most messages in a packet.
const PACKET_MESSAGES_MAX: usize = 256;

/// A packet takes no more messages once it has this many bytes. This limits how long an urgent message waits for the packet before it.
const PACKET_BYTES: usize = 256 << 10;

/// So many held updates are worth a packet of their own.
const HELD_UPDATES_MAX: usize = 1_024;

/// The most bytes that may wait for one peer in all lanes.
const BYTES_MAX: usize = 64 << 20;

/// The most messages in the queue of a lane.
pub(crate) const fn capacity(lane: Lane) -> usize {
    match lane {
        Lane::Control | Lane::Publish => 16_384,
        Lane::Presence | Lane::Ingest => 8_192,
        Lane::Bulk => 4_096,
    }
}

/// The queues of one stream. A message that does not fit is rejected. A queued message is only dropped with its link.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    queues: Mutex<Queues>,
    /// Set while the connection waits for a packet.
    connection: AtomicWaker,
}

#[derive(Debug, Default)]
struct Queues {
    /// Each message with the time at which it was queued.
    lanes: [VecDeque<(QueuedMessage, Instant)>; Lane::ALL.len()],
    /// The sum of the weights in each lane.
    depths: [usize; Lane::ALL.len()],
    bytes: usize,
    pong: u64,
    /// Whether batches of updates wait for the next packet instead of causing one.
    holds_updates: bool,
    stalled_checks: u32,
    is_closed: bool,
}

#[derive(Debug)]
pub(crate) struct QueuedMessage {
    /// The number of the part of a node that sends and receives the message.
    pub(crate) part: u32,
    pub(crate) kind: Kind,
    pub(crate) body: Bytes,
    /// A batch counts as one message for each of its updates.
    pub(crate) weight: usize,
    pub(crate) is_batch: bool,
    /// Only on indirect links.
    pub(crate) route: Option<Arc<Route>>,
}

impl QueuedMessage {
    pub(crate) const fn new(part: u32, kind: Kind, body: Bytes) -> Self {
        Self { part, kind, body, weight: 1, is_batch: false, route: None }
    }
}

/// How the mesh handles a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A message without an answer.
    Message,
    /// A request and its number.
    Request(u64),
    /// The answer to the request with this number.
    Answer(u64),
    /// The reason why the request with this number gets no answer.
    Unserved(u64, Unserved),
}

impl Outbox {
    /// Queues a message. Answers always fit, because the number of accepted requests is limited.
    ///
    /// # Errors
    /// If the queue is full or the link is broken.
    pub(crate) fn push(&self, lane: Lane, message: QueuedMessage) -> Result<(), SendError> {
        let must_fit = matches!(message.kind, Kind::Answer(_) | Kind::Unserved(..));
        let (messages_max, bytes_max) = if must_fit { (usize::MAX, usize::MAX) } else { (capacity(lane), BYTES_MAX) };
        self.push_within(lane, message, messages_max, bytes_max)
    }

    /// Queues a message of another node. Such messages leave half of the queue to this node.
    ///
    /// # Errors
    /// As for [`push`](Self::push).
    pub(crate) fn push_forwarded(&self, lane: Lane, message: QueuedMessage) -> Result<(), SendError> {
        self.push_within(lane, message, capacity(lane) / 2, BYTES_MAX / 2)
    }

    fn push_within(
        &self,
        lane: Lane,
        message: QueuedMessage,
        messages_max: usize,
        bytes_max: usize,
    ) -> Result<(), SendError> {
        let length = message.body.len();
        let now = Instant::now();
        {
            let mut queues = self.queues.lock();
            let queues = &mut *queues;
            if queues.is_closed {
                return Err(SendError::Unknown);
            }
            let depth = &mut queues.depths[lane as usize];
            if *depth + message.weight > messages_max || queues.bytes + length > bytes_max {
                return Err(SendError::Full);
            }
            *depth += message.weight;
            let is_held = message.is_batch && queues.holds_updates && *depth < HELD_UPDATES_MAX;
            queues.lanes[lane as usize].push_back((message, now));
            queues.bytes += length;
            if is_held {
                return Ok(());
            }
        }
        self.connection.wake();
        Ok(())
    }

    /// While updates are held, they do not wake the connection. It must poll again after it has ended the hold.
    pub(crate) fn hold_updates(&self, holds_updates: bool) {
        self.queues.lock().holds_updates = holds_updates;
    }

    /// Answers a heartbeat, before all queued messages.
    pub(crate) fn pong(&self, ping: u64) {
        self.queues.lock().pong = ping;
        self.connection.wake();
    }

    /// The next packet. `None` once the outbox is closed.
    pub(crate) fn poll_next(&self, context: &Context<'_>) -> Poll<Option<Packet>> {
        let mut queues = self.queues.lock();
        let packet = queues.take();
        if packet.is_none() && !queues.is_closed {
            self.connection.register(context.waker());
            return Poll::Pending;
        }
        Poll::Ready(packet)
    }

    /// How long the oldest message has waited in the lanes that carry prices.
    pub(crate) fn waited_ms(&self) -> u64 {
        self.queues.lock().waited_ms()
    }

    /// Returns how many calls have found something waiting since the last packet has left.
    pub(crate) fn check_progress(&self) -> u32 {
        let mut queues = self.queues.lock();
        queues.stalled_checks += u32::from(!queues.is_empty());
        queues.stalled_checks
    }

    /// Rejects further messages and drops all queued ones.
    pub(crate) fn close(&self) {
        let waiting = std::mem::replace(&mut *self.queues.lock(), Queues { is_closed: true, ..Queues::default() });
        drop(waiting);
        self.connection.wake();
    }

    /// Releases memory that the queues needed for a burst.
    pub(crate) fn trim(&self) {
        const KEPT: usize = 256;
        for queue in self.queues.lock().lanes.iter_mut().filter(|queue| queue.is_empty()) {
            queue.shrink_to(KEPT);
        }
    }

    /// The number of queued messages in a lane.
    pub(crate) fn depth(&self, lane: Lane) -> usize {
        self.queues.lock().depths[lane as usize]
    }
}

impl Queues {
    fn is_empty(&self) -> bool {
        self.pong == 0 && self.lanes.iter().all(VecDeque::is_empty)
    }

    fn waited_ms(&self) -> u64 {
        let first = [Lane::Ingest, Lane::Publish].into_iter().filter_map(|lane| self.lanes[lane as usize].front());
        let oldest = first.map(|(_, queued_at)| queued_at).min();
        oldest.map_or(0, |queued_at| queued_at.elapsed().as_millis().try_into().unwrap_or(u64::MAX))
    }

    fn take(&mut self) -> Option<Packet> {
        if self.is_empty() {
            return None;
        }
        let mut packet =
            Packet { pong: std::mem::take(&mut self.pong), waited_ms: self.waited_ms(), ..Packet::default() };
        let (mut messages, mut bytes) = (0, 0);
        for lane in Lane::ALL {
            let queue = &mut self.lanes[lane as usize];
            while messages < PACKET_MESSAGES_MAX && bytes < PACKET_BYTES {
                let Some((message, _)) = queue.pop_front() else { break };
                messages += 1;
                self.depths[lane as usize] -= message.weight;
                bytes += message.body.len();
                add(&mut packet.runs, wire::lane_number(lane), message, PACKET_MESSAGES_MAX.min(queue.len() + 1));
            }
        }
        self.bytes -= bytes;
        self.stalled_checks = 0;
        Some(packet)
    }
}

/// Adds a message to the last run if it continues that run. Otherwise it starts a new run.
fn add(runs: &mut Vec<Run>, lane: u32, message: QueuedMessage, expected: usize) {
    let QueuedMessage { part, kind, body, route, .. } = message;
    if kind == Kind::Message
        && let Some(run) = runs.last_mut()
        && (run.lane, run.part, run.request, run.answer) == (lane, part, 0, 0)
        && run.route.as_ref() == route.as_deref()
    {
        run.messages.push(body);
        return;
    }
    let mut run = Run { lane, part, route: route.map(Arc::unwrap_or_clone), ..Run::default() };
    match kind {
        Kind::Message => run.messages.reserve(expected),
        Kind::Request(number) => run.request = number,
        Kind::Answer(number) => run.answer = number,
        Kind::Unserved(number, why) => (run.answer, run.unserved) = (number, why.into()),
    }
    run.messages.push(body);
    runs.push(run);
}

#[cfg(test)]
mod tests;
