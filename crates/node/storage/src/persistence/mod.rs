//! Keeps the last values of symbols and their bars in a store, so that they survive restarts.
//!
//! The store never delays a quote: the market only notes which symbols have changed, and one task saves their newest values.

mod background;
mod bars;
mod cache;
mod closing;
mod cluster;
mod damage;
mod damaged_rows;
mod directories;
mod disk;
mod flush;
mod free_space;
mod history_health;
pub mod imported;
mod pending;
mod readable;
mod recovery;
mod removal;
mod removed_symbols;
mod retirement;
mod rooms;
mod second_copies;
mod start;
mod status;
mod trade_log;
pub mod wire;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use ::metrics::{counter, gauge};
use futures_util::{
    TryStreamExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tickwire_config::StoreSettings;
use tickwire_history::save_changes;
use tickwire_market::{Market, Symbol, UnsavedValues};
use tickwire_pubsub::{MemberState, requests::PeerClient};
use tickwire_runtime::{metrics, saved_rows::SavedRows};
use tickwire_store::{Change, DiskSpace, Store, StoreError, StoreStamp};
use tickwire_timing::Backoff;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Notify, watch},
    time::MissedTickBehavior,
};
use tokio_util::sync::CancellationToken;

use self::{
    background::Background,
    bars::NewestTradeRows,
    cache::QuoteCache,
    damaged_rows::DamagedRows,
    directories::Directories,
    pending::{BATCH, PendingChanges, quote_change},
    start::TradeAdmission,
    trade_log::TradeLog,
};
pub use self::{
    bars::BarRows,
    history_health::{HistoryFault, HistoryHealth},
    removed_symbols::RemovedSymbols,
    rooms::RoomRows,
};
pub(crate) use self::{free_space::compact_if_mostly_free, pending::QUOTES, readable::is_readable, status::describe};

/// How often changed values are saved. After a crash, the changes of this time are missing.
const SAVE_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest time between two reloads of newer values that other nodes have saved. Without it, two nodes that both
/// believe they own a symbol would overtake each other all the time.
const RESTORE_INTERVAL: Duration = Duration::from_secs(10);

/// How often the size of the store is read.
const STATUS_INTERVAL: Duration = Duration::from_secs(30);

/// The pauses between attempts while the store does not work.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), cap: Duration::from_secs(10) };

/// The most rows that wait to be saved. Further changes stay in the parts of the node that made them.
const WAITING_ROWS_MAX: usize = 5_000;

/// How many rows are saved between two saves of the last values.
const ROWS_PER_SAVE: usize = 10_000;

/// The most rows that wait for an absent database while others work. When it returns, all rows are saved again.
const HELD_UP_ROWS_MAX: usize = 20_000;

/// No row has this key. Deleting it changes nothing, and fails if the store refuses changes.
const PROBE_KEY: &str = "probe";

type Opening = Shared<BoxFuture<'static, Result<Arc<dyn Store>, StoreError>>>;

/// The store of a node and its state.
#[derive(Debug)]
pub struct Persistence {
    settings: StoreSettings,
    market: Market,
    /// The parts of the node that save rows besides the last values, such as bars and rooms.
    rows: OnceLock<Vec<Box<dyn SavedRows>>>,
    store: Mutex<Option<Arc<dyn Store>>>,
    opening: Mutex<Option<Opening>>,
    cache: Option<Arc<QuoteCache>>,
    state: Mutex<State>,
    /// The number of successful saves.
    saves: watch::Sender<u64>,
    /// Changes of the register of data directories are saved one at a time.
    register_turn: tokio::sync::Mutex<()>,
    /// Locked from reading stored bars until committing their union with new ones, so that no update is lost.
    union_turn: tokio::sync::Mutex<()>,
    /// Locked during each commit of trades.
    trade_log: tokio::sync::Mutex<TradeLog>,
    /// Wakes the task that reads the status, for example when the store may have lost changes.
    status_due: Notify,
    /// Also locked while the rows of another node are saved, so that a retirement cannot begin in between.
    is_retiring: tokio::sync::Mutex<bool>,
    /// When the node has started.
    began: Instant,
    /// The nodes of the cluster.
    peers: PeerClient,
    /// The low-priority thread that encodes and saves values. `None` without a store.
    background: Option<Background>,
}

