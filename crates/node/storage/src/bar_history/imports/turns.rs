//! Lets the imports of many symbols run side by side in bounded memory, and share their commits.

use std::hash::{BuildHasher as _, RandomState};

use tickwire_bars::BarImport;
use tickwire_market::Symbol;
use tickwire_store::Entry;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, oneshot};

use super::ImportError;
use crate::persistence::Persistence;

/// The places for imports that a node reads from clients, and for those that it applies as an owner. More are refused for a later attempt.
const PLACES: usize = 64;

/// An import takes one place for this much, up to the places of a large one.
const PLACE_BYTES: usize = 64 << 10;
const PLACE_BARS: usize = 1_000;
const LARGE_PLACES: u32 = 16;

/// The most bars of one interval that the running imports can find in their times. They take about 100 MB.
pub(super) const EXISTING_MAX: usize = 200_000;

/// Running imports rarely share one of so many locks.
const LOCKS: usize = 256;

#[derive(Debug)]
pub struct Turns {
    requests: Semaphore,
    waiting: Semaphore,
    existing_bars: Semaphore,
    symbols: Vec<Mutex<()>>,
    hasher: RandomState,
    /// It has at most one entry for each import that runs in the cluster.
    uncommitted: parking_lot::Mutex<Vec<Uncommitted>>,
    commit: Mutex<()>,
}

type Uncommitted = (Vec<Entry>, oneshot::Sender<Result<(), ImportError>>);

impl Turns {
    pub(super) fn new() -> Self {
        Self {
            requests: Semaphore::new(PLACES),
            waiting: Semaphore::new(PLACES),
            existing_bars: Semaphore::new(EXISTING_MAX),
            symbols: (0..LOCKS).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            uncommitted: parking_lot::Mutex::default(),
            commit: Mutex::default(),
        }
    }

    /// Room for a request, whose size may be unknown. `None` if too many are under way.
    pub fn admit(&self, bytes: Option<usize>) -> Option<SemaphorePermit<'_>> {
        self.requests.try_acquire_many(bytes.map_or(LARGE_PLACES, |bytes| places(bytes / PLACE_BYTES))).ok()
    }

    /// Waits until no other import changes the symbol, and there is room for its existing bars. `None` if too many wait.
    pub(super) async fn wait(&self, symbol: &Symbol, import: &BarImport) -> Option<impl Send + use<'_>> {
        let place = self.waiting.try_acquire_many(places(import.bars.len() / PLACE_BARS)).ok()?;
        let [lock, ..] = self.hasher.hash_one(symbol).to_le_bytes();
        let turn = self.symbols[usize::from(lock)].lock().await;
        let time = import.time();
        let intervals = time.end.abs_diff(time.start) / import.interval.micros().unsigned_abs();
        let bars = u32::try_from(intervals.min(EXISTING_MAX as u64)).ok()?;
        Some((place, turn, self.existing_bars.acquire_many(bars).await.ok()?))
    }

    /// Commits rows together with all others that arrive while the commit before is under way.
    pub(super) async fn save(&self, persistence: &Persistence, rows: Vec<Entry>) -> Result<(), ImportError> {
        let (sender, mut saved) = oneshot::channel();
        self.uncommitted.lock().push((rows, sender));
        let _turn = self.commit.lock().await;
        match saved.try_recv() {
            Ok(result) => return result,
            Err(oneshot::error::TryRecvError::Closed) => {
                return Err(ImportError::Unavailable("the commit was interrupted".to_owned()));
            }
            Err(oneshot::error::TryRecvError::Empty) => {}
        }
        let (rows, senders): (Vec<_>, Vec<_>) = std::mem::take(&mut *self.uncommitted.lock()).into_iter().unzip();
        let result = persistence.save_imported(rows.concat()).await;
        senders.into_iter().for_each(|sender| drop(sender.send(result.clone())));
        result
    }
}

fn places(full: usize) -> u32 {
    u32::try_from(full + 1).unwrap_or(LARGE_PLACES).min(LARGE_PLACES)
}
