//! Queries and their answers.

use super::{
    AnyBar, Bar, BarPrice, DayRange, Interval, SeriesBar, TradeTotals,
    timed::{TimedBar, merge_bars},
};

/// The parameters of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BarsQuery {
    /// The length of the bars.
    pub interval: Interval,
    /// The earliest start of a bar in microseconds. `None`: no limit.
    pub from: Option<i64>,
    /// Bars must start before this time. `None`: no limit.
    pub to: Option<i64>,
    /// The most bars. If there are more, the newest are returned.
    pub limit: usize,
}

/// The answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BarsAnswer {
    /// The bars, oldest first. The newest bar of a symbol is still open.
    pub bars: Vec<Bar>,
    /// High and low of the newest day.
    pub day: Option<DayRange>,
    /// The start of the oldest bar in memory, also if it is outside of the requested range.
    pub oldest: Option<i64>,
}

/// The answer to a query for either series.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SeriesAnswer {
    /// The prices of the bars.
    pub prices: BarsAnswer,
    /// The sums of each bar. `None`: these are bars of the mid price.
    pub totals: Option<Vec<TradeTotals>>,
}

impl SeriesAnswer {
    /// An answer with these bars and nothing else.
    #[must_use]
    pub fn of<B: SeriesBar>(bars: Vec<B>) -> Self {
        let totals = (B::PRICE == BarPrice::Trade).then(|| bars.iter().filter_map(|bar| bar.totals()).collect());
        let bars = bars.into_iter().map(|bar| *bar.bar()).collect();
        Self { prices: BarsAnswer { bars, ..BarsAnswer::default() }, totals }
    }

    /// The series.
    #[must_use]
    pub fn price(&self) -> BarPrice {
        if self.totals.is_some() { BarPrice::Trade } else { BarPrice::Mid }
    }

    /// The bars, oldest first.
    pub fn bars(&self) -> impl ExactSizeIterator<Item = AnyBar> {
        let totals = |index: usize| self.totals.as_ref()?.get(index).copied();
        self.prices.bars.iter().enumerate().map(move |(index, bar)| AnyBar { bar: *bar, totals: totals(index) })
    }
}

impl From<BarsAnswer> for SeriesAnswer {
    fn from(prices: BarsAnswer) -> Self {
        Self { prices, totals: None }
    }
}

impl BarsQuery {
    /// The query for the shorter bars from which the answer can be [merged](BarsAnswer::merge), for nodes of an earlier version. `None` if these nodes
    /// have the interval.
    #[must_use]
    pub fn of_source(self) -> Option<Self> {
        let interval = self.interval.source();
        let length = self.interval.micros();
        let aligned = |time: i64| time.saturating_add(length - 1).div_euclid(length).saturating_mul(length);
        let parts = usize::try_from(length / interval.micros()).unwrap_or(usize::MAX);
        (interval < self.interval).then(|| Self {
            interval,
            from: self.from.map(aligned),
            to: self.to.map(aligned),
            limit: self.limit.saturating_mul(parts),
        })
    }
}

impl BarsAnswer {
    /// Merges shorter bars into the bars of a query.
    #[must_use]
    pub fn merge(self, query: BarsQuery) -> Self {
        let length = query.interval.micros();
        let bars = self.bars.into_iter().map(TimedBar::untimed);
        let merged = merge_bars(bars, |time| time.div_euclid(length).saturating_mul(length));
        let bars = merged[merged.len().saturating_sub(query.limit)..].iter().map(|timed| timed.bar);
        Self { bars: bars.collect(), ..self }
    }
}
