//! Finds the sessions of quotes and trades before they are queued, so that publishers learn at once which of them reach no bar.

use std::{ops::Range, sync::Arc};

use hashbrown::HashMap;
use tickwire_calendar::{AUCTION_REACH_US, Calendar, MarketHours, Period};
use tickwire_quotes::{Auction, Symbol, TapTrade, TapTrades, TradeChange, TradeEffect};

use super::{
    BarPlace, Interval,
    closing::ClosingTrade,
    trade_input::{RebuiltBar, TradeWork},
};
use crate::{ChangedAuction, LedgerFacts, MarkedTrade};

/// The sessions of the symbols of this node. It saves the search in the calendar.
#[derive(Debug, Default)]
pub(super) struct Sessions(HashMap<Symbol, SymbolSession>);

impl Sessions {
    pub(super) fn of(&mut self, symbol: &Symbol, calendar: Option<&Calendar>) -> &mut SymbolSession {
        self.0
            .entry(symbol.clone())
            .or_insert_with(|| SymbolSession::new(calendar.and_then(|it| it.hours(symbol)).cloned()))
    }

    pub(super) fn remove(&mut self, symbol: &Symbol) {
        self.0.remove(symbol);
    }
}

/// The trading hours of a symbol, with the period of its last record.
#[derive(Debug, Clone)]
pub struct SymbolSession {
    /// `None`: the market is always open.
    hours: Option<Arc<MarketHours>>,
    /// The period that was needed last.
    period: Period,
    /// The newest trading day of a quote.
    newest_day: i64,
}

impl SymbolSession {
    /// Without hours, the market is always open.
    pub fn new(hours: Option<Arc<MarketHours>>) -> Self {
        Self { hours, period: Period { start: 0, end: 0, trading_day: None }, newest_day: i64::MIN }
    }

    /// Whether the next quote reaches a bar.
    pub(super) fn takes_quote(&mut self, ts: i64) -> bool {
        let Some(day) = self.day_at(ts) else { return false };
        self.newest_day = self.newest_day.max(day);
        day >= self.newest_day.saturating_sub(Interval::Day.micros())
    }

    /// Passes on the work for the trades of a batch. Returns how many of them have no session.
    pub(super) fn for_each_work(
        &mut self,
        trades: &TapTrades<'_>,
        facts: &LedgerFacts<'_>,
        take: impl FnMut(TradeWork),
    ) -> u64 {
        let (changes, closed) = self.place(trades.changes, facts.auctions);
        let newest_ts = trades.newest_ts.map(|ts| self.newest_in_session(ts, facts));
        let session = self.clone();
        let remembered = |time| session.clone().remembered_in(time, facts);
        let placed = TapTrades { changes: &changes, newest_ts, ..*trades };
        let placed_facts = LedgerFacts { remembered: &remembered, ..*facts };
        let mut closing = self.closing_trades(&placed, facts).into_iter().peekable();
        TradeWork::for_each_with(&placed, &placed_facts, moved_out_of_order(trades, &changes), take, |index, take| {
            while let Some((_, trade)) = closing.next_if(|(marked, _)| *marked == index) {
                take(TradeWork::Closing(Box::new(trade)));
            }
        });
        closed
    }

    pub(super) fn rebuilt(&self, places: &[BarPlace], facts: &LedgerFacts<'_>, is_final: bool) -> Vec<RebuiltBar> {
        let remembered = |time| self.clone().remembered_in(time, facts);
        let placed = LedgerFacts { remembered: &remembered, ..*facts };
        places.iter().map(|place| RebuiltBar::of(*place, &placed, is_final)).collect()
    }

    /// The changes with the times at which they count, and the number of those without a session.
    fn place(&mut self, changes: &[TradeChange], auctions: &[(usize, ChangedAuction)]) -> (Vec<TradeChange>, u64) {
        let mut changes = changes.to_vec();
        let mut auctions = auctions.iter().peekable();
        let mut closed = 0;
        for (index, TradeChange { removed, added }) in changes.iter_mut().enumerate() {
            let auction = auctions.next_if(|(marked, _)| *marked == index).map(|it| it.1).unwrap_or_default();
            if let Some(trade) = removed {
                self.move_into_session(trade, auction.removed);
            }
            if let Some(trade) = added {
                closed += u64::from(!self.move_into_session(trade, auction.added) && trade.effect != TradeEffect::None);
            }
        }
        (changes, closed)
    }

    /// Returns `false` if the trade has no session.
    fn move_into_session(&mut self, trade: &mut TapTrade, auction: Option<Auction>) -> bool {
        self.time_of(trade.ts, auction).inspect(|ts| trade.ts = *ts).is_some()
    }

    /// The trades of a closing auction are not late for each other.
    fn newest_in_session(&mut self, ts: i64, facts: &LedgerFacts<'_>) -> i64 {
        if facts.auctions.is_empty() || self.day_at(ts).is_some() {
            return ts;
        }
        self.time_of(ts, Some(Auction::Close)).unwrap_or(ts)
    }

