//! The ticks between the shards of the market and the thread that writes them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use parking_lot::{Condvar, Mutex};
use tickwire_market::Tick;
use tickwire_pubsub::Pressure;

use super::{Position, WhenFull};

/// About 64 MiB. At 100,000 quotes per second, the disk may pause for more than two seconds.
pub(super) const TICKS_MAX: usize = 1 << 18;

/// This many ticks are written without waiting for the next turn.
const TICKS_DUE: usize = TICKS_MAX / 8;

#[derive(Debug)]
pub(super) struct TickQueue {
    waiting: Mutex<Waiting>,
    due: Condvar,
    /// Changes only while `waiting` is locked, so positions have the order of the queue.
    next_position: AtomicU64,
    when_full: WhenFull,
    pressure: Arc<Pressure>,
}

#[derive(Debug, Default)]
struct Waiting {
    ticks: Vec<Tick>,
    /// The number of later ticks that were dropped because the queue was full.
    overflow: u64,
    is_due: bool,
    is_closed: bool,
    is_failing: bool,
    has_raised_pressure: bool,
}

/// The state of the queue when its ticks were taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Taken {
    /// The number of dropped ticks after them.
    pub(super) overflow: u64,
    pub(super) is_closed: bool,
}

impl TickQueue {
    pub(super) fn new(next_position: Position, when_full: WhenFull, pressure: Arc<Pressure>) -> Self {
        Self {
            waiting: Mutex::default(),
            due: Condvar::new(),
            next_position: next_position.into(),
            when_full,
            pressure,
        }
    }

    pub(super) fn next_position(&self) -> Position {
        self.next_position.load(Ordering::Acquire)
    }

    /// With [`WhenFull::Wait`], a full queue still takes the batches that the market has already admitted.
    pub(super) fn push(&self, mut ticks: Vec<Tick>) {
        let mut waiting = self.waiting.lock();
        self.next_position.store(self.next_position() + ticks.len() as u64, Ordering::Release);
        if waiting.is_closed {
            // These ticks never count as synced.
            return;
        }
        if waiting.ticks.len() >= TICKS_MAX && self.when_full == WhenFull::Drop {
            waiting.overflow += ticks.len() as u64;
            return;
        }
        waiting.ticks.append(&mut ticks);
        if waiting.ticks.len() >= TICKS_DUE {
            self.update_pressure(&mut waiting);
            self.wake(&mut waiting);
        }
    }

    /// Ends the current pause of the writer.
    pub(super) fn hurry(&self) {
        self.wake(&mut self.waiting.lock());
    }

    pub(super) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.is_closed = true;
        self.wake(&mut waiting);
    }

    /// Waits until ticks are due, and exchanges them for an empty list.
    pub(super) fn take(&self, ticks: &mut Vec<Tick>, deadline: Instant) -> Taken {
        let mut waiting = self.waiting.lock();
        self.due.wait_while_until(&mut waiting, |waiting| !waiting.is_due && !waiting.is_closed, deadline);
        waiting.is_due = false;
        std::mem::swap(&mut waiting.ticks, ticks);
        self.update_pressure(&mut waiting);
        Taken { overflow: std::mem::take(&mut waiting.overflow), is_closed: waiting.is_closed }
    }

    /// Waits before another attempt to write. Returns `false` if the log is closed.
    pub(super) fn pause(&self, deadline: Instant) -> bool {
        let mut waiting = self.waiting.lock();
        self.due.wait_while_until(&mut waiting, |waiting| !waiting.is_closed, deadline);
        !waiting.is_closed
    }

    pub(super) fn set_failing(&self, is_failing: bool) {
        let mut waiting = self.waiting.lock();
        waiting.is_failing = is_failing;
        self.update_pressure(&mut waiting);
    }

    fn wake(&self, waiting: &mut Waiting) {
        if !std::mem::replace(&mut waiting.is_due, true) || waiting.is_closed {
            self.due.notify_one();
        }
    }

    fn update_pressure(&self, waiting: &mut Waiting) {
        let is_full = self.when_full == WhenFull::Wait && (waiting.is_failing || waiting.ticks.len() >= TICKS_MAX);
        match (std::mem::replace(&mut waiting.has_raised_pressure, is_full), is_full) {
            (false, true) => self.pressure.raise(),
            (true, false) => self.pressure.release(),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::{LoneNode, NodeId, PubSub};

    use super::{super::fixtures::quote_tick, *};

    #[test]
    fn full_queue_drops_ticks_or_refuses_quotes() {
        for (when_full, kept, overflow) in [(WhenFull::Drop, TICKS_MAX, 2), (WhenFull::Wait, TICKS_MAX + 2, 0)] {
            let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("lone", 1))));
            let queue = TickQueue::new(5, when_full, pubsub.pressure());
            queue.push(vec![quote_tick("A", 1); TICKS_MAX - 1]);
            assert!(pubsub.admit().is_ok());
            queue.push(vec![quote_tick("A", 2)]);
            assert_eq!(pubsub.admit().is_err(), when_full == WhenFull::Wait);
            queue.push(vec![quote_tick("A", 3); 2]);
            assert_eq!(queue.next_position(), 5 + TICKS_MAX as u64 + 2);
            let mut ticks = Vec::new();
            assert_eq!(queue.take(&mut ticks, Instant::now()), Taken { overflow, is_closed: false });
            assert_eq!(ticks.len(), kept);
            assert!(pubsub.admit().is_ok());
        }
    }
}
