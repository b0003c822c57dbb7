//! What all parts of one run share: the time, the random numbers, and the record of what has happened.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tickwire_broker::DropReason;
use tokio::time::Instant;

use crate::seeds::tells_story;

/// The shared part of a run.
#[derive(Debug)]
pub(crate) struct Run {
    started_at: Instant,
    /// Lets long times pass at once.
    skipped_ms: AtomicU64,
    /// The virtual time has only milliseconds, but two events of real nodes rarely have the same microsecond.
    readings: AtomicI64,
    random: Mutex<fastrand::Rng>,
    ledger: Mutex<Ledger>,
}

/// The events of a run. Their steps give their order.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    last_step: u64,
    /// By their payloads, which are unique.
    pub(super) messages: BTreeMap<String, Sent>,
    /// By the name of the client and the number of its attempt.
    pub(super) connections: BTreeMap<(String, u64), Accepted>,
    /// The payloads of the wills, each with the step of its publication.
    pub(super) wills: Vec<(String, u64)>,
    pub(super) dropped: Vec<(DropReason, usize)>,
}

/// A message of a client.
#[derive(Debug, Clone)]
pub(super) struct Sent {
    pub(super) topic: String,
    pub(super) is_exactly_once: bool,
    pub(super) step: u64,
    pub(super) is_acknowledged: bool,
}

/// A connection that a node has accepted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Accepted {
    pub(super) step: u64,
    /// When the node last accepted it or took a retained message from it.
    pub(super) active_step: u64,
    pub(super) is_open: bool,
}

impl Ledger {
    pub(super) fn next_step(&mut self) -> u64 {
        self.last_step += 1;
        self.last_step
    }
}

impl Run {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            started_at: Instant::now(),
            skipped_ms: AtomicU64::new(0),
            readings: AtomicI64::new(0),
            random: Mutex::new(fastrand::Rng::with_seed(seed)),
            ledger: Mutex::default(),
        }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap() + self.skipped_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn unix_us(&self) -> i64 {
        const START_US: i64 = 1_800_000_000_000_000;
        START_US + 1_000 * self.now_ms().cast_signed() + self.readings.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn skip(&self, time: Duration) {
        self.skipped_ms.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::Relaxed);
    }

    pub(crate) fn number(&self, range: Range<u64>) -> u64 {
        self.random.lock().u64(range)
    }

    pub(crate) fn index(&self, len: usize) -> usize {
        self.random.lock().usize(..len)
    }

    pub(crate) fn chance(&self, percent: u64) -> bool {
        self.number(0..100) < percent
    }

    /// Waits for a random number of milliseconds.
    pub(crate) async fn pause(&self, range: Range<u64>) {
        let time = Duration::from_millis(self.number(range));
        if !time.is_zero() {
            tokio::time::sleep(time).await;
        }
    }

    pub(crate) fn tell(&self, event: fmt::Arguments<'_>) {
        if tells_story() {
            println!("{:>7} {event}", self.now_ms());
        }
    }
}
