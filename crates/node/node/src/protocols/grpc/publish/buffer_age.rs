//! Estimates how long a message has waited in the receive buffer of its stream.
//!
//! A message cannot have arrived before the buffer was last empty, nor before the node had read enough to make room for
//! it.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use crate::protocols::listener::STREAM_WINDOW_BYTES;

const BUFFER_BYTES: u64 = STREAM_WINDOW_BYTES as u64;
const MARK_BYTES: u64 = BUFFER_BYTES / 8;

#[derive(Debug)]
pub(super) struct BufferAge {
    read_bytes: u64,
    /// No unread message has arrived before this time.
    arrived_after: Instant,
    /// Values of `read_bytes` since then, with their times.
    marks: VecDeque<(u64, Instant)>,
    was_empty: bool,
    arrival: Arc<Arrival>,
}

/// Notes when data reaches an empty buffer. While a client reads no responses, its stream is polled only much later.
#[derive(Debug, Default)]
struct Arrival {
    at: Mutex<Option<Instant>>,
    task: AtomicWaker,
}

impl Wake for Arrival {
    fn wake(self: Arc<Self>) {
        self.at.lock().get_or_insert_with(Instant::now);
        self.task.wake();
    }
}

impl BufferAge {
    pub(super) fn new(now: Instant) -> Self {
        Self { read_bytes: 0, arrived_after: now, marks: VecDeque::new(), was_empty: false, arrival: Arc::default() }
    }

    /// Polls for the next message, and learns from that until when the buffer was empty.
    pub(super) fn poll_buffer<T>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let arrived_at = self.arrival.at.lock().take();
        if self.was_empty {
            self.arrived_after = arrived_at.unwrap_or_else(Instant::now);
            self.read_bytes = 0;
            self.marks.clear();
        }

        self.arrival.task.register(context.waker());
        let waker = Waker::from(Arc::clone(&self.arrival));
        let next = poll(&mut Context::from_waker(&waker));
        self.was_empty = next.is_pending();
        next
    }

    /// Returns the longest time that this message can have waited.
    pub(super) fn read(&mut self, bytes: u64, now: Instant) -> Duration {
        self.read_bytes += bytes;
        while let Some((_, at)) = self.marks.pop_front_if(|(read, _)| *read + BUFFER_BYTES <= self.read_bytes) {
            self.arrived_after = at;
        }

        if self.read_bytes >= self.marks.back().map_or(0, |(read, _)| *read) + MARK_BYTES {
            self.marks.push_back((self.read_bytes, now));
        }
        now - self.arrived_after
    }
}

#[test]
fn stall_ages_only_the_messages_that_fit_into_the_buffer() {
    let start = Instant::now();
    let mut buffer = BufferAge::new(start);

    // The node stalls for 20 s, and then reads 16 KiB each millisecond.
    let ages: Vec<_> = (20_000..30_000).map(|ms| buffer.read(16 << 10, start + Duration::from_millis(ms))).collect();
    assert!(ages[..64].iter().all(|age| age.as_secs() == 20));
    assert!(ages[72..].iter().all(|age| (64..=72).contains(&age.as_millis())));
}

#[test]
fn age_begins_when_a_message_reaches_an_empty_buffer() {
    let (sender, mut messages) = tokio::sync::mpsc::channel(1);
    let mut buffer = BufferAge::new(Instant::now());
    let context = Context::from_waker(Waker::noop());
    assert!(buffer.poll_buffer(&context, |context| messages.poll_recv(context)).is_pending());

    let before = Instant::now();
    sender.try_send(()).unwrap();
    let after = Instant::now();

    assert!(buffer.poll_buffer(&context, |context| messages.poll_recv(context)).is_ready());
    let now = Instant::now();
    assert!((now - after..=now - before).contains(&buffer.read(1, now)));
}
