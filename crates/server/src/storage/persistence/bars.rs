//! Saves bars, and loads them when the node already serves its clients.
//!
//! A node can have hundreds of megabytes of bars, so its clients do not wait for them. It loads only the rows that the memory keeps. With a folder, the
//! node loads those of all its symbols, and sends the bars of symbols that another node owns to that node. A shared database has the rows of all nodes,
//! so each node reads only those of its own symbols.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use ::metrics::counter;
use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, try_join_all},
    stream,
};
use parking_lot::Mutex;
use tickwire_market::{
    Market, Moment, Symbol,
    bars::{Bar, BarAges, BarPrice, Bars, SavedBars, SeriesBar, TradeBar, UnsavedBars, key_prefixes, traded_until},
    unstable::{has_backlog, mark_lost_past, set_archive_paused, unread_rows},
};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};
use tickwire_timing::Backoff;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{bar_history::key_range, pending::key_of};
use crate::runtime::{metrics, saved_rows::SavedRows};

/// The beginning of the keys of a series. Bars of trades have their own, because nodes up to 0.3.0 would drop their sums when they write a row again.
pub(super) const fn prefix(price: BarPrice) -> &'static [u8] {
    match price {
        BarPrice::Mid => b"bars/",
        BarPrice::Trade => b"trades/",
    }
}

/// The beginning of the keys of the rows with the newest bars of each symbol.
pub(super) const fn newest_prefix(price: BarPrice) -> &'static [u8] {
    match price {
        BarPrice::Mid => b"bars/ ",
        BarPrice::Trade => b"trades/ ",
    }
}

/// Whether a row has the newest bars of a symbol.
pub(super) fn is_newest_row(key: &[u8]) -> bool {
    [BarPrice::Mid, BarPrice::Trade].into_iter().any(|price| key.starts_with(newest_prefix(price)))
}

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
        let [key, _] = prefixes_of::<TradeBar>(symbol);
        traded_until(self.0.get(&key[..])?.clone())
    }
}

/// How often this node looks for symbols whose saved bars it should send or read.
const OWNERS_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node keeps the loaded bars of symbols that it should own, until their present owners hand them over.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long rows stay after their symbol has moved to another node, which saves its bars within a minute.
const REMOVE_AFTER: Duration = Duration::from_mins(2);

/// How often a flush checks its progress.
const FLUSH_POLL: Duration = Duration::from_millis(50);

/// How many symbols are read at the same time.
const READS_MAX: usize = 16;

/// The pauses between attempts to load.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), cap: Duration::from_secs(10) };

/// One series of the bars of a node.
#[derive(Debug)]
pub(crate) struct BarRows<B: SeriesBar = Bar> {
    bars: Bars<B>,
    pub(super) market: Market,
    pub(super) is_shared: bool,
    /// How long bars stay in the store.
    pub(super) ages: BarAges,
    pub(super) store: watch::Sender<Option<Arc<dyn Store>>>,
    /// Whether the node has loaded all other data of the store.
    pub(super) is_store_loaded: watch::Sender<bool>,
    /// Whether the bars in the embedded store are loaded, including those of symbols that other nodes own.
    has_loaded_all: AtomicBool,
    /// Copies that are not encoded yet. There are new ones only when these are taken.
    unsaved: Mutex<Option<UnsavedBars>>,
    /// Symbols with loaded bars that may belong to other nodes.
    loaded: Mutex<BTreeSet<Symbol>>,
    /// Rows of symbols that have moved to other nodes.
    unneeded: Mutex<Vec<Change>>,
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

impl<B: SeriesBar> SavedRows for Arc<BarRows<B>> {
    fn prefix(&self) -> &'static [u8] {
        prefix(B::PRICE)
    }

