//! The settings of the market.

use std::time::Duration;
use tickwire_quotes::OutOfOrder;

use hashbrown::HashSet;

use crate::Symbol;

/// The symbols that the market accepts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Symbols {
    /// Every symbol.
    #[default]
    Open,
    /// Only these symbols.
    Listed(HashSet<Symbol>),
}

impl Symbols {
    /// Whether a symbol is accepted.
    #[must_use]
    pub fn take(&self, symbol: &Symbol) -> bool {
        match self {
            Self::Open => true,
            Self::Listed(symbols) => symbols.contains(symbol),
        }
    }
}

/// The limits and rules of the market.
#[derive(Debug, Clone)]
pub struct MarketConfig {
    /// The number of shards, each with its own lock; at least 1.
    pub shards: usize,
    /// The most updates that are kept for each symbol, for clients that resume.
    pub ring: usize,
    /// How long updates are kept.
    pub ring_age: Duration,
    /// The most bytes for the kept updates of all symbols.
    pub ring_bytes: usize,
    /// The most missed updates that a resuming client gets. If it missed more, it starts from the newest value.
    pub resume_max: usize,
    /// How long after its last quote a symbol becomes stale.
    pub stale_after: Duration,
    /// How long after its last quote a symbol is removed. `None`: never.
    pub forget_after: Option<Duration>,
    /// The accepted symbols.
    pub symbols: Symbols,
    /// The most symbols.
    pub symbols_max: usize,
    /// The rule for late quotes.
    pub out_of_order: OutOfOrder,
    /// How far the `ts` of a quote may be ahead of the node's clock.
    pub ts_ahead_max: Duration,
    /// The most quote ids that are remembered.
    pub ids_max: usize,
    /// How long quote ids are remembered.
    pub ids_age: Duration,
    /// The most quotes in a batch.
    pub batch_max: usize,
    /// The timeout for answers of owners on other nodes, for forwarded quotes and for joins.
    pub owner_timeout: Duration,
}

impl Default for MarketConfig {
    fn default() -> Self {
        Self {
            shards: 8,
            ring: 512,
            ring_age: Duration::from_secs(60),
            ring_bytes: 64 << 20,
            resume_max: 512,
            stale_after: Duration::from_secs(15),
            forget_after: None,
            symbols: Symbols::Open,
            symbols_max: 100_000,
            out_of_order: OutOfOrder::Reject,
            ts_ahead_max: Duration::from_secs(24 * 3600),
            ids_max: 200_000,
            ids_age: Duration::from_secs(300),
            batch_max: 10_000,
            owner_timeout: Duration::from_secs(2),
        }
    }
}
