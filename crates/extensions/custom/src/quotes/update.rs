//! The update that custom code gets, and the conflating of waiting updates.

use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use tickwire_market::{Decimal, Symbol, TapUpdate};

use crate::{Error, Quote, prices};

/// The value of a symbol after one or several quotes. Updates that wait for your function are conflated: the values are
/// the newest ones, and [`n`](Self::n), [`low`](Self::low) and [`high`](Self::high) describe all of them.
///
/// Numbers of up to 15 digits print as they were published, without zeros at their end. [`exact`](Self::exact) has all
/// digits.
#[derive(Debug, Clone, PartialEq)]
pub struct Update {
    pub(super) symbol: Symbol,
    pub(super) merged: MergedUpdate,
    pub(super) is_first: bool,
}

/// The numbers of an [`Update`]. They move to a symbol's new owner as JSON, so new fields need a default.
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
    exact: ExactNumbers,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct ExactNumbers {
    bid: Option<Digits>,
    ask: Option<Digits>,
    bid_size: Option<Digits>,
    ask_size: Option<Digits>,
    last: Option<Digits>,
    last_size: Option<Digits>,
    low: Option<Digits>,
    high: Option<Digits>,
}

/// An exact number, which is a string in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Digits(Decimal);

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

    /// The lowest [`price`](Self::price) of the conflated updates.
    #[must_use]
    pub fn low(&self) -> Option<f64> {
        self.merged.low
    }

    /// The highest [`price`](Self::price) of the conflated updates.
    #[must_use]
    pub fn high(&self) -> Option<f64> {
        self.merged.high
    }

    /// The newest values as decimal numbers.
    ///
    /// # Errors
    /// If a number has more than 28 digits.
    pub fn exact(&self) -> Result<Quote, Error> {
        let exact = &self.merged.exact;
        Ok(Quote {
            symbol: self.symbol().to_owned(),
            bid: to_decimal(exact.bid)?,
            ask: to_decimal(exact.ask)?,
            bid_size: to_decimal(exact.bid_size)?,
            ask_size: to_decimal(exact.ask_size)?,
            last: to_decimal(exact.last)?,
            last_size: to_decimal(exact.last_size)?,
            ts: Some(self.ts()),
        })
    }

    /// [`low`](Self::low) and [`high`](Self::high) as decimal numbers.
    ///
    /// # Errors
    /// If a number has more than 28 digits.
    pub fn exact_range(&self) -> Result<Option<RangeInclusive<prices::Decimal>>, Error> {
        let low = to_decimal(self.merged.exact.low)?;
        let high = to_decimal(self.merged.exact.high)?;
        Ok(low.zip(high).map(|(low, high)| low..=high))
    }

    /// The publisher's time in microseconds since the Unix epoch. Without one, it is the time at which the quote was
    /// accepted.
    #[must_use]
    pub fn ts(&self) -> i64 {
        self.merged.ts
    }

    /// The number of conflated updates, this one included.
    #[must_use]
    pub fn n(&self) -> u64 {
        self.merged.n
    }

    /// Whether the state is new. This is so for the first update of a symbol, after a panic, and after a crash of its
    /// previous owner.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.is_first
    }
}

impl MergedUpdate {
    pub(super) fn new(update: &TapUpdate) -> Self {
        let last = update.last.map(|last| last.price);
        let last_size = update.last.and_then(|last| last.size);
        let exact_price = update.bid.zip(update.ask).map(|(bid, ask)| bid.midpoint(ask)).or(last);
        let price = exact_price.map(nearest_float);
        Self {
            bid: update.bid.map(nearest_float),
            ask: update.ask.map(nearest_float),
            bid_size: update.bid_size.map(nearest_float),
            ask_size: update.ask_size.map(nearest_float),
            last: last.map(nearest_float),
            last_size: last_size.map(nearest_float),
            price,
            low: price,
            high: price,
            ts: update.ts.unwrap_or(update.accepted_us),
            n: 1,
            exact: ExactNumbers {
                bid: update.bid.map(Digits),
                ask: update.ask.map(Digits),
                bid_size: update.bid_size.map(Digits),
                ask_size: update.ask_size.map(Digits),
                last: last.map(Digits),
                last_size: last_size.map(Digits),
                low: exact_price.map(Digits),
                high: exact_price.map(Digits),
            },
        }
    }

    /// This update in the place of an earlier one.
    pub(super) fn after(self, earlier: Option<Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        Self {
            low: self.low.into_iter().chain(earlier.low).reduce(f64::min),
            high: self.high.into_iter().chain(earlier.high).reduce(f64::max),
            n: self.n.saturating_add(earlier.n),
            exact: ExactNumbers {
                low: self.exact.low.into_iter().chain(earlier.exact.low).min(),
                high: self.exact.high.into_iter().chain(earlier.exact.high).max(),
                ..self.exact
            },
            ..self
        }
    }
}

impl Serialize for Digits {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Digits {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Decimal::parse_signed(String::deserialize(from)?.as_bytes()).map(Self).map_err(D::Error::custom)
    }
}

fn to_decimal(digits: Option<Digits>) -> Result<Option<prices::Decimal>, Error> {
    Ok(digits.map(|digits| prices::exact(&digits.0.to_string())).transpose()?)
}

/// One division rounds once, so a number of up to 15 digits equals the same literal in Rust. `Decimal::to_f64` rounds
/// twice.
fn nearest_float(number: Decimal) -> f64 {
    number.signed_mantissa() as f64 / 10_u64.pow(number.scale().into()) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_range_includes_the_peak_of_an_earlier_update() {
        let earlier = r#"{"low":1.5,"high":2.25,"ts":1,"n":2,"exact":{"low":"1.5","high":"2.250"}}"#;
        let earlier = serde_json::from_str(earlier).unwrap();
        let newer = r#"{"low":1.1,"high":1.1,"ts":2,"n":1,"exact":{"low":"1.10","high":"1.10"}}"#;
        let merged = serde_json::from_str::<MergedUpdate>(newer).unwrap().after(Some(earlier));
        let update = Update { symbol: Symbol::new("A").unwrap(), merged, is_first: false };
        assert_eq!(format!("{:?}", update.exact_range()), "Ok(Some(1.10..=2.250))");
    }

    #[test]
    fn prices_equal_their_literals() {
        for number in (100_000..130_000).map(|points| format!("1.{points}")).chain(["0.000000000000000001".into()]) {
            assert_eq!(nearest_float(number.parse().unwrap()), number.parse::<f64>().unwrap(), "{number}");
        }
    }
}
