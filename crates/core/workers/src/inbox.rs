//! The queue of messages between the node's pubsub and one worker.

use std::{fmt, ops::Range, sync::Arc, task::Waker, time::Instant};

use parking_lot::Mutex;
use tickwire_pubsub::{BatchSink, Broadcast, KeyedUpdate, Pressure, Sink, SubscriptionKey, UpdateBatch, wake_sink};

use crate::wakeup::{BatchWakeup, WakeupFlag};

/// A batch also has the updates of other workers. This many bytes of it count as a message, if that gives more than its updates for this one.
const BYTES_PER_MESSAGE: usize = 1_024;

/// The bytes of a batch count again if its last part is further back than this.
const SEARCHED_ARRIVALS: usize = 32;

/// A wake-up costs little beside this many updates, and more of them would delay a message that cannot wait.
const DEFERRED_MAX: usize = 256;

/// The messages that wait for one worker. While the inbox is full, the node accepts no new messages.
pub(crate) struct Inbox {
    waker: Waker,
    batch_waker: Waker,
    queue: Mutex<Queue>,
    pressure: Arc<Pressure>,
    capacity: usize,
}

/// Messages in the order of their arrival.
#[derive(Default)]
pub(crate) struct Arrivals {
    pub(crate) list: Vec<Arrival>,
    pub(crate) updates: Vec<KeyedUpdate>,
}

pub(crate) enum Arrival {
    Single(Arc<Broadcast>),
    /// A batch, and its part of [`Arrivals::updates`].
    Batch(Arc<UpdateBatch>, Range<usize>),
}

#[derive(Default)]
struct Queue {
    messages: Arrivals,
    /// Each update of a batch counts as a message.
    depth: usize,
    /// The arrival of the oldest message that was not deferred.
    oldest_since: Option<Instant>,
    full: bool,
    /// Whether the worker takes the messages soon without being woken.
    is_tick_near: bool,
    /// Whether the updates of a topic only wait for ticks, by the slot of its subscription.
    deferrable: Vec<bool>,
}

impl Queue {
    fn can_defer(&self, updates: &[KeyedUpdate]) -> bool {
        self.is_tick_near
            && self.depth < DEFERRED_MAX
            && !self.full
            && updates.iter().all(|update| self.deferrable.get(update.key.slot as usize) == Some(&true))
    }
}

impl Inbox {
    pub(crate) fn new(wakeup: Arc<WakeupFlag>, pressure: Arc<Pressure>, capacity: usize) -> Self {
        let batch_waker = Arc::new(BatchWakeup(Arc::clone(&wakeup))).into();
        Self { waker: wakeup.into(), batch_waker, queue: Mutex::default(), pressure, capacity }
    }

    /// The number of messages that wait.
    pub(crate) fn depth(&self) -> usize {
        self.queue.lock().depth
    }

    /// Says whether all joins of a topic wait for ticks.
    pub(crate) fn set_deferrable(&self, key: SubscriptionKey, is_deferrable: bool) {
        let deferrable = &mut self.queue.lock().deferrable;
        let slot = key.slot as usize;
        deferrable.resize(deferrable.len().max(slot + 1), false);
        deferrable[slot] = is_deferrable;
    }

    /// Promises to [take](Self::take) the messages soon. Until then, the updates of deferrable topics do not wake the worker.
    pub(crate) fn defer(&self) {
        self.queue.lock().is_tick_near = true;
    }

    /// Shows the waiting updates of batches. `None` if they are more than `max`, or if other messages wait too.
    pub(crate) fn peek_updates<T>(&self, max: usize, read: impl FnOnce(&[KeyedUpdate]) -> T) -> Option<T> {
        let Arrivals { list, updates } = &self.queue.lock().messages;
        (updates.len() <= max && list.iter().all(|it| matches!(it, Arrival::Batch(..)))).then(|| read(updates))
    }

    /// Moves all messages into `batch`, which must be empty. Returns the time at which the oldest of them arrived, apart from deferred ones.
    pub(crate) fn take(&self, batch: &mut Arrivals) -> Option<Instant> {
        let mut queue = self.queue.lock();
        std::mem::swap(&mut queue.messages, batch);
        queue.depth = 0;
        queue.is_tick_near = false;
        if std::mem::take(&mut queue.full) {
            self.pressure.release();
        }
        queue.oldest_since.take()
    }

