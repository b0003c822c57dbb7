//! The limits that the shards of a node share.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering},
};

use tickwire_bars::DueSymbols;
use tickwire_quotes::BookBudget;
use tokio::sync::Notify;

use crate::{Rejection, acquired::AcquiredSymbols};

/// The number of symbols that all shards together may still add, and the memory for their books.
#[derive(Debug)]
pub(crate) struct SymbolBudget {
    limit: usize,
    taken: AtomicUsize,
    /// While it is set, the node only takes symbols that the cluster has already.
    pub(crate) is_memory_full: AtomicBool,
    pub(crate) books: Arc<BookBudget>,
    pub(crate) acquired: AcquiredSymbols,
    /// The symbols whose summaries must be compared with their daily bars.
    pub(crate) due_summaries: Arc<DueSymbols>,
    /// The symbols whose bars of trades must be brought in line with their ledgers.
    pub(crate) due_bars: Arc<DueSymbols>,
    /// Wake the tasks that commit trades to other nodes and to the store.
    pub(crate) append_due: Notify,
    pub(crate) log_due: Notify,
    /// Wakes the task that asks other nodes for their copies of trades.
    pub(crate) survey_due: Notify,
    /// When the newest of the restored values was saved.
    pub(crate) last_saved_us: AtomicI64,
    /// Wakes the task that reports changed symbols to their followers.
    pub(crate) changed: Notify,
}

impl SymbolBudget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            taken: AtomicUsize::new(0),
            is_memory_full: AtomicBool::new(false),
            books: Arc::default(),
            acquired: AcquiredSymbols::default(),
            due_summaries: Arc::default(),
            due_bars: Arc::default(),
            append_due: Notify::new(),
            log_due: Notify::new(),
            survey_due: Notify::new(),
            last_saved_us: AtomicI64::new(i64::MIN),
            changed: Notify::new(),
        }
    }

    pub(super) fn take(&self) -> Result<(), Rejection> {
        let more = |taken: usize| (taken < self.limit).then_some(taken + 1);
        match self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more) {
            Ok(_) => Ok(()),
            Err(_) => Err(Rejection::TooManySymbols { limit: self.limit }),
        }
    }

    pub(super) fn give_back(&self) {
        self.taken.fetch_sub(1, Ordering::Relaxed);
    }

    /// The number of symbols that exist.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }
}

pub(super) fn memory_full() -> Rejection {
    let message = "the memory of the node is nearly full, so it takes no new symbols; give it more, or add nodes";
    Rejection::Remote { code: "memory_full".to_owned(), message: message.to_owned(), retryable: false }
}
