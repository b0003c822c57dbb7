//! Queries and their answers.

use super::{AnyBar, Bar, BarPrice, DayRange, Interval, SeriesBar, TradeTotals};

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
