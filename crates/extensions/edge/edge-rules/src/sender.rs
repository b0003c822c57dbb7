//! Flow control for one link. It gets only as many frames as it carries in about a second. The others wait in the send
//! queue, where newer updates can replace them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_faults::mutated;

use crate::{EdgeMutation, FrameCodec, Mark, Overflow, SendQueue};

/// Frames are preceded by a new mark if the last one is this old.
pub(crate) const MARK_INTERVAL: Duration = Duration::from_millis(250);

/// The edge node sends a confirmation whenever it has received this many further bytes of frames.
const CONFIRM_BYTES: u64 = 2 << 10;

/// How many bytes may be unconfirmed on a link: at least, at its start, and at most.
const WINDOW_MIN: u64 = 2 * CONFIRM_BYTES;
const WINDOW_AT_START: u64 = 16 << 10;
const WINDOW_MAX: u64 = 16 << 20;

/// A message of this size gets no further frames, so that the edge node can already serve the first ones.
const MESSAGE_BYTES: u64 = 15 << 10;

/// How long updates may wait beyond a round trip. It applies once to the link and once to the send queue.
const PATIENCE: Duration = Duration::from_secs(1);

/// A longer round trip is caused by queued bytes rather than by distance.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(1_500);

/// Counts the bytes of frames on a link. Both sides count them, so they agree on which messages get a confirmation.
#[derive(Debug, Default)]
pub struct ReceivedBytes {
    total: u64,
    confirmed: u64,
}

impl ReceivedBytes {
    /// Counts a message. Returns the total if it must be confirmed.
    pub fn add(&mut self, bytes: usize) -> Option<u64> {
        self.total += bytes as u64;
        if self.total < self.confirmed + CONFIRM_BYTES {
            return None;
        }
        self.confirmed = self.total;
        Some(self.total)
    }
}

/// The next step of a link.
#[derive(Debug)]
pub enum Next {
    /// Send the mark, and then the frames.
    Send(Option<Mark>, Bytes),
    /// Ask again when the send queue changes, when a confirmation arrives, or at this time.
    Wait(Option<Instant>),
}

/// Sends the updates of one link.
#[derive(Debug)]
pub struct FrameSender {
    /// The waiting updates.
    pub queue: SendQueue,
    /// It must forget the topics that end.
    pub codec: FrameCodec,
    /// The number of frames so far.
    pub sent: u64,
    opened_at: Instant,
    next_mark: Instant,
    window: Window,
}

#[derive(Debug, Default)]
struct Window {
    bytes: u64,
    sent: ReceivedBytes,
    confirmed: u64,
    /// The expected confirmations, and when their messages have left.
    expected: VecDeque<(u64, Instant)>,
    /// When the recent confirmations have arrived, each with the total before it.
    recent: VecDeque<(Instant, u64)>,
    round_trip: Duration,
}

impl Window {
    fn patience(&self) -> Duration {
        PATIENCE + self.round_trip
    }

    /// Sets the window to the most bytes that the link has carried within [`Self::patience`]. It shrinks only if bytes
    /// were held up, and not because there was little to send.
    fn confirm(&mut self, total: u64, now: Instant) {
        let arrived = std::iter::from_fn(|| self.expected.pop_front_if(|(expected, _)| *expected <= total));
        let Some((total, sent_at)) = arrived.last() else { return };
        let took = now.saturating_duration_since(sent_at);
        self.round_trip = self.round_trip.min(took);
        let patience = self.patience();
        self.recent.push_back((now, std::mem::replace(&mut self.confirmed, total)));
        while self.recent.pop_front_if(|(at, _)| *at + patience < now).is_some() {}
        let carried = self.recent.front().map_or(0, |(_, before)| total - before);
        let bytes = if took > patience * 3 / 2 { carried } else { carried.max(self.bytes) };
        self.bytes = bytes.clamp(WINDOW_MIN, WINDOW_MAX);
    }
}

impl FrameSender {
    /// For a link that opens now. `interval` is that of the [`SendQueue`].
    #[must_use]
    pub fn new(interval: Duration, now: Instant) -> Self {
        Self {
            queue: SendQueue::new(interval),
            codec: FrameCodec::default(),
            sent: 0,
            opened_at: now,
            next_mark: now,
            window: Window { bytes: WINDOW_AT_START, round_trip: ROUND_TRIP_MAX, ..Window::default() },
        }
    }

    /// Notes that the edge node has received this many bytes in total.
    pub fn confirm(&mut self, total: u64, now: Instant) {
        self.window.confirm(total, now);
    }

    /// Whether the send queue has dropped messages. The link must then end.
    #[must_use]
    pub fn has_overflowed(&self) -> bool {
        self.queue.check().is_err()
    }

    /// A mark that leaves now.
    #[must_use]
    pub fn mark(&self, now: Instant) -> Mark {
        let sent = now.saturating_duration_since(self.opened_at);
        Mark { sent, behind: self.queue.behind(now) }
    }

    /// Takes the frames for one message.
    ///
    /// # Errors
    /// If the send queue has dropped messages.
    pub fn take(&mut self, now: Instant) -> Result<Next, Overflow> {
        self.queue.check()?;
        let is_full = self.window.sent.total >= self.window.confirmed + self.window.bytes;
        let ignores_window = mutated(EdgeMutation::LinkFlooded);
        if is_full && !ignores_window {
            return Ok(Next::Wait(None));
        }

        let bytes_max = if ignores_window { MESSAGE_BYTES } else { MESSAGE_BYTES.min(self.window.bytes / 8) };
        let patience = self.window.patience();
        let mark = (now >= self.next_mark).then(|| self.mark(now));
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < bytes_max
            && let Some(frame) = self.queue.next_frame(now, patience)
        {
            bytes.reserve(64);
            self.codec.write(&frame, &mut bytes);
            self.sent += 1;
        }
        if bytes.is_empty() {
            return Ok(Next::Wait(self.queue.due()));
        }

        if let Some(total) = self.window.sent.add(bytes.len()) {
            self.window.expected.push_back((total, now));
        }
        if mark.is_some() {
            self.next_mark = now + MARK_INTERVAL;
        }
        Ok(Next::Send(mark, bytes.into()))
    }
}