#[derive(Debug, Default)]
struct State {
    is_loaded: bool,
    admission: TradeAdmission,
    /// Whether one of several databases was absent when the values were loaded.
    lacks_database: bool,
    /// Whether the store has accepted a commit since the start and since its last failure.
    is_writable: bool,
    /// The number of batches that the store has accepted.
    commits: u64,
    /// Why the last attempt failed.
    problem: Option<String>,
    has_left_unsaved: bool,
    /// The warnings of a store that works. `None` until the status was read once.
    warnings: Option<Vec<String>>,
    quotes: PendingChanges,
    /// In the order of [`Persistence::rows`].
    rows: Vec<PendingChanges>,
    /// Another node has saved values of a later epoch, and this node must continue from there.
    is_outdated: bool,
    restored_at: Option<Instant>,
    directories: Directories,
    /// Symbols that were removed and still have rows, with the clocks of their removals.
    removed: VecDeque<(Symbol, u64)>,
    /// Whether the store has reached `store.bytes`, or its disk is nearly full.
    is_full: bool,
    /// The size of the store when its status was last read.
    bytes: u64,
    /// The disk of an embedded store at that time.
    disk: Option<DiskSpace>,
    has_damaged_file: bool,
    damaged_rows: DamagedRows,
    /// The time of the latest damage that the register of data directories has.
    noted_damage_us: Option<u64>,
    /// [`tickwire_store::Status::returned_databases`] when the status was last read.
    returned_databases: u64,
    /// [`tickwire_store::Status::resets`] when the status was last read.
    resets: Option<u64>,
}

/// The origin of a batch.
#[derive(Debug, Clone, Copy)]
enum Part {
    Quotes,
    /// With its index in [`Persistence::rows`].
    Rows(usize),
}

impl State {
    fn pending(&mut self, part: Part) -> &mut PendingChanges {
        match part {
            Part::Quotes => &mut self.quotes,
            Part::Rows(index) => &mut self.rows[index],
        }
    }

    /// How long the oldest change has been waiting, in seconds.
    fn lag(&self, now: Instant) -> f64 {
        let lags = self.rows.iter().chain([&self.quotes]).map(|pending| pending.lag(now));
        lags.max().unwrap_or_default().as_secs_f64()
    }
}

impl Persistence {
    pub fn new(settings: StoreSettings, market: Market, peers: PeerClient) -> std::io::Result<Self> {
        let background = settings.place.is_some().then(Background::new).transpose()?;
        if settings.place.is_some() {
            market.expect_saved();
            market.set_can_save(false);
            market.log_trades();
        }

        let cache = settings.cache.clone().map(QuoteCache::new).map(Arc::new);
        Ok(Self {
            settings,
            market,
            rows: OnceLock::new(),
            store: Mutex::default(),
            opening: Mutex::default(),
            cache,
            state: Mutex::default(),
            saves: watch::Sender::new(0),
            register_turn: tokio::sync::Mutex::default(),
            union_turn: tokio::sync::Mutex::default(),
            trade_log: tokio::sync::Mutex::default(),
            status_due: Notify::new(),
            is_retiring: tokio::sync::Mutex::default(),
            began: Instant::now(),
            peers,
            background,
        })
    }

    /// Sets the parts that keep rows in the store. Call it once, before the store is loaded.
    pub fn set_rows(&self, rows: Vec<Box<dyn SavedRows>>) {
        self.state.lock().rows.resize_with(rows.len(), PendingChanges::default);
        self.rows.set(rows).expect("a node is built once");
    }

    fn rows(&self) -> &[Box<dyn SavedRows>] {
        self.rows.get().map_or(&[], Vec::as_slice)
    }

