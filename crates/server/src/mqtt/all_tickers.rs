//! Subscriptions with wildcards that select tickers, such as `ticker/#`. The client follows all symbols that exist, and new ones within a second.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tickwire_market::{Symbol, TICKER_PREFIX};
use tickwire_mqtt::{Filter, fingerprint};
use tickwire_pubsub::NodeId;
use tokio::{sync::Notify, time::MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::{
    command::{Command, ConnectionAddress},
    directory::SESSION_TIMEOUT,
    hub::Hub,
    protocol::Turn,
    rights::{Topics, topic_of},
    session::ClientSession,
    wire::{MqttAnswer, MqttRequest},
};

/// How often new symbols are looked for.
const INTERVAL: Duration = Duration::from_secs(1);
/// How many symbols a client begins to follow in one go. Other clients have their turn in between, and other nodes get no more requests than
/// they can answer in time.
const SYMBOLS_AT_ONCE: usize = 500;

/// The symbols that the wildcards of a connection may select, until it follows them.
#[derive(Debug, Default)]
pub(super) struct SymbolQueue {
    symbols: HashSet<Symbol>,
    /// How many first values other nodes have not sent yet.
    unanswered: usize,
    /// Whether the command to follow the next symbols is on its way.
    is_due: bool,
}

/// The symbols of all nodes, while a client wants to know them.
#[derive(Debug, Default)]
pub(super) struct AllTickers {
    state: Mutex<State>,
    is_due: Notify,
}

#[derive(Debug, Default)]
struct State {
    known: HashSet<Symbol>,
    /// The fingerprint of the last list of each node.
    lists: HashMap<NodeId, u64>,
    /// By the address of the session, which cannot be used again before it is removed here.
    clients: HashMap<usize, Weak<ClientSession>>,
}

/// Whether a filter can select tickers.
fn selects_tickers(filter: &Filter) -> bool {
    let first = filter.levels().split('/').next().unwrap_or_default();
    filter.has_wildcard() && filter.group().is_none() && matches!(first, "#" | "+" | "ticker")
}

/// A fingerprint of a list that does not depend on its order.
fn fingerprint_of(symbols: &[Symbol]) -> u64 {
    let each = symbols.iter().map(|symbol| fingerprint(&[symbol.as_str().as_bytes()]));
    each.fold(symbols.len() as u64, u64::wrapping_add)
}

impl Hub {
    /// A client has a subscription that may select tickers.
    pub(super) fn watch_tickers(&self, session: &Arc<ClientSession>, filter: &Filter) {
        if !selects_tickers(filter) {
            return;
        }
        let mut state = self.all_tickers.state.lock();
        state.clients.entry(Arc::as_ptr(session).addr()).or_insert_with(|| Arc::downgrade(session));
        let known = state.known.iter().cloned().collect();
        drop(state);
        self.send_symbols(session, known);
        self.all_tickers.is_due.notify_one();
    }

    fn send_symbols(&self, session: &ClientSession, symbols: Vec<Symbol>) {
        self.command(&session.state.lock(), Command::Symbols(symbols));
    }

    /// Looks for new symbols until cancelled, while any client wants to know them.
    pub(super) async fn run_all_tickers(&self, cancel: &CancellationToken) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let due = async |ticks: &mut tokio::time::Interval| {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.all_tickers.is_due.notified() => {}
            }
        };
        while cancel.run_until_cancelled(due(&mut ticks)).await.is_some() {
            let has_clients = {
                let mut state = self.all_tickers.state.lock();
                state.clients.retain(|_, client| client.upgrade().is_some_and(|session| has_tickers(&session)));
                if state.clients.is_empty() {
                    *state = State::default();
                }
                !state.clients.is_empty()
            };
            if has_clients {
                cancel.run_until_cancelled(self.find_symbols()).await;
            }
        }
    }

    async fn find_symbols(&self) {
        let local = self.parts.peers.local().clone();
        self.add_symbols(&local, self.parts.market.owned_symbols());
        for node in self.nodes() {
            let known = self.all_tickers.state.lock().lists.get(&node).copied().unwrap_or(0);
            let request = MqttRequest::Symbols { known };
            if let Ok(MqttAnswer::Symbols(symbols)) = self.ask(&node, request, SESSION_TIMEOUT).await
                && !symbols.is_empty()
            {
                self.add_symbols(&node, symbols);
            }
        }
    }

    fn add_symbols(&self, node: &NodeId, symbols: Vec<Symbol>) {
        let mut state = self.all_tickers.state.lock();
        state.lists.insert(node.clone(), fingerprint_of(&symbols));
        let new: Vec<_> = symbols.into_iter().filter(|symbol| state.known.insert(symbol.clone())).collect();
        let clients: Vec<_> = state.clients.values().filter_map(Weak::upgrade).collect();
        drop(state);
        if !new.is_empty() {
            clients.iter().for_each(|session| self.send_symbols(session, new.clone()));
        }
    }

    /// The symbols of this node, unless the asking node knows them.
    pub(super) fn own_symbols(&self, known: u64) -> Vec<Symbol> {
        let symbols = self.parts.market.owned_symbols();
        if fingerprint_of(&symbols) == known { Vec::new() } else { symbols }
    }
}

