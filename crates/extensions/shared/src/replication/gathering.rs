//! Batches the changes that go to other nodes. It does no I/O, and takes the time as an argument.
//!
//! Sending a packet between nodes costs more than handling the change in it. So a busy node sends the changes of all
//! topics together, once in each period.

use std::time::{Duration, Instant};

/// How long a change may wait on one node. It can wait on the node of its client, and again on the leader.
const PERIOD: Duration = Duration::from_millis(10);

/// Only topics with at least this `tick` are batched, because their clients wait for the tick anyway.
pub(super) const TICK_MIN: Duration = PERIOD.saturating_mul(2);

/// A node is busy if its topics want to send more often than this in one period.
const SENDS_MAX: usize = 8;

/// The topics whose changes wait for the end of the period. The caller adds a topic only once until it is taken.
#[derive(Debug)]
pub(super) struct Gathering<T> {
    waiting: Vec<T>,
    ends_at: Instant,
    /// How often topics wanted to send in this period.
    sends: usize,
    /// Whether the node was busy in the period before.
    was_busy: bool,
}

/// When the changes of a topic leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    Now,
    /// The topic is the first one that waits. The caller has to call [`Gathering::take`] at this time.
    At(Instant),
    /// With the topics that are waiting already.
    WithOthers,
}

impl<T> Gathering<T> {
    pub(super) fn new(now: Instant) -> Self {
        Self { waiting: Vec::new(), ends_at: now, sends: 0, was_busy: false }
    }

    /// Notes that a topic has changes to send. The topic is kept unless they leave now.
    pub(super) fn add(&mut self, topic: T, now: Instant) -> Departure {
        let is_first = self.waiting.is_empty();
        if is_first && now >= self.ends_at {
            self.was_busy = self.sends > SENDS_MAX && now < self.ends_at + PERIOD;
            self.ends_at = now + PERIOD;
            self.sends = 0;
        }
        self.sends += 1;
        if !self.was_busy && self.sends <= SENDS_MAX {
            return Departure::Now;
        }
        self.waiting.push(topic);
        if is_first { Departure::At(self.ends_at) } else { Departure::WithOthers }
    }

    /// The topics that have waited.
    pub(super) fn take(&mut self) -> Vec<T> {
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node whose first period was busy, at the end of this period.
    fn busy(start: Instant) -> Gathering<usize> {
        let mut gathering = Gathering::new(start);
        for topic in 0..SENDS_MAX {
            assert_eq!(gathering.add(topic, start), Departure::Now);
        }
        assert_eq!(gathering.add(100, start), Departure::At(start + PERIOD));
        // The timer is late.
        assert_eq!(gathering.add(101, start + PERIOD), Departure::WithOthers);
        assert_eq!(gathering.take(), [100, 101]);
        gathering
    }

    #[test]
    fn few_changes_leave_at_once() {
        let start = Instant::now();
        let mut gathering = Gathering::new(start);
        for number in 0..100_u32 {
            assert_eq!(gathering.add(number, start + PERIOD / 4 * number), Departure::Now);
        }
        assert!(gathering.take().is_empty());
    }

    #[test]
    fn changes_wait_until_a_period_was_quiet() {
        let start = Instant::now();
        let mut gathering = busy(start);
        assert_eq!(gathering.add(1, start + PERIOD), Departure::At(start + PERIOD * 2));
        assert_eq!(gathering.take(), [1]);
        assert_eq!(gathering.add(2, start + PERIOD * 2), Departure::Now);
    }

    #[test]
    fn first_change_after_a_pause_leaves_at_once() {
        let start = Instant::now();
        assert_eq!(busy(start).add(1, start + PERIOD * 2), Departure::Now);
    }
}
