//! Subscriptions with wildcards that select tickers, such as `ticker/#`. The client follows all symbols that exist, and
//! new ones within a second.

use std::{sync::Arc, time::Duration};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use tickwire_broker::{Address, Filter, Subscribed};
use tickwire_market::{Symbol, TICKER_PREFIX, is_discoverable};
use tickwire_pubsub::{NodeId, ticks_every};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    client::MqttClient,
    command::{Command, WorkerQueue},
    live_topics::LiveSubscription,
    protocol::Turn,
};
use crate::messages::{Devices, TopicRules, fingerprint_of_symbols, topic_of};

/// How often new symbols are looked for.
const INTERVAL: Duration = Duration::from_secs(1);
/// How many symbols a client starts to follow at a time. The limit lets the worker serve other clients in between, and
/// keeps other nodes from getting more requests than they can answer in time.
const SYMBOLS_AT_ONCE: usize = 500;

/// The symbols that a connection has yet to compare with its wildcards and follow.
#[derive(Debug, Default)]
pub(super) struct SymbolQueue {
    symbols: HashSet<Symbol>,
    /// How many first values other nodes have not sent yet.
    unanswered: usize,
    /// Whether the command to follow the next symbols is on its way.
    is_due: bool,
}

/// The symbols of all nodes. They are only tracked while a client has such a wildcard.
#[derive(Debug, Default)]
pub(crate) struct AllTickers {
    state: Mutex<KnownSymbols>,
    is_due: Notify,
}

#[derive(Debug, Default)]
struct KnownSymbols {
    known: HashSet<Symbol>,
    /// The fingerprint of the last list of each node.
    lists: HashMap<NodeId, u64>,
    /// The clients with such a wildcard, by the numbers of their connections.
    clients: HashMap<u64, (Arc<WorkerQueue>, Address)>,
}

/// Whether a filter can select tickers.
fn selects_tickers(filter: &Filter) -> bool {
    let first = filter.levels().split('/').next().unwrap_or_default();
    filter.has_wildcard() && filter.group().is_none() && matches!(first, "#" | "+" | "ticker")
}

/// The subscriptions of a client that can select tickers.
fn wildcards_of(client: &MqttClient) -> Vec<Subscribed> {
    let mut wildcards = Vec::new();
    client.connection.subscriptions(|subscribed, _| {
        if selects_tickers(&subscribed.filter) {
            wildcards.push(subscribed.clone());
        }
    });
    wildcards
}

impl AllTickers {
    /// A connection does not need the symbols any more.
    pub(super) fn unwatch(&self, connection: u64) {
        let mut state = self.state.lock();
        if state.clients.remove(&connection).is_some() && state.clients.is_empty() {
            *state = KnownSymbols::default();
        }
    }

    /// Looks for new symbols until cancelled, while any client wants to know them.
    pub(crate) async fn run(&self, devices: &Devices, cancel: &CancellationToken) {
        let mut ticks = ticks_every(INTERVAL);
        let due = async |ticks: &mut tokio::time::Interval| {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.is_due.notified() => {}
            }
        };
        while cancel.run_until_cancelled(due(&mut ticks)).await.is_some() {
            let has_clients = !self.state.lock().clients.is_empty();
            if has_clients {
                cancel.run_until_cancelled(self.find_symbols(devices)).await;
            }
        }
    }

    async fn find_symbols(&self, devices: &Devices) {
        let market = &devices.core.market;
        let own = market.upstream().map_or_else(|| market.owned_symbols(), |core| core.symbols());
        self.add_symbols(devices.core.peers.local(), own);
        for node in devices.broker.other_nodes() {
            let known = self.state.lock().lists.get(&node).copied().unwrap_or(0);
            let symbols = devices.broker.symbols_of(&node, known).await;
            if !symbols.is_empty() {
                self.add_symbols(&node, symbols.iter().filter_map(|symbol| Symbol::new(symbol).ok()).collect());
            }
        }
    }

    fn add_symbols(&self, node: &NodeId, symbols: Vec<Symbol>) {
        let mut state = self.state.lock();
        if state.clients.is_empty() {
            return;
        }
        state.lists.insert(node.clone(), fingerprint_of_symbols(&symbols));
        let new: Vec<_> =
            symbols.into_iter().filter(is_discoverable).filter(|symbol| state.known.insert(symbol.clone())).collect();
        let clients: Vec<_> = state.clients.values().filter(|_| !new.is_empty()).cloned().collect();
        drop(state);
        for (queue, address) in clients {
            queue.send(address, Command::Symbols(new.clone()));
        }
    }
}

