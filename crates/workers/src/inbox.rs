//! The queue of messages between the node's pubsub and one worker.

use std::{fmt, sync::Arc, task::Waker, time::Instant};

use parking_lot::Mutex;
use tickwire_pubsub::{Broadcast, Pressure, Sink, wake_sink};

use crate::wakeup::WakeupFlag;

/// The messages that wait for one worker. While the inbox is full, the node accepts no new messages.
pub(crate) struct Inbox {
    waker: Waker,
    queue: Mutex<Queue>,
    pressure: Arc<Pressure>,
    capacity: usize,
}

#[derive(Default)]
struct Queue {
    messages: Vec<Arc<Broadcast>>,
    oldest_since: Option<Instant>,
    full: bool,
}

impl Inbox {
    pub(crate) fn new(wakeup: Arc<WakeupFlag>, pressure: Arc<Pressure>, capacity: usize) -> Self {
        Self { waker: wakeup.into(), queue: Mutex::default(), pressure, capacity }
    }

    /// The number of messages that wait.
    pub(crate) fn depth(&self) -> usize {
        self.queue.lock().messages.len()
    }

    /// Moves all messages into `batch`, which must be empty. Returns the time at which the oldest of them arrived.
    pub(crate) fn take(&self, batch: &mut Vec<Arc<Broadcast>>) -> Option<Instant> {
        let mut queue = self.queue.lock();
        std::mem::swap(&mut queue.messages, batch);
        if std::mem::take(&mut queue.full) {
            self.pressure.release();
        }
        queue.oldest_since.take()
    }
}

impl Sink for Inbox {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        {
            let mut queue = self.queue.lock();
            if queue.messages.is_empty() {
                queue.oldest_since = Some(Instant::now());
            }
            queue.messages.extend_from_slice(batch);
            if queue.messages.len() >= self.capacity && !queue.full {
                queue.full = true;
                self.pressure.raise();
            }
        }
        wake_sink(&self.waker);
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{LoneNode, NodeId, Payload, PubSub, Topic};

    use super::*;

    #[test]
    fn full_inbox_raises_back_pressure_until_it_is_emptied() {
        let poll = mio::Poll::new().unwrap();
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).unwrap();
        let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
        let inbox = Inbox::new(Arc::new(WakeupFlag::new(waker)), pubsub.pressure(), 2);
        let topic = Topic::new("room:a").unwrap();
        let message = Arc::new(Broadcast::lossless(topic, "event".into(), Payload::empty(), Instant::now()));
        for _ in 0..2 {
            inbox.deliver(&[Arc::clone(&message)]);
            assert!(pubsub.admit().is_ok(), "one message fits");
            inbox.deliver(&[Arc::clone(&message), Arc::clone(&message)]);
            assert!(pubsub.admit().is_err(), "three messages are above the capacity of two");
            let mut batch = Vec::new();
            assert!(inbox.take(&mut batch).is_some());
            assert_eq!((batch.len(), inbox.depth()), (3, 0));
            assert!(pubsub.admit().is_ok(), "the inbox was emptied");
        }
    }
}