    /// The changes of the trades that can be the close of a day, with their indexes.
    fn closing_trades(&mut self, placed: &TapTrades<'_>, facts: &LedgerFacts<'_>) -> Vec<(usize, ClosingTrade)> {
        let mut closing = Vec::new();
        for (index, auction) in facts.auctions {
            let TradeChange { removed, added } = placed.changes[*index];
            for (trade, auction, count) in [(removed, auction.removed, 0), (added, auction.added, 1)] {
                if let Some(TapTrade { ts, price, size, effect: TradeEffect::All }) = trade
                    && auction == Some(Auction::Close)
                    && let Some(day) = self.day_at(ts)
                    && self.ends_day(day, ts)
                {
                    let accepted_us = facts.accepted_us.get(*index).copied().unwrap_or(placed.accepted_us);
                    closing.push((*index, ClosingTrade { day, ts, price, size, count, accepted_us }));
                }
            }
        }
        closing
    }

    /// The remembered trades that count in a range of time, in the order of their own times.
    fn remembered_in(&mut self, time: Range<i64>, facts: &LedgerFacts<'_>) -> Vec<MarkedTrade> {
        let mut reach = |inside, outside| {
            let day = self.day_at(inside);
            if self.hours.is_some() && day.is_some() && day != self.day_at(outside) { AUCTION_REACH_US + 1 } else { 0 }
        };
        let start = time.start.saturating_sub(reach(time.end.saturating_sub(1), time.start.saturating_sub(1)));
        let end = time.end.saturating_add(reach(time.start, time.end));
        let placed = |(mut trade, auction)| self.move_into_session(&mut trade, auction).then_some((trade, auction));
        (facts.remembered)(start..end)
            .into_iter()
            .filter_map(placed)
            .filter(|(trade, _)| time.contains(&trade.ts))
            .collect()
    }

    /// `None` if the market is always open.
    #[inline]
    pub fn hours(&self) -> Option<&MarketHours> {
        self.hours.as_deref()
    }

    /// Whether the market was closed at the time that was looked up last.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.period.trading_day.is_none() && self.hours.is_some()
    }

    /// Whether an auction at a time is the last one of its day.
    pub fn ends_day(&self, day: i64, ts: i64) -> bool {
        !self.hours.as_ref().is_some_and(|hours| hours.reopens_after(day, ts))
    }

    /// Whether a time is the first or the last one of a period, where the auctions outside of it count.
    pub fn is_at_edge(&mut self, ts: i64) -> bool {
        self.hours.is_some() && self.day_at(ts).is_some() && (ts == self.period.start || ts == self.period.end - 1)
    }

    /// The trading day to which a statement at this time refers, even if the market is closed.
    pub fn nearest_day(&mut self, ts: i64) -> i64 {
        self.day_at(ts).or_else(|| Some(self.hours.as_ref()?.nearest_day(ts))).unwrap_or(ts)
    }

    /// The next trading day, if this one is over at a time.
    pub fn day_after_end_of(&self, day: i64, ts: i64) -> Option<i64> {
        const SEARCHED_DAYS: i64 = 31;
        let hours = self.hours.as_ref().filter(|hours| ts >= hours.end_of_day(day))?;
        let mut later = (1..=SEARCHED_DAYS).map(|days| day.saturating_add(days * Interval::Day.micros()));
        later.find(|day| hours.is_trading_day(*day))
    }

    /// The time at which a trade counts. `None` if it has no session.
    #[inline]
    pub fn time_of(&mut self, ts: i64, auction: Option<Auction>) -> Option<i64> {
        if self.day_at(ts).is_some() && auction.is_none() {
            return Some(ts);
        }
        self.hours.as_ref().map_or(Some(ts), |hours| hours.time_in_session(self.period, ts, auction))
    }

    /// The trading day of a time. `None` if the market is closed.
    #[inline]
    pub fn day_at(&mut self, ts: i64) -> Option<i64> {
        if !self.period.contains(ts) {
            self.period = self.hours.as_ref().map_or_else(|| Period::utc_day(ts), |hours| hours.period_at(ts));
        }
        self.period.trading_day
    }
}

/// The new times of the moved trades that are late or corrected. Only the remembered trades know their order.
fn moved_out_of_order(trades: &TapTrades<'_>, placed: &[TradeChange]) -> Vec<i64> {
    let mut newest = trades.newest_ts;
    let times = trades.changes.iter().zip(placed).filter_map(|(sent, placed)| {
        let (ts, moved_to) = sent.added.zip(placed.added).map(|(sent, placed)| (sent.ts, placed.ts))?;
        newest = newest.max(Some(ts));
        (ts != moved_to && (Some(ts) < newest || sent.removed.is_some())).then_some(moved_to)
    });
    times.collect()
}
