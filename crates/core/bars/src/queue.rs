//! The bounded queue between the market and a worker.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tickwire_quotes::{Decimal, Symbol, TapUpdate};
use tickwire_timing::event_us;

/// A queue that never makes the market wait for the worker. Both hold its lock only to copy updates or to swap a vector. The worker takes
/// all updates at once and reuses its two buffers, so a steady flow needs no allocations.
///
/// The first update after an idle period wakes the worker. During a steady flow, the worker takes updates every [`BATCH_DELAY`], or when
/// the queue is half full. Waking a thread costs more than processing many updates, and otherwise publishers of single quotes would pay
/// this for each quote.
#[derive(Debug)]
pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    ready: Condvar,
    capacity: usize,
}

#[derive(Debug)]
struct State<T> {
    updates: Vec<T>,
    /// The updates that were refused since the worker last took updates.
    refused: u64,
    closed: bool,
    /// Whether somebody waits for the worker.
    is_urgent: bool,
    /// The number of updates that the worker has taken in total, and the number that it has finished.
    taken: u64,
    done: u64,
    /// The number of updates that wakes the worker.
    wake_at: usize,
}

/// How long updates are collected before the worker takes them. Bars are delayed by up to this time.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// The capacity that a buffer keeps between batches.
const BUFFER_KEPT: usize = 4096;

/// After a longer silence, a burst is over.
const BURST_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The capacity that a buffer keeps then. The allocator would keep the megabytes around a larger one.
const IDLE_BUFFER_KEPT: usize = 256;

/// The fields of an update that bars need. The queue copies every one, so they are few.
#[derive(Debug)]
pub struct BarInput {
    pub(super) symbol: Symbol,
    pub(super) bid: Option<Decimal>,
    pub(super) ask: Option<Decimal>,
    /// Event time in microseconds since the Unix epoch.
    pub(super) event_us: i64,
    pub(super) resumes: bool,
    pub(super) kind: InputKind,
}

/// The price of a market without a spread.
#[derive(Debug, Clone, Copy)]
pub struct SinglePrice {
    /// Its bid, ask or last price.
    pub price: Decimal,
    /// `None` if it has no session. A closing price counts before its own time.
    pub counts_at_us: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InputKind {
    /// It counts if it has both sides.
    Quote,
    /// Both sides have the price of a market without a spread.
    SinglePrice,
    /// A price of this time is missing.
    Refusal,
}

impl From<&TapUpdate> for BarInput {
    #[inline]
    fn from(update: &TapUpdate) -> Self {
        let TapUpdate { symbol, bid, ask, ts, accepted_us, resumes, .. } = update;
        Self {
            symbol: symbol.clone(),
            bid: *bid,
            ask: *ask,
            // A quote of a publisher whose clock is ahead would close the current bars too early.
            event_us: ts.map_or(*accepted_us, |ts| event_us(ts, *accepted_us)),
            resumes: *resumes,
            kind: InputKind::Quote,
        }
    }
}

/// The result of [`Queue::take`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// The buffer has the waiting updates. After these, `refused` updates were refused.
    Updates { refused: u64 },
    /// The queue is closed and empty.
    Closed,
}

impl<T> Queue<T> {
    pub(super) fn new(capacity: usize) -> Self {
        let state =
            State { updates: Vec::new(), refused: 0, closed: false, is_urgent: false, taken: 0, done: 0, wake_at: 0 };
        Self { state: Mutex::new(state), ready: Condvar::new(), capacity }
    }

    pub(super) fn capacity(&self) -> usize {
        self.capacity
    }

    /// The number of waiting updates.
    pub(super) fn depth(&self) -> usize {
        self.state.lock().updates.len()
    }

    /// Adds updates in order until the queue is full. Returns how many were refused.
    pub(super) fn offer(&self, updates: impl Iterator<Item = impl Into<T>>) -> u64 {
        self.fill(|waiting| {
            let mut refused = 0;
            for update in updates {
                if waiting.len() < self.capacity {
                    waiting.push(update.into());
                } else {
                    refused += 1;
                }
            }
            refused
        })
    }

    /// Takes all updates that `add` appends. The caller must ask first whether the queue [is full](Self::is_full).
    #[inline]
    pub(super) fn extend(&self, add: impl FnOnce(&mut Vec<T>)) {
        self.fill(|waiting| {
            add(waiting);
            0
        });
    }

    pub(super) fn is_full(&self) -> bool {
        self.depth() >= self.capacity
    }

    /// `add` appends updates, and returns how many it has refused.
    #[inline]
    fn fill(&self, add: impl FnOnce(&mut Vec<T>) -> u64) -> u64 {
        let mut state = self.state.lock();
        let waiting = state.updates.len();
        let refused = add(&mut state.updates);
        state.refused += refused;
        let wake = waiting < state.wake_at && state.updates.len() >= state.wake_at;
        drop(state);
        if wake {
            self.ready.notify_one();
        }
        refused
    }

    /// Waits for updates and swaps them with the buffer, whose old content is removed.
    pub(super) fn take(&self, buffer: &mut Vec<T>) -> Received {
        let last = buffer.len();
        buffer.clear();
        // After a burst, the buffer gives its memory back.
        if last < buffer.capacity() / 4 {
            buffer.shrink_to(BUFFER_KEPT.max(2 * last));
        }
        let mut state = self.state.lock();
        state.done = state.taken;
        if last > 0 {
            self.wait_for_batch(&mut state);
        }
        state.wake_at = 1;
        while state.updates.is_empty() && state.refused == 0 && !state.is_urgent {
            if state.closed {
                return Received::Closed;
            }
            if buffer.capacity().max(state.updates.capacity()) <= IDLE_BUFFER_KEPT {
                self.ready.wait(&mut state);
            } else if self.ready.wait_for(&mut state, BURST_PAUSE_MAX).timed_out() {
                buffer.shrink_to(IDLE_BUFFER_KEPT);
                state.updates.shrink_to(IDLE_BUFFER_KEPT);
            }
        }
        state.is_urgent = false;
        std::mem::swap(&mut state.updates, buffer);
        state.taken += buffer.len() as u64;
        Received::Updates { refused: std::mem::take(&mut state.refused) }
    }

    /// Lets the worker take the waiting updates at once.
    pub(super) fn hurry(&self) {
        self.state.lock().is_urgent = true;
        self.ready.notify_one();
    }

    /// The number of updates that were ever accepted.
    pub(super) fn offered(&self) -> u64 {
        let state = self.state.lock();
        state.taken + state.updates.len() as u64
    }

    /// The number of updates that the worker has finished.
    pub(super) fn done(&self) -> u64 {
        self.state.lock().done
    }

    /// Waits until a batch of updates is collected.
    fn wait_for_batch(&self, state: &mut MutexGuard<'_, State<T>>) {
        let until = Instant::now() + BATCH_DELAY;
        state.wake_at = self.capacity.div_ceil(2);
        while !state.closed && !state.is_urgent && state.updates.len() < state.wake_at {
            if self.ready.wait_until(state, until).timed_out() {
                break;
            }
        }
    }

    /// Waits for the given time or until the queue is closed. Returns whether it is closed.
    pub(super) fn wait_closed(&self, pause: Duration) -> bool {
        let mut state = self.state.lock();
        let until = Instant::now() + pause;
        while !state.closed {
            // New updates also end the wait, so this needs a loop.
            if self.ready.wait_until(&mut state, until).timed_out() {
                break;
            }
        }
        state.closed
    }

    /// Closes the queue. The worker finishes the waiting updates and ends.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.ready.notify_all();
    }
}
