//! An exchange whose publisher sends each trade and each change until it is acknowledged.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join3;
use tickwire_market::{Quote, QuoteFields, Symbol, TradeAction, TradeTerms};
use tokio::time::{Instant, sleep, timeout};

use crate::world::{Nodes, Shared, World};

const SYMBOLS: usize = 5;

/// How long a publisher waits for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A trade as it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Trade {
    pub(super) ts: i64,
    pub(super) price: u64,
    pub(super) size: u64,
}

/// The trades of a symbol by their ids, without the cancelled ones.
pub(super) type Trades = BTreeMap<u64, Trade>;

/// A symbol, and the id of a trade.
type TradeKey = (Symbol, u64);

/// The times of the trades.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventClock {
    pub(super) first_us: i64,
    /// How many times faster it runs than the clocks of the nodes.
    pub(super) speed: i64,
    /// The age of the oldest trades that are changed.
    pub(super) reach_us: i64,
}

pub(super) struct Exchange {
    shared: Arc<Shared>,
    random: RefCell<fastrand::Rng>,
    clock: EventClock,
    opened: Instant,
    is_open: Cell<bool>,
    /// The time of each trade by its id.
    times: RefCell<BTreeMap<u64, i64>>,
    pub(super) trades: RefCell<BTreeMap<Symbol, Trades>>,
    /// The records without a final answer, oldest first. Each trade has at most one.
    waiting: RefCell<Vec<(TradeKey, Quote)>>,
    /// The trades with a final refusal, each with its time and the code.
    pub(super) refused: RefCell<BTreeMap<TradeKey, (i64, String)>>,
}

impl Exchange {
    pub(super) fn new(world: &mut World, clock: EventClock) -> Self {
        let symbols = (0..SYMBOLS).map(|_| Symbol::new(&format!("T{}", world.random.u16(..))).unwrap());
        let trades = symbols.map(|symbol| (symbol, Trades::new())).collect();
        Self {
            shared: Arc::clone(&world.shared),
            random: RefCell::new(world.random.fork()),
            clock,
            opened: Instant::now(),
            is_open: Cell::new(true),
            times: RefCell::default(),
            trades: RefCell::new(trades),
            waiting: RefCell::default(),
            refused: RefCell::default(),
        }
    }

    /// Trades and publishes over two connections. Never ends.
    pub(super) async fn run(&self) {
        join3(self.trade(), self.publish(), self.publish()).await;
    }

