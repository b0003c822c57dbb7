//! The one way in which a node gets the saved bars of a symbol.
//!
//! Whenever a symbol comes to a node, by a start, a first quote, a handover or a takeover, the node reads its recent
//! rows from every store. When another node returns, its store is read for all symbols. Restoring a row twice changes
//! nothing, so no node has to know who saved what. Quotes never wait for any of this.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join3},
    stream::FuturesUnordered,
};
use parking_lot::{Mutex, MutexGuard};
use tickwire_bars::{
    Bars, BarsQuery, HistoryMutation, RowOrigin, SeriesAnswer, SeriesBar, StoreProgress, StoresRead, TradeBar,
    UnsavedBars, metrics::QUEUE_DEPTH,
};
use tickwire_faults::mutated;
use tickwire_market::{Market, ReadAt, Symbol, UpdateTap as _};
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, PeerClient},
};
use tickwire_store::Store;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use crate::{
    expired::protect_expired,
    keys::short_key,
    metrics::UNREADABLE,
    recent_rows::{Row, SymbolRows, read_recent},
    unread::{Lack, Ticket, UnreadSymbols},
    wire::ReadRecentRows,
};

/// How long another node may take to answer.
const DEADLINE: Duration = Duration::from_secs(5);

/// The time in which a working store commits the last bars of a symbol that has moved.
const SAVE_TIME: Duration = Duration::from_millis(500);

/// How long other symbols wait while the rows of a removed one are deleted.
const REMOVAL_WAIT: Duration = Duration::from_secs(2);

/// The pause after a store has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How often postponed reads are looked for, and how often absent stores are if there is nothing to read.
const BUSY_POLL: Duration = Duration::from_millis(20);
const IDLE_POLL: Duration = Duration::from_secs(1);

/// What a node knows about its store and those of the others.
pub trait Host: Send + Sync {
    /// Whether the node is set up with a store.
    fn has_store(&self) -> bool;

    /// Whether all nodes use the same one.
    fn is_shared(&self) -> bool;

    /// The store, once it is open.
    fn store(&self) -> Option<Arc<dyn Store>>;

    /// Whether the store of another node is absent, or any store has lost bars.
    fn lacks_stores(&self) -> bool;

    /// Whether that concerns bars of the last day.
    fn lacks_recent_bars(&self) -> bool;

    /// Resolves when the store has deleted the rows of all symbols that were removed until now.
    fn removals_applied(&self) -> BoxFuture<'_, ()>;
}

/// Brings the saved bars of a node's symbols into its memory.
#[derive(Debug)]
pub struct Acquisition {
    pub(crate) market: Market,
    pub(crate) peers: PeerClient,
    pub(crate) mid: Bars,
    pub(crate) trades: Bars<TradeBar>,
    /// `None` on a node that saves no bars. A save locks it while it holds the bars, so never the other way round.
    unread: Option<Mutex<UnreadSymbols>>,
    view_changed: Notify,
}

impl Acquisition {
    /// Create it before the market has symbols. `is_saved` says whether the node has a store for bars.
    #[must_use]
    pub fn new(market: Market, peers: PeerClient, mid: Bars, trades: Bars<TradeBar>, is_saved: bool) -> Self {
        market.fold_trades_into(&trades);
        let unread = is_saved.then(|| {
            market.acquired_symbols().take();
            Mutex::new(UnreadSymbols::new(peers.local().clone()))
        });
        Self { market, peers, mid, trades, unread, view_changed: Notify::new() }
    }

