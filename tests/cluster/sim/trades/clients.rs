//! A publisher that repeats trades, and readers that check each message.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{join, join_all};
use serde_json::Value;
use tickwire_market::{Quote, QuoteFields, Since, Symbol, TradeJoin, TradeTerms};
use tickwire_pubsub::{ReaderQueue, Topic};
use tokio::time::sleep;

use crate::{
    node::Node,
    world::{Shared, World},
};

const SYMBOLS: usize = 3;
const READERS_PER_SYMBOL: usize = 2;

/// The epoch and the number of a trade.
type Position = (String, u64);

pub(super) struct Clients {
    shared: Arc<Shared>,
    symbols: Vec<Symbol>,
    random: RefCell<fastrand::Rng>,
    /// Whether owners remember all trades of a run, so that no message may leave one out.
    is_all_remembered: bool,
    is_paused: Cell<bool>,
    is_sending: Cell<bool>,
    are_readers_moving: Cell<bool>,
    has_crash: Cell<bool>,
    /// Whether a crash may lose trades that readers have seen. Their repetitions count in the next epoch.
    may_lose: Cell<bool>,
    /// The number of different trades of each symbol so far. Their ids count from 1.
    sent: Cell<u64>,
    /// Where readers have seen each trade of a symbol.
    seen: RefCell<BTreeMap<(Symbol, u64), Position>>,
    readers: RefCell<BTreeMap<(Symbol, usize), Position>>,
}

impl Clients {
    pub(super) fn new(world: &mut World, remembered: usize) -> Self {
        Self {
            shared: Arc::clone(&world.shared),
            symbols: (0..SYMBOLS).map(|_| Symbol::new(&format!("T{}", world.random.u64(..))).unwrap()).collect(),
            random: RefCell::new(world.random.fork()),
            is_all_remembered: remembered >= 2_000,
            is_paused: Cell::new(false),
            is_sending: Cell::new(false),
            are_readers_moving: Cell::new(true),
            has_crash: Cell::new(false),
            may_lose: Cell::new(false),
            sent: Cell::new(0),
            seen: RefCell::default(),
            readers: RefCell::default(),
        }
    }

    pub(super) fn symbols(&self) -> &[Symbol] {
        &self.symbols
    }

    /// Publishes and reads. Never ends.
    pub(super) async fn run(&self) {
        let names = self.symbols.iter().flat_map(|symbol| (0..READERS_PER_SYMBOL).map(move |name| (symbol, name)));
        join(self.publish(), join_all(names.map(|(symbol, name)| self.read(symbol, name)))).await;
    }

    /// Stops the publisher when all its trades are acknowledged.
    pub(super) async fn pause(&self) {
        self.is_paused.set(true);
        while self.is_sending.get() {
            sleep(Duration::from_millis(10)).await;
        }
    }

    pub(super) fn resume(&self) {
        self.is_paused.set(false);
    }

    /// Keeps the readers at their nodes. A join would fetch the trades that the node has missed.
    pub(super) fn stop_moving(&self) {
        self.are_readers_moving.set(false);
    }

    pub(super) fn expect_crash(&self, is_replicated: bool) {
        self.has_crash.set(true);
        self.may_lose.set(!is_replicated);
    }

    fn random_node(&self) -> Arc<Node> {
        let nodes = self.shared.nodes.lock().unwrap();
        let current: Vec<_> = nodes.values().filter(|node| &*node.id.name != "old").collect();
        Arc::clone(current[self.random.borrow_mut().usize(..current.len())])
    }

    async fn wait(&self, milliseconds: std::ops::Range<u64>) {
        let time = Duration::from_millis(self.random.borrow_mut().u64(milliseconds));
        sleep(time).await;
    }

    /// Each batch has new trades, the trades of the batch before, and any earlier one.
    async fn publish(&self) {
        let mut before = 0;
        loop {
            self.wait(if self.has_crash.get() { 100..300 } else { 10..50 }).await;
            if self.is_paused.get() {
                continue;
            }
            let sent = self.sent.get();
            self.sent.set(sent + self.random.borrow_mut().u64(1..4));
            let earlier = self.random.borrow_mut().u64(1..=sent.max(1));
            let ids = [earlier].into_iter().chain(std::mem::replace(&mut before, sent) + 1..=self.sent.get());
            let batch: Vec<_> = ids.flat_map(|id| self.symbols.iter().map(move |symbol| trade(symbol, id))).collect();
            self.is_sending.set(true);
            while !self.send(&batch).await {
                self.wait(10..50).await;
            }
            self.is_sending.set(false);
        }
    }

