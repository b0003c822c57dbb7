//! The link of a long-polling session, which replaces the connection.
//!
//! A long-polling session is a socket with a different link. While a request of the client waits, the link accepts frames and answers the
//! request with their messages. Otherwise, it accepts no data, and the outbox treats it like a slow connection: updates are merged, and lossless
//! messages are kept within the same limits.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use metrics::{Gauge, gauge};
use tickwire_workers::CustomLink;
use tokio::sync::oneshot;

use super::{
    command::Command,
    poll::{PollId, PollMessage, PublishAnswer},
    shared::{RequestPermit, Shared},
};
use crate::{
    metrics as names,
    websocket::{Opcode, frame_payload},
};

/// A request to a session.
pub(crate) enum PollRequest {
    /// Return the waiting messages, or the first one that arrives.
    Wait(oneshot::Sender<PollReply>, RequestPermit),
    /// Handle messages from the client.
    Publish(Vec<PollMessage>, oneshot::Sender<PublishAnswer>, RequestPermit),
    /// A waiting request has ended, because its window has passed or its client has disconnected.
    WaitEnded,
    /// Return messages whose request was disconnected, with the number of their batch.
    ReturnBatch(Vec<String>, u64),
}

/// The response to a waiting request.
pub(crate) enum PollReply {
    Messages(PollBatch),
    /// A later request of the same client has replaced this one.
    Superseded,
    /// The session has just ended.
    Ended,
    /// The session does not exist.
    Gone,
}

/// Messages on their way to a request. If the client disconnects before they are taken, dropping the batch returns them to the session.
pub(crate) struct PollBatch {
    messages: Vec<String>,
    number: u64,
    id: PollId,
    worker: Arc<Shared>,
}

impl PollBatch {
    pub(super) fn into_messages(mut self) -> Vec<String> {
        std::mem::take(&mut self.messages)
    }
}

impl Drop for PollBatch {
    fn drop(&mut self) {
        if !self.messages.is_empty() {
            let back = PollRequest::ReturnBatch(std::mem::take(&mut self.messages), self.number);
            self.worker.send_command(Command::Poll(self.id, back));
        }
    }
}

/// A request that waits.
struct WaitingRequest {
    reply: oneshot::Sender<PollReply>,
    gauge: Gauge,
}

impl WaitingRequest {
    fn new(reply: oneshot::Sender<PollReply>) -> Self {
        let gauge = gauge!(names::POLLS_WAITING);
        gauge.increment(1.0);
        Self { reply, gauge }
    }

    /// Sends the response. The error returns the response if the client has disconnected.
    fn answer(self, reply: PollReply) -> Result<(), PollReply> {
        self.gauge.decrement(1.0);
        self.reply.send(reply)
    }
}

/// A link without a connection.
pub(crate) struct PollLink {
    pub(super) id: PollId,
    window: Duration,
    worker: Arc<Shared>,
    waiting: Option<WaitingRequest>,
    /// The messages for the next response. Their size is limited by the outbox, because frames are accepted only while a request waits, and the
    /// response is sent in the same turn.
    messages: Vec<String>,
    /// The number of responses with messages so far.
    batches_sent: u64,
    /// The last time at which the client had a waiting request or sent one.
    last_polled_at: Instant,
}

impl PollLink {
    /// Creates a session. It ends if the client does not poll for 1.5 `window`s.
    pub(super) fn new(id: PollId, window: Duration, worker: Arc<Shared>, now: Instant) -> Self {
        gauge!(names::POLL_SESSIONS).increment(1.0);
        Self { id, window, worker, waiting: None, messages: Vec::new(), batches_sent: 0, last_polled_at: now }
    }

    /// Lets a request wait. It replaces an earlier one.
    pub(super) fn wait(&mut self, reply: oneshot::Sender<PollReply>, now: Instant) {
        self.last_polled_at = now;
        if let Some(before) = self.waiting.replace(WaitingRequest::new(reply)) {
            tracing::debug!("a later poll has replaced a waiting one");
            // An error means that the earlier request was disconnected and needs no response.
            let _ = before.answer(PollReply::Superseded);
        }
    }

