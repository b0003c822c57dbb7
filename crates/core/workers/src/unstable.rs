//! Items that only the crates of Tickwire use. They may change in any release.

use crate::{
    Pool, Worker,
    survey::{TopicQuery, TopicReport},
};
pub use crate::{encoding::BATCH_ENCODING, shortcut::deliver_on_runtime};

/// A topic with the load that it causes.
#[derive(Debug, Clone)]
pub struct TopicLoad {
    /// The topic and what is published on it.
    pub report: TopicReport,
    /// An estimate of the messages per second to all subscribers, each within its `max_rate`.
    pub deliveries_per_second: f64,
}

/// The same topics as [`Pool::topics`] returns, with their load.
pub async fn topic_loads(pool: &Pool, query: TopicQuery) -> Vec<TopicLoad> {
    pool.topic_loads(query).await
}

/// Delivers no messages of a subscription. Operators still see the socket on its topic.
pub fn mute(worker: &mut Worker, key: usize, slot: u32) {
    worker.sockets.close_slots(key, &[slot]);
}