    /// Returns whether the batch needs no further attempt.
    async fn send(&self, batch: &[Quote]) -> bool {
        let node = self.random_node();
        let Some(report) = node.ended.run_until_cancelled(node.market.ingest(batch.to_vec().into())).await else {
            return false;
        };
        report.rejected.iter().all(|rejected| rejected.rejection.code() == "too_late")
    }

    /// Follows a symbol at one node after the other.
    async fn read(&self, symbol: &Symbol, name: usize) {
        loop {
            let node = self.random_node();
            let stay = async {
                self.wait(100..1_500).await;
                if !self.are_readers_moving.get() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                () = node.disconnected.cancelled() => {}
                () = stay => {}
                () = self.read_at(&node, symbol, name) => {}
            }
            self.wait(1..50).await;
        }
    }

    async fn read_at(&self, node: &Node, symbol: &Symbol, name: usize) {
        let topic = Topic::new(&format!("trades:{symbol}")).unwrap();
        let mut queue = ReaderQueue::new(&node.pubsub, 4, None);
        let subscription = queue.subscribe(&topic).unwrap();
        let position = self.readers.borrow().get(&(symbol.clone(), name)).cloned();
        let since = position.map(|(epoch, seq)| Since::new(&epoch, seq).unwrap());
        let join = TradeJoin { symbol: symbol.clone(), topic, since, limit: 1_000 };
        let Ok(joined) = node.market.join_trades(join).await else { return };
        self.check(symbol, name, &joined.reply);
        subscription.start(Some(joined.floor));
        while let Ok(deliveries) = queue.next().await {
            for delivery in deliveries {
                let merged = delivery.message.merged_payload(delivery.n);
                self.check(symbol, name, merged.as_ref().unwrap_or(&delivery.message.payload).bytes());
            }
            // The second reader is slow.
            if name > 0 {
                self.wait(1..200).await;
            }
        }
    }

    fn check(&self, symbol: &Symbol, name: usize, payload: &[u8]) {
        let message: Value = serde_json::from_slice(payload).unwrap();
        let (epoch, seq) = position(&message);
        let n = message["n"].as_u64().unwrap();
        let trades = message["trades"].as_array().unwrap();
        let before = self.readers.borrow_mut().insert((symbol.clone(), name), (epoch.clone(), seq));
        match before.filter(|(_, seq)| *seq > 0) {
            Some((known, last)) if known == epoch => assert_eq!(last + n, seq, "{symbol}: n is wrong in {message}"),
            Some(_) => {
                // The message can have trades of both epochs, so their numbers are unknown.
                return assert!(self.has_crash.get(), "{symbol} has a new epoch without a crash");
            }
            None => {}
        }
        assert!(trades.len() as u64 == n || !self.is_all_remembered, "{symbol}: {message} leaves out trades");
        for (trade, seq) in trades.iter().rev().zip((1..=seq).rev()) {
            let id = trade["trade"].as_str().unwrap().parse().unwrap();
            let first = self.seen.borrow_mut().entry((symbol.clone(), id)).or_insert((epoch.clone(), seq)).clone();
            let is_lost = self.may_lose.get() && first.0 != epoch;
            assert!(first.1 == seq || is_lost, "trade {id} of {symbol} counts twice: as {} and as {seq}", first.1);
        }
    }

    async fn position_of(&self, symbol: &Symbol) -> Position {
        let page = self.random_node().market.trades(symbol.clone(), None, 1).await.unwrap();
        position(&serde_json::from_slice(&page.to_json()).unwrap())
    }

    pub(super) async fn epoch_of(&self, symbol: &Symbol) -> String {
        self.position_of(symbol).await.0
    }

    /// The owners have counted each trade once, and all readers have got them.
    pub(super) async fn check_all_arrived(&self) {
        for symbol in &self.symbols {
            let newest = self.position_of(symbol).await;
            let sent = self.sent.get();
            assert!(newest.1 <= sent, "a trade of {symbol} counts twice: {} of {sent}", newest.1);
            assert!(newest.1 == sent, "{symbol} has only {} of {sent} trades", newest.1);
            for name in 0..READERS_PER_SYMBOL {
                let read = self.readers.borrow().get(&(symbol.clone(), name)).cloned();
                assert_eq!(read.as_ref(), Some(&newest), "a reader of {symbol} has stopped at an earlier trade");
            }
        }
    }
}

fn position(message: &Value) -> Position {
    (message["epoch"].as_str().unwrap().to_owned(), message["seq"].as_u64().unwrap())
}

pub(crate) fn trade(symbol: &Symbol, id: u64) -> Quote {
    let mut fields = QuoteFields::new(symbol.clone());
    fields.last = Some(id.to_string().parse().unwrap());
    fields.ts = Some(id.cast_signed());
    Quote::new_trade(fields, Some(id.to_string().into()), TradeTerms::default()).unwrap()
}
