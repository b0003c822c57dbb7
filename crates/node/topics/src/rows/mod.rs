//! Rows: the value, the trading day and the named fields of a symbol, all of one moment.
//!
//! A node follows each symbol once, however many watchlists, `stats:` topics and other nodes want it. The owner says
//! when a row has changed, and a row is only built when somebody reads it. So a silent symbol costs nothing.
//!
//! `routing` finds the owner of each symbol, `link` fetches rows from another node, and `session` answers there.

mod link;
mod routing;
mod row;
mod session;
pub mod wire;

use std::{
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use slab::Slab;
use tickwire_market::{ChangeInterest, Moment, Symbol};
use tokio::sync::Notify;

use self::link::Link;
pub(crate) use self::row::Row;
pub use self::session::MayRead;
use super::quotes::Quotes;

/// Clients can watch symbols that do not exist yet. A node follows this many symbols more than the market can have.
pub(super) const UNQUOTED_MAX: usize = 100_000;

/// How long a row counts as current while its symbol is on its way to another owner.
const MOVE_GRACE: Duration = Duration::from_secs(2);

/// The symbols that this node follows. [`run`](Self::run) must run.
///
/// Lock order: `entries`, the state of an entry, and then any other lock.
#[derive(Debug)]
pub struct Rows {
    quotes: Arc<Quotes>,
    entries: Mutex<HashMap<Symbol, Arc<Entry>>>,
    /// The entries that wait for a row, each once.
    waiting: Mutex<Vec<Arc<Entry>>>,
    began_waiting: Notify,
    view_changed: Notify,
    /// The earliest time at which the row of one of this node's symbols expires.
    next_expiry_us: Mutex<Option<i64>>,
}

#[derive(Debug)]
struct Entry {
    symbol: Symbol,
    state: Mutex<EntryState>,
    _interest: ChangeInterest,
}

#[derive(Debug, Default)]
struct EntryState {
    followers: Slab<Waker>,
    route: Route,
    newest: Option<Arc<Row>>,
    /// `None` while the owner keeps the row up to date.
    wait: Option<Wait>,
    is_in_waiting_list: bool,
}

/// Where the rows of a symbol come from.
#[derive(Debug, Default)]
enum Route {
    #[default]
    Unknown,
    Here {
        is_outdated: bool,
        /// The newest row is outdated at this time, although the symbol may not change.
        expires_us: Option<i64>,
    },
    Through(Arc<Link>),
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    /// The earliest time for the next search for the owner.
    retry_at: Instant,
    /// Whether the followers have been told that the row is out of date.
    is_lost: bool,
}

/// One follower's subscription to the row of a symbol. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Follow {
    rows: Arc<Rows>,
    entry: Arc<Entry>,
    key: usize,
}

/// What a follower can show.
#[derive(Debug, Clone)]
pub enum Reading {
    /// The first row is on its way.
    Awaited,
    Current(Arc<Row>),
    /// No owner answers. This is the last row, if there was one.
    Lost(Option<Arc<Row>>),
}

impl Rows {
    pub fn new(quotes: Arc<Quotes>) -> Arc<Self> {
        Arc::new(Self {
            quotes,
            entries: Mutex::default(),
            waiting: Mutex::default(),
            began_waiting: Notify::new(),
            view_changed: Notify::new(),
            next_expiry_us: Mutex::default(),
        })
    }

    /// Wakes `waker` whenever the row or the statistics of a symbol may have changed. It must not read the row itself.
    pub fn follow(self: &Arc<Self>, symbol: &Symbol, waker: Waker) -> Follow {
        let mut entries = self.entries.lock();
        let interest = || self.quotes.market.watch_changes();
        let new = || Arc::new(Entry { symbol: symbol.clone(), state: Mutex::default(), _interest: interest() });
        let entry = Arc::clone(entries.entry(symbol.clone()).or_insert_with(new));

        let mut state = entry.state.lock();
        if state.followers.is_empty() {
            self.lose_route(&entry, &mut state, Instant::now());
        }
        let key = state.followers.insert(waker);
        drop(state);
        Follow { rows: Arc::clone(self), entry, key }
    }

    fn entry(&self, symbol: &Symbol) -> Option<Arc<Entry>> {
        self.entries.lock().get(symbol).cloned()
    }

    /// Starts a search for the owner. The row was last known to be current at `since`.
    fn lose_route(&self, entry: &Arc<Entry>, state: &mut EntryState, since: Instant) {
        state.leave_route(&entry.symbol);
        if state.wait.is_some() {
            return;
        }

        state.wait = Some(Wait { since, retry_at: since, is_lost: false });
        if !std::mem::replace(&mut state.is_in_waiting_list, true) {
            self.waiting.lock().push(Arc::clone(entry));
        }
        self.began_waiting.notify_one();
    }

    /// Builds the row of a symbol that this node owns. Returns `false` if this node cannot answer for it now.
    fn write_own(&self, symbol: &Symbol, state: &mut EntryState, now_us: i64) -> bool {
        let Some((row, expires_us)) = self.quotes.own_row(symbol, now_us) else { return false };
        expires_us.into_iter().for_each(|expires_us| self.note_expiry(expires_us));

        state.route = Route::Here { is_outdated: false, expires_us };
        state.newest = Some(Arc::new(row));
        state.wait = None;
        true
    }

    fn note_expiry(&self, expires_us: i64) {
        let next = &mut *self.next_expiry_us.lock();
        *next = Some(next.map_or(expires_us, |next| next.min(expires_us)));
    }
}

impl EntryState {
    fn wake_followers(&self) {
        self.followers.iter().for_each(|(_, waker)| waker.wake_by_ref());
    }

    fn leave_route(&mut self, symbol: &Symbol) {
        if let Route::Through(link) = std::mem::take(&mut self.route) {
            link.remove(symbol);
        }
    }

    /// If this node owns the symbol, makes the next read build the row again.
    fn outdate(&mut self) {
        if matches!(self.route, Route::Here { .. }) {
            self.route = Route::Here { is_outdated: true, expires_us: None };
            self.wake_followers();
        }
    }

    fn comes_through(&self, link: &Arc<Link>) -> bool {
        matches!(&self.route, Route::Through(own) if Arc::ptr_eq(own, link))
    }
}

impl Follow {
    /// The newest row.
    pub fn read(&self) -> Reading {
        let mut state = self.entry.state.lock();
        if matches!(state.route, Route::Here { is_outdated: true, .. })
            && !self.rows.write_own(&self.entry.symbol, &mut state, Moment::now().unix_us)
        {
            self.rows.lose_route(&self.entry, &mut state, Instant::now());
        }

        match &state.newest {
            newest if state.wait.is_some_and(|wait| wait.is_lost) => Reading::Lost(newest.clone()),
            Some(row) => Reading::Current(Arc::clone(row)),
            None => Reading::Awaited,
        }
    }

    /// The same for another node. It gets no row while the owner is being searched. With `wants_own`, it gets only
    /// the rows of symbols that this node owns.
    fn read_for_node(&self, wants_own: bool) -> Reading {
        let reading = self.read();
        let state = self.entry.state.lock();
        match (&state.route, state.wait) {
            (Route::Through(_), _) if wants_own => Reading::Lost(None),
            (_, Some(wait)) if !wait.is_lost => Reading::Awaited,
            _ => reading,
        }
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        let mut entries = self.rows.entries.lock();
        let mut state = self.entry.state.lock();
        state.followers.remove(self.key);
        if state.followers.is_empty() {
            state.leave_route(&self.entry.symbol);
            state.wait = None;
            entries.remove(&self.entry.symbol);
        }
    }
}