    /// How long the oldest change has been waiting, in seconds. Until the store is open, that is every change since the start.
    fn lag(&self) -> f64 {
        match &*self.store.lock() {
            Some(_) => self.state.lock().lag(Instant::now()),
            None => self.began.elapsed().as_secs_f64(),
        }
    }

    /// Whether a store is configured.
    pub fn is_configured(&self) -> bool {
        self.settings.place.is_some()
    }

    async fn load(&self) -> Result<(), StoreError> {
        let Some(place) = &self.settings.place else { return Ok(()) };
        let began = Instant::now();
        let store = self.opened(place).await?;
        self.load_nodes(&*store).await?;
        let symbols = self.restore(&*store).await?;
        self.end_loading(&*store).await?;
        for rows in self.rows() {
            counter!(metrics::STORE_UNREADABLE).increment(rows.load(&store).await? as u64);
        }
        {
            let mut state = self.state.lock();
            state.is_loaded = true;
            state.problem = None;
        }
        gauge!(metrics::STORE_UP).set(1.0);
        tracing::info!(symbols, took = ?began.elapsed(), "loaded the saved values");
        Ok(())
    }

    /// Passes all saved values to the market. Returns their number.
    async fn restore(&self, store: &dyn Store) -> Result<usize, StoreError> {
        let is_shared = self.is_shared();
        let traded = Arc::new(NewestTradeRows::read(store).await?);
        let logged = Arc::new(self.read_trade_log(store).await?);
        let mut entries = store.scan(QUOTES);
        let (mut next, mut symbols) = (entries.try_next().await?, 0);
        while let Some(chunk) = next {
            symbols += chunk.len();
            if let Some(cache) = &self.cache {
                cache.add_saved(&chunk);
            }
            let market = self.market.clone();
            let traded = Arc::clone(&traded);
            let logged = Arc::clone(&logged);
            let values = chunk.into_iter().map(|entry| entry.value);
            let restore = move || market.restore_traded(values, is_shared, &logged, |symbol| traded.until(symbol));
            // The store reads the next values in the meantime.
            let (restored, following) = tokio::join!(tokio::task::spawn_blocking(restore), entries.try_next());
            // A panic counts as one unreadable value.
            counter!(metrics::STORE_UNREADABLE).increment(restored.unwrap_or(1) as u64);
            next = following?;
        }
        self.market.restore_unsaved(&logged, is_shared);
        if let Some(cache) = &self.cache {
            cache.filled();
        }
        Ok(symbols)
    }

