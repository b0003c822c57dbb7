//! Turns the trades of a batch into the work of a worker.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use tickwire_quotes::{Decimal, Symbol, TapTrade, TapTrades, TradeChange, TradeEffect};

use super::{
    AcceptedPeriod, Bar, BarPlace, Interval, Start, TradeBar, TradeTotals, closing::ClosingTrade,
    receipt::MissedTrades, symbol::EARLY_START_US, timed::TimedBar,
};
use crate::{LedgerFacts, Position};

/// The newest bars of a second know the times of their open and close. A trade that is later than this can belong to a bar that does not.
const TIMED_US: i64 = 5 * Interval::Second.micros();

/// The memory has all seconds of a minute that is younger than this, so the prices of the minute can be merged from them.
const SECONDS_KEPT_US: i64 = 4 * Interval::Minute.micros();

/// An entry in the queue of a worker for trades.
#[derive(Debug)]
pub struct TradeInput {
    pub(super) symbol: Symbol,
    pub(super) work: TradeWork,
}

/// What such an entry asks for.
#[derive(Debug)]
pub enum TradeWork {
    /// The records between two positions follow.
    Batch {
        /// Its position before them.
        before: Position,
        /// Its position after them.
        after: Position,
    },
    /// The bars are brought to the end of the ledger.
    Start(Box<Start>),
    /// A trade is added or removed.
    Trade(BarTrade),
    /// A trade whose minute may have left the memory.
    Old(Box<BarTrade>, Arc<MissedTrades>),
    /// Follows a trade that can be the close of its day, or its removal.
    Closing(Box<ClosingTrade>),
    /// Follows the corrections and late trades of a batch.
    Prices(Box<RememberedPrices>),
    /// Follows a record of another history, which the bars from a store may have had already.
    Doubt(i64),
    /// Trades are missing here.
    Gap,
    /// A trade of this time was refused.
    Refusal(i64),
}

/// A trade that is added to bars or removed from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BarTrade {
    pub(super) ts: i64,
    pub(super) price: Decimal,
    pub(super) size: Decimal,
    pub(super) accepted_us: i64,
    pub(super) sets_prices: bool,
    pub(super) role: TradeRole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TradeRole {
    New,
    /// The new values of a corrected trade. The removal of the old ones follows.
    Replacement,
    Removed,
}

/// The prices of the remembered trades around some times. Sums can be corrected by subtraction, but open, high, low and close cannot.
#[derive(Debug, Clone, Default)]
pub struct RememberedPrices {
    /// The starts of the seconds whose prices have changed.
    pub(super) changed: BTreeSet<i64>,
    /// These seconds by their starts. Of older minutes, also the other seconds.
    pub(super) seconds: BTreeMap<i64, TimedBar>,
    /// The times and prices of the trades that no longer set them.
    pub(super) removed: Vec<(i64, Decimal)>,
}

impl BarTrade {
    /// `None` if the trade does not count in bars.
    #[inline]
    fn new(trade: TapTrade, role: TradeRole, accepted_us: i64) -> Option<Self> {
        let TapTrade { ts, price, size, effect } = trade;
        let sets_prices = effect == TradeEffect::All;
        (effect != TradeEffect::None).then_some(Self { ts, price, size, accepted_us, sets_prices, role })
    }

    #[inline]
    pub(super) fn totals(&self) -> TradeTotals {
        TradeTotals::of_trade(self.price, self.size, self.accepted_us)
    }
}

impl TradeWork {
    /// The trade that it adds or removes.
    pub(super) fn trade(&self) -> Option<&BarTrade> {
        match self {
            Self::Trade(trade) => Some(trade),
            Self::Old(trade, _) => Some(trade),
            _ => None,
        }
    }

    /// Passes on the work for the trades of a batch, in order.
    #[inline]
    pub(super) fn for_each(trades: &TapTrades<'_>, facts: &LedgerFacts<'_>, take: impl FnMut(Self)) {
        Self::for_each_with(trades, facts, Vec::new(), take, |_, _| {});
    }

    /// The same with further times whose prices have `changed`. `follow` can add work after the change with an index.
    #[inline]
    pub(super) fn for_each_with<T: FnMut(Self)>(
        trades: &TapTrades<'_>,
        facts: &LedgerFacts<'_>,
        mut changed: Vec<i64>,
        mut take: T,
        mut follow: impl FnMut(usize, &mut T),
    ) {
        let mut newest = trades.newest_ts.unwrap_or(i64::MIN);
        for (index, change) in trades.changes.iter().enumerate() {
            if facts.gaps.binary_search(&index).is_ok() {
                take(Self::Gap);
            }
            let accepted_us = facts.accepted_us.get(index).copied().unwrap_or(trades.accepted_us);
            Self::for_each_of_change(change, accepted_us, &mut take);
            follow(index, &mut take);

            let Some(ts) = change.removed.as_ref().or(change.added.as_ref()).map(|trade| trade.ts) else { continue };
            if change.removed.is_some() || ts < newest.saturating_sub(TIMED_US) {
                changed.push(ts);
            }
            newest = newest.max(ts);
        }

        if !changed.is_empty() {
            take(Self::Prices(Box::new(RememberedPrices::of(&changed, newest, trades.changes, facts))));
        }
    }

