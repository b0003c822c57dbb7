//! Counts the requests of a connection, because some venues limit them by the hour.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(3_600);

/// The requests of one connection.
#[derive(Default)]
pub(super) struct RequestLog {
    /// The number of all requests so far, also of those that wait for their turn.
    pub(super) queued: usize,
    /// When those of the last hour were sent. The pace of messages bounds their number.
    recent: VecDeque<Instant>,
}

impl RequestLog {
    pub(super) fn note_sent(&mut self, now: Instant) {
        self.recent.drain(..self.expired(now));
        self.recent.push_back(now);
    }

    pub(super) fn in_last_hour(&self, now: Instant) -> usize {
        self.recent.len() - self.expired(now)
    }

    fn expired(&self, now: Instant) -> usize {
        self.recent.partition_point(|at| *at + HOUR < now)
    }
}
