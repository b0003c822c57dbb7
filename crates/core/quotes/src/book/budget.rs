//! The memory that all books of a node share: those of its symbols, and the copies of its feeds.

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

/// The limits, and the memory in use.
#[derive(Debug, Default)]
pub struct BookBudget {
    config: OnceLock<BooksConfig>,
    bytes: AtomicUsize,
    /// While the memory of the whole node is full, only existing books get more.
    is_node_full: AtomicBool,
}

impl BookBudget {
    /// Only the first call counts.
    pub fn configure(&self, config: BooksConfig) {
        self.config.get_or_init(|| config);
    }

    /// Says whether the memory of the whole node is full.
    pub fn set_node_full(&self, is_full: bool) {
        self.is_node_full.store(is_full, Ordering::Relaxed);
    }

    /// Whether new books are refused for that reason.
    pub fn is_node_full(&self) -> bool {
        self.is_node_full.load(Ordering::Relaxed)
    }

    /// The limits.
    pub fn config(&self) -> BooksConfig {
        self.config.get().copied().unwrap_or_default()
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Threads ask at the same time, so each can exceed the limit by one book.
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.config().bytes_max.saturating_sub(self.bytes())
    }
}

/// The memory of some books. It returns to the budget however they end.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<BookBudget>,
    bytes: usize,
}

impl Reservation {
    /// An empty one.
    #[must_use]
    pub fn new(budget: Arc<BookBudget>) -> Self {
        Self { budget, bytes: 0 }
    }

    /// Its size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the budget has room for this size instead of the present one.
    #[must_use]
    pub fn can_have(&self, bytes: usize) -> bool {
        self.budget.has_room(bytes.saturating_sub(self.bytes))
    }

    /// Sets its size, also beyond the limit.
    pub fn resize(&mut self, bytes: usize) {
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
