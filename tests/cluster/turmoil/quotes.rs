//! Publishes quotes at every node, and follows each symbol there as a client does.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use serde_json::Value;
use tickwire_market::{Batch, JoinRequest, Market, Quote, QuoteFields, Symbol};
use tickwire_pubsub::{Class, Members as _, NodeId, ReaderQueue, Role};
use tokio::time::sleep;

use crate::node::Node;

/// The bids that clients show, by symbol and node.
type Shown = BTreeMap<(Symbol, NodeId), u64>;

/// The quotes of all publishers and the values of all clients.
#[derive(Debug, Default)]
pub(crate) struct QuoteTracker {
    /// The number of the last quote of each symbol. It is both the bid and the timestamp of the quote.
    published: Mutex<BTreeMap<Symbol, u64>>,
    /// The newest quote of each symbol that was acknowledged by a node.
    accepted: Mutex<BTreeMap<Symbol, u64>>,
    shown: Mutex<Shown>,
    is_closed: AtomicBool,
}

pub(crate) fn symbols() -> impl Iterator<Item = Symbol> {
    (0..6).map(|symbol| Symbol::new(&format!("SYM{symbol}")).unwrap())
}

impl QuoteTracker {
    /// Stops all publishers and the numbers between nodes.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    pub(crate) fn shown(&self) -> Shown {
        self.shown.lock().unwrap().clone()
    }

    /// Whether the clients of these nodes show a newer value of each symbol than `before`.
    pub(crate) fn has_newer_values(&self, before: &Shown, nodes: &[Arc<Node>]) -> bool {
        let shown = self.shown.lock().unwrap();
        let clients = nodes.iter().flat_map(|node| symbols().map(|symbol| (symbol, node.id.clone())));
        clients.into_iter().all(|client| shown.get(&client) > before.get(&client))
    }

    /// Whether each symbol is owned by its preferred owner and by no other node.
    pub(crate) fn has_correct_owners(nodes: &[Arc<Node>]) -> bool {
        let owned: Vec<_> = nodes.iter().map(|node| node.market.list(None, Market::LIST_MAX)).collect();
        symbols().all(|symbol| {
            let owns = |index: &usize| owned[*index].iter().any(|latest| latest.symbol == symbol);
            let owners: Vec<_> = (0..nodes.len()).filter(owns).map(|index| &nodes[index].id).collect();
            owners == nodes[0].cluster.view().preferred_owner(symbol.as_str()).as_slice()
        })
    }

    /// Whether the clients of all nodes show the same value of each symbol, and none that is older than the last acknowledged one.
    pub(crate) fn has_converged(&self, nodes: &[Arc<Node>]) -> bool {
        let (accepted, shown) = (self.accepted.lock().unwrap(), self.shown.lock().unwrap());
        symbols().all(|symbol| {
            let mut values = nodes.iter().map(|node| shown.get(&(symbol.clone(), node.id.clone())));
            let first = values.next().flatten();
            first.is_some() && first >= accepted.get(&symbol) && values.all(|value| value == first)
        })
    }

    /// Repeatedly publishes the next quote of a random symbol through one node.
    pub(crate) async fn publish(self: Arc<Self>, node: Arc<Node>) {
        let symbols: Vec<_> = symbols().collect();
        while !self.is_closed() && !node.end.is_cancelled() {
            sleep(Duration::from_millis(fastrand::u64(10..200))).await;
            let symbol = fastrand::choice(&symbols).unwrap();
            let number = {
                let mut published = self.published.lock().unwrap();
                let last = published.entry(symbol.clone()).or_default();
                *last += 1;
                *last
            };
            let report = node.market.ingest(Batch::from(vec![quote(symbol, number)])).await;
            if report.accepted == 1 {
                let mut accepted = self.accepted.lock().unwrap();
                let newest = accepted.entry(symbol.clone()).or_default();
                *newest = number.max(*newest);
            }
        }
    }

    /// Follows a symbol at a node, like a client that has joined its topic.
    pub(crate) async fn follow_symbol(self: Arc<Self>, node: Arc<Node>, symbol: Symbol) {
        let mut queue = ReaderQueue::new(&node.pubsub, 64, None);
        let subscription = queue.subscribe(&symbol.ticker_topic()).unwrap();
        let request = JoinRequest { symbol: symbol.clone(), since: None, merge_missed: false };
        let joined = node.market.join(request).wait().await.unwrap();
        subscription.start(joined.floor);
        let reply: Value = serde_json::from_slice(&joined.to_json()).unwrap();
        self.note(&symbol, &node, &reply["quote"]);
        let mut last = joined.floor.unwrap_or_default();
        while let Some(Ok(deliveries)) = node.end.run_until_cancelled(queue.next()).await {
            for message in deliveries.iter().map(|delivery| &delivery.message) {
                let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { continue };
                let payload: Value = serde_json::from_slice(message.payload.bytes()).unwrap();
                match role {
                    Role::Update => self.note(&symbol, &node, &payload),
                    Role::Snapshot => self.note(&symbol, &node, &payload["quote"]),
                    Role::Status => continue,
                }
                if stamp < last {
                    node.numbers
                        .lock()
                        .unwrap()
                        .violations
                        .push(format!("{symbol} went back from {last:?} to {stamp:?}"));
                }
                last = stamp;
            }
        }
    }

    fn note(&self, symbol: &Symbol, node: &Node, quote: &Value) {
        if let Some(bid) = quote["bid"].as_str() {
            self.shown.lock().unwrap().insert((symbol.clone(), node.id.clone()), bid.parse().unwrap());
        }
    }
}

fn quote(symbol: &Symbol, number: u64) -> Quote {
    let mut fields = QuoteFields::new(symbol.clone());
    fields.bid = Some(number.to_string().parse().unwrap());
    fields.ts = Some(i64::try_from(number).unwrap());
    Quote::new(fields).unwrap()
}
