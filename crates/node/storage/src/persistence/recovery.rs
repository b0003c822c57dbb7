//! Saved values that the market gets after the start: those of lost owners, and those of a database that was absent.

use std::time::Duration;

use ::metrics::counter;
use bytes::Bytes;
use tickwire_market::Symbol;
use tickwire_pubsub::ticks_every;
use tickwire_runtime::metrics;
use tickwire_store::{Store, StoreConfig, StoreError, Warning};

use super::{Persistence, QUOTES};

const INTERVAL: Duration = Duration::from_millis(100);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How many symbols are read at the same time.
const READS_MAX: usize = 32;

impl Persistence {
    /// Whether the node has loaded all saved values. Always `true` without a store.
    pub fn is_loaded(&self) -> bool {
        let state = self.state.lock();
        !self.is_configured() || state.is_loaded && !state.lacks_database
    }

    pub fn is_shared(&self) -> bool {
        self.settings.place.as_ref().is_some_and(StoreConfig::is_shared)
    }

    /// Tells the market that it has all saved values, unless one of several databases was absent. When that one
    /// returns, they are loaded again.
    pub(super) async fn end_loading(&self, store: &dyn Store) -> Result<(), StoreError> {
        let lacks_database = self.is_shared() && lacks_database(store).await?;
        let had_lacked = std::mem::replace(&mut self.state.lock().lacks_database, lacks_database);
        if !lacks_database {
            if had_lacked {
                self.market.give_up_unloaded();
            }
            self.market.saved_loaded();
        }
        Ok(())
    }

    /// Reads the values of lost owners from a shared store. It returns only for a single node, or if the store is not
    /// shared.
    pub(super) async fn read_for_lost_owners(&self) {
        if self.peers.is_single_node() || !self.is_shared() {
            return;
        }
        let mut ticks = ticks_every(INTERVAL);
        loop {
            let symbols = self.market.unread_symbols();
            if let Some(store) = self.store().filter(|_| !symbols.is_empty())
                && !matches!(self.read_symbols(&*store, &symbols).await, Ok(true))
            {
                // The task that saves reports a store that does not work.
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            ticks.tick().await;
        }
    }

    /// Returns whether all rows were read.
    async fn read_symbols(&self, store: &dyn Store, symbols: &[Symbol]) -> Result<bool, StoreError> {
        let key = |symbol: &Symbol| Bytes::from([QUOTES, symbol.as_str().as_bytes()].concat());
        // An owner commits to the log until it sees that a node which has started is ready.
        let mut log = self.read_trade_log(store).await?;
        let mut has_all = true;
        for some in symbols.chunks(READS_MAX) {
            let rows = store.read_keys(some.iter().map(key).collect()).await?;
            has_all &= rows.len() == some.len();

            // Only this node reads these rows, so it must pass on the value of a symbol that has a new owner by now.
            let read: Vec<_> = some.iter().filter(|symbol| rows.contains_key(&key(symbol))).cloned().collect();
            let logged = log.take(&read);
            let values = rows.values().flatten().map(|row| row.value.clone());
            let unreadable = self.market.restore_traded(values, false, &logged, |_| None);
            self.market.restore_unsaved(&logged, false);
            counter!(metrics::STORE_UNREADABLE).increment(unreadable as u64);
            read.iter().for_each(|symbol| self.market.mark_restored(symbol));
        }
        Ok(has_all)
    }
}

pub(super) async fn lacks_database(store: &dyn Store) -> Result<bool, StoreError> {
    Ok(store.status().await?.warnings.iter().any(|warning| matches!(warning, Warning::AbsentDatabase(_))))
}
