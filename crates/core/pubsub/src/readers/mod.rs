//! A sink for readers that each run in their own task: event streams and gRPC subscriptions.
//!
//! The newest message of a topic is stored once, not once per reader. A reader only stores its position in each topic and the list of topics with
//! unread messages. So a new message costs a reader one list entry, and one wake-up if it is asleep. A slow reader finds the newest message when it
//! reads, and needs no memory for the ones that it missed.

mod queue;
mod shard;
#[cfg(test)]
mod tests;
mod throttle;
mod topic;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

pub use queue::{Delivery, ReaderEnd, ReaderQueue, ReaderSubscription};
use shard::HubShard;
use tokio::time::Duration;

use crate::PubSub;

/// Distributes the messages of a [`PubSub`] to many readers. Clones are cheap and share their state.
///
/// The readers are spread over a few shards. Each shard is a sink with its own lock, so that threads that read do not wait for each other.
#[derive(Clone)]
pub struct ReaderHub {
    shards: Arc<[Arc<HubShard>]>,
    next: Arc<AtomicUsize>,
}

impl ReaderHub {
    /// A hub with this number of shards, at least one. Use one shard per thread that runs readers.
    #[must_use]
    pub fn new(pubsub: &PubSub, shards: usize) -> Self {
        let shards = (0..shards.max(1)).map(|_| Arc::new(HubShard::new(pubsub))).collect();
        Self { shards, next: Arc::default() }
    }

    /// Creates a reader. Its queue holds at most `capacity` lossless messages. With `min_interval`, it gets at most one update of a topic per
    /// interval.
    #[must_use]
    pub fn queue(&self, capacity: usize, min_interval: Option<Duration>) -> ReaderQueue {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        ReaderQueue::on_shard(&self.shards[next % self.shards.len()], capacity, min_interval)
    }

    /// Wakes the tasks of all readers, although they may have no message.
    pub fn wake_all(&self) {
        self.shards.iter().for_each(|shard| shard.wake_all());
    }

    /// Ends all readers, including those that are created later.
    pub fn close(&self) {
        for shard in self.shards.iter() {
            shard.close();
        }
    }
}

impl fmt::Debug for ReaderHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReaderHub").field("shards", &self.shards.len()).finish_non_exhaustive()
    }
}