    /// `add` returns the number of messages that it has added. `updates` are these messages if they belong to a batch.
    fn push(&self, waker: &Waker, updates: Option<&[KeyedUpdate]>, add: impl FnOnce(&mut Arrivals) -> usize) {
        {
            let mut queue = self.queue.lock();
            queue.depth += add(&mut queue.messages);
            if queue.depth >= self.capacity && !queue.full {
                queue.full = true;
                self.pressure.raise();
            }
            if queue.oldest_since.is_none() {
                if updates.is_some_and(|updates| queue.can_defer(updates)) {
                    return;
                }
                queue.oldest_since = Some(Instant::now());
            }
        }
        wake_sink(waker);
    }
}

impl Sink for Inbox {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        self.push(&self.waker, None, |arrivals| {
            arrivals.list.extend(batch.iter().cloned().map(Arrival::Single));
            batch.len()
        });
    }
}

impl BatchSink for Inbox {
    fn deliver_updates(&self, batch: &Arc<UpdateBatch>, updates: &[KeyedUpdate]) {
        self.push(&self.batch_waker, Some(updates), |arrivals| {
            let start = arrivals.updates.len();
            arrivals.updates.extend_from_slice(updates);
            if let Some(Arrival::Batch(last, part)) = arrivals.list.last_mut()
                && Arc::ptr_eq(last, batch)
            {
                part.end += updates.len();
                return updates.len();
            }
            // A status may stand between two parts of a batch, and so may the parts of other publishers.
            let is_same = |it: &Arrival| matches!(it, Arrival::Batch(known, _) if Arc::ptr_eq(known, batch));
            let is_counted = arrivals.list.iter().rev().take(SEARCHED_ARRIVALS).any(is_same);
            arrivals.list.push(Arrival::Batch(Arc::clone(batch), start..start + updates.len()));
            if is_counted { updates.len() } else { updates.len().max(batch.size() / BYTES_PER_MESSAGE) }
        });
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
    fn bytes_of_a_batch_count_once() {
        let poll = mio::Poll::new().unwrap();
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).unwrap();
        let inbox = Inbox::new(Arc::new(WakeupFlag::new(waker)), Arc::default(), 100);
        let [large, small] = [1_000, 1].map(|count| crate::fixtures::batch("a", vec![Default::default(); count]));
        for batch in [&large, &small, &large] {
            inbox.deliver_updates(batch, &[KeyedUpdate { index: 0, key: Default::default() }]);
        }
        assert_eq!((large.size(), inbox.depth()), (36_000, 35 + 1 + 1));
    }

    #[test]
    fn only_few_updates_of_deferrable_topics_wait_for_a_near_tick() {
        let mut poll = mio::Poll::new().unwrap();
        let wakeup = Arc::new(WakeupFlag::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap()));
        let inbox = Inbox::new(Arc::clone(&wakeup), Arc::default(), 1_000);
        let batch = crate::fixtures::batch("a", [Default::default()]);
        let [limited, other] = [1, 0].map(|slot| KeyedUpdate { index: 0, key: SubscriptionKey { slot, serial: 0 } });
        inbox.set_deferrable(limited.key, true);
        for (is_tick_near, updates, wakes) in [
            (true, vec![limited], false),
            (false, vec![limited], true),
            (true, vec![limited, other], true),
            (true, vec![limited; DEFERRED_MAX], true),
        ] {
            wakeup.reset();
            if is_tick_near {
                inbox.defer();
            }
            inbox.deliver_updates(&batch, &updates);
            let mut events = mio::Events::with_capacity(1);
            poll.poll(&mut events, Some(std::time::Duration::ZERO)).unwrap();
            assert_eq!(!events.is_empty(), wakes);
            let mut taken = Arrivals::default();
            assert_eq!(inbox.take(&mut taken).is_some(), wakes, "deferred updates do not make the worker late");
            assert_eq!(taken.updates, updates);
        }
    }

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
            let mut batch = Arrivals::default();
            assert!(inbox.take(&mut batch).is_some());
            assert_eq!((batch.list.len(), inbox.depth()), (3, 0));
            assert!(pubsub.admit().is_ok(), "the inbox was emptied");
        }
    }
}
