//! The update that own code gets, and the merging of waiting updates.

use serde::{Deserialize, Serialize};
use tickwire_market::{Decimal, Symbol, TapUpdate};

/// The value of a symbol after one or several quotes. Updates that wait for your function are merged: the values are the newest ones, and
/// [`n`](Self::n), [`low`](Self::low) and [`high`](Self::high) describe all of them.
///
/// Numbers of up to 15 digits print as they were published, without zeros at their end.
#[derive(Debug, Clone, PartialEq)]
pub struct Update {
    pub(super) symbol: Symbol,
    pub(super) merged: MergedUpdate,
    pub(super) is_first: bool,
}

/// Nodes exchange it as JSON, so new fields need a default.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct MergedUpdate {
    bid: Option<f64>,
    ask: Option<f64>,
    bid_size: Option<f64>,
    ask_size: Option<f64>,
    last: Option<f64>,
    last_size: Option<f64>,
    pub(super) price: Option<f64>,
    pub(super) low: Option<f64>,
    pub(super) high: Option<f64>,
    ts: i64,
    pub(super) n: u64,
}

impl Update {
    /// The symbol, such as `EURUSD`.
    #[must_use]
    pub fn symbol(&self) -> &str {
        self.symbol.as_str()
    }

    /// The best bid.
    #[must_use]
    pub fn bid(&self) -> Option<f64> {
        self.merged.bid
    }

    /// The best ask.
    #[must_use]
    pub fn ask(&self) -> Option<f64> {
        self.merged.ask
    }

    /// The size at the best bid.
    #[must_use]
    pub fn bid_size(&self) -> Option<f64> {
        self.merged.bid_size
    }

    /// The size at the best ask.
    #[must_use]
    pub fn ask_size(&self) -> Option<f64> {
        self.merged.ask_size
    }

    /// The price of the last trade, which can be from an earlier quote.
    #[must_use]
    pub fn last(&self) -> Option<f64> {
        self.merged.last
    }

    /// The size of the last trade.
    #[must_use]
    pub fn last_size(&self) -> Option<f64> {
        self.merged.last_size
    }

    /// The middle of bid and ask. If one of them is missing, it is the price of the last trade.
    #[must_use]
    pub fn price(&self) -> Option<f64> {
        self.merged.price
    }

    /// The lowest [`price`](Self::price) of the merged updates.
    #[must_use]
    pub fn low(&self) -> Option<f64> {
        self.merged.low
    }

    /// The highest [`price`](Self::price) of the merged updates.
    #[must_use]
    pub fn high(&self) -> Option<f64> {
        self.merged.high
    }

    /// The publisher's time in microseconds since the Unix epoch. Without one, it is the time at which the quote was accepted.
    #[must_use]
    pub fn ts(&self) -> i64 {
        self.merged.ts
    }

    /// The number of merged updates, this one included.
    #[must_use]
    pub fn n(&self) -> u64 {
        self.merged.n
    }

    /// Whether the state is new. This is so for the first update of a symbol, after a panic, and after a crash of its previous owner.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.is_first
    }
}

impl MergedUpdate {
    pub(super) fn new(update: &TapUpdate) -> Self {
        let last = update.last.map(|last| last.price);
        let price = update.bid.zip(update.ask).map(|(bid, ask)| bid.midpoint(ask)).or(last).map(nearest_float);
        Self {
            bid: update.bid.map(nearest_float),
            ask: update.ask.map(nearest_float),
            bid_size: update.bid_size.map(nearest_float),
            ask_size: update.ask_size.map(nearest_float),
            last: last.map(nearest_float),
            last_size: update.last.and_then(|last| last.size).map(nearest_float),
            price,
            low: price,
            high: price,
            ts: update.ts.unwrap_or(update.accepted_us),
            n: 1,
        }
    }

    /// This update in the place of an earlier one.
    pub(super) fn after(self, earlier: Option<Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        Self {
            low: self.low.into_iter().chain(earlier.low).reduce(f64::min),
            high: self.high.into_iter().chain(earlier.high).reduce(f64::max),
            n: self.n.saturating_add(earlier.n),
            ..self
        }
    }
}

/// One division rounds once, so a number of up to 15 digits equals the same literal in Rust. `Decimal::to_f64` rounds twice.
fn nearest_float(number: Decimal) -> f64 {
    number.mantissa() as f64 / 10_u64.pow(number.scale().into()) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_equal_their_literals() {
        for number in (100_000..130_000).map(|points| format!("1.{points}")).chain(["0.000000000000000001".into()]) {
            assert_eq!(nearest_float(number.parse().unwrap()), number.parse::<f64>().unwrap(), "{number}");
        }
    }
}
