//! The best levels of a book as readers get them.

use std::iter;

use super::{
    Book,
    side::{BookSide, Level, Side},
};
use crate::{Amount, Decimal, decimal::write_integer};

/// The width of a group of prices: 1, 2 or 5 times a power of ten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PriceStep(Decimal);

impl PriceStep {
    /// `None` for any other number.
    #[must_use]
    pub fn new(step: Decimal) -> Option<Self> {
        let power = step.mantissa().checked_ilog10()?;
        let digit = [1, 2, 5].into_iter().find(|digit| digit * 10_u128.pow(power) == step.mantissa())?;
        let zeros = step.scale().min(power.try_into().ok()?);
        Decimal::from_parts(digit * 10_u128.pow(power - u32::from(zeros)), step.scale() - zeros).map(Self)
    }

    /// The number, without zeros at the end of its fraction.
    #[must_use]
    pub fn get(self) -> Decimal {
        self.0
    }
}

/// The part of a book that a reader wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ViewShape {
    /// The most levels of a side.
    pub depth: usize,
    /// Bids are rounded down to its multiples, and asks up.
    pub step: Option<PriceStep>,
}

impl Book {
    /// Appends members of a JSON object: `bids` and `asks`, and where they apply `book_seq`, `crossed` and `incomplete`.
    pub fn write_view(&self, shape: ViewShape, out: &mut Vec<u8>) {
        out.extend_from_slice(b"\"bids\":[");
        let last_bid = write_side(&self.bids, shape, out);
        out.extend_from_slice(b"],\"asks\":[");
        let last_ask = write_side(&self.asks, shape, out);
        out.push(b']');
        if let Some(seq) = self.seq {
            out.extend_from_slice(b",\"book_seq\":");
            write_integer(out, seq);
        }
        if self.is_crossed() {
            out.extend_from_slice(b",\"crossed\":true");
        }
        if !self.is_known_to(&self.bids, last_bid) || !self.is_known_to(&self.asks, last_ask) {
            out.extend_from_slice(b",\"incomplete\":true");
        }
    }

    /// Whether no level is missing up to a price in [`units`], or without a price on the whole side.
    fn is_known_to(&self, side: &BookSide, price: Option<i128>) -> bool {
        let known_to = if side.levels().len() == self.window() { side.known_to_worst() } else { side.known_to };
        known_to.is_none_or(|known| price.is_some_and(|price| side.side.compare(price, units(known)).is_ge()))
    }
}

/// Returns the price of the last row in [`units`], or `None` if the side has fewer rows than the depth.
fn write_side(side: &BookSide, ViewShape { depth, step }: ViewShape, out: &mut Vec<u8>) -> Option<i128> {
    let Some(PriceStep(step)) = step else {
        side.levels().take(depth).for_each(|level| write_row([level.price, level.size], Decimal::write, out));
        return side.levels().nth(depth.checked_sub(1)?).map(|level| units(level.price));
    };
    let mut groups = groups(side, units(step));
    let mut last = None;
    for _ in 0..depth {
        let (steps, size) = groups.next()?;
        // A rounded price can be too large for a decimal.
        let price = Amount::from_parts(steps.unsigned_abs() * step.mantissa(), step.scale())?;
        let texts = [format!("{}{price}", if steps < 0 { "-" } else { "" }), size.to_string()];
        write_row(texts, |text, out| out.extend_from_slice(text.as_bytes()), out);
        last = Some(steps * units(step));
    }
    last
}

/// The rounded prices as multiples of the step, with the sums of their sizes.
fn groups(side: &BookSide, step: i128) -> impl Iterator<Item = (i128, Amount)> {
    let mut rest = side.levels.as_slice();
    iter::from_fn(move || {
        let first = rest.last()?;
        let steps = match side.side {
            Side::Bid => units(first.price).div_euclid(step),
            Side::Ask => -(-units(first.price)).div_euclid(step),
        };
        let start = rest.partition_point(|level| side.side.compare(units(level.price), steps * step).is_lt());
        Some((steps, total_size(rest.split_off(start..)?)?))
    })
}

/// One group can be a whole side, so this adds plain integers.
fn total_size(levels: &[Level]) -> Option<Amount> {
    let (mut wholes, mut fractions, mut scale) = (0, 0, 0);
    for Level { size, .. } in levels {
        let (whole, fraction) = size.key();
        wholes += u128::from(whole.unsigned_abs());
        fractions += u128::from(fraction.unsigned_abs());
        scale = size.scale().max(scale);
    }
    let unused_places = 10_u128.pow((Decimal::DIGITS_MAX - scale).into());
    Some(Amount::from_parts(wholes, 0)? + Amount::from_parts(fractions / unused_places, scale)?)
}

fn write_row<T>([price, size]: [T; 2], write: impl Fn(T, &mut Vec<u8>), out: &mut Vec<u8>) {
    if !out.ends_with(b"[") {
        out.push(b',');
    }
    out.extend_from_slice(b"[\"");
    write(price, out);
    out.extend_from_slice(b"\",\"");
    write(size, out);
    out.extend_from_slice(b"\"]");
}

/// A price as a multiple of the smallest decimal.
fn units(price: Decimal) -> i128 {
    price.mantissa_at(Decimal::DIGITS_MAX)
}
