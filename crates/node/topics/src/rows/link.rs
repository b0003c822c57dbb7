//! Fetches the rows of the symbols that one other node owns. A request waits there until a row has changed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use parking_lot::Mutex;
use tickwire_market::{Moment, Symbol};
use tickwire_pubsub::{NodeId, requests::CallError};
use tokio::{sync::Notify, time::sleep};

use super::{
    Row, Rows,
    wire::{ChangedRows, FollowRows, SYMBOLS_MAX},
};

/// How long a node may take to answer, including its wait for a change.
const DEADLINE: Duration = Duration::from_secs(3);

/// The pause after an answer grows with its rows, so that a link carries at most 20,000 rows a second up to 5,000
/// symbols. Rows that change during the pause are sent once.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_FOR_ROW: Duration = Duration::from_micros(50);
/// This is also the usual pause of an edge node, whose network link can be slow.
const PAUSE_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Link {
    pub(super) node: NodeId,
    symbols: Mutex<LinkSymbols>,
    added: Notify,
}

#[derive(Debug, Default)]
struct LinkSymbols {
    all: HashSet<Symbol>,
    /// The changes that the other node has not been told yet.
    added: HashSet<Symbol>,
    removed: HashSet<Symbol>,
    has_ended: bool,
}

impl Link {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, symbols: Mutex::default(), added: Notify::new() }
    }

    /// Returns `false` if the link has ended.
    pub(super) fn add(&self, symbol: &Symbol) -> bool {
        let mut symbols = self.symbols.lock();
        if !symbols.has_ended {
            symbols.all.insert(symbol.clone());
            symbols.added.insert(symbol.clone());
            symbols.removed.remove(symbol);
            self.added.notify_one();
        }
        !symbols.has_ended
    }

    pub(super) fn remove(&self, symbol: &Symbol) {
        let mut symbols = self.symbols.lock();
        if symbols.all.remove(symbol) {
            symbols.added.remove(symbol);
            symbols.removed.insert(symbol.clone());
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.symbols.lock().has_ended
    }

    /// The next changes for the node. `None`: nothing is followed any more, and the link has ended.
    fn take_changes(&self) -> Option<(Vec<Symbol>, Vec<Symbol>)> {
        let mut symbols = self.symbols.lock();
        symbols.has_ended = symbols.all.is_empty() && symbols.removed.is_empty();

        let take = |set: &mut HashSet<Symbol>| set.extract_if(|_| true).take(SYMBOLS_MAX).collect();
        (!symbols.has_ended).then(|| (take(&mut symbols.added), take(&mut symbols.removed)))
    }

    /// Resolves when the node has to learn of new symbols.
    async fn has_additions(&self) {
        while self.symbols.lock().added.is_empty() {
            self.added.notified().await;
        }
    }
}

impl Rows {
    /// Runs a link until it has no symbols or fails. Its symbols are then routed again.
    pub(super) async fn run_link(&self, link: Arc<Link>) {
        let mut heard_at = Instant::now();
        let result = self.fetch_rows(&link, &mut heard_at).await;

        let symbols =
            std::mem::replace(&mut *link.symbols.lock(), LinkSymbols { has_ended: true, ..Default::default() });
        for symbol in &symbols.all {
            self.take_answer(&link, symbol, Err(Silence { since: heard_at, has_failed: result.is_err() }));
        }
    }

    async fn fetch_rows(&self, link: &Arc<Link>, heard_at: &mut Instant) -> Result<(), CallError> {
        let follower = Moment::now().unix_us.unsigned_abs();
        let pause_min = if self.quotes.market.upstream().is_some() { PAUSE_MAX } else { PAUSE_MIN };
        let mut lacks_answer = false;

        for number in 1.. {
            let Some((added, removed)) = link.take_changes() else { break };
            let may_wait_long = added.is_empty();
            let request = FollowRows { number, follower, added, removed, lacks_answer };
            let answer = tokio::select! {
                biased;
                answer = self.quotes.peers.ask(&link.node, &request, DEADLINE) => Some(answer?),
                () = link.has_additions(), if may_wait_long => None,
            };

            lacks_answer = answer.is_none();
            let Some(ChangedRows { rows, unavailable, is_unknown, has_more }) = answer else { continue };
            if is_unknown {
                break;
            }

            *heard_at = Instant::now();
            let pause = PAUSE_FOR_ROW * u32::try_from(rows.len()).unwrap_or(u32::MAX);
            for symbol in &unavailable {
                self.take_answer(link, symbol, Err(Silence { since: *heard_at, has_failed: false }));
            }
            rows.into_iter().for_each(|(symbol, row)| self.take_answer(link, &symbol, Ok(row)));

            if !has_more {
                tokio::select! {
                    () = sleep(pause.clamp(pause_min, PAUSE_MAX)) => {}
                    () = link.has_additions() => {}
                }
            }
        }
        Ok(())
    }

    /// Passes an answer to the followers of a symbol, unless it has another route by now.
    fn take_answer(&self, link: &Arc<Link>, symbol: &Symbol, answer: Result<Row, Silence>) {
        let Some(entry) = self.entry(symbol) else { return };
        let state = &mut *entry.state.lock();
        if !state.comes_through(link) {
            return;
        }

        match answer {
            Ok(row) => {
                state.newest = Some(Arc::new(row));
                state.wait = None;
                state.wake_followers();
            }
            Err(Silence { since, has_failed }) => {
                self.lose_route(&entry, state, since);
                // A list must not wait for a first row that is unlikely to come.
                if let Some(wait) = state.wait.as_mut().filter(|wait| has_failed && !wait.is_lost)
                    && state.newest.is_none()
                {
                    wait.is_lost = true;
                    state.wake_followers();
                }
            }
        }
    }
}

/// A node has not sent the row of a symbol.
#[derive(Debug, Clone, Copy)]
struct Silence {
    /// Until then, the last row was current.
    since: Instant,
    /// Whether the node has not answered at all.
    has_failed: bool,
}