    /// The rows are read by [`run`](BarRows::run).
    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        self.store.send_replace(Some(Arc::clone(store)));
        async { Ok(0) }.boxed()
    }

    fn all_loaded(&self) {
        self.is_store_loaded.send_replace(true);
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        self.add(saved)
    }

    fn save_again(&self) {
        self.bars.save_again();
    }

    fn mark_losses(&self) {
        mark_lost_past(&self.bars);
    }

    fn has_backlog(&self) -> bool {
        has_backlog(&self.bars)
    }

    fn hold_back(&self, lacks_room: bool) {
        set_archive_paused(&self.bars, lacks_room);
    }

    fn can_hold_back(&self) -> bool {
        true
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        async {
            // The bars of a symbol are not saved before its stored ones are loaded.
            let mut loading = self.bars.not_restored(self.market.owned_symbols());
            while !loading.is_empty() {
                tokio::time::sleep(FLUSH_POLL).await;
                loading = self.bars.not_restored(loading);
                loading.retain(|symbol| self.bars.has(symbol));
            }
            self.flushes.lock().requested += 1;
            let number = self.flushes.lock().requested;
            while self.flushes.lock().taken < number {
                tokio::time::sleep(FLUSH_POLL).await;
            }
        }
        .boxed()
    }

    fn collect_unsaved(&self) {
        let mut unsaved = self.unsaved.lock();
        if unsaved.is_none() {
            let is_flush = {
                let mut flushes = self.flushes.lock();
                flushes.collected = flushes.requested;
                flushes.collected > flushes.taken
            };
            *unsaved = Some(self.bars.take_unsaved(Moment::now().unix_us, is_flush));
        }
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        let copied = self.unsaved.lock().take();
        let last = is_last.then(|| self.bars.take_unsaved(Moment::now().unix_us, true));
        let unneeded = std::mem::take(&mut *self.unneeded.lock());

        let unread = copied.iter().chain(&last).flat_map(unread_rows).map(|key| full_key::<B>(key));
        self.unread.lock().extend(unread.chain(unneeded.iter().map(key_of).cloned()));

        let saved: Vec<_> = copied.into_iter().chain(last).flat_map(UnsavedBars::encode).map(change::<B>).collect();
        // A row that is deleted after a wrong clock is written again by the next call.
        if saved.iter().all(|change| matches!(change, Change::Put { .. })) {
            let mut flushes = self.flushes.lock();
            flushes.taken = flushes.collected;
        }
        unneeded.into_iter().chain(saved).collect()
    }

    fn take_unread(&self) -> Vec<Bytes> {
        std::mem::take(&mut *self.unread.lock())
    }

    fn rows_of(&self, symbol: &Symbol) -> Vec<Vec<u8>> {
        prefixes_of::<B>(symbol).into()
    }

    fn forget(&self, symbol: &Symbol, _: u64) {
        if let Some(unsaved) = &mut *self.unsaved.lock() {
            unsaved.forget(symbol);
        }
    }
}

/// The beginnings of the keys of all rows of a symbol.
fn prefixes_of<B: SeriesBar>(symbol: &Symbol) -> [Vec<u8>; 2] {
    key_prefixes(symbol).map(|rest| [prefix(B::PRICE), rest.as_bytes()].concat())
}

fn full_key<B: SeriesBar>(key: &str) -> Bytes {
    [prefix(B::PRICE), key.as_bytes()].concat().into()
}

fn change<B: SeriesBar>(SavedBars { key, position: (clock, seq), value }: SavedBars) -> Change {
    let key = full_key::<B>(&key);
    match value {
        Some(value) => Change::Put { key, stamp: StoreStamp { clock, incarnation: 0, node: 0, seq }, value },
        None => Change::Delete { key, stamp: StoreStamp::MAX },
    }
}

impl<B: SeriesBar> BarRows<B> {
    pub(crate) fn new(bars: Bars<B>, market: Market, is_shared: bool, ages: BarAges) -> Self {
        Self {
            bars,
            market,
            is_shared,
            ages,
            store: watch::Sender::default(),
            is_store_loaded: watch::Sender::new(false),
            has_loaded_all: AtomicBool::new(false),
            unsaved: Mutex::default(),
            loaded: Mutex::default(),
            unneeded: Mutex::default(),
            unread: Mutex::default(),
            flushes: Mutex::default(),
        }
    }

    /// Whether all nodes use the same store.
    pub(crate) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Whether this node has read all saved bars that it is responsible for.
    pub(crate) fn is_loaded(&self) -> bool {
        if self.is_shared {
            self.bars.not_restored(self.market.owned_symbols()).is_empty()
        } else {
            self.has_loaded_all.load(Ordering::Acquire)
        }
    }

    /// Adds saved bars to those in memory. Returns how many rows are unreadable.
    fn add(&self, saved: Vec<Entry>) -> usize {
        let key = |key: &[u8]| String::from_utf8_lossy(&key[prefix(B::PRICE).len()..]).into_owned();
        let restored = self.bars.restore(saved.into_iter().map(|row| (key(&row.key), row.value)));
        if !self.is_shared {
            self.loaded.lock().extend(restored.symbols);
        }
        restored.unreadable
    }

