//! Passes the records of a symbol to its [summary](crate::summary), each with its trading day.

use std::ops::RangeInclusive;

use tickwire_bars::{BarPrice, Interval, SinglePrice, sessions::SymbolSession};
use tickwire_calendar::AUCTION_REACH_US;
use tickwire_quotes::{Auction, NamedFields};
use tickwire_timing::event_us;

use super::{Aggregator, Applied, liveness::Parts, originals::ChangedMinutes};
use crate::{
    Decimal, Moment, OutOfOrder, Quote, Rejection, Symbol, TapTrade, TradeEffect,
    dedupe::IdOutcome,
    summary::{Addition, DayRules, Remembered, StatedAt, StatementDays, Summary, TradePart, from_bars::BarCheck},
    trades::{Booking, Ledger},
    value::Value,
};

/// A feed without trades cannot mark the closing price, which comes a moment after the close.
const CLOSING_PRICE_WAIT_US: i64 = Interval::Minute.micros();

/// How many trades the cancellations of one symbol may read in a second. Beyond that, the bars repair its day.
const READ_TRADES_MAX: usize = 50_000;

/// The summary of a symbol at its owner.
#[derive(Debug)]
pub(super) struct OwnDay {
    pub(super) summary: Summary,
    pub(super) session: SymbolSession,
    /// Whether `bars.price` lets each series count.
    pub(super) has_mid_series: bool,
    pub(super) has_trade_series: bool,
    pub(super) check: Option<Box<BarCheck>>,
    /// `None` unless the symbol has a delayed copy, and has had a late trade here.
    pub(super) changed: Option<Box<ChangedMinutes>>,
    /// Whether it is a delayed copy that has taken a checkpoint on this node.
    pub(super) has_checkpoint: bool,
    read: ReadTrades,
}

/// The trades that cancellations have read in one second. Each can read a whole day, so a series of them needs a limit.
#[derive(Debug, Default)]
struct ReadTrades {
    second: i64,
    count: usize,
}

/// A price that was refused or lost, so that the bars at its time lack it.
#[derive(Debug)]
pub(crate) struct RefusedPrice {
    pub(crate) symbol: Symbol,
    pub(crate) series: BarPrice,
    pub(crate) ts: i64,
    /// Whether the series gets a gap even if it has no bars yet.
    pub(crate) may_be_first: bool,
}

impl OwnDay {
    pub(super) fn new(symbol: &Symbol, rules: &DayRules) -> Self {
        Self {
            summary: Summary::unseeded(),
            session: SymbolSession::new(rules.calendar.as_ref().and_then(|calendar| calendar.hours(symbol)).cloned()),
            has_mid_series: rules.prices.counts_in_day(symbol, BarPrice::Mid),
            has_trade_series: rules.prices.counts_in_day(symbol, BarPrice::Trade),
            check: None,
            changed: None,
            has_checkpoint: false,
            read: ReadTrades::default(),
        }
    }

    #[inline(always)]
    fn add(&mut self, series: BarPrice, new: &Addition) {
        self.summary.add(series, new, self.session.hours());
        if let Some(check) = &mut self.check {
            check.note(series, new);
        }
    }

    /// The price of a quote. `None` if the market is closed.
    #[inline(always)]
    pub(super) fn place(&mut self, price: Decimal, ts: Option<i64>, accepted_us: i64) -> Option<Addition> {
        let time = ts.map_or(accepted_us, |ts| event_us(ts, accepted_us));
        let day = self.session.day_at(time)?;
        Some(quoted(price, day, time, ts.is_some(), accepted_us))
    }

