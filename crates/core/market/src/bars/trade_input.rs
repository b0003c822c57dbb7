//! Turns the trades of a batch into the work of a worker.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Interval, TradeTotals, closing::ClosingTrade, receipt::MissedTrades, timed::TimedBar};
use crate::{Decimal, Symbol, TapTrade, TapTrades, TradeChange, TradeEffect};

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

#[derive(Debug)]
pub(super) enum TradeWork {
    /// The next trade is the first since the symbol moved to this node.
    Resume,
    Trade(BarTrade),
    /// A trade whose minute may have left the memory.
    Old(Box<BarTrade>, Arc<MissedTrades>),
    /// Follows a trade that can be the close of its day, or its removal.
    Closing(Box<ClosingTrade>),
    /// Follows the corrections and late trades of a batch.
    Prices(Box<RememberedPrices>),
    /// Trades may be missing here, or may count twice.
    Gap,
    /// A trade of this time was refused.
    Refusal(i64),
}

/// A trade that is added to bars or removed from them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BarTrade {
    pub(super) ts: i64,
    pub(super) price: Decimal,
    pub(super) size: Decimal,
    pub(super) accepted_us: i64,
    pub(super) sets_prices: bool,
    pub(super) role: TradeRole,
    /// The restored bars have this change already. It only waits in case the previous owner still sends its bars.
    pub(super) is_in_restored: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TradeRole {
    New,
    /// The new values of a corrected trade. The removal of the old ones follows.
    Replacement,
    Removed,
}

/// The prices of the remembered trades around some times. Sums can be corrected by subtraction, but open, high, low and close cannot.
#[derive(Debug, Clone)]
pub(super) struct RememberedPrices {
    /// The starts of the seconds whose prices have changed.
    pub(super) changed: BTreeSet<i64>,
    /// These seconds by their starts. Of older minutes, also the other seconds.
    pub(super) seconds: BTreeMap<i64, TimedBar>,
}

impl BarTrade {
    /// `None` if the trade does not count in bars.
    #[inline]
    fn new(trade: TapTrade, role: TradeRole, accepted_us: i64) -> Option<Self> {
        let TapTrade { ts, price, size, effect } = trade;
        let sets_prices = effect == TradeEffect::All;
        (effect != TradeEffect::None).then_some(Self {
            ts,
            price,
            size,
            accepted_us,
            sets_prices,
            role,
            is_in_restored: false,
        })
    }

    #[inline]
    pub(super) fn totals(&self) -> TradeTotals {
        TradeTotals::of_trade(self.price, self.size, self.accepted_us)
    }
}

impl TradeWork {
    /// Passes on the work for the trades of a batch, in order.
    #[inline]
    pub(super) fn for_each(trades: &TapTrades<'_>, take: impl FnMut(Self)) {
        Self::for_each_with(trades, Vec::new(), take, |_, _| {});
    }

    /// The same with further times whose prices have `changed`. `follow` can add work after the change with an index.
    #[inline]
    pub(super) fn for_each_with<T: FnMut(Self)>(
        trades: &TapTrades<'_>,
        mut changed: Vec<i64>,
        mut take: T,
        mut follow: impl FnMut(usize, &mut T),
    ) {
        if trades.resumes {
            take(Self::Resume);
        }
        let mut newest = trades.newest_ts.unwrap_or(i64::MIN);
        for (index, change) in trades.changes.iter().enumerate() {
            Self::for_each_of_change(change, trades.accepted_us, &mut take);
            follow(index, &mut take);
            let Some(ts) = change.removed.as_ref().or(change.added.as_ref()).map(|trade| trade.ts) else { continue };
            if change.removed.is_some() || ts < newest.saturating_sub(TIMED_US) {
                changed.push(ts);
            }
            newest = newest.max(ts);
        }
        if !changed.is_empty() {
            take(Self::Prices(Box::new(RememberedPrices::of(changed, newest, trades))));
        }
    }

    #[inline]
    pub(super) fn for_each_of_change(change: &TradeChange, accepted_us: i64, take: &mut impl FnMut(Self)) {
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
    fn of(changed: Vec<i64>, newest: i64, trades: &TapTrades<'_>) -> Self {
        let changed = changed.into_iter().map(|ts| start_of(ts, Interval::Second)).collect();
        let mut prices = Self { changed, seconds: BTreeMap::new() };
        let needed = |second: &i64| {
            let is_recent = start_of(*second, Interval::Minute) > newest.saturating_sub(SECONDS_KEPT_US);
            let interval = if is_recent { Interval::Second } else { Interval::Minute };
            let start = start_of(*second, interval);
            start..start.saturating_add(interval.micros())
        };
        let mut times: Vec<_> = prices.changed.iter().map(needed).collect();
        times.dedup();
        times.into_iter().flat_map(trades.remembered).for_each(|trade| prices.add(trade.ts, trade.price));
        prices
    }

    /// Whether a time lies in a minute with changed prices.
    pub(super) fn covers(&self, ts: i64) -> bool {
        let minute = start_of(ts, Interval::Minute);
        self.changed.range(minute..minute.saturating_add(Interval::Minute.micros())).next().is_some()
    }

    /// Adds the price of the next trade, if its time is covered.
    pub(super) fn add(&mut self, ts: i64, price: Decimal) {
        if self.covers(ts) {
            let start = start_of(ts, Interval::Second);
            let first = || TimedBar::new(start, ts, price, ());
            self.seconds.entry(start).and_modify(|second| second.add(ts, price)).or_insert_with(first);
        }
    }
}

fn start_of(time: i64, interval: Interval) -> i64 {
    time.div_euclid(interval.micros()).saturating_mul(interval.micros())
}