impl Turn<'_> {
    /// Tells a client about all symbols from now on, if its filter can select tickers.
    pub(super) fn watch_tickers(&mut self, key: usize, filter: &Filter) {
        let Some(socket) = self.mqtt.socket(key).filter(|_| selects_tickers(filter)) else { return };
        let address = socket.client.address(key);
        let mut state = self.mqtt.tickers.state.lock();
        state.clients.insert(address.number, (Arc::clone(&self.mqtt.queue), address));
        let known = state.known.iter().cloned().collect();
        drop(state);
        self.mqtt.tickers.is_due.notify_one();
        self.add_symbols(key, known);
    }

    /// Notes symbols that the client's wildcards may select.
    pub(super) fn add_symbols(&mut self, key: usize, symbols: Vec<Symbol>) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().symbols.extend(symbols);
        self.schedule_symbols(key);
    }

    /// Counts a request to another node for the first value of a topic.
    pub(super) fn owner_asked(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().unanswered += 1;
    }

    /// Counts the response to such a request, or its timeout.
    pub(super) fn owner_answered(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        socket.followed.symbols().unanswered -= 1;
        self.schedule_symbols(key);
    }

    /// Follows the next symbols in a later turn, once the ones before have their first values.
    fn schedule_symbols(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let address = socket.client.address(key);
        let queue = socket.followed.symbols();
        if queue.symbols.is_empty() {
            queue.symbols.shrink_to_fit();
        } else if queue.unanswered == 0 && !std::mem::replace(&mut queue.is_due, true) {
            self.mqtt.queue.send(address, Command::FollowSymbols);
        }
    }

    /// Follows the next symbols that the client's wildcards select, if it may read them.
    pub(super) fn follow_symbols(&mut self, key: usize) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let client = Arc::clone(&socket.client);
        let queue = socket.followed.symbols();
        queue.is_due = false;
        let symbols: Vec<Symbol> = queue.symbols.extract_if(|_| true).take(SYMBOLS_AT_ONCE).collect();
        let wildcards = wildcards_of(&client);
        let settings = self.mqtt.devices.settings();
        for symbol in symbols {
            let name = format!("{TICKER_PREFIX}{symbol}");
            let topic = topic_of(&name);
            let selecting = || wildcards.iter().filter(|subscribed| subscribed.filter.matches(&topic));
            if selecting().next().is_some()
                && let Ok(filter) = Filter::new(&topic)
                && let Ok(Some(permit)) =
                    TopicRules(&settings).may_read(&self.mqtt.devices.core.catalog, &client.principal, &name)
            {
                let subscription = LiveSubscription {
                    filter,
                    no_local: false,
                    wants_retained: selecting().any(|subscribed| subscribed.wants_retained(true)),
                    numbers: selecting().filter_map(|subscribed| subscribed.number).collect(),
                };
                self.follow_unless_known(key, subscription, &permit);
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
        let wildcards = wildcards_of(&socket.client);
        let is_selected = |topic: &Filter| wildcards.iter().any(|subscribed| subscribed.filter.matches(topic.as_str()));
        let mut unselected: HashSet<_> =
            socket.followed.filters().filter(|topic| !is_selected(topic)).cloned().collect();
        socket.client.connection.subscriptions(|subscribed, _| {
            unselected.remove(&subscribed.filter);
        });
        if wildcards.is_empty() {
            let connection = socket.client.connection.number();
            self.mqtt.tickers.unwatch(connection);
        }
        self.unfollow(key, &unselected.into_iter().collect::<Vec<_>>());
    }
}