    /// The same for a last price. It also counts just after the close. If it `is_alone`, without a bid or an ask, and
    /// the session has had no price, it counts hours later, because that is when funds publish theirs.
    fn place_last(&mut self, price: Decimal, ts: Option<i64>, is_alone: bool, now_us: i64) -> Option<Addition> {
        let placed = self.place(price, ts, now_us);
        if placed.is_some() {
            return placed;
        }

        // The session keeps the period of the record, which says that the market is closed.
        let mut session = self.session.clone();
        let time = ts.map_or(now_us, |ts| event_us(ts, now_us));
        let end = session.time_of(time, Some(Auction::Close))?;
        let day = session.day_at(end)?;

        let is_only_price = is_alone && session.nearest_day(time) == day && !self.summary.has_price_before(day, end);
        if is_only_price {
            self.summary.note_closed_market();
        }
        let counts = is_only_price || time - end <= CLOSING_PRICE_WAIT_US;
        counts.then(|| quoted(price, day, end, ts.is_some(), now_us))
    }

    /// Adds a quote without a bid or without an ask. Returns the price that its bars get.
    #[inline(never)]
    fn add_one_sided(&mut self, value: &Value, last: Option<Decimal>, now: Moment) -> Option<SinglePrice> {
        let price = self.summary.single_price(&value.sides, last)?;
        let is_alone = value.sides.bid.is_none() && value.sides.ask.is_none();
        let placed = match last {
            Some(_) => self.place_last(price, value.ts, is_alone, now.unix_us),
            None => self.place(price, value.ts, now.unix_us),
        };

        if let Some(new) = &placed {
            self.summary.note_mid_source(true);
            self.add(BarPrice::Mid, new);
        }
        Some(SinglePrice { price, counts_at_us: placed.map(|new| new.ts) })
    }

    /// Lets the last price of a quote count like a trade, if the day follows such prices. A feed repeats yesterday's
    /// last price until the first trade, so only one that `is_fresh` begins a day.
    #[inline(never)]
    fn add_last(&mut self, price: Decimal, value: &Value, is_fresh: bool, now: Moment) {
        let Some(new) = self.place_last(price, value.ts, false, now.unix_us) else { return };
        let is_needed = is_fresh || !self.has_mid_series && !has_both_sides(value);
        let is_outdated = new.is_timed && self.summary.is_traded_after(new.ts);
        if self.has_trade_series && !is_outdated && (is_needed || self.summary.is_traded_on(new.day)) {
            self.add(BarPrice::Trade, &new);
        }
    }
}

/// The price of a quote, which is always the newest one of its symbol.
#[inline(always)]
fn quoted(price: Decimal, day: i64, ts: i64, is_timed: bool, accepted_us: i64) -> Addition {
    Addition { day, ts, accepted_us, price, is_newest: true, is_timed, trade: None }
}

#[inline(always)]
fn has_both_sides(value: &Value) -> bool {
    value.sides.bid.is_some() && value.sides.ask.is_some()
}

/// A trade as it counts in its day. `None` if it has no session, or no effect.
#[inline(always)]
fn place_trade(
    session: &mut SymbolSession,
    trade: TapTrade,
    auction: Option<Auction>,
    now_us: i64,
) -> Option<Addition> {
    let ts = session.time_of(trade.ts, auction)?;
    if trade.effect == TradeEffect::None {
        return None;
    }

    let day = session.day_at(ts)?;
    let sets_price = trade.effect == TradeEffect::All;
    let is_closing = sets_price && auction == Some(Auction::Close) && session.ends_day(day, ts);
    Some(Addition {
        day,
        ts,
        accepted_us: now_us,
        price: trade.price,
        is_newest: false,
        is_timed: false,
        trade: Some(TradePart { size: trade.size, sets_price, is_closing }),
    })
}

struct LedgerTrades<'a> {
    ledger: &'a Ledger,
    session: &'a mut SymbolSession,
    read: &'a mut ReadTrades,
}

