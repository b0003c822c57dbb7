//! A vendor's file often has trades where the feed has only quotes, or the reverse. The chart then shows the imported
//! past of the other series.

use tickwire_bars::{Amount, AnyBar, BarPrice, SeriesBar as _, TradeBar};
use tickwire_market::Symbol;

use super::{Charts, SeriesName};

impl Charts {
    /// The series beside `price`, if it has imported bars.
    pub fn other_imported(&self, symbol: &Symbol, price: BarPrice) -> Option<BarPrice> {
        let other = if price == BarPrice::Mid { BarPrice::Trade } else { BarPrice::Mid };
        self.imported.get(&SeriesName::new(symbol, other)).map(|_| other)
    }

    /// The same if it has no live bars, for a symbol that this node owns. `price` is the series of the default chart.
    pub(super) fn own_other_past(&self, symbol: &Symbol, price: BarPrice) -> Option<BarPrice> {
        self.other_imported(symbol, price).filter(|other| !self.is_live(symbol, *other))
    }

    /// The same for any symbol.
    pub async fn other_past(&self, symbol: &Symbol, price: BarPrice) -> Option<BarPrice> {
        let other = self.other_imported(symbol, price)?;
        (self.has_live_bars(symbol, other).await == Some(false)).then_some(other)
    }
}

/// The bars of a series, with those of the other one at the times that it lacks. All come with the newest first.
pub fn with_other_past(
    own: impl Iterator<Item = AnyBar>,
    other: impl Iterator<Item = AnyBar>,
) -> impl Iterator<Item = AnyBar> {
    let convert = |AnyBar { bar, totals }| match totals {
        Some(_) => AnyBar::from(bar),
        None => TradeBar::new(bar, Amount::ZERO, Amount::ZERO).any(),
    };
    let mut own = own.peekable();
    let mut other = other.map(convert).peekable();
    std::iter::from_fn(move || {
        let next = own.peek().map(|any| any.bar.start);
        other.next_if(|any| Some(any.bar.start) == next);
        other.next_if(|any| Some(any.bar.start) > next).or_else(|| own.next())
    })
}
