//! Connects the bars of a node with its store. The crate `history` has the rules.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tickwire_bars::{BarPrice, Bars, BarsQuery, SeriesBar, row_keys, traded_until};
use tickwire_history::{
    Acquisition, BarChanges, Extent, Host, SeriesSaves,
    charts::Stores,
    keys::{full_key, newest_key, newest_prefix, prefix, prefixes_of},
};
use tickwire_market::{Moment, Symbol};
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_store::{Change, Entry, Store, StoreError};

use super::{Persistence, SAVE_INTERVAL};

/// The row with the newest bars of trades of each symbol, by its key.
pub(super) struct NewestTradeRows(BTreeMap<Bytes, Bytes>);

impl NewestTradeRows {
    pub(super) async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let rows = store.scan(newest_prefix(BarPrice::Trade)).try_concat().await?;
        Ok(Self(rows.into_iter().map(|row| (row.key, row.value)).collect()))
    }

    /// The time up to which the saved bars have the trades of a symbol.
    pub(super) fn until(&self, symbol: &Symbol) -> Option<i64> {
        // Most stores have no trades, and their start must not pay for a key of each symbol.
        self.0.first_key_value()?;
        traded_until(self.0.get(&newest_key(BarPrice::Trade, symbol))?.clone())
    }
}

/// How often a flush checks its progress.
const FLUSH_POLL: Duration = Duration::from_millis(50);

/// One series of the bars of a node.
#[derive(Debug)]
pub struct BarRows<B: SeriesBar> {
    bars: Bars<B>,
    acquisition: Arc<Acquisition>,
    saves: Mutex<SeriesSaves<B>>,
    /// The keys for [`SavedRows::take_unread`].
    unread: Mutex<Vec<Bytes>>,
    flushes: Mutex<Flushes>,
}

/// The number of the latest flush that has reached each stage.
#[derive(Debug, Default)]
struct Flushes {
    requested: u64,
    collected: u64,
    taken: u64,
}

impl<B: SeriesBar> BarRows<B> {
    pub fn new(bars: Bars<B>, acquisition: Arc<Acquisition>) -> Self {
        let saves = Mutex::new(SeriesSaves::new(bars.clone()));
        Self { bars, acquisition, saves, unread: Mutex::default(), flushes: Mutex::default() }
    }
}

impl<B: SeriesBar> SavedRows for BarRows<B> {
    fn prefix(&self) -> &'static [u8] {
        prefix(B::PRICE)
    }

    /// A node can have hundreds of megabytes of bars. [`Acquisition`] reads them while it already serves its clients.
    fn load<'a>(&'a self, _: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        async { Ok(0) }.boxed()
    }

    fn restore(&self, _: Vec<Entry>) -> usize {
        0
    }

    fn save_again(&self) {
        self.bars.save_again();
    }

    fn mark_losses(&self) {
        self.bars.mark_lost_past();
    }

    fn has_backlog(&self) -> bool {
        self.bars.has_backlog()
    }

    fn hold_back(&self, lacks_room: bool) {
        self.bars.set_archive_paused(lacks_room);
    }

    fn can_hold_back(&self) -> bool {
        true
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        async {
            // The bars of a symbol are not saved before its stored ones are loaded.
            self.acquisition.own_rows_read().await;

            self.flushes.lock().requested += 1;
            let number = self.flushes.lock().requested;
            while self.flushes.lock().taken < number {
                tokio::time::sleep(FLUSH_POLL).await;
            }
        }
        .boxed()
    }

    fn collect_unsaved(&self) {
        let mut saves = self.saves.lock();
        let mut flushes = self.flushes.lock();
        if saves.is_idle() {
            flushes.collected = flushes.requested;
        }
        let extent = if flushes.collected > flushes.taken { Extent::All } else { Extent::Due };
        drop(flushes);

        saves.collect(&self.acquisition, Moment::now().unix_us, extent);
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        let mut saved = BarChanges::default();
        let is_taken = self.saves.lock().take(&mut saved);
        if is_last {
            self.saves.lock().take_last(&self.acquisition, Moment::now().unix_us, &mut saved);
        }
        self.unread.lock().extend(saved.unread);

        // A row that is deleted after a wrong clock is written again by the next call.
        if is_taken && saved.changes.iter().all(|change| matches!(change, Change::Put { .. })) {
            let mut flushes = self.flushes.lock();
            flushes.taken = flushes.collected;
        }
        saved.changes
    }

    fn confirm_saved(&self, has_all: bool) {
        self.saves.lock().confirm(has_all);
    }

    fn take_unread(&self) -> Vec<Bytes> {
        std::mem::take(&mut *self.unread.lock())
    }

    fn rows_of(&self, symbol: &Symbol) -> Vec<Vec<u8>> {
        prefixes_of(B::PRICE, symbol).map(Vec::from).into()
    }

    fn forget(&self, symbol: &Symbol, _: u64) {
        self.saves.lock().forget(symbol);
    }
}

impl Host for Persistence {
    fn has_store(&self) -> bool {
        self.is_configured()
    }

    fn is_shared(&self) -> bool {
        self.is_shared()
    }

    fn store(&self) -> Option<Arc<dyn Store>> {
        self.store()
    }

    fn lacks_stores(&self) -> bool {
        !self.absent_nodes(&self.peers.view()).is_empty() || !self.nodes_with_losses(None).is_empty()
    }

    fn lacks_recent_bars(&self) -> bool {
        !self.lately_missing_nodes().is_empty()
    }

    fn removals_applied(&self) -> BoxFuture<'_, ()> {
        self.saved().boxed()
    }
}

impl Stores for Persistence {
    fn absent_nodes(&self) -> Vec<String> {
        self.absent_nodes(&self.peers.view()).into_keys().collect()
    }

    fn nodes_with_losses(&self, from_us: Option<i64>) -> Vec<String> {
        self.nodes_with_losses(from_us)
    }

    fn damaged_nodes(&self, from_us: i64) -> Vec<String> {
        self.damaged_nodes(from_us)
    }

    fn has_new_damage(&self) -> BoxFuture<'_, bool> {
        self.has_new_damage().boxed()
    }
}

impl Persistence {
    /// Resolves when no rows of a query wait for the store. Their bars may have left the memory already.
    pub async fn bars_saved(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) {
        let keys = row_keys(symbol, query.interval, query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX));
        let keys = full_key(price, &keys.start)..full_key(price, &keys.end);
        while self.state.lock().rows.iter().any(|rows| rows.has_any(keys.clone())) {
            tokio::time::sleep(SAVE_INTERVAL / 10).await;
        }
    }
}