    /// Saves changed values until cancelled, and once more then.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        if !self.is_configured() {
            return cancel.cancelled().await;
        }
        tokio::join!(
            self.save_periodically(&cancel),
            self.watch_store(&cancel),
            cancel.run_until_cancelled(self.run_trade_log()),
            cancel.run_until_cancelled(self.verify_periodically()),
            cancel.run_until_cancelled(self.read_for_lost_owners())
        );
    }

    /// Reads the status of the store, and removes what is no longer needed, until cancelled.
    async fn watch_store(self: &Arc<Self>, cancel: &CancellationToken) {
        let mut saves = self.saves.subscribe();
        // The first save opens the store.
        if !matches!(cancel.run_until_cancelled(saves.changed()).await, Some(Ok(()))) {
            return;
        }
        // When a machine starts, its clock can be wrong for some minutes, and other nodes may be starting too. So no symbol expires at once.
        let mut tidied_at = Instant::now();
        while !cancel.is_cancelled() {
            let store = self.store.lock().clone();
            if let Some(store) = store.filter(|_| self.state.lock().problem.is_none()) {
                cancel.run_until_cancelled(self.read_status(&*store)).await;
                if tidied_at.elapsed() >= self.expiry_interval() {
                    tidied_at = Instant::now();
                    cancel.run_until_cancelled(self.tidy(store)).await;
                }
            }

            tokio::select! {
                () = tokio::time::sleep(STATUS_INTERVAL.min(self.expiry_interval())) => {}
                () = self.disk_changed() => {}
                () = self.status_due.notified() => {}
                () = cancel.cancelled() => {}
            }
        }
    }

    async fn save_periodically(self: &Arc<Self>, cancel: &CancellationToken) {
        // With aligned ticks, all nodes would save at the same moment, and beside their other periodic work.
        let mut ticks = tokio::time::interval(SAVE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut failures, mut is_stuck) = (0, false);
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            let mut save = Box::pin(self.save(false));
            let Some(saved) = cancel.run_until_cancelled(&mut save).await else {
                // This save has already taken values from the market, which the final save would miss.
                is_stuck = self.unless_stuck(save).await.is_none();
                break;
            };
            if let Err(error) = saved {
                if failures == 0 {
                    tracing::error!(%error, "the store does not work: quotes flow on, and their newest values wait to be saved");
                }
                self.failed(&error);
                cancel.run_until_cancelled(tokio::time::sleep(RETRY.steady_delay_at(failures, fastrand::f64()))).await;
                failures = failures.saturating_add(1);
                continue;
            }
            self.state.lock().problem = None;
            if std::mem::take(&mut failures) > 0 {
                tracing::info!("the store works again");
                self.status_due.notify_one();
            }
            gauge!(metrics::STORE_UP).set(1.0);
        }
        Box::pin(self.close(is_stuck)).await;
    }

    /// Writes changed values to the cache until cancelled.
    pub async fn run_cache(self: Arc<Self>, cancel: CancellationToken) {
        let (Some(cache), Some(background)) = (&self.cache, &self.background) else {
            return cancel.cancelled().await;
        };
        while !cancel.is_cancelled() {
            let (cache, cancelled) = (Arc::clone(cache), cancel.clone());
            if background.run(async move { cache.run(cancelled).await }).await.is_none() {
                // It panicked.
                cancel.run_until_cancelled(tokio::time::sleep(RETRY.cap)).await;
            }
        }
    }

    /// Removes symbols that are no longer needed.
    async fn tidy(self: &Arc<Self>, store: Arc<dyn Store>) {
        let Some(background) = &self.background else { return };
        let this = Arc::clone(self);
        if let Some(Err(error)) = background.run(async move { this.remove_expired(&*store).await }).await {
            self.failed(&error);
        }
    }

    /// Saves everything that has changed since the last call. `is_last` means that the node stops.
    async fn save(self: &Arc<Self>, is_last: bool) -> Result<(), StoreError> {
        const MANY_SYMBOLS: usize = 2_000;
        let is_loaded = self.state.lock().is_loaded;
        if !is_loaded {
            // New epochs must be later than the saved ones, so the saved values come first.
            self.load().await?;
        }
        let (Some(store), Some(background)) = (self.store.lock().clone(), &self.background) else { return Ok(()) };

        // The rows come first, so that no saved bar has a trade that the saved value lacks.
        self.hold_back_rows(is_last);
        let collect = || self.rows().iter().for_each(|rows| rows.collect_unsaved());
        // The bars of many symbols take milliseconds, in which another thread must take over the links and requests of this one.
        let is_long = self.market.symbols() >= MANY_SYMBOLS;
        if is_long && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            tokio::task::block_in_place(collect);
        } else {
            collect();
        }

        // This locks the shards for a moment, so it must not happen at a low priority.
        let unsaved = if is_last { self.market.take_final() } else { self.market.take_unsaved() };
        // A saved value must not count trades that the log lacks.
        let logged = self.log_trades(&*store).await.map(drop);

        let (this, values_store) = (Arc::clone(self), Arc::clone(&store));
        let save = async move { this.save_values(&*values_store, unsaved, logged, is_last).await };
        let saved = background.run(save).await;
        if saved.transpose()?.unwrap_or(false) {
            // The cause can also be a database that has lost commits, which the status shows.
            self.status_due.notify_one();
            self.restore(&*store).await?;
        }
        Ok(())
    }

    /// Tells each part whether the store has room for its rows.
    fn hold_back_rows(&self, is_last: bool) {
        let view = self.peers.view();
        let is_leaving = is_last || view.member(view.local()).is_some_and(|own| own.state == MemberState::Draining);
        for (index, rows) in self.rows().iter().enumerate().filter(|(_, rows)| rows.can_hold_back()) {
            let state = self.state.lock();
            // Raising `store.bytes` takes a restart, which should not cost the bars that wait for it.
            let may_exceed = is_leaving && state.disk.is_none_or(DiskSpace::has_spare_room);
            let held_up = state.rows[index].len() - state.rows[index].due();
            let lacks_room = (state.is_full && !may_exceed) || held_up >= HELD_UP_ROWS_MAX;
            drop(state);
            rows.hold_back(lacks_room);
        }
    }

    /// Returns whether this node must reload the store, because other nodes have saved newer values.
    async fn save_values(
        &self,
        store: &dyn Store,
        unsaved: UnsavedValues,
        logged: Result<(), StoreError>,
        is_last: bool,
    ) -> Result<bool, StoreError> {
        let expired = unsaved.expired();
        let changed = unsaved.encode();
        let quotes = {
            let (mut state, now) = (self.state.lock(), Instant::now());
            for removed in changed.iter().filter(|saved| saved.value.is_none()) {
                self.rows().iter().for_each(|rows| rows.forget(&removed.symbol, removed.stamp.epoch.clock));
                // The bars of a quiet symbol have their own retention.
                if !expired.contains(&removed.symbol) {
                    self.note_removed(&mut state, &removed.symbol, removed.stamp.epoch.clock);
                }
            }
            for change in changed.into_iter().map(quote_change) {
                self.cache.iter().for_each(|cache| cache.add(&change));
                state.quotes.add(change, now);
            }
            state.quotes.batches(now, usize::MAX)
        };

        logged?;
        let was_down = self.state.lock().problem.is_some();
        if was_down && self.is_shared() {
            // The database may have lost changes. The gap in the history must be marked before later bars are saved.
            self.probe(store).await?;
            self.read_status(store).await;
        }

        let mut gathered = Vec::new();
        for changes in quotes {
            self.gather(store, &mut gathered, Part::Quotes, changes).await?;
        }
        self.remove_rows(store).await?;
        let is_removing = !self.state.lock().removed.is_empty() && !is_last;
        for (index, rows) in self.rows().iter().enumerate() {
            let changes = {
                let (mut state, now) = (self.state.lock(), Instant::now());
                let is_full = state.is_full;
                let pending = &mut state.rows[index];
                // New rows of a symbol must not be saved before its old ones are deleted.
                if !is_removing && (is_last || pending.due() < WAITING_ROWS_MAX) {
                    let mut changes = rows.take_unsaved(is_last);
                    if is_full && !rows.is_saved_when_full() && !rows.can_hold_back() {
                        let before = changes.len();
                        changes.retain(|change| matches!(change, Change::Delete { .. }));
                        counter!(metrics::STORE_DROPPED).increment((before - changes.len()) as u64);
                    }
                    changes.into_iter().for_each(|change| pending.add(change, now));
                    rows.take_unread().iter().for_each(|key| pending.set_unread(key));
                    let dropped = if rows.can_hold_back() { 0 } else { pending.drop_held_up(HELD_UP_ROWS_MAX) };
                    counter!(metrics::STORE_DROPPED).increment(dropped as u64);
                }
                // Much history can arrive at once. The last values of all symbols must not wait for it.
                pending.batches(now, if is_last { usize::MAX } else { ROWS_PER_SAVE })
            };
            for changes in changes {
                self.gather(store, &mut gathered, Part::Rows(index), changes).await?;
            }
        }
        self.commit(store, gathered).await?;
        for (index, rows) in self.rows().iter().enumerate() {
            let (waiting, due) = {
                let pending = &self.state.lock().rows[index];
                (pending.len(), pending.due())
            };
            if due == 0 {
                rows.confirm_saved(waiting == 0);
            }
        }
        if !is_last {
            self.probe(store).await?;
        }
        self.saves.send_modify(|saves| *saves += 1);
        let mut state = self.state.lock();
        let is_due = state.restored_at.is_none_or(|at| at.elapsed() >= RESTORE_INTERVAL);
        state.is_outdated |= self.cache.as_ref().is_some_and(|cache| cache.is_lost());
        let must_restore = state.is_outdated && is_due && !is_last;
        if must_restore {
            (state.is_outdated, state.restored_at) = (false, Some(Instant::now()));
        }
        Ok(must_restore)
    }

    /// Finds out whether the store accepts changes. Otherwise, a node with nothing to save would report every store as working.
    async fn probe(&self, store: &dyn Store) -> Result<(), StoreError> {
        let is_writable = self.state.lock().is_writable;
        if !is_writable {
            store.commit(vec![Change::Delete { key: PROBE_KEY.into(), stamp: StoreStamp::MAX }]).await?;
            self.note_commit();
        }
        Ok(())
    }

    /// Saves a batch now, or together with the next ones: in an embedded store, a transaction costs more than a few
    /// hundred changes.
    async fn gather(
        &self,
        store: &dyn Store,
        gathered: &mut Vec<(Part, Vec<Change>)>,
        part: Part,
        changes: Vec<Change>,
    ) -> Result<(), StoreError> {
        if gathered.iter().map(|(_, changes)| changes.len()).sum::<usize>() + changes.len() > BATCH {
            self.commit(store, std::mem::take(gathered)).await?;
        }
        gathered.push((part, changes));
        let can_wait = {
            let state = self.state.lock();
            // After a failure, other rows must not make the last values fail again. Removals must not delay them
            // either.
            state.is_writable && state.removed.is_empty()
        };
        if !can_wait || !self.has_data_directory() {
            self.commit(store, std::mem::take(gathered)).await?;
        }
        Ok(())
    }

    /// Saves batches in one transaction.
    async fn commit(&self, store: &dyn Store, batches: Vec<(Part, Vec<Change>)>) -> Result<(), StoreError> {
        if batches.is_empty() {
            return Ok(());
        }

        let mut unread = BTreeSet::new();
        for (part, changes) in &batches {
            unread.extend(self.state.lock().pending(*part).unread_in(changes));
        }
        let changes = batches.iter().flat_map(|(_, changes)| changes).cloned().collect();
        let turn = self.union_turn.lock().await;
        let committed = save_changes(store, changes, unread).await?;
        drop(turn);

        let is_outdated = committed.outdated > 0
            && match &batches[..] {
                [(Part::Quotes, _)] => true,
                // Only outdated last values matter. Committing them again changes nothing, and shows whether any of
                // them is outdated.
                [(Part::Quotes, values), ..] => store.commit(values.clone()).await?.outdated > 0,
                _ => false,
            };
        let mut state = self.state.lock();
        state.is_outdated |= is_outdated;
        for (part, changes) in &batches {
            state.pending(*part).committed(changes, &committed.unsaved, Instant::now());
        }
        state.commits += 1;
        drop(state);
        self.note_commit();
        counter!(metrics::STORE_SAVED).increment(committed.stored as u64);
        Ok(())
    }

    fn note_commit(&self) {
        self.state.lock().is_writable = true;
        self.set_admission(TradeAdmission::Proven);
    }

    fn failed(&self, error: &StoreError) {
        self.set_admission(TradeAdmission::Refused);
        gauge!(metrics::STORE_UP).set(0.0);
        counter!(metrics::STORE_ERRORS).increment(1);
        let mut state = self.state.lock();
        state.is_writable = false;
        // PostgreSQL adds lines with details, and the health list has one line for each check.
        state.problem = Some(error.to_string().replace('\n', " "));
    }
}
