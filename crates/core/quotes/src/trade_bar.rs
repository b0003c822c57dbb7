//! Bars of trades.

use crate::{Amount, Bar, Decimal};

/// How many more digits after the point an average price has than the prices.
const VWAP_PLACES: u8 = 4;

/// The trades of one interval of event time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradeBar {
    /// The prices. Its `count` is the number of trades that have set them. If that is 0, they are the close before.
    pub bar: Bar,
    /// The sums.
    pub totals: TradeTotals,
}

/// The sums of all trades that count for the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradeTotals {
    /// The sum of the sizes.
    pub volume: Amount,
    /// The sum of price times size. It is zero if it is [unknown](Self::known_turnover).
    pub turnover: Amount,
    /// The number of trades.
    pub trades: u64,
    /// When the trades were accepted.
    pub accepted: AcceptedPeriod,
}

/// The times at which the first and the last change of a bar were accepted, in microseconds since the Unix epoch.
///
/// If two bars have a trade in common, their periods overlap, whatever the clocks of the nodes show. So bars with separate periods can be added up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptedPeriod {
    /// The first time. `i64::MIN` if it is unknown.
    pub first: i64,
    /// The last time.
    pub last: i64,
}

impl TradeBar {
    /// A bar in which each trade has set prices.
    #[must_use]
    pub fn new(bar: Bar, volume: Amount, turnover: Amount) -> Self {
        Self { bar, totals: TradeTotals { volume, turnover, trades: bar.count, ..TradeTotals::ZERO } }
    }

    /// Like [`TradeTotals::vwap`], but also precise if the turnover has fewer digits than price times size, as in imported bars.
    #[must_use]
    pub fn vwap(&self) -> Option<Decimal> {
        self.totals.average(self.bar.low.scale().max(self.bar.high.scale()))
    }
}

impl TradeTotals {
    /// No trades.
    pub const ZERO: Self =
        Self { volume: Amount::ZERO, turnover: Amount::ZERO, trades: 0, accepted: AcceptedPeriod::UNKNOWN };

    /// One trade.
    #[inline]
    #[must_use]
    pub fn of_trade(price: Decimal, size: Decimal, accepted_us: i64) -> Self {
        let accepted = AcceptedPeriod { first: accepted_us, last: accepted_us };
        let turnover = if price.is_positive() { Amount::product(price, size) } else { Amount::ZERO };
        Self { volume: size.into(), turnover, trades: 1, accepted }
    }

    /// The turnover. `None` if it lacks that of an imported bar, or if a price was zero or negative.
    #[inline]
    #[must_use]
    pub fn known_turnover(&self) -> Option<Amount> {
        (!self.turnover.is_zero() || self.volume.is_zero()).then_some(self.turnover)
    }

    /// Adds other trades.
    #[inline]
    pub fn add(&mut self, other: &Self) {
        self.turnover =
            self.known_turnover().zip(other.known_turnover()).map_or(Amount::ZERO, |(own, more)| own + more);
        self.volume = self.volume + other.volume;
        self.trades = self.trades.saturating_add(other.trades);
        self.accepted = self.accepted.with(other.accepted);
    }

    /// Adds one trade.
    #[inline]
    pub fn add_trade(&mut self, price: Decimal, size: Decimal, accepted_us: i64) {
        let has_turnover = price.is_positive() && !self.turnover.is_zero();
        let (true, Ok(price_digits), Ok(size_digits)) =
            (has_turnover, u64::try_from(price.mantissa()), u64::try_from(size.mantissa()))
        else {
            return self.add(&Self::of_trade(price, size, accepted_us));
        };
        self.volume.add_parts(size_digits.into(), size.scale());
        self.turnover.add_parts(u128::from(price_digits) * u128::from(size_digits), price.scale() + size.scale());
        self.trades = self.trades.saturating_add(1);
        self.accepted = self.accepted.with(AcceptedPeriod { first: accepted_us, last: accepted_us });
    }

    /// The sums without some of the trades. `None` if they cannot be among them.
    #[must_use]
    pub fn without(&self, other: &Self) -> Option<Self> {
        Some(Self {
            volume: self.volume.checked_sub(other.volume)?,
            turnover: match self.known_turnover().zip(other.known_turnover()) {
                Some((own, less)) => own.checked_sub(less)?,
                None => Amount::ZERO,
            },
            trades: self.trades.checked_sub(other.trades)?,
            accepted: self.accepted.with(other.accepted),
        })
    }

    /// The average price, weighted by volume. It has four more digits after the point than the prices, and at most 18. `None` without volume or turnover.
    #[must_use]
    pub fn vwap(&self) -> Option<Decimal> {
        self.average(0)
    }

    fn average(&self, price_places_min: u8) -> Option<Decimal> {
        let places = self.turnover.scale().saturating_sub(self.volume.scale()).max(price_places_min) + VWAP_PLACES;
        self.known_turnover()?.divide(self.volume, places.min(Decimal::DIGITS_MAX))
    }
}

impl AcceptedPeriod {
    /// A period that overlaps all others.
    pub const UNKNOWN: Self = Self { first: i64::MIN, last: i64::MIN };

    /// Whether the start is known.
    #[must_use]
    pub fn is_known(self) -> bool {
        self.first > i64::MIN
    }

    /// Whether this period certainly ends before another one begins.
    #[must_use]
    pub fn is_before(self, other: Self) -> bool {
        self.is_known() && self.last < other.first
    }

    #[inline]
    fn with(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_trades_add_up_beyond_128_bits() {
        let mut quick = TradeTotals::ZERO;
        let mut general = TradeTotals::ZERO;
        let large = "999999999999999999.9";
        let longest = "999999999999999999.999999999999999999";
        for text in [large; 9].into_iter().chain(["1.5", "2", longest, "0.25"]) {
            let number = text.parse().unwrap();
            quick.add_trade(number, number, 7);
            general.add(&TradeTotals::of_trade(number, number, 7));
            assert_eq!(format!("{quick:?}"), format!("{general:?}"));
        }
    }

    #[test]
    fn vwap_has_four_more_places_than_the_prices() {
        let trade = |price: &str, size: &str| TradeTotals::of_trade(price.parse().unwrap(), size.parse().unwrap(), 0);
        let mut totals = trade("10.00", "0.5");
        totals.add(&trade("11.00", "1"));
        assert_eq!(totals.vwap().unwrap().to_string(), "10.666667");
        assert_eq!(totals.without(&trade("11.00", "1")).unwrap().vwap().unwrap().to_string(), "10.000000");
        assert_eq!(totals.without(&trade("11.00", "2")), None);
        assert_eq!(trade("0.000000000000000007", "900000000000000000").vwap(), "7e-18".parse().ok());
        assert_eq!(trade("7", "0").vwap(), None);
    }
}
