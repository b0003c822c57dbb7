//! The memory that the books of all shards share.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

/// The limits of a node for books.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BooksConfig {
    /// The most levels on a side. The worst ones are dropped.
    pub levels_max: usize,
    /// The memory of all books.
    pub bytes_max: usize,
}

impl Default for BooksConfig {
    fn default() -> Self {
        Self { levels_max: 5_000, bytes_max: 256 << 20 }
    }
}

#[derive(Debug, Default)]
pub(crate) struct BookBudget {
    config: OnceLock<BooksConfig>,
    bytes: AtomicUsize,
    /// While the memory of the whole node is full, only existing books get more.
    is_node_full: AtomicBool,
}

impl BookBudget {
    /// Only the first call counts.
    pub(crate) fn configure(&self, config: BooksConfig) {
        self.config.get_or_init(|| config);
    }

    pub(crate) fn set_node_full(&self, is_full: bool) {
        self.is_node_full.store(is_full, Ordering::Relaxed);
    }

    pub(super) fn is_node_full(&self) -> bool {
        self.is_node_full.load(Ordering::Relaxed)
    }

    pub(super) fn config(&self) -> BooksConfig {
        self.config.get().copied().unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Shards ask at the same time, so each can exceed the limit by one book.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.config().bytes_max.saturating_sub(self.bytes())
    }
}

/// The memory of one book. It returns to the budget however the book ends.
#[derive(Debug)]
pub(super) struct Reservation {
    budget: Arc<BookBudget>,
    bytes: usize,
}

impl Reservation {
    /// `None` if there is no room, even after the end of the replaced reservation.
    pub(super) fn new(budget: &Arc<BookBudget>, bytes: usize, replaced: Option<&Self>) -> Option<Self> {
        if !budget.has_room(bytes.saturating_sub(replaced.map_or(0, |replaced| replaced.bytes))) {
            return None;
        }
        budget.bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(Self { budget: Arc::clone(budget), bytes })
    }

    pub(super) fn resize(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.budget.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}