    /// Takes back messages of a disconnected request. If later messages were already delivered, the order would be wrong, so the returned ones
    /// are dropped.
    pub(super) fn take_back(&mut self, messages: Vec<String>, number: u64) {
        if number != self.batches_sent {
            return tickwire_pubsub::metrics::dropped(names::POLL_LOST, messages.len() as u64);
        }
        let newer = std::mem::replace(&mut self.messages, messages);
        self.messages.extend(newer);
    }

    /// Notes that a waiting request may have ended.
    pub(super) fn wait_ended(&mut self, now: Instant) {
        if self.waiting.is_some() && !self.has_waiting_request() {
            self.last_polled_at = now;
        }
    }

    /// Whether a request waits and its client is still connected.
    fn has_waiting_request(&mut self) -> bool {
        if self.waiting.as_ref().is_some_and(|waiting| waiting.reply.is_closed()) {
            self.stop_waiting(PollReply::Superseded);
        }
        self.waiting.is_some()
    }

    fn stop_waiting(&mut self, reply: PollReply) {
        if let Some(waiting) = self.waiting.take() {
            let _ = waiting.answer(reply);
        }
    }
}

impl CustomLink for PollLink {
    /// Accepts complete frames while a request waits.
    fn write(&mut self, frames: &[io::IoSlice<'_>]) -> io::Result<usize> {
        if !self.has_waiting_request() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.messages.extend(frames.iter().filter_map(|frame| frame_message(frame)));
        Ok(frames.iter().map(|frame| frame.len()).sum())
    }

    /// Answers the waiting request if there are messages.
    fn finish_write(&mut self) -> bool {
        if !self.has_waiting_request() {
            return true;
        }
        if self.messages.is_empty() {
            return false;
        }
        let Some(waiting) = self.waiting.take() else { return true };
        self.last_polled_at = Instant::now();
        self.batches_sent += 1;
        let messages = std::mem::take(&mut self.messages);
        let batch = PollBatch { messages, number: self.batches_sent, id: self.id, worker: Arc::clone(&self.worker) };
        if let Err(PollReply::Messages(batch)) = waiting.answer(PollReply::Messages(batch)) {
            self.messages = batch.into_messages();
        }
        true
    }

    /// A session ends if its client does not poll for 1.5 windows. Sessions are checked at the same interval.
    fn idle_at(&mut self, now: Instant) -> Instant {
        if self.has_waiting_request() {
            self.last_polled_at = now;
        }
        let timeout = self.window * 3 / 2;
        let is_abandoned = now.saturating_duration_since(self.last_polled_at) > timeout;
        if is_abandoned { now } else { now + timeout }
    }

    fn name(&self) -> &'static str {
        "longpoll"
    }
}

impl Drop for PollLink {
    fn drop(&mut self) {
        self.stop_waiting(PollReply::Ended);
        gauge!(names::POLL_SESSIONS).decrement(1.0);
    }
}

/// Extracts the message from a frame of the server. A response contains each message as a string, including binary ones. Binary messages
/// that are not valid UTF-8 are omitted. Phoenix would lose the whole response.
fn frame_message(frame: &[u8]) -> Option<String> {
    let (opcode, payload) = frame_payload(frame)?;
    match opcode {
        Opcode::Text | Opcode::Binary => {}
        Opcode::Continuation | Opcode::Close | Opcode::Ping | Opcode::Pong => return None,
    }
    match simdutf8::basic::from_utf8(payload) {
        Ok(text) => Some(text.to_owned()),
        Err(_) => {
            tickwire_pubsub::metrics::dropped(names::BINARY_BY_LONGPOLL, 1);
            None
        }
    }
}

#[cfg(test)]
mod tests;
