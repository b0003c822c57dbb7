//! The interface of one reader.

use std::{
    fmt,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

use tokio::time::{Duration, Instant, Sleep};

use super::{ReaderHub, shard::HubShard};
use crate::{Broadcast, OriginId, PubSub, Stamp, Topic};

/// A message to write, with the number of updates that it stands for.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The message to write.
    pub message: Arc<Broadcast>,
    /// The number of merged updates, this one included. Always 1 for other messages.
    pub n: u64,
}

/// The messages for one reader. A newer update replaces one that the reader has not taken yet. Lossless messages are queued. If this queue overflows,
/// the reader is [too slow](ReaderEnd::SlowReader) and must be closed.
pub struct ReaderQueue {
    shard: Arc<HubShard>,
    reader_id: u32,
}

/// A subscription that waits for its snapshot. Pass the snapshot's stamp to [`ReaderSubscription::start`].
#[must_use = "nothing is delivered before the subscription is started"]
pub struct ReaderSubscription<'a> {
    queue: &'a ReaderQueue,
    slot: u32,
}

/// The reason why a reader gets no more messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReaderEnd {
    /// The queue for lossless messages overflowed. Some were dropped, so the reader must be closed.
    #[error("the reader is too slow: its queue of messages that cannot be merged is full")]
    SlowReader,
    /// The hub was closed.
    #[error("the node no longer serves readers")]
    Closed,
}

impl ReaderQueue {
    /// A reader with its own hub.
    #[must_use]
    pub fn new(pubsub: &PubSub, capacity: usize, min_interval: Option<Duration>) -> Self {
        ReaderHub::new(pubsub, 1).queue(capacity, min_interval)
    }

    pub(super) fn on_shard(shard: &Arc<HubShard>, capacity: usize, min_interval: Option<Duration>) -> Self {
        Self { shard: Arc::clone(shard), reader_id: shard.add_reader(capacity, min_interval) }
    }

    /// Leaves out the lossless messages that this origin sends to [all others](crate::Broadcast::except).
    pub fn set_origin(&mut self, origin: OriginId) {
        self.shard.set_origin(self.reader_id, origin);
    }

    /// Subscribes to a topic. Its messages wait until the subscription is started with the position of its snapshot. `None` if already subscribed.
    pub fn subscribe(&mut self, topic: &Topic) -> Option<ReaderSubscription<'_>> {
        let slot = self.shard.subscribe(self.reader_id, topic)?;
        Some(ReaderSubscription { queue: self, slot })
    }

    /// Takes all available messages. Topics come in the order of their first waiting message.
    ///
    /// If there are none, `waker` is woken once when a message arrives. If a message only waits for the reader's interval, the returned time says
    /// when it can be taken. Further updates that cannot be taken earlier do not wake it.
    ///
    /// # Errors
    /// If the reader has ended.
    pub fn take(
        &mut self,
        waker: &Waker,
        now: Instant,
        into: &mut Vec<Delivery>,
    ) -> Result<Option<Instant>, ReaderEnd> {
        self.shard.take(self.reader_id, waker, now, into)
    }

    /// Waits for messages and takes all that are available. Cancel safe.
    ///
    /// # Errors
    /// If the reader has ended, for example because lossless messages were dropped while this was not called often enough.
    pub async fn next(&self) -> Result<Vec<Delivery>, ReaderEnd> {
        let mut deliveries = Vec::new();
        let mut timer: Option<std::pin::Pin<Box<Sleep>>> = None;
        poll_fn(|context| {
            loop {
                let due = self.shard.take(self.reader_id, context.waker(), Instant::now(), &mut deliveries)?;
                if !deliveries.is_empty() {
                    return Poll::Ready(Ok(std::mem::take(&mut deliveries)));
                }
                let Some(due) = due else { return Poll::Pending };
                let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
                if timer.deadline() != due {
                    timer.as_mut().reset(due);
                }
                if timer.as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
            }
        })
        .await
    }

    /// Lets a reader continue that was [too slow](ReaderEnd::SlowReader). Takes its waiting messages, and returns how
    /// many were dropped after them.
    pub fn resume(&mut self, into: &mut Vec<Delivery>) -> u64 {
        self.shard.resume(self.reader_id, into)
    }
}

impl ReaderSubscription<'_> {
    /// Starts the delivery of messages that are newer than `floor`. The snapshot must have been taken after the subscription began.
    pub fn start(self, floor: Option<Stamp>) {
        self.queue.shard.start(self.queue.reader_id, self.slot, floor);
    }
}

impl fmt::Debug for ReaderQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReaderQueue").field("reader_id", &self.reader_id).finish_non_exhaustive()
    }
}

impl fmt::Debug for ReaderSubscription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReaderSubscription").field("slot", &self.slot).finish_non_exhaustive()
    }
}

impl Drop for ReaderQueue {
    fn drop(&mut self) {
        self.shard.remove_reader(self.reader_id);
    }
}
