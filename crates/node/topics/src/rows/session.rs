//! Answers another node that follows rows.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Wake,
    time::Duration,
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_market::Symbol;
use tickwire_pubsub::{NodeId, requests::Handlers};
use tokio::{sync::Notify, time::Instant};

use super::{
    Follow, Reading, Rows, UNQUOTED_MAX,
    wire::{ChangedRows, FollowRows},
};

/// Whether a follower, such as an edge node, may read a ticker, by its topic.
pub type MayRead = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// How long a request waits for a change. The follower learns from each answer that its rows are still current.
const WAIT: Duration = Duration::from_secs(1);
/// The same for a request that changes the symbols. The follower needs its response before it sends further changes.
const WAIT_AFTER_CHANGES: Duration = Duration::from_millis(50);

/// The most symbols of one answer, about 400 KiB.
const ROWS_MAX: usize = 1_000;

/// The symbols that one node follows here.
struct Session {
    rows: Arc<Rows>,
    follower: u64,
    /// `None` for a node of this cluster. It gets only the symbols that this node owns.
    may_read: Option<MayRead>,
    state: Mutex<SessionState>,
    changes: Arc<Changes>,
}

#[derive(Default)]
struct SessionState {
    /// The number of the newest request.
    number: u64,
    followed: HashMap<Symbol, (Follow, Arc<Signal>)>,
    /// The symbols of the last answer.
    unconfirmed: Vec<Symbol>,
}

/// The symbols that the next answers must name. A followed one is there at most once.
#[derive(Default)]
struct Changes {
    symbols: Mutex<VecDeque<Symbol>>,
    added: Notify,
}

struct Signal {
    symbol: Symbol,
    is_queued: AtomicBool,
    changes: Arc<Changes>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.changes.push(self.symbol.clone());
        }
    }
}

impl Changes {
    fn push(&self, symbol: Symbol) {
        let mut symbols = self.symbols.lock();
        symbols.push_back(symbol);
        if symbols.len() == 1 {
            self.added.notify_waiters();
        }
    }
}

impl Rows {
    /// Answers the other nodes of the cluster.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        self.serve(None, handlers);
        let rows = Arc::clone(self);
        handlers.on_view_changed(move |_| rows.view_changed.notify_one());
    }

    /// Answers a follower that may read only some tickers, with the rows of all nodes.
    pub fn serve_restricted(self: &Arc<Self>, may_read: MayRead, handlers: &mut Handlers) {
        self.serve(Some(may_read), handlers);
    }

    fn serve(self: &Arc<Self>, may_read: Option<MayRead>, handlers: &mut Handlers) {
        let sessions = Arc::new(Mutex::new(BTreeMap::<NodeId, Arc<Session>>::new()));
        let ended = Arc::clone(&sessions);
        handlers.on_unlinked(move |node| drop(ended.lock().remove(node)));

        let rows = Arc::clone(self);
        handlers.serve(move |from, request: FollowRows| {
            let mut sessions = sessions.lock();
            if request.number == 1 {
                sessions.insert(from.clone(), Arc::new(Session::new(&rows, request.follower, may_read.clone())));
            }

            let number = request.number;
            let wait = if request.added.is_empty() && request.removed.is_empty() { WAIT } else { WAIT_AFTER_CHANGES };
            let session = sessions.get(from).filter(|session| session.take_request(request)).cloned();
            async move {
                match session {
                    Some(session) => session.answer(number, wait).await,
                    None => ChangedRows { is_unknown: true, ..ChangedRows::default() },
                }
            }
        });
    }
}

impl Session {
    fn new(rows: &Arc<Rows>, follower: u64, may_read: Option<MayRead>) -> Self {
        Self { rows: Arc::clone(rows), follower, may_read, state: Mutex::default(), changes: Arc::default() }
    }

    /// Returns `false` if the request does not follow the last one.
    fn take_request(&self, FollowRows { number, follower, added, removed, lacks_answer }: FollowRows) -> bool {
        let mut state = self.state.lock();
        if follower != self.follower || number != state.number + 1 {
            return false;
        }
        state.number = number;
        // The request before this one may still wait.
        self.changes.added.notify_waiters();

        let unconfirmed = std::mem::take(&mut state.unconfirmed);
        if lacks_answer {
            unconfirmed.into_iter().for_each(|symbol| self.changes.push(symbol));
        }
        for symbol in &removed {
            state.followed.remove(symbol);
        }

        let symbols_max = self.rows.quotes.market.config().symbols_max.saturating_add(UNQUOTED_MAX);
        for symbol in added {
            if state.followed.len() < symbols_max && self.is_allowed(&symbol) {
                let changes = Arc::clone(&self.changes);
                let signal = Arc::new(Signal { symbol: symbol.clone(), is_queued: AtomicBool::new(true), changes });
                let follow = self.rows.follow(&symbol, Arc::clone(&signal).into());
                state.followed.insert(symbol.clone(), (follow, signal));
            }
            self.changes.push(symbol);
        }
        true
    }

    fn is_allowed(&self, symbol: &Symbol) -> bool {
        self.may_read.as_ref().is_none_or(|may_read| may_read(&symbol.ticker_topic()))
    }

    async fn answer(&self, number: u64, wait: Duration) -> ChangedRows {
        let until = Instant::now() + wait;
        loop {
            let added = self.changes.added.notified();
            let Some(answer) = self.take_changes(number) else { return ChangedRows::default() };
            if !answer.rows.is_empty() || !answer.unavailable.is_empty() {
                return answer;
            }

            if answer.has_more {
                tokio::task::yield_now().await;
            } else if tokio::time::timeout_at(until, added).await.is_err() {
                return answer;
            }
        }
    }

    /// `None` if a later request has arrived.
    fn take_changes(&self, number: u64) -> Option<ChangedRows> {
        let mut state = self.state.lock();
        if state.number != number {
            return None;
        }

        let mut answer = ChangedRows::default();
        let symbols: Vec<_> = {
            let mut symbols = self.changes.symbols.lock();
            answer.has_more = symbols.len() > ROWS_MAX;
            let count = symbols.len().min(ROWS_MAX);
            symbols.drain(..count).collect()
        };
        for symbol in symbols {
            let reading = match state.followed.get(&symbol) {
                Some((follow, signal)) if self.is_allowed(&symbol) => {
                    signal.is_queued.store(false, Ordering::Release);
                    follow.read_for_node(self.may_read.is_none())
                }
                _ => Reading::Lost(None),
            };

            match reading {
                Reading::Awaited => continue,
                Reading::Current(row) => answer.rows.push((symbol.clone(), Arc::unwrap_or_clone(row))),
                Reading::Lost(_) => {
                    state.followed.remove(&symbol);
                    answer.unavailable.push(symbol.clone());
                }
            }
            state.unconfirmed.push(symbol);
        }
        Some(answer)
    }
}