    #[inline]
    fn for_each_of_change(change: &TradeChange, accepted_us: i64, take: &mut impl FnMut(Self)) {
        let removed = change.removed.and_then(|trade| BarTrade::new(trade, TradeRole::Removed, accepted_us));
        let role = if removed.is_some() { TradeRole::Replacement } else { TradeRole::New };
        if let Some(added) = change.added.and_then(|trade| BarTrade::new(trade, role, accepted_us)) {
            take(Self::Trade(added));
        }
        if let Some(removed) = removed {
            take(Self::Trade(removed));
        }
    }
}

impl RememberedPrices {
    /// Reads as few trades as possible, because the shard is locked.
    #[cold]
    fn of(changed: &[i64], newest: i64, changes: &[TradeChange], facts: &LedgerFacts<'_>) -> Self {
        let changed: BTreeSet<_> = changed.iter().map(|ts| start_of(*ts, Interval::Second)).collect();
        let needed = |second: &i64| {
            let is_recent = start_of(*second, Interval::Minute) > newest.saturating_sub(SECONDS_KEPT_US);
            bar_at(*second, if is_recent { Interval::Second } else { Interval::Minute })
        };
        let mut times: Vec<_> = changed.iter().map(needed).collect();
        times.dedup();

        let mut seconds = BTreeMap::<i64, TimedBar>::new();
        let trades = times.into_iter().flat_map(facts.remembered).map(|(trade, _)| trade);
        for TapTrade { ts, price, .. } in trades.filter(|trade| trade.effect == TradeEffect::All) {
            let start = start_of(ts, Interval::Second);
            let first = || TimedBar::new(start, ts, price, ());
            seconds.entry(start).and_modify(|second| second.add(ts, price)).or_insert_with(first);
        }

        Self { changed, seconds, removed: changes.iter().filter_map(removed_price).collect() }
    }
}

/// The time and the price that a change takes out of the bars.
fn removed_price(change: &TradeChange) -> Option<(i64, Decimal)> {
    let price_of =
        |trade: Option<TapTrade>| trade.filter(|it| it.effect == TradeEffect::All).map(|it| (it.ts, it.price));
    price_of(change.removed).filter(|removed| Some(*removed) != price_of(change.added))
}

/// A stale bar, built again from the remembered trades.
#[derive(Debug)]
pub struct RebuiltBar {
    pub(super) place: BarPlace,
    /// `None` if the ledger cannot tell. It has a gap if some of its trades are forgotten.
    pub(super) timed: Option<TimedBar<TradeBar>>,
    /// Whether the ledger has had any of its trades.
    pub(super) is_known: bool,
    /// Whether it is the first bar after a loss, and so has the mark of the missing ones.
    pub(super) follows_loss: bool,
}

impl RebuiltBar {
    /// A bar with forgotten trades is only of use as the carrier of a mark, which `is_final` asks for.
    pub(super) fn of(place @ (interval, start): BarPlace, facts: &LedgerFacts<'_>, is_final: bool) -> Self {
        let gap = facts.forgotten_until >= Some(start);
        let is_wanted = interval != Interval::Day && (is_final || !gap);
        let timed = is_wanted.then(|| sum_of_trades(bar_at(start, interval), facts)).flatten();

        // No earlier version has had more changes than the ledger has had records.
        let revision = if gap { 1 } else { facts.after.seq.try_into().unwrap_or(u32::MAX) };
        let is_known = (facts.has_trade_in)(bar_at(start, interval));
        let follows_loss = facts.lost_until.is_some_and(|until| !(facts.has_trade_in)(until.saturating_add(1)..start));
        Self {
            place,
            is_known,
            follows_loss,
            timed: timed.map(|timed| TimedBar { bar: Bar { revision, gap, ..timed.bar }, ..timed }),
        }
    }
}

/// `None` if the bar would have no price.
fn sum_of_trades(time: Range<i64>, facts: &LedgerFacts<'_>) -> Option<TimedBar<TradeBar>> {
    let start = time.start;
    let trades = (facts.remembered)(time).into_iter();
    let trades = trades.filter_map(|(trade, _)| BarTrade::new(trade, TradeRole::New, 0));

    let mut timed = TimedBar::<TradeBar>::blank();
    timed.bar = Bar { start, count: 0, ..timed.bar };
    trades.for_each(|trade| timed.append(&TimedBar::of_trade(start, &trade, None)));
    // With this period, no other version is taken for a further part.
    timed.totals.accepted = AcceptedPeriod::UNKNOWN;
    if timed.bar.count > 0 {
        return Some(timed);
    }

    let close_within = |reach_us: i64| {
        let around = (facts.remembered)(start.saturating_sub(reach_us)..start.saturating_add(reach_us));
        let mut priced = around.iter().map(|(trade, _)| trade).filter(|trade| trade.effect == TradeEffect::All);
        Some(priced.clone().rfind(|trade| trade.ts < start).or_else(|| priced.next())?.price)
    };
    let close = close_within(SECONDS_KEPT_US).or_else(|| close_within(EARLY_START_US))?;
    Some(TimedBar { bar: Bar { open: close, high: close, low: close, close, ..timed.bar }, ..timed })
}

fn bar_at(time: i64, interval: Interval) -> Range<i64> {
    let start = start_of(time, interval);
    start..start.saturating_add(interval.micros())
}

fn start_of(time: i64, interval: Interval) -> i64 {
    time.div_euclid(interval.micros()).saturating_mul(interval.micros())
}