impl Remembered for LedgerTrades<'_> {
    fn count(&self) -> u64 {
        if self.read.count < READ_TRADES_MAX { self.ledger.len() as u64 } else { 0 }
    }

    fn priced_in(&mut self, time: RangeInclusive<i64>) -> Vec<Addition> {
        if self.count() == 0 {
            return Vec::new();
        }

        // An auction can count at another time than its own.
        let mut reach = |ts: i64| if self.session.is_at_edge(ts) { AUCTION_REACH_US } else { 0 };
        let from = time.start().saturating_sub(reach(*time.start()));
        let until = time.end().saturating_add(reach(*time.end()) + 1);

        let trades = self.ledger.priced_in(from..until).into_iter();
        self.read.count += trades.len();

        let placed = trades.filter_map(|(trade, auction)| place_trade(self.session, trade, auction, 0));
        placed.filter(|trade| time.contains(&trade.ts)).collect()
    }
}

impl OwnDay {
    /// Follows the bookings of records that the ledger has got all at once.
    pub(super) fn catch_up(&mut self, ledger: &Ledger) {
        let mut read = ReadTrades { second: self.read.second, count: 0 };
        self.summary.repair(&mut LedgerTrades { ledger, session: &mut self.session, read: &mut read });
    }

    /// Adds or removes the trades of a booking.
    #[inline]
    pub(super) fn book(&mut self, booking: &Booking, ledger: &Ledger, now: Moment) {
        let Booking { change, auction, is_last_changed, follows_gap, is_timed } = booking;
        if !self.has_trade_series {
            return;
        }

        let is_new = change.removed.is_none();
        match change.added.and_then(|trade| place_trade(&mut self.session, trade, auction.added, now.unix_us)) {
            Some(added) => {
                let is_timed = is_new && *is_timed;
                let new = Addition { is_newest: is_new && *is_last_changed, is_timed, ..added };
                if *follows_gap {
                    self.summary.note_missing(BarPrice::Trade, new.day, new.ts, now.unix_us);
                }
                self.add(BarPrice::Trade, &new);
            }
            None => self.summary.note_closed_market(),
        }

        let removed =
            change.removed.and_then(|trade| place_trade(&mut self.session, trade, auction.removed, now.unix_us));
        if let Some(old) = removed {
            let second = now.unix_us / 1_000_000;
            if self.read.second != second {
                self.read = ReadTrades { second, count: 0 };
            }
            self.summary.remove(&old, &mut LedgerTrades { ledger, session: &mut self.session, read: &mut self.read });
        }
    }
}

impl Aggregator {
    /// Adds the quote that has just been stamped. `last_before` is the last price before it.
    #[inline(always)]
    pub(super) fn add_quote_to_day(&mut self, slot: u32, quote: &Quote, last_before: Option<Decimal>, now: Moment) {
        let state = &mut self.symbols[slot as usize];
        let day = &mut state.day;
        let value = &state.value;
        let awaited_bars = day.summary.awaits_bars();
        let last = if quote.trade().is_some() { None } else { quote.last().map(|last| last.price) };

        match (value.sides.bid, value.sides.ask) {
            _ if !day.has_mid_series => {}
            (Some(bid), Some(ask)) => {
                if let Some(new) = day.place(bid.midpoint(ask), value.ts, now.unix_us) {
                    day.summary.note_mid_source(false);
                    day.add(BarPrice::Mid, &new);
                }
            }
            _ => self.single_price = day.add_one_sided(value, last, now),
        }
        if let Some(price) = last {
            let is_new = has_both_sides(value) && last != last_before;
            let is_untraded = || quote.named_fields().is_some_and(NamedFields::denies_trades);
            day.add_last(price, value, is_new && !is_untraded(), now);
        }

        if day.session.is_closed() {
            day.summary.note_closed_market();
        }
        if day.summary.awaits_bars() && !awaited_bars {
            self.budget.due_summaries.add(&state.symbol);
        }
    }

    /// The price that the bars get for the last quote, if that had no mid price.
    #[inline(always)]
    pub(crate) fn take_single_price(&mut self) -> Option<SinglePrice> {
        self.single_price.take()
    }

