//! Gives a line only as many frames as it carries in about a second. The others wait in the outbox, where newer updates can replace them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_faults::mutated;

use crate::{EdgeMutation, FrameCodec, Outbox, Overflow, notice::Mark};

/// Frames leave less than this time after a mark.
pub(crate) const MARK_INTERVAL: Duration = Duration::from_millis(250);

/// The site confirms the frames whenever it has so many new bytes.
const CONFIRM_BYTES: u64 = 2 << 10;

/// The unconfirmed bytes of a link: at least, at its start, and at most.
const WINDOW_MIN: u64 = 2 * CONFIRM_BYTES;
const WINDOW_AT_START: u64 = 16 << 10;
const WINDOW_MAX: u64 = 16 << 20;

/// A message of this size gets no further frame, so that the edge node can serve the first ones.
const MESSAGE_BYTES: u64 = 15 << 10;

/// How long updates may wait, on the line and again in the outbox, in addition to a round trip.
const PATIENCE: Duration = Duration::from_secs(1);

/// A longer round trip comes from waiting bytes, not from the distance.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(1_500);

/// Counts the bytes of frames on a link. Both sides do so, and agree on the messages that get a confirmation.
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
    /// Ask again after a change of the outbox, after a confirmation, and at this time.
    Wait(Option<Instant>),
}

/// The way of updates to one link.
#[derive(Debug)]
pub struct FrameSender {
    /// The waiting updates.
    pub outbox: Outbox,
    /// It must forget the topics that end.
    pub codec: FrameCodec,
    /// The number of frames so far.
    pub sent: u64,
    opened_at: Instant,
    next_mark: Instant,
    /// `None` for an edge node of version 0.4.0.
    window: Option<Window>,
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

    /// The window is the most that the line has carried within its patience. It shrinks only when bytes have waited, not in a quiet time.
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
    /// For a link that opens now. `interval` is that of the [`Outbox`].
    #[must_use]
    pub fn new(interval: Duration, now: Instant) -> Self {
        Self {
            outbox: Outbox::new(interval),
            codec: FrameCodec::default(),
            sent: 0,
            opened_at: now,
            next_mark: now,
            window: None,
        }
    }

    /// The edge node confirms frames and reads marks. Call it before the first frame.
    pub fn expect_confirmations(&mut self) {
        self.window.get_or_insert_with(|| Window {
            bytes: WINDOW_AT_START,
            round_trip: ROUND_TRIP_MAX,
            ..Window::default()
        });
    }

    /// The edge node has got so many bytes.
    pub fn confirm(&mut self, total: u64, now: Instant) {
        if let Some(window) = &mut self.window {
            window.confirm(total, now);
        }
    }

    /// Whether the outbox has dropped messages. The link must end.
    #[must_use]
    pub fn has_overflowed(&self) -> bool {
        self.outbox.check().is_err()
    }

    /// A mark that leaves now.
    #[must_use]
    pub fn mark(&self, now: Instant) -> Option<Mark> {
        let sent = now.saturating_duration_since(self.opened_at);
        self.window.is_some().then(|| Mark { sent, behind: self.outbox.behind(now) })
    }

    /// Takes the frames for one message.
    ///
    /// # Errors
    /// If the outbox has dropped messages.
    pub fn take(&mut self, now: Instant) -> Result<Next, Overflow> {
        self.outbox.check()?;
        let window = self.window.as_ref().filter(|_| !mutated(EdgeMutation::LineFlooded));
        if window.is_some_and(|window| window.sent.total >= window.confirmed + window.bytes) {
            return Ok(Next::Wait(None));
        }
        let bytes_max = window.map_or(MESSAGE_BYTES, |window| MESSAGE_BYTES.min(window.bytes / 8));
        let patience = window.map_or(PATIENCE, Window::patience);
        let mark = self.mark(now).filter(|_| now >= self.next_mark);
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < bytes_max
            && let Some(frame) = self.outbox.next_frame(now, patience)
        {
            bytes.reserve(64);
            self.codec.write(&frame, &mut bytes);
            self.sent += 1;
        }
        if bytes.is_empty() {
            return Ok(Next::Wait(self.outbox.due()));
        }
        if let Some(window) = &mut self.window {
            window.expected.extend(window.sent.add(bytes.len()).map(|total| (total, now)));
        }
        if mark.is_some() {
            self.next_mark = now + MARK_INTERVAL;
        }
        Ok(Next::Send(mark, bytes.into()))
    }
}
