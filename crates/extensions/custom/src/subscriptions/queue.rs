//! The messages of one topic that wait for one subscriber.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tickwire_pubsub::{Class, Delivery, OriginId, ReaderEnd, ReaderQueue, Stamp, Topic};
use tokio::time::{Instant, Sleep};

use super::Event;
use crate::CustomCode;

/// How many messages that cannot be conflated may wait. Further ones are dropped, and the subscriber gets their number.
const LOSSLESS_MAX: usize = 4_096;

/// The capacity to which the queue shrinks after a burst.
const EVENTS_KEPT: usize = 4;

/// Turns the messages of a topic into events. Updates are conflated until the earlier events have been taken.
pub(crate) struct EventQueue {
    name: Topic,
    /// `None` after it has been closed.
    queue: Option<ReaderQueue>,
    /// The position of the snapshot, while older messages may still arrive.
    snapshot_position: Option<Stamp>,
    events: VecDeque<Event>,
    /// Stands for the current time if there is no timer, because reading the clock is slow.
    opened_at: Instant,
    /// With a `max_rate`, it wakes the subscriber for an update that was held back.
    timer: Option<Pin<Box<Sleep>>>,
}

impl CustomCode {
    /// A queue without a topic. It leaves out the messages that `origin` sends to all others.
    pub(super) fn reader_queue(&self, origin: Option<OriginId>, min_interval: Option<Duration>) -> ReaderQueue {
        let mut queue = self.readers.queue(LOSSLESS_MAX, min_interval);
        if let Some(origin) = origin {
            queue.set_origin(origin);
        }
        queue
    }
}

impl EventQueue {
    /// Reads a queue whose snapshot was taken at this stream position.
    pub(super) fn new(name: Topic, queue: ReaderQueue, snapshot_position: Option<Stamp>, has_max_rate: bool) -> Self {
        let opened_at = Instant::now();
        let timer = has_max_rate.then(|| Box::pin(tokio::time::sleep_until(opened_at)));
        Self { name, queue: Some(queue), snapshot_position, events: VecDeque::new(), opened_at, timer }
    }

    /// Collects the broadcasts to a channel from now on.
    pub(crate) fn of_channel(code: &CustomCode, topic: &Topic, origin: OriginId) -> Self {
        let mut queue = code.reader_queue(Some(origin), None);
        queue.subscribe(topic).expect("the queue is new").start(None);
        Self::new(topic.clone(), queue, None, false)
    }

    pub(crate) fn poll_next(&mut self, waker: &Waker) -> Poll<Event> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(event);
            }
            if !self.take(waker) {
                self.events.shrink_to(EVENTS_KEPT);
                return Poll::Pending;
            }
        }
    }

    /// Keeps the events that have arrived so far, and gets no further ones.
    pub(crate) fn close(&mut self) {
        self.take(Waker::noop());
        self.queue = None;
    }

    /// Takes all events that have arrived so far.
    pub(super) fn drain(&mut self) -> VecDeque<Event> {
        self.take(Waker::noop());
        std::mem::take(&mut self.events)
    }

    /// Returns whether a message has arrived. If not, the next one wakes `waker`.
    fn take(&mut self, waker: &Waker) -> bool {
        let Some(queue) = &mut self.queue else { return false };
        let mut deliveries = Vec::new();
        let now = if self.timer.is_some() { Instant::now() } else { self.opened_at };
        let taken = queue.take(waker, now, &mut deliveries);

        if let (Ok(Some(due)), Some(timer)) = (&taken, &mut self.timer) {
            timer.as_mut().reset(*due);
            if timer.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                waker.wake_by_ref();
            }
        }

        let dropped = (taken == Err(ReaderEnd::SlowReader)).then(|| queue.resume(&mut deliveries));
        if deliveries.is_empty() {
            return false;
        }

        for delivery in deliveries {
            if !self.is_in_snapshot(&delivery) {
                self.events.push_back(Event::delivered(&self.name, delivery));
            }
        }
        if let Some(n) = dropped {
            self.events.push_back(Event::dropped(&self.name, n));
        }
        true
    }

    /// Whether the snapshot already contains a message. The reader's queue checks this only for updates that it can
    /// conflate.
    fn is_in_snapshot(&mut self, Delivery { message, .. }: &Delivery) -> bool {
        let (Class::Lossless, Some(stamp)) = (message.class, message.stamp) else { return false };
        self.snapshot_position.take_if(|snapshot_position| stamp > *snapshot_position);
        self.snapshot_position.is_some()
    }
}
