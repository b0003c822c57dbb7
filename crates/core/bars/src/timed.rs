//! Bars that can still change.

use tickwire_quotes::Decimal;

use super::{Bar, Interval, SeriesBar, TradeBar, TradeTotals, trade_input::BarTrade};

/// A bar with the event times of its open and close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimedBar<B: SeriesBar = Bar> {
    pub(super) bar: Bar,
    pub(super) totals: B::Totals,
    /// `None` if the times are no longer known.
    pub(super) edges: Option<Edges>,
}

/// The event times of a bar's open and close.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Edges {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl<B: SeriesBar> TimedBar<B> {
    /// A bar with one price.
    pub(super) fn new(start: i64, ts: i64, price: Decimal, totals: B::Totals) -> Self {
        let bar = Bar { start, open: price, high: price, low: price, close: price, count: 1, revision: 0, gap: false };
        Self { bar, totals, edges: Some(Edges { first: ts, last: ts }) }
    }

    /// A place for a bar that is about to be read.
    pub(super) fn blank() -> Self {
        Self { edges: None, ..Self::new(0, 0, Decimal::ZERO, B::make_totals(|| TradeTotals::ZERO)) }
    }

    /// A bar with one trade. If that sets no prices, they are `close_before`, or else its own.
    pub(super) fn of_trade(start: i64, trade: &BarTrade, close_before: Option<Decimal>) -> Self {
        let mut timed =
            Self::new(start, trade.ts, close_before.unwrap_or(trade.price), B::make_totals(|| trade.totals()));
        timed.bar.count = trade.sets_prices.into();
        timed
    }

    /// A bar whose times are not known.
    pub(super) fn untimed(bar: B) -> Self {
        let (bar, totals) = bar.split();
        Self { bar, totals, edges: None }
    }

    /// The bar without its times.
    pub(super) fn whole(self) -> B {
        B::join(self.bar, self.totals)
    }

    /// The bar without its sums.
    pub(super) fn prices(self) -> TimedBar {
        TimedBar { bar: self.bar, totals: (), edges: self.edges }
    }

    /// Whether a time lies in the second at the start of this bar.
    #[inline]
    pub(super) fn is_second_of(&self, ts: i64) -> bool {
        ts.checked_sub(self.bar.start).is_some_and(|after| (0..Interval::Second.micros()).contains(&after))
    }

    /// Adds the next price. This is the path of nearly all quotes.
    #[inline]
    pub(super) fn add(&mut self, ts: i64, mid: Decimal) {
        let (bar, Some(edges)) = (&mut self.bar, &mut self.edges) else { return };
        bar.high = bar.high.max(mid);
        bar.low = bar.low.min(mid);
        bar.count = bar.count.saturating_add(1);
        if ts < edges.first {
            edges.first = ts;
            bar.open = mid;
        }
        if ts >= edges.last {
            edges.last = ts;
            bar.close = mid;
        }
    }

    /// Merges a later part of the same bar. If the times are unknown, the earlier part has the open and the later part has the close.
    pub(super) fn append(&mut self, later: &Self) {
        if let Some((totals, more)) = B::trade_totals(&mut self.totals).zip(later.whole().totals()) {
            totals.add(&more);
            if self.bar.count == 0 || later.bar.count == 0 {
                return self.append_unpriced(later);
            }
        }
        let (bar, next) = (&mut self.bar, &later.bar);
        let edges = self.edges.zip(later.edges);
        if edges.is_some_and(|(edges, next)| next.first < edges.first) {
            bar.open = next.open;
        }
        if edges.is_none_or(|(edges, next)| next.last >= edges.last) {
            bar.close = next.close;
        }
        bar.high = bar.high.max(next.high);
        bar.low = bar.low.min(next.low);
        bar.count = bar.count.saturating_add(next.count);
        bar.revision = bar.revision.saturating_add(next.revision);
        bar.gap |= next.gap;
        self.edges = edges
            .map(|(edges, next)| Edges { first: edges.first.min(next.first), last: edges.last.max(next.last) })
            .or(later.edges)
            .or(self.edges);
    }

    /// The same if one part has no trade that sets prices.
    fn append_unpriced(&mut self, later: &Self) {
        let revision = self.bar.revision.saturating_add(later.bar.revision);
        let gap = self.bar.gap || later.bar.gap;
        if later.bar.count > 0 {
            self.bar = Bar { start: self.bar.start, ..later.bar };
            self.edges = later.edges;
        }
        self.bar = Bar { revision, gap, ..self.bar };
    }

    /// The bar with a further trade. If its times are unknown, open and close stay.
    pub(super) fn with_late(self, trade: &BarTrade) -> Self {
        let mut timed = self;
        timed.append(&Self::of_trade(self.bar.start, trade, None));
        if self.edges.is_none() && self.bar.count > 0 {
            timed.bar.close = self.bar.close;
            timed.edges = None;
        }
        timed
    }

    /// The bar without a trade, with the same prices. `None` if it cannot have this trade.
    pub(super) fn without(mut self, trade: &BarTrade) -> Option<Self> {
        let totals = B::trade_totals(&mut self.totals)?;
        *totals = totals.without(&trade.totals())?;
        self.bar.count =
            self.bar.count.checked_sub(trade.sets_prices.into()).filter(|count| *count <= totals.trades)?;
        Some(self)
    }

    /// The bar with the prices and times of another one.
    pub(super) fn with_prices(self, prices: &TimedBar) -> Self {
        let Bar { open, high, low, close, .. } = prices.bar;
        Self { bar: Bar { open, high, low, close, ..self.bar }, edges: prices.edges, ..self }
    }

    /// Marks that the bar lacks a change. The revision makes this the newer version in stores.
    pub(super) fn with_lost_change(mut self) -> Self {
        self.bar.revision = self.bar.revision.saturating_add(u32::from(!self.bar.gap));
        self.bar.gap = true;
        self
    }
}

impl TimedBar<TradeBar> {
    /// Adds the next trade. This is the path of nearly all trades.
    #[inline]
    pub(super) fn add_trade(&mut self, trade: &BarTrade) {
        if self.bar.count == 0 {
            return self.append(&Self::of_trade(self.bar.start, trade, None));
        }
        self.totals.add_trade(trade.price, trade.size, trade.accepted_us);
        if trade.sets_prices {
            self.add(trade.ts, trade.price);
        }
    }
}

/// Merges bars of a shorter length, oldest first, into longer ones. `start_of` returns the start of the longer bar at a time. A longer bar has a gap if
/// the first shorter bar of the list begins within it, since earlier ones can be missing.
pub(super) fn merge_bars<B: SeriesBar>(
    bars: impl IntoIterator<Item = TimedBar<B>>,
    start_of: impl Fn(i64) -> i64,
) -> Vec<TimedBar<B>> {
    let mut merged = Vec::<TimedBar<B>>::new();
    for TimedBar { bar, totals, edges } in bars {
        let start = start_of(bar.start);
        // A late quote is never earlier than the open, so that the open stays.
        let edges = Some(Edges { first: start, last: edges.map_or(bar.start, |edges| edges.last) });
        let gap = bar.gap || (merged.is_empty() && bar.start > start);
        // The quotes that revised a shorter bar came in time for the longer one.
        let part = TimedBar { bar: Bar { start, revision: 0, gap, ..bar }, totals, edges };
        match merged.last_mut().filter(|last| last.bar.start == start) {
            Some(last) => last.append(&part),
            None => merged.push(part),
        }
    }
    merged
}
