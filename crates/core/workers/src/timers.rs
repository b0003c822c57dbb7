//! The timers of a worker.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    time::{Duration, Instant},
};

/// Timers for sockets. They are never cancelled; an outdated timer has no effect when it fires.
#[derive(Default)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<Timer>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timer {
    pub(crate) at: Instant,
    pub(crate) socket: usize,
    /// The socket's identity, because another socket may have its slot when the timer fires.
    pub(crate) id: u64,
    pub(crate) kind: TimerKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerKind {
    /// Check whether the client was silent for too long, its token has expired, or the socket has reached its maximum age. The timer is never
    /// set further ahead than the idle timeout. Timers outlive their sockets, so timers for the whole lifetime of a token would accumulate.
    Lifetime,
    /// Check whether the client has accepted no data for too long.
    WriteTimeout,
    /// Close this socket, because the node is draining.
    Drain,
    /// Close this socket, so that its client reconnects to another node.
    Retire,
    /// Check whether the client still reads the data in front of its close frame. Disconnect it at the latest at `until`.
    Linger { until: Instant },
}

impl Timers {
    pub(crate) fn push(&mut self, timer: Timer) {
        self.heap.push(Reverse(timer));
    }

    /// Removes and returns a timer whose time has come.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<Timer> {
        if self.heap.peek()?.0.at > now {
            return None;
        }
        self.heap.pop().map(|Reverse(timer)| timer)
    }

    /// The time until the next timer.
    pub(crate) fn until_next(&self, now: Instant) -> Option<Duration> {
        self.heap.peek().map(|Reverse(timer)| timer.at.saturating_duration_since(now))
    }
}
