//! The numbers of one column in a block, with as few bits as their differences need.
//!
//! The number in place `i` is `base + factor × (slope × i + rest)`, and all rests have the same number of bits. So
//! the minutes of a busy symbol take no bits at all, and prices take those of their range in ticks. All arithmetic
//! wraps, so any numbers can be stored.

use super::factor::Factor;
use crate::varint;

/// Set beside the width if a factor and a slope follow.
const IS_SCALED: u64 = 1;

pub(super) struct Column<'a> {
    base: i64,
    factor: i64,
    slope: i64,
    /// The bits of a rest.
    width: usize,
    /// The rests, and whatever follows them in the block.
    bits: &'a [u8],
}

/// A straight line below some numbers.
#[derive(Clone, Copy)]
struct Line {
    start: i64,
    slope: i64,
    /// The bits of the largest distance from it.
    width: u32,
}

impl Line {
    fn below(numbers: &[i64], slope: i64) -> Self {
        let levelled = (0_i64..).zip(numbers).map(|(place, number)| number.wrapping_sub(slope.wrapping_mul(place)));
        let (least, most) = levelled.fold((i64::MAX, i64::MIN), |(least, most), it| (least.min(it), most.max(it)));
        Self { start: least, slope, width: u64::BITS - most.abs_diff(least).leading_zeros() }
    }

    /// A level line, or one from the first number to the last if that is closer. The first number is zero.
    fn closest_below(numbers: &[i64]) -> Self {
        let level = Self::below(numbers, 0);
        let steps = numbers.len().cast_signed() as i64 - 1;
        let slope = numbers.last().and_then(|last| last.checked_div(steps)).unwrap_or(0);
        if slope == 0 {
            return level;
        }

        let sloped = Self::below(numbers, slope);
        if sloped.width < level.width { sloped } else { level }
    }
}

impl<'a> Column<'a> {
    /// Appends a column with at least one number. It uses `numbers` as its workspace.
    #[inline]
    pub(super) fn write(numbers: &mut [i64], out: &mut Vec<u8>) {
        let first = numbers[0];
        if numbers.iter().all(|number| *number == first) {
            varint::write(0, out);
            varint::write_signed(first, out);
        } else {
            Self::write_different(numbers, out);
        }
    }

    fn write_different(numbers: &mut [i64], out: &mut Vec<u8>) {
        let first = numbers[0];
        numbers.iter_mut().for_each(|number| *number = number.wrapping_sub(first));
        let factor = Factor::take_from(numbers);
        let Line { start, slope, width } = Line::closest_below(numbers);

        let is_scaled = factor != 1 || slope != 0;
        varint::write(u64::from(width) << 1 | if is_scaled { IS_SCALED } else { 0 }, out);
        varint::write_signed(first.wrapping_add(start.wrapping_mul(factor)), out);
        if is_scaled {
            varint::write(factor.cast_unsigned(), out);
            varint::write_signed(slope, out);
        }

        let rest = |(place, number): (i64, &i64)| number.wrapping_sub(start.wrapping_add(slope.wrapping_mul(place)));
        if width > 0 {
            write_bits((0..).zip(&*numbers).map(rest), width, out);
        }
    }

    /// Reads a column with so many numbers, and moves the bytes behind it.
    #[inline]
    pub(super) fn read(bytes: &mut &'a [u8], length: usize) -> Self {
        let head = varint::read(bytes);
        let mut column = Self {
            base: varint::read_signed(bytes),
            factor: 1,
            slope: 0,
            width: usize::try_from(head >> 1).unwrap_or_default(),
            bits: &[],
        };
        if head & IS_SCALED != 0 {
            column.factor = varint::read(bytes).cast_signed();
            column.slope = varint::read_signed(bytes);
        }

        column.bits = bytes;
        *bytes = &bytes[(length * column.width).div_ceil(8)..];
        column
    }

    #[inline]
    pub(super) fn get(&self, place: usize) -> i64 {
        let line = self.slope.wrapping_mul(place.cast_signed() as i64);
        self.base.wrapping_add(self.factor.wrapping_mul(line.wrapping_add(self.rest(place))))
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "a rest has at most 64 bits")]
    fn rest(&self, place: usize) -> i64 {
        if self.width == 0 {
            return 0;
        }

        let first_bit = place * self.width;
        let bytes = &self.bits[first_bit / 8..];
        let window = match bytes.first_chunk() {
            Some(window) => u128::from_le_bytes(*window),
            None => bytes.iter().rfold(0, |window, byte| window << 8 | u128::from(*byte)),
        };
        (window >> (first_bit % 8) & ((1 << self.width) - 1)) as i64
    }
}

fn write_bits(numbers: impl Iterator<Item = i64>, width: u32, out: &mut Vec<u8>) {
    let mut window = 0_u128;
    let mut filled = 0;
    for number in numbers {
        window |= u128::from(number.cast_unsigned()) << filled;
        filled += width;
        if filled >= 64 {
            out.extend_from_slice(&window.to_le_bytes()[..8]);
            window >>= 64;
            filled -= 64;
        }
    }
    out.extend_from_slice(&window.to_le_bytes()[..filled.div_ceil(8) as usize]);
}
