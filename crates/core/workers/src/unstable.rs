//! Items that only the crates of Tickwire use. They may change in any release.

use crate::{Worker, survey::TopicReport};
pub use crate::{
    backlog::{Backlog, Backlogs, LATE_AFTER, Recipient},
    encoding::BATCH_ENCODING,
};

/// A topic with the load that it causes.
#[derive(Debug, Clone)]
pub struct TopicLoad {
    /// The topic and what is published on it.
    pub report: TopicReport,
    /// An estimate of the messages per second to all subscribers, each within its `max_rate`.
    pub deliveries_per_second: f64,
}

impl Worker {
    /// Delivers no messages of a subscription. Operators still see the socket on its topic.
    pub fn mute(&mut self, key: usize, slot: u32) {
        self.sockets.close_slots(key, &[slot]);
    }
}