    /// Marks the day of a record that was refused for a price.
    #[cold]
    pub(super) fn note_refused_price(&mut self, slot: u32, parts: Parts, ts: Option<i64>, now: Moment) {
        let state = &mut self.symbols[slot as usize];
        let ts = ts.map_or(now.unix_us, |ts| event_us(ts, now.unix_us));
        let Some(day) = state.day.session.day_at(ts) else { return };

        let was_mid_price = parts.has_sides || (!has_both_sides(&state.value) && state.value.last_ts.is_none());
        for (series, is_missing) in [(BarPrice::Mid, was_mid_price), (BarPrice::Trade, parts.has_last)] {
            if is_missing {
                state.day.summary.note_missing(series, day, ts, now.unix_us);
                let symbol = state.symbol.clone();
                self.refused_prices.push(RefusedPrice { symbol, series, ts, may_be_first: false });
            }
        }
        self.note_summary_change(slot);
    }

    /// The refused prices since the last call.
    pub(crate) fn take_refused_prices(&mut self) -> Vec<RefusedPrice> {
        std::mem::take(&mut self.refused_prices)
    }

    /// Applies a record that has only named fields.
    #[inline(never)]
    pub(super) fn apply_fields(
        &mut self,
        slot: u32,
        record: &Quote,
        fields: &NamedFields,
        now: Moment,
    ) -> Result<Applied, Rejection> {
        if self.is_repeated(slot, record) {
            return Ok(Applied::Duplicate);
        }

        if let Err(current) = self.take_fields(slot, record, fields, now)
            && self.config.out_of_order == OutOfOrder::Reject
        {
            return Err(Rejection::OutOfOrder { seen: record.ts().unwrap_or_default(), current });
        }

        self.remember_id(slot, record, IdOutcome::Accepted, now);
        if let Some(mark) = record.mark() {
            self.symbols[slot as usize].publishers.marks.note(mark, record.origin());
        }
        Ok(Applied::Noted)
    }

    /// Gives the summary the named fields of a record that is new. If all are outdated, the error has a later time.
    #[inline(never)]
    pub(super) fn take_fields(
        &mut self,
        slot: u32,
        record: &Quote,
        fields: &NamedFields,
        now: Moment,
    ) -> Result<(), i64> {
        let state = &mut self.symbols[slot as usize];
        let day = &mut state.day;
        let at = StatedAt { ts: record.ts().map(|ts| event_us(ts, now.unix_us)), accepted_us: now.unix_us };
        let time = at.ts.unwrap_or(now.unix_us);
        let trading_day = day.session.nearest_day(time);

        // The figures can show that the day has had trades, even if the last price has not changed.
        let value = &state.value;
        let is_quoted_last = value.last_ts.is_none() && has_both_sides(value) && !day.summary.is_traded_on(trading_day);
        if let Some(last) = value.last
            && fields.implies_trades()
            && is_quoted_last
            && day.session.day_at(value.ts.unwrap_or(state.liveness.accepted().unix_us)) == Some(trading_day)
        {
            day.add_last(last.price, value, true, now);
        }

        // Many feeds send statements on a slower channel than trades.
        let has_figures = fields.figures().next().is_some();
        let ledger = if has_figures { self.trades.get(&state.symbol).zip(at.ts) } else { None };
        let later = ledger.into_iter().flat_map(|(ledger, ts)| ledger.arrived_after(ts));
        let later: Vec<_> =
            later.filter_map(|(trade, auction)| place_trade(&mut day.session, trade, auction, 0)).collect();

        let days = StatementDays { own: trading_day, next: day.session.day_after_end_of(trading_day, time) };
        let result = day.summary.state(fields, days, at, &later);
        day.check.iter_mut().for_each(|check| check.note_statement());
        self.note_summary_change(slot);
        result
    }

    /// Saves and replicates a summary that has changed without its value.
    pub(super) fn note_summary_change(&mut self, slot: u32) {
        self.forget_unwatched_revisions(slot);
        let state = &mut self.symbols[slot as usize];
        state.mark_changed(&mut self.changes);
        if self.directory.is_some() {
            state.mark_replica_due(&mut self.replicas_due);
        }
        if state.day.summary.awaits_bars() {
            self.budget.due_summaries.add(&state.symbol);
        }
    }
}