    /// Lets no further trade happen.
    pub(super) fn close(&self) {
        self.is_open.set(false);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Whether each symbol has a trade.
    pub(super) fn has_traded_all(&self) -> bool {
        self.trades.borrow().values().all(|trades| !trades.is_empty())
    }

    fn pick(&self, range: std::ops::Range<u64>) -> u64 {
        self.random.borrow_mut().u64(range)
    }

    fn now_us(&self) -> i64 {
        self.clock.first_us + i64::try_from(self.opened.elapsed().as_micros()).unwrap() * self.clock.speed
    }

    async fn trade(&self) {
        loop {
            sleep(Duration::from_millis(self.pick(1..60))).await;
            let symbols: Vec<_> = self.trades.borrow().keys().cloned().collect();
            // The first symbol is the busiest, and the last one is often silent for a second.
            let place = self.random.borrow_mut().usize(..symbols.len() * 3).checked_sub(symbols.len() * 2);
            let place = place.unwrap_or_else(|| self.random.borrow_mut().usize(..2));

            match self.pick(0..10) {
                _ if !self.is_open.get() => {}
                0 => self.change(&symbols[place], TradeAction::Correct),
                1 => self.change(&symbols[place], TradeAction::Cancel),
                2 => self.add(&symbols[place], self.pick(0..8_000_000).cast_signed()),
                _ => self.add(&symbols[place], 0),
            }
        }
    }

    fn add(&self, symbol: &Symbol, late_us: i64) {
        let id = self.times.borrow().len() as u64 + 1;

        // No two trades have the same time, so the open and the close do not depend on the order of arrival.
        let ts = (self.now_us() - late_us) / 10_000 * 10_000 - 10_000 + id.cast_signed() % 10_000;
        self.times.borrow_mut().insert(id, ts);
        let trade = Trade { ts, price: self.pick(100..1_000), size: self.pick(1..1_000) };
        self.trades.borrow_mut().get_mut(symbol).unwrap().insert(id, trade);
        self.queue((symbol.clone(), id), trade, TradeAction::New);
    }

    /// Corrects or cancels a recent trade that is acknowledged.
    fn change(&self, symbol: &Symbol, action: TradeAction) {
        let mut all = self.trades.borrow_mut();
        let trades = all.get_mut(symbol).unwrap();
        let Some((&id, &old)) = trades.iter().nth_back(self.random.borrow_mut().usize(..40)) else { return };
        let key = (symbol.clone(), id);
        if old.ts < self.now_us().saturating_sub(self.clock.reach_us) {
            return;
        }
        if self.waiting.borrow().iter().any(|(other, _)| *other == key) || self.refused.borrow().contains_key(&key) {
            return;
        }

        let new = Trade { price: self.pick(1..2_000), size: self.pick(1..1_000), ..old };
        if action == TradeAction::Cancel {
            trades.remove(&id);
        } else {
            trades.insert(id, new);
        }
        self.queue(key, Trade { ts: self.now_us(), ..new }, action);
    }

    fn queue(&self, key: TradeKey, trade: Trade, action: TradeAction) {
        self.shared.log(&format!("{action:?} {} {}: {trade:?}", key.0, key.1));
        let number = |number: u64| number.to_string().parse().ok();
        let mut fields = QuoteFields { ts: Some(trade.ts), ..QuoteFields::new(key.0.clone()) };
        if action != TradeAction::Cancel {
            fields.last = number(trade.price);
            fields.last_size = number(trade.size);
        }

        let terms = TradeTerms { action, ..TradeTerms::default() };
        let record = Quote::new_trade(fields, Some(key.1.to_string().into()), terms).unwrap();
        self.waiting.borrow_mut().push((key, record));
    }

    async fn publish(&self) {
        loop {
            sleep(Duration::from_millis(self.pick(1..120))).await;
            let batch = self.waiting.borrow().clone();
            let node = self.shared.random_node(&Nodes::default(), &mut self.random.borrow_mut());
            let (Some(node), false) = (node, batch.is_empty()) else { continue };

            let request = node.market.ingest(batch.iter().map(|(_, record)| record.clone()).collect());
            let answer = node.ended.run_until_cancelled(timeout(ANSWER_TIMEOUT, request)).await;
            let is_lost = self.pick(0..10) == 0;
            let (Some(Ok(report)), false) = (answer, is_lost) else { continue };

            for (sent, index) in batch.iter().zip(0..) {
                let rejection = report.rejected.iter().find(|it| it.index == index).map(|it| &it.rejection);
                let (key @ (symbol, id), _) = sent;
                self.shared.log(&format!("{} answers {symbol} {id}: {:?}", node.id, rejection.map(|it| it.code())));

                // The other side of a partition may know the trade.
                if rejection.is_some_and(|it| it.retryable() || (it.code() == "unknown_trade" && self.is_open.get())) {
                    continue;
                }
                let is_sent = |(other, record): &mut (TradeKey, Quote)| other == key && record.ts() == sent.1.ts();
                if self.waiting.borrow_mut().extract_if(.., is_sent).count() > 0 {
                    let refusal = rejection.map(|it| (self.times.borrow()[id], it.code().to_owned()));
                    self.refused.borrow_mut().extend(refusal.map(|refusal| (key.clone(), refusal)));
                }
            }
        }
    }
}