    /// The list, with all symbols that have come until now.
    fn unread(&self) -> Option<MutexGuard<'_, UnreadSymbols>> {
        let mut unread = self.unread.as_ref()?.lock();
        for (symbol, at) in self.market.acquired_symbols().take() {
            match at {
                ReadAt::Now => unread.acquire(symbol, Instant::now()),
                ReadAt::FirstQuote => unread.acquire_new(symbol, Instant::now()),
                ReadAt::AfterNextSaves => unread.acquire_again(symbol, Instant::now() + SAVE_TIME),
            }
        }
        Some(unread)
    }

    /// Whether this node answers for the bars of a symbol now. If its rows are still unread, they are read next.
    pub fn answers_for(&self, symbol: &Symbol) -> bool {
        self.market.has_derived_state(symbol)
            && self.unread().is_none_or(|mut unread| !unread.delays_reader(symbol, Instant::now()))
            && !self.trades.is_starting(symbol)
    }

    /// Whether every store has been read for a symbol.
    fn is_complete(&self, symbol: &Symbol) -> bool {
        self.unread().is_none_or(|unread| unread.is_complete(symbol))
    }

    /// Whether the bars of a symbol can be saved. If not, its rows are read soon.
    fn may_save(&self, symbol: &Symbol) -> bool {
        self.unread().is_none_or(|mut unread| !unread.delays_save(symbol, Instant::now()))
    }

    /// Whether the newest bars in memory may be an outdated copy, because later ones are in a store that is not read.
    pub fn may_be_outdated(&self, symbol: &Symbol) -> bool {
        self.unread().is_some_and(|unread| unread.may_be_outdated(symbol))
    }

    /// Resolves when the bars of all symbols that are here now can be saved.
    pub async fn own_rows_read(&self) {
        let symbols: Vec<_> = self.unread().iter().flat_map(|unread| unread.own_or_new().cloned()).collect();
        for symbol in &symbols {
            while self.unread().is_some_and(|unread| unread.blocks_save(symbol, Instant::now())) {
                sleep(BUSY_POLL).await;
            }
        }
    }

    /// The number of reads that are still to come.
    pub fn backlog(&self) -> usize {
        self.unread().map_or(0, |unread| unread.backlog())
    }

    /// Sets the gauge for that number. Call it when metrics are read.
    pub fn sample(&self) {
        metrics::gauge!(QUEUE_DEPTH, "queue" => "saved_bars").set(u32::try_from(self.backlog()).unwrap_or(u32::MAX));
    }

    /// The names of the nodes whose stores have had unread bars for a while.
    pub fn unread_nodes(&self) -> Vec<String> {
        let now = Instant::now();
        self.unread().iter().flat_map(|unread| unread.behind(now)).map(|node| node.name.to_string()).collect()
    }

    /// The bars in memory. While a store is unread, the answer leaves the restored ones to the stores.
    pub fn read<B: SeriesBar>(&self, bars: &Bars<B>, symbol: &Symbol, query: BarsQuery) -> SeriesAnswer {
        let is_complete = self.is_complete(symbol) || mutated(HistoryMutation::PartialPastTrusted);
        let mut answer = bars.read_live(symbol, query);

        if !is_complete && let Some(oldest) = &mut answer.prices.oldest {
            *oldest = bars.built_from(symbol, query.interval).unwrap_or(i64::MAX);
        }
        answer
    }

    /// The bars that should be saved now. Those of a symbol wait for its own rows, unless the node stops.
    pub(crate) fn take_unsaved<B: SeriesBar>(&self, bars: &Bars<B>, now_us: i64, extent: Extent) -> UnsavedBars {
        let is_store_absent = self.unread().is_some_and(|unread| unread.lacks_stores());
        let is_read = |symbol: &Symbol| extent == Extent::Last || self.may_save(symbol);
        let read_again = |symbol: &Symbol| self.market.acquired_symbols().note_again(symbol);
        let stores = StoresRead { is_read: &is_read, read_again: &read_again, is_store_absent };
        bars.take_unsaved_if(now_us, extent != Extent::Due, stores)
    }

    /// Answers other nodes, and follows them.
    pub fn register(self: &Arc<Self>, host: Arc<dyn Host>, handlers: &mut Handlers) {
        let this = Arc::clone(self);
        handlers.on_view_changed(move |_| this.view_changed.notify_one());

        let this = Arc::clone(self);
        handlers.serve(move |_, ReadRecentRows(symbols)| {
            let (this, host) = (Arc::clone(&this), Arc::clone(&host));
            async move { this.read_for_peer(&*host, &symbols).await }
        });
    }

    /// Reads the stores and continues the bars of trades. It never returns.
    pub async fn run(&self, host: &dyn Host) {
        let progress =
            |symbol: &Symbol| self.unread().map_or(StoreProgress::Complete, |unread| unread.progress(symbol));
        join3(
            self.read_stores(host),
            self.market.start_bars(&self.trades, progress),
            self.market.copy_heads(&self.trades),
        )
        .await;
    }

    /// It returns only on a node that saves no bars.
    async fn read_stores(&self, host: &dyn Host) {
        // An earlier call may have ended with a panic.
        self.unread().into_iter().for_each(|mut unread| unread.end_all_reads());

        let mut reads = FuturesUnordered::new();
        loop {
            self.follow_peers(host);
            let Some(due) = self.unread().map(|mut unread| unread.begin_reads(Instant::now())) else { return };
            for (node, batch) in due {
                reads.push(self.load(host, node, batch));
            }

            tokio::select! {
                biased;
                Some(()) = reads.next() => {}
                () = self.market.acquired_symbols().noted() => {}
                () = self.view_changed.notified() => {}
                () = sleep(if self.backlog() > 0 { BUSY_POLL } else { IDLE_POLL }) => {}
            }
        }
    }

    fn follow_peers(&self, host: &dyn Host) {
        // A node that leaves or returns in between must count as a peer or as absent.
        let lacked_stores = host.lacks_stores();
        let view = self.peers.view();
        let lack = match lacked_stores || host.lacks_stores() {
            true if host.lacks_recent_bars() => Lack::RecentBars,
            true => Lack::OldBars,
            false => Lack::Nothing,
        };

        let have_stores = !host.is_shared() && !mutated(HistoryMutation::OtherStoresUnread);
        let nodes = view.members().iter().map(|member| member.node.clone());
        let peers: Vec<_> = nodes.filter(|node| have_stores && node != view.local()).collect();
        let has_new = self.unread().is_some_and(|unread| !peers.iter().all(|peer| unread.knows(peer)));
        let owned = if has_new { self.market.owned_symbols() } else { Vec::new() };

        self.unread().into_iter().for_each(|mut unread| unread.set_peers(&peers, &owned, lack, Instant::now()));
    }

    /// Loads some symbols from the store of one node.
    async fn load(&self, host: &dyn Host, node: NodeId, batch: Vec<(Symbol, Ticket)>) {
        let removals: Vec<_> = batch.iter().map(|(symbol, _)| self.market.deleted_us(symbol)).collect();
        let answer = self.fetch(host, &node, batch.iter().map(|(symbol, _)| symbol.clone()).collect()).await;
        // The read itself can have met damage.
        self.follow_peers(host);
        let has_failed = answer.is_empty();
        self.unread().into_iter().for_each(|mut unread| unread.set_failed(&node, has_failed));

        let began = Instant::now();
        for (((symbol, ticket), removal), rows) in batch.iter().zip(removals).zip(answer) {
            let is_removed = || self.market.deleted_us(symbol) > removal;
            if let Some(rows) = &rows
                && !is_removed()
                && self.unread().is_some_and(|it| it.is_new(symbol) && it.is_current(&node, symbol, *ticket))
            {
                protect_expired(&self.market, &self.mid, symbol, rows).await;
                protect_expired(&self.market, &self.trades, symbol, rows).await;
            }

            let rows = rows.filter(|_| !is_removed());
            let has_rows = rows.as_ref().is_some_and(|rows| !rows.is_empty());
            self.apply(&node, symbol, *ticket, rows);

            if has_rows && is_removed() {
                self.mid.forget(symbol);
                self.trades.forget(symbol);
            }
            if has_rows {
                tokio::task::yield_now().await;
            }
        }

        // Clients get at least half of the time of a core.
        sleep(if has_failed { RETRY_PAUSE } else { began.elapsed().min(BUSY_POLL) }).await;
        self.unread().into_iter().for_each(|mut unread| unread.end_read(&node));
    }

    /// The rows of the first symbols. There are none if the store does not answer.
    async fn fetch(&self, host: &dyn Host, node: &NodeId, symbols: Vec<Symbol>) -> Vec<SymbolRows> {
        if node == self.peers.local() {
            // The bars of the previous owner come first, because they tell which saved bars are mere copies.
            return self.read_store(host, &symbols, |symbol| self.market.has_derived_state(symbol)).await;
        }

        // In this time, a peer that has just returned hears of the removals.
        self.await_removals(host, &symbols).await;
        self.peers.ask(node, &ReadRecentRows(symbols), DEADLINE).await.unwrap_or_default()
    }

    async fn read_for_peer(&self, host: &dyn Host, symbols: &[Symbol]) -> Vec<SymbolRows> {
        if !host.has_store() {
            return vec![Some(Vec::new()); symbols.len()];
        }

        // Bars that are still in memory here go first, or the owner could add them to their own saved copies.
        let is_held = |symbol: &&Symbol| self.mid.holds_bars(symbol) || self.trades.holds_bars(symbol);
        let held: BTreeSet<_> = symbols.iter().filter(is_held).cloned().collect();
        drop(self.market.send_loaded_state(held.clone(), false));

        self.read_store(host, symbols, |symbol| !held.contains(symbol)).await
    }

    /// Waits for the removals among these symbols, or a new quote would bring their old rows back. Returns the symbols
    /// whose rows may still be in the store.
    async fn await_removals(&self, host: &dyn Host, symbols: &[Symbol]) -> BTreeSet<Symbol> {
        let is_removed = |symbol: &&Symbol| self.market.deleted_us(symbol).is_some();
        let removed: BTreeSet<_> = symbols.iter().filter(is_removed).cloned().collect();
        let is_done = removed.is_empty() || timeout(REMOVAL_WAIT, host.removals_applied()).await.is_ok();
        if is_done { BTreeSet::new() } else { removed }
    }

    async fn read_store(
        &self,
        host: &dyn Host,
        symbols: &[Symbol],
        is_due: impl Fn(&Symbol) -> bool + Sync,
    ) -> Vec<SymbolRows> {
        let Some(store) = host.store() else { return Vec::new() };
        let removed = self.await_removals(host, symbols).await;

        let is_due = |symbol: &Symbol| !removed.contains(symbol) && is_due(symbol);
        let rows = read_recent(&*store, (&self.mid, &self.trades), symbols, is_due).await;
        // The task that saves reports a store that does not work.
        rows.inspect_err(|error| tracing::debug!(%error, "saved bars cannot be read")).unwrap_or_default()
    }

    fn apply(&self, node: &NodeId, symbol: &Symbol, ticket: Ticket, rows: SymbolRows) {
        let current = || self.unread().filter(|unread| unread.is_current(node, symbol, ticket));
        let is_owned = self.market.own_event_us(symbol).is_some();
        let rows = match (current(), rows) {
            (None, _) => return,
            (Some(mut unread), _) if !is_owned => return unread.release(symbol),
            (Some(mut unread), None) => return unread.postpone(node, symbol, Instant::now()),
            (Some(_), Some(rows)) => rows,
        };

        let origin = if node == self.peers.local() { RowOrigin::OwnStore } else { RowOrigin::OtherStore };
        let unreadable = restore(&self.mid, &rows, origin) + restore(&self.trades, &rows, origin);

        let Some(mut unread) = current() else { return };
        if unreadable > 0 {
            metrics::counter!(UNREADABLE).increment(unreadable as u64);
            unread.set_damaged(symbol);
        }
        unread.set_read(node, symbol, Instant::now());
        self.market.note_stores_read(symbol);
    }
}

/// Which bars a save takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Those whose turn it is.
    Due,
    /// All, for an export.
    All,
    /// All, because the node stops.
    Last,
}

/// Returns how many rows are unreadable.
fn restore<B: SeriesBar>(bars: &Bars<B>, rows: &[Row], origin: RowOrigin) -> usize {
    let own = rows.iter().filter_map(|row| Some((short_key(B::PRICE, &row.key)?, row.value.clone())));
    bars.restore_rows(own.collect(), origin)
}
