//! Splits of shares, and prices and volumes that are adjusted for them.

use std::{fmt, str::FromStr};

use serde::{Serialize, Serializer};
use tickwire_bars::{Amount, AnyBar, CompactBars, Interval};
use tickwire_calendar::{MarketHours, date_of, first_bar_of_day, parse_day};
use tickwire_quotes::excerpt;

use super::{as_text, positive_number, without_zeros};
use crate::Decimal;

/// The largest whole [`Decimal`].
const WHOLE_MAX: u128 = 10_u128.pow(18) - 1;

/// The most by which all splits of a share can change its price. Some shares have reached 10^12 with reverse splits.
const FACTOR_MAX: f64 = 1e15;

/// The digits after the point of a rounded result, unless the value has more.
const PLACES: u8 = 6;

/// The splits of a share, oldest first. Days are midnight UTC of a trading date, in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Splits(Vec<Split>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Split {
    /// The first trading day with the new prices.
    #[serde(rename = "date", serialize_with = "as_date")]
    day: i64,
    #[serde(serialize_with = "as_text")]
    ratio: SplitRatio,
}

/// The number of new shares for a number of old ones. Both are above zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SplitRatio {
    new: u128,
    old: u128,
}

impl Splits {
    pub(super) const NONE: Self = Self(Vec::new());

    /// Whether there are no splits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The ratio that makes the prices of a day comparable with a later day.
    #[must_use]
    pub fn between(&self, day: i64, later_day: i64) -> SplitRatio {
        let splits = self.0.iter().filter(|split| day < split.day && split.day <= later_day);
        splits.fold(SplitRatio::ONE, |all, split| {
            SplitRatio::reduced(all.new * split.ratio.new, all.old * split.ratio.old)
        })
    }

    /// Adjusts bars for the splits up to the trading day `today`.
    #[must_use]
    pub fn adjust(
        &self,
        bars: CompactBars,
        interval: Interval,
        hours: Option<&MarketHours>,
        today: i64,
    ) -> CompactBars {
        let past = self.0.iter().filter(|split| split.day <= today);
        let step = |split: &Split| (first_bar_of_day(split.day, interval, hours), self.between(split.day - 1, today));
        let steps: Vec<_> = past.map(step).collect();
        if steps.is_empty() {
            return bars;
        }
        let adjusted = |any: AnyBar| {
            let next_split = steps.get(steps.partition_point(|(start, _)| *start <= any.bar.start));
            next_split.map_or(any, |(_, ratio)| ratio.bar(any))
        };
        bars.iter_any().map(adjusted).collect()
    }
}

impl FromStr for Splits {
    type Err = String;

    /// Reads `2014-06-09 7:1; 2020-08-31 4:1`.
    fn from_str(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Ok(Self::NONE);
        }
        let parts =
            text.split([';', '|']).flat_map(|part| part.split(", ")).map(str::trim).filter(|part| !part.is_empty());
        let mut splits = parts.map(Split::parse).collect::<Result<Vec<_>, _>>()?;
        splits.sort_by_key(|split| split.day);
        if let Some(pair) = splits.windows(2).find(|pair| pair[0].day == pair[1].day) {
            return Err(format!("two splits have the date {}; keep one", date_of(pair[0].day)));
        }
        let factor = |SplitRatio { new, old }| new.max(old) as f64 / new.min(old) as f64;
        if splits.iter().map(|split| factor(split.ratio)).product::<f64>() > FACTOR_MAX {
            return Err(format!("the splits change the price by a factor above {FACTOR_MAX:e}; check their ratios"));
        }
        Ok(Self(splits))
    }
}

impl Split {
    fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split_once(char::is_whitespace);
        let split =
            parts.and_then(|(day, ratio)| Some(Self { day: parse_day(day)?, ratio: SplitRatio::parse(ratio)? }));
        split.ok_or_else(|| {
            let expected = "the first day with the new price and the new shares for the old ones, such as 2014-06-09 7:1; 2020-08-31 4:1";
            format!("{:?} is not a split, expected {expected}", excerpt(text.as_bytes()))
        })
    }
}

impl SplitRatio {
    const ONE: Self = Self { new: 1, old: 1 };

    fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let (new, old) = [":", "/", "-for-", "for"].into_iter().find_map(|sign| text.split_once(sign))?;
        let new = positive_number(new)?;
        let old = positive_number(old)?;
        let whole = |number: Decimal, other: Decimal| number.mantissa().checked_mul(10_u128.pow(other.scale().into()));
        Some(Self::reduced(whole(new, old)?, whole(old, new)?))
    }

    /// The product of many odd ratios is cut to 18 digits.
    fn reduced(new: u128, old: u128) -> Self {
        let mut divisor = new;
        let mut rest = old;
        while rest > 0 {
            (divisor, rest) = (rest, divisor % rest);
        }
        let divisor = divisor.max(new.max(old).div_ceil(WHOLE_MAX));
        Self { new: (new / divisor).max(1), old: (old / divisor).max(1) }
    }

    /// Whether the ratio changes nothing.
    #[must_use]
    pub fn is_one(self) -> bool {
        self == Self::ONE
    }

    /// The price of a new share, from the price of an old one.
    #[must_use]
    pub fn price(self, price: Decimal) -> Decimal {
        self.divide(price, price.scale())
    }

    /// The number of new shares, from a number of old ones.
    #[must_use]
    pub fn volume(self, volume: Amount) -> Amount {
        if self.is_one() {
            return volume;
        }
        let volume = volume.mantissa().and_then(|digits| Decimal::from_parts(digits, volume.scale()));
        Self { new: self.old, old: self.new }.price(volume.unwrap_or_else(|| whole(WHOLE_MAX))).into()
    }

    /// All four prices are rounded alike, so that they keep their order. The turnover is money, and stays.
    pub(crate) fn bar(self, AnyBar { mut bar, mut totals }: AnyBar) -> AnyBar {
        let prices = [&mut bar.open, &mut bar.high, &mut bar.low, &mut bar.close];
        let places = prices.iter().map(|price| price.scale()).max().unwrap_or(0);
        for price in prices {
            *price = self.divide(*price, places);
        }
        if let Some(totals) = &mut totals {
            totals.volume = self.volume(totals.volume);
        }
        AnyBar { bar, totals }
    }

    /// A ratio of ten or more adds places, so that small results keep their digits.
    fn divide(self, value: Decimal, places: u8) -> Decimal {
        let more = (self.new / self.old).checked_ilog10().and_then(|more| u8::try_from(more).ok()).unwrap_or(0);
        let places = places.max(PLACES + more).min(Decimal::DIGITS_MAX);
        let quotient = Amount::product(value, whole(self.old)).divide(whole(self.new).into(), places);
        let magnitude = quotient.map_or_else(|| whole(WHOLE_MAX), |quotient| without_zeros(quotient, value.scale()));
        if value.is_negative() { magnitude.negated() } else { magnitude }
    }
}

impl fmt::Display for SplitRatio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.new, self.old)
    }
}

fn whole(number: u128) -> Decimal {
    Decimal::from_parts(number.min(WHOLE_MAX), 0).expect("a decimal has room for 18 digits")
}

fn as_date<S: Serializer>(day: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&date_of(*day))
}
