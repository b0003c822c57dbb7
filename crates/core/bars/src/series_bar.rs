//! The differences between bars of the mid price and bars of trades. All other code is the same for both.

use std::{fmt::Debug, str::FromStr};

use tickwire_quotes::{TapUpdate, excerpt};

use super::{
    Bar, Bars, TradeBar, TradeTotals,
    queue::BarInput,
    timed::TimedBar,
    trade_input::{TradeInput, TradeWork},
};

/// The price from which a series of bars is built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BarPrice {
    /// The middle between bid and ask.
    Mid,
    /// The prices of trades.
    Trade,
}

/// The text is not a [`BarPrice`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("price is {0:?}, expected mid or trade")]
pub struct BarPriceError(String);

impl BarPrice {
    /// Its name in topics and queries.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mid => "mid",
            Self::Trade => "trade",
        }
    }

    /// The name of its state in messages between nodes, and of its queue in metrics. Nodes ignore states with unknown names.
    pub(crate) const fn state_name(self) -> &'static str {
        match self {
            Self::Mid => super::STATE_NAME,
            Self::Trade => "trade_bars",
        }
    }
}

impl FromStr for BarPrice {
    type Err = BarPriceError;

    fn from_str(text: &str) -> Result<Self, BarPriceError> {
        let price = [Self::Mid, Self::Trade].into_iter().find(|price| price.name() == text);
        price.ok_or_else(|| BarPriceError(excerpt(text.as_bytes())))
    }
}

/// A bar of either series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnyBar {
    /// The prices.
    pub bar: Bar,
    /// `None` in a bar of the mid price.
    pub totals: Option<TradeTotals>,
}

impl AnyBar {
    /// Whether the bar has no data of its own, and only marks that some is missing.
    pub fn is_gap_mark(&self) -> bool {
        self.bar.gap && self.totals.map_or(self.bar.count, |totals| totals.trades) == 0
    }
}

impl From<Bar> for AnyBar {
    fn from(bar: Bar) -> Self {
        Self { bar, totals: None }
    }
}

/// A [`Bar`] or a [`TradeBar`]. The code for bars is compiled for each of them, so quotes do not pay for volumes.
pub trait SeriesBar: Copy + Debug + Eq + Send + Sync + 'static {
    /// The price of the series.
    const PRICE: BarPrice;
    /// The other fields of the bar.
    type Totals: Copy + Debug + Eq + Send + Sync;
    /// An entry in the queue of a worker.
    type Input: Debug + Send;

    /// Builds a bar from its parts.
    fn join(bar: Bar, totals: Self::Totals) -> Self;
    /// The parts of the bar.
    fn split(self) -> (Bar, Self::Totals);
    /// The prices.
    fn bar(&self) -> &Bar;
    /// Calls `totals` only if the series has any.
    fn make_totals(totals: impl FnOnce() -> TradeTotals) -> Self::Totals;
    /// The sums, if the series has any.
    fn trade_totals(totals: &mut Self::Totals) -> Option<&mut TradeTotals>;
    /// Queues updates, if the series is built from them.
    fn offer_updates(_bars: &Bars<Self>, _updates: &[TapUpdate]) {}
    /// Whether readers may see the bars just before this entry. They never see a part of a batch of trades.
    #[inline]
    fn is_boundary(_input: &Self::Input) -> bool {
        true
    }

    /// The start of the interval.
    #[inline]
    fn start(&self) -> i64 {
        self.bar().start
    }

    /// The sums of a bar of trades.
    #[inline]
    fn totals(self) -> Option<TradeTotals> {
        Self::trade_totals(&mut self.split().1).copied()
    }

    /// The same sums with other prices or marks.
    #[inline]
    #[must_use]
    fn with_bar(self, bar: Bar) -> Self {
        Self::join(bar, self.split().1)
    }

    /// The bar without its type.
    #[inline]
    fn any(self) -> AnyBar {
        AnyBar { bar: *self.bar(), totals: self.totals() }
    }

    /// A number that rises with each price or trade, and with each correction or cancellation.
    #[inline]
    fn changes(self) -> u64 {
        let Bar { count, revision, .. } = *self.bar();
        // A cancellation removes a trade and raises the revision.
        self.totals().map_or(count, |totals| totals.trades.saturating_add(2 * u64::from(revision)))
    }

    /// Adds the bar that follows this one.
    #[must_use]
    fn followed_by(self, later: Self) -> Self {
        let mut timed = TimedBar::untimed(self);
        timed.append(&TimedBar::untimed(later));
        timed.whole()
    }
}

impl SeriesBar for Bar {
    const PRICE: BarPrice = BarPrice::Mid;
    type Totals = ();
    type Input = BarInput;

    #[inline]
    fn join(bar: Bar, (): ()) -> Self {
        bar
    }

    #[inline]
    fn split(self) -> (Bar, ()) {
        (self, ())
    }

    #[inline]
    fn bar(&self) -> &Bar {
        self
    }

    #[inline]
    fn make_totals(_: impl FnOnce() -> TradeTotals) {}

    #[inline]
    fn trade_totals((): &mut ()) -> Option<&mut TradeTotals> {
        None
    }

    #[inline]
    fn offer_updates(bars: &Bars, updates: &[TapUpdate]) {
        bars.queue_updates(updates);
    }
}

impl SeriesBar for TradeBar {
    const PRICE: BarPrice = BarPrice::Trade;
    type Totals = TradeTotals;
    type Input = TradeInput;

    #[inline]
    fn join(bar: Bar, totals: TradeTotals) -> Self {
        Self { bar, totals }
    }

    #[inline]
    fn split(self) -> (Bar, TradeTotals) {
        (self.bar, self.totals)
    }

    #[inline]
    fn bar(&self) -> &Bar {
        &self.bar
    }

    #[inline]
    fn make_totals(totals: impl FnOnce() -> TradeTotals) -> TradeTotals {
        totals()
    }

    #[inline]
    fn trade_totals(totals: &mut TradeTotals) -> Option<&mut TradeTotals> {
        Some(totals)
    }

    #[inline]
    fn is_boundary(input: &TradeInput) -> bool {
        matches!(input.work, TradeWork::Batch { .. } | TradeWork::Start(_) | TradeWork::Refusal(_))
    }
}
