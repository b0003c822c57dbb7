//! The ticker of a symbol in a recording. It drops the records that an owner with the default settings drops.

use std::collections::VecDeque;

use tickwire_quotes::{LastTrade, Quote, Symbol, TradeAction, TradeEffect, TradeTerms};

use crate::{
    QuoteValue,
    computed::{InputChange, InputValue},
};

/// The default of `trades.remembered`.
const TRADES_MAX: usize = 2_000;

/// Trades that are four hours apart are different even if they have the same id, because venues reuse ids.
const ID_REUSE_US: u64 = 4 * 3_600_000_000;

#[derive(Debug)]
pub(crate) struct RecordedTicker {
    value: InputValue,
    /// The time of the newest quote.
    ts: Option<i64>,
    /// In the order of their times.
    trades: VecDeque<RecordedTrade>,
}

#[derive(Debug)]
struct RecordedTrade {
    id: Option<Box<str>>,
    ts: i64,
    /// `None` after a cancellation.
    last: Option<LastTrade>,
    effect: TradeEffect,
}

impl RecordedTicker {
    pub(crate) fn new(symbol: Symbol) -> Self {
        Self { value: InputValue::new(symbol), ts: None, trades: VecDeque::new() }
    }

    pub(crate) fn value(&self) -> &QuoteValue {
        &self.value.quote
    }

    /// Returns the change, if the record causes one.
    pub(crate) fn apply(&mut self, quote: &Quote, now_us: i64) -> Option<InputChange> {
        let is_in_order = quote.ts().is_none() || quote.ts() >= self.ts;
        let sides = quote.sides().copied().filter(|_| is_in_order);
        let last = match quote.trade() {
            Some(terms) => self.book(quote, terms, now_us)?.then(|| self.trades[self.last_trade()?].last),
            None => quote.last().copied().filter(|_| is_in_order).map(Some),
        };
        if sides.is_none() && last.is_none() {
            return None;
        }

        if sides.is_some() || quote.trade().is_none() {
            self.ts = quote.ts();
        }
        let seq = self.value.quote.seq + 1;
        let change = InputChange { sides, last, ts: quote.ts(), accepted_us: now_us, seq, ..InputChange::default() };
        self.value.apply(&change);
        Some(change)
    }

    /// Returns whether the last trade has changed. `None` for a repeated or unknown trade.
    fn book(&mut self, quote: &Quote, terms: TradeTerms, now_us: i64) -> Option<bool> {
        let id = quote.id().map(|id| id.as_str());
        let known = id.and_then(|_| self.trades.iter().rposition(|trade| trade.id.as_deref() == id));
        if terms.action != TradeAction::New {
            let was_last = self.last_trade() == known;
            let trade = &mut self.trades[known?];
            let size = trade.last?.size;
            trade.last = quote.last().map(|new| LastTrade { size: new.size.or(size), ..*new });
            trade.effect = terms.effect.unwrap_or(trade.effect);
            return Some(was_last || self.last_trade() == known);
        }

        let ts = quote.ts().unwrap_or(now_us);
        if known.is_some_and(|known| self.trades[known].ts.abs_diff(ts) < ID_REUSE_US) {
            return None;
        }
        if self.trades.len() == TRADES_MAX {
            self.trades.pop_front();
        }
        let place = self.trades.partition_point(|trade| trade.ts <= ts);
        let effect = terms.effect.unwrap_or(TradeEffect::All);
        self.trades.insert(place, RecordedTrade { id: id.map(Box::from), ts, last: quote.last().copied(), effect });
        Some(self.last_trade() == Some(place))
    }

    fn last_trade(&self) -> Option<usize> {
        self.trades.iter().rposition(|trade| trade.last.is_some() && trade.effect == TradeEffect::All)
    }
}