fn has_tickers(session: &ClientSession) -> bool {
    session.state.lock().subscriptions.routed().any(selects_tickers)
}

impl Turn<'_> {
    /// Notes symbols that the client's wildcards may select.
    pub(super) fn add_symbols(&mut self, key: usize, symbols: Vec<Symbol>) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().symbols.extend(symbols);
        self.schedule_symbols(key);
    }

    /// Another node was asked for the first value of a ticker.
    pub(super) fn owner_asked(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().unanswered += 1;
    }

    /// That node has answered, or its time is over.
    pub(super) fn owner_answered(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().unanswered -= 1;
        self.schedule_symbols(key);
    }

    /// Follows the next symbols in a later turn, once the ones before have their first values.
    fn schedule_symbols(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let address = ConnectionAddress { key, number: socket.client.number };
        let queue = socket.followed.symbols();
        if queue.symbols.is_empty() {
            queue.symbols.shrink_to_fit();
        } else if queue.unanswered == 0 && !std::mem::replace(&mut queue.is_due, true) {
            self.mqtt.queue.send((address, Command::FollowSymbols));
        }
    }

    /// Follows the next symbols that the client's wildcards select, if it may read them.
    pub(super) fn follow_symbols(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let client = Arc::clone(&socket.client);
        let queue = socket.followed.symbols();
        queue.is_due = false;
        let symbols: Vec<Symbol> = queue.symbols.extract_if(|_| true).take(SYMBOLS_AT_ONCE).collect();
        let filters: Vec<Filter> = {
            let state = client.session.state.lock();
            state.subscriptions.routed().filter(|filter| selects_tickers(filter)).cloned().collect()
        };
        let hub = Arc::clone(&self.mqtt.hub);
        let live = hub.live();
        for symbol in symbols {
            let name = format!("{TICKER_PREFIX}{symbol}");
            let topic = topic_of(&name);
            if !filters.iter().any(|filter| filter.matches(&topic)) {
                continue;
            }
            if let (Ok(filter), Ok(place)) = (Filter::new(&topic), Topics(&live).may_read(&client.principal, &name)) {
                self.follow_unless_known(key, &filter, place);
            }
        }
        self.schedule_symbols(key);
    }

    /// Ends the tickers that no subscription of the client selects any more.
    pub(super) fn unfollow_unselected(&mut self, key: usize, removed: &Filter) {
        if !selects_tickers(removed) {
            return;
        }
        let Some(socket) = self.mqtt.socket(key) else { return };
        let state = socket.client.session.state.lock();
        let is_selected = |topic: &Filter| {
            state.subscriptions.iter().any(|subscription| {
                let filter = &subscription.subscribed.filter;
                filter == topic || selects_tickers(filter) && filter.matches(topic.as_str())
            })
        };
        let unselected: Vec<_> = socket.followed.filters().filter(|topic| !is_selected(topic)).cloned().collect();
        drop(state);
        self.unfollow(key, &unselected);
    }
}