    /// Loads the saved bars, and follows the owners of their symbols until cancelled.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut opened = self.store.subscribe();
        let open = async { opened.wait_for(Option::is_some).await.ok()?.clone() };
        let Some(Some(store)) = cancel.run_until_cancelled(open).await else { return cancel.cancelled().await };
        let work = async { tokio::join!(self.follow_owners(&*store), self.remove_old_bars(&*store)) };
        cancel.run_until_cancelled(work).await;
    }

    /// Loads saved bars, and brings them to the owners of their symbols.
    async fn follow_owners(self: &Arc<Self>, store: &dyn Store) {
        let mut failures = 0;
        while !self.is_shared
            && let Err(error) = self.load_all(store).await
        {
            tracing::warn!(%error, "the saved bars cannot be read; trying again");
            tokio::time::sleep(RETRY.steady_delay_at(failures, fastrand::f64())).await;
            failures = failures.saturating_add(1);
        }
        let (loaded_at, mut moved) = (Instant::now(), BTreeMap::new());
        loop {
            if self.is_shared {
                self.read_own(store).await;
            } else {
                let loaded = std::mem::take(&mut *self.loaded.lock());
                let waiting = self.market.send_loaded_state(loaded, loaded_at.elapsed() < HANDOVER_TIMEOUT);
                self.loaded.lock().extend(waiting);
                self.follow_moved(store, &mut moved).await;
            }
            tokio::time::sleep(OWNERS_INTERVAL).await;
        }
    }

    /// Removes the newest rows of moved symbols, so that a start does not load them. Their bars go to rows that stay.
    async fn follow_moved(&self, store: &dyn Store, moved: &mut BTreeMap<Symbol, Instant>) {
        let taken = self.bars.take_sent().into_iter().filter(|sent| sent.is_taken);
        moved.extend(taken.map(|sent| (sent.symbol, Instant::now())));
        let is_due = |symbol: &Symbol, sent: &mut Instant| sent.elapsed() >= REMOVE_AFTER && !self.bars.has(symbol);
        moved.retain(|symbol, _| !self.bars.has(symbol));
        for (symbol, _) in moved.extract_if(.., is_due) {
            // The rows of complete bars stay: the new owner has only those that were in memory.
            let [newest, _] = prefixes_of::<B>(&symbol);
            let Ok(rows) = store.scan(&newest).try_concat().await else { continue };
            let delete = |Entry { key, stamp, .. }| Change::Delete { key, stamp };
            self.unneeded.lock().extend(rows.into_iter().map(delete));
        }
    }

    async fn load_all(self: &Arc<Self>, store: &dyn Store) -> Result<(), StoreError> {
        let began = Instant::now();
        let (mut chunks, mut symbols) = (store.scan(newest_prefix(B::PRICE)), 0);
        while let Some(chunk) = chunks.try_next().await? {
            symbols += chunk.len();
            for newest in chunk {
                let rows = self.with_kept_rows(store, newest).await?;
                let (this, decoding) = (Arc::clone(self), Instant::now());
                // A panic counts as one unreadable row.
                let unreadable = tokio::task::spawn_blocking(move || this.add(rows)).await.unwrap_or(1);
                counter!(metrics::STORE_UNREADABLE).increment(unreadable as u64);
                // Clients get at least half of the time of a core.
                tokio::time::sleep(decoding.elapsed()).await;
            }
        }
        self.bars.set_restored();
        self.has_loaded_all.store(true, Ordering::Release);
        tracing::info!(symbols, took = ?began.elapsed(), "loaded the saved bars");
        Ok(())
    }

    /// A row with the newest bars of a symbol, and the other rows that the memory keeps.
    async fn with_kept_rows(&self, store: &dyn Store, newest: Entry) -> Result<Vec<Entry>, StoreError> {
        let key = String::from_utf8_lossy(&newest.key[prefix(B::PRICE).len()..]);
        let kept = self.bars.kept_rows(&key, newest.value.clone());
        let kept = kept.iter().map(|keys| store.scan_range(key_range(B::PRICE, keys)).try_concat());
        let mut rows = try_join_all(kept).await?.concat();
        rows.push(newest);
        Ok(rows)
    }

    async fn read(&self, store: &dyn Store, symbol: &Symbol) -> Result<Vec<Entry>, StoreError> {
        let [newest, _] = prefixes_of::<B>(symbol);
        match store.scan(&newest).try_concat().await?.pop() {
            Some(newest) => self.with_kept_rows(store, newest).await,
            None => Ok(Vec::new()),
        }
    }

    /// Reads the bars of symbols that this node owns since the last call.
    async fn read_own(self: &Arc<Self>, store: &dyn Store) {
        let new = self.bars.not_restored(self.market.owned_symbols());
        stream::iter(new)
            .for_each_concurrent(READS_MAX, |symbol| async move {
                match self.read(store, &symbol).await {
                    Ok(rows) => {
                        counter!(metrics::STORE_UNREADABLE).increment(self.add(rows) as u64);
                        self.bars.set_symbol_restored(&symbol);
                    }
                    // The next call tries again.
                    Err(error) => tracing::debug!(%symbol, %error, "saved bars cannot be read"),
                }
            })
            .await;
    }
}
