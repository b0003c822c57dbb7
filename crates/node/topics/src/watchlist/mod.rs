//! Watchlists: tables of symbols, of which a client gets only the fields that have changed.
//!
//! A node reads each symbol once, as a [`WatchedSymbol`], however many lists show it. A change only marks the symbol's
//! rows. At its next tick, each [`Watchlist`] compares the newest values with those that it has sent. So a slow client
//! has no queue. Protocols poll a list when they can send.

mod days;
mod fields;
mod list;
mod options;
mod pace;
mod protobuf;
mod row;
mod symbol;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use ::metrics::{Counter, Gauge, counter, gauge};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_access::settings::SettingsHandle;
use tickwire_market::{FieldNames, Symbol};
use tickwire_pubsub::{PubSub, ReaderHub};
use tickwire_runtime::{lifecycle::Tasks, memory_budget::RowBudget, metrics};
use tokio::{runtime::Handle, time::Instant};

use self::symbol::{Inbox, Values, WatchedSymbol, Watcher};
pub use self::{
    list::Watchlist,
    options::{Format, Options, ROWS_MAX, WatchlistError, admit},
    pace::{ListEvent, Pace},
};
use crate::{
    reading::Catalog,
    rows::{Rows, UNQUOTED_MAX},
};

/// What all watchlists of a node share.
#[derive(Debug)]
pub struct Watchlists {
    pub settings: SettingsHandle,
    pub budget: Arc<RowBudget>,
    tasks: Tasks,
    runtime: Handle,
    catalog: Arc<Catalog>,
    readers: ReaderHub,
    symbols: Mutex<HashMap<Symbol, Arc<WatchedSymbol>>>,
    day_rows: Arc<Rows>,
    /// The ticks of all lists count from here, so that groups of them wake up together.
    origin: Instant,
    lists_opened: AtomicU64,
    rows: Gauge,
    rows_sent: Counter,
}

/// One row's subscription to a symbol. The node follows the symbol until the last one is dropped.
#[derive(Debug)]
struct Watch {
    all: Arc<Watchlists>,
    symbol: Arc<WatchedSymbol>,
    key: usize,
    has_day: bool,
    /// Whether the row is registered for the symbol's next change, or that change already waits in the inbox.
    is_parked: bool,
}

impl Watchlists {
    pub fn new(
        pubsub: &PubSub,
        threads: usize,
        catalog: Arc<Catalog>,
        day_rows: Arc<Rows>,
        settings: SettingsHandle,
        tasks: Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            budget: Arc::default(),
            tasks,
            runtime: Handle::current(),
            catalog,
            readers: ReaderHub::new(pubsub, threads),
            symbols: Mutex::default(),
            day_rows,
            origin: Instant::now(),
            lists_opened: AtomicU64::new(0),
            rows: gauge!(metrics::WATCHLIST_ROWS),
            rows_sent: counter!(metrics::WATCHLIST_ROWS_SENT),
        })
    }

    /// Starts the task of a list from any thread.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.tasks.spawn("watchlist", task);
    }

    /// The named fields that lists can show.
    pub fn field_names(&self) -> &FieldNames {
        self.catalog.market.field_names()
    }

    fn next_list_number(&self) -> u64 {
        self.lists_opened.fetch_add(1, Ordering::Relaxed)
    }

    /// Reports the changes of a symbol to the inbox of a row. `None` if the node follows too many symbols.
    fn watch(self: &Arc<Self>, name: &Symbol, inbox: &Arc<Inbox>, row: usize, has_day: bool) -> Option<Watch> {
        let market = &self.catalog.market;
        let mut symbols = self.symbols.lock();
        let is_new = !symbols.contains_key(name);
        let is_full = symbols.len() >= market.config().symbols_max.saturating_add(UNQUOTED_MAX);
        // Invented names must not keep out the real symbols of other clients.
        if is_new && is_full && !market.is_known(name) {
            return None;
        }
        let symbol = Arc::clone(symbols.entry(name.clone()).or_insert_with(|| WatchedSymbol::new(name.clone())));
        let key = symbol.add(Watcher::new(inbox, row));
        drop(symbols);
        if is_new {
            self.tasks.spawn("watched symbol", Arc::clone(&symbol).open(market.clone(), self.readers.clone()));
        }
        if has_day {
            symbol.add_day_reader(&self.day_rows, self.field_names());
        }
        self.rows.increment(1);
        Some(Watch { all: Arc::clone(self), symbol, key, has_day, is_parked: false })
    }
}

impl Watch {
    /// The newest values, or `None` until they are known. The inbox learns of the next change.
    fn read(&mut self, now: Instant) -> Option<Values> {
        let was_parked = std::mem::replace(&mut self.is_parked, true);
        self.symbol.read((!was_parked).then_some(self.key), self.has_day, now)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.all.rows.decrement(1);
        if self.has_day {
            self.symbol.remove_day_reader();
        }
        let mut symbols = self.all.symbols.lock();
        if self.symbol.remove(self.key) == 0 {
            symbols.remove(&self.symbol.name);
        }
    }
}
