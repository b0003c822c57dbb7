//! Passes the updates of this node's symbols to the hook `quote`.
//!
//! The market calls the tap while it holds the lock of a shard, so the tap only conflates the updates of each symbol. A
//! task sends the results to the script thread.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_logic::QuoteValue;
use tickwire_market::{Decimal, Delays, Symbol, TapTrades, TapUpdate, TradeEffect, UpdateTap};
use tokio::sync::{Notify, oneshot};

use super::runner::{QuoteBatch, Runner};

/// The shortest time between two batches. The first update after a pause leaves at once.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct QuoteHookTap {
    /// Whether a script has the hook.
    is_wanted: AtomicBool,
    changes: Mutex<Changes>,
    changed: Notify,
    delays: Delays,
}

#[derive(Debug, Default)]
struct Changes {
    quotes: HashMap<Symbol, QuoteValue>,
    gone: Vec<Symbol>,
    /// The market reports a batch of trades before the single update that it causes. Their price range waits here for
    /// that update.
    traded: HashMap<Symbol, TradedRange>,
}

#[derive(Debug)]
struct TradedRange {
    accepted_us: i64,
    extremes: [Option<Decimal>; 2],
}

impl Changes {
    fn include_trades(&mut self, update: &TapUpdate) {
        let range = self
            .traded
            .remove(&update.symbol)
            .filter(|it| it.accepted_us == update.accepted_us && update.bid.is_none());
        if let Some((range, quote)) = range.zip(self.quotes.get_mut(&update.symbol)) {
            range.extremes.into_iter().for_each(|price| quote.widen(price));
        }
    }
}

impl QuoteHookTap {
    pub(crate) fn new(delays: Delays) -> Self {
        Self { delays, ..Self::default() }
    }

    pub(super) fn set_wanted(&self, is_wanted: bool) {
        self.is_wanted.store(is_wanted, Relaxed);
    }

    pub(super) async fn run(&self, runner: &Runner) {
        let mut taken = HashMap::new();
        loop {
            self.changed.notified().await;
            let gone = {
                let mut changes = self.changes.lock();
                std::mem::swap(&mut changes.quotes, &mut taken);
                std::mem::take(&mut changes.gone)
            };
            let quotes = taken.drain().map(|(_, quote)| quote).collect();
            let (sender, is_taken) = oneshot::channel();
            runner.offer_quotes(QuoteBatch { quotes, gone, delays: self.delays.clone(), _taken: sender });
            let _ = tokio::join!(is_taken, tokio::time::sleep(INTERVAL));
        }
    }
}

impl UpdateTap for QuoteHookTap {
    fn offer(&self, updates: &[TapUpdate]) {
        if !self.is_wanted.load(Relaxed) {
            return;
        }

        let mut changes = self.changes.lock();
        let was_empty = changes.quotes.is_empty();
        for update in updates {
            match changes.quotes.get_mut(&update.symbol) {
                Some(quote) => merge(quote, update),
                None => {
                    let mut quote = QuoteValue { n: 0, ..QuoteValue::new(update.symbol.clone()) };
                    merge(&mut quote, update);
                    changes.quotes.insert(update.symbol.clone(), quote);
                }
            }
        }
        if !changes.traded.is_empty() {
            updates.iter().for_each(|update| changes.include_trades(update));
        }

        drop(changes);
        if was_empty {
            self.changed.notify_one();
        }
    }

    fn offer_trades(&self, trades: &TapTrades<'_>) {
        if trades.changes.len() < 2 || self.is_idle() {
            return;
        }
        let mut newest_ts = trades.newest_ts;
        let new = trades.changes.iter().filter(|change| change.removed.is_none()).filter_map(|change| change.added);
        // A trade that is older than an earlier one never became the last price.
        let prices = new.filter(|trade| trade.effect == TradeEffect::All).filter_map(move |trade| {
            newest_ts = newest_ts.max(Some(trade.ts));
            (newest_ts == Some(trade.ts)).then_some(trade.price)
        });
        let range = TradedRange { accepted_us: trades.accepted_us, extremes: [prices.clone().min(), prices.max()] };
        self.changes.lock().traded.insert(trades.symbol.clone(), range);
    }

    fn is_idle(&self) -> bool {
        !self.is_wanted.load(Relaxed)
    }

    fn forget(&self, symbol: &Symbol) {
        self.changes.lock().traded.remove(symbol);
        if self.is_wanted.load(Relaxed) {
            self.changes.lock().gone.push(symbol.clone());
            self.changed.notify_one();
        }
    }
}

#[inline]
fn merge(quote: &mut QuoteValue, update: &TapUpdate) {
    quote.bid = update.bid;
    quote.ask = update.ask;
    quote.bid_size = update.bid_size;
    quote.ask_size = update.ask_size;
    quote.last = update.last.map(|last| last.price);
    quote.last_size = update.last.and_then(|last| last.size);
    quote.ts = Some(update.ts.unwrap_or(update.accepted_us));
    quote.seq = update.stamp.seq;
    quote.n += 1;
    quote.widen(quote.bid.or(quote.last));
}
