//! Finds the common factor of many numbers, and divides them by it.
//!
//! A division takes many times as long as a multiplication. But dividing a multiple of an odd number by that number is
//! the same as multiplying it by the number's inverse modulo 2⁶⁴.

/// A positive number, as an odd one times a power of two.
#[derive(Clone, Copy)]
pub(super) struct Factor {
    value: u64,
    twos: u32,
    /// That of the odd part.
    inverse: u64,
    quotient_max: u64,
}

impl Factor {
    /// Divides the numbers by their greatest common divisor, and returns it. It is 1 if all are zero.
    pub(super) fn take_from(numbers: &mut [i64]) -> i64 {
        let Some(factor) = Self::common_to(numbers) else { return 1 };
        for number in numbers {
            *number = (*number >> factor.twos).wrapping_mul(factor.inverse.cast_signed());
        }
        factor.value.cast_signed()
    }

    /// `None` if there is none above 1.
    fn common_to(numbers: &[i64]) -> Option<Self> {
        let mut sizes = numbers.iter().map(|number| number.unsigned_abs()).filter(|size| *size > 0);
        let first = sizes.next()?;
        let factor = Self::new(sizes.next().map_or(first, |second| common_divisor(first, second)))?;

        sizes.try_fold(factor, |factor, size| {
            if factor.divides(size) { Some(factor) } else { Self::new(common_divisor(factor.value, size)) }
        })
    }

    fn new(value: u64) -> Option<Self> {
        if value <= 1 {
            return None;
        }

        let twos = value.trailing_zeros();
        let odd = value >> twos;
        // An odd number is its own inverse in the last three bits, and each of Newton's steps doubles these.
        let inverse = (0..5).fold(odd, |near, _| near.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(near))));
        Some(Self { value, twos, inverse, quotient_max: u64::MAX / value })
    }

    fn divides(self, number: u64) -> bool {
        number.wrapping_mul(self.inverse).rotate_right(self.twos) <= self.quotient_max
    }
}

/// The greatest common divisor of two positive numbers, by Stein's algorithm.
fn common_divisor(one: u64, other: u64) -> u64 {
    let twos = (one | other).trailing_zeros();
    let mut odd = one >> one.trailing_zeros();
    let mut rest = other;
    while rest > 0 && odd > 1 {
        rest >>= rest.trailing_zeros();
        (odd, rest) = (odd.min(rest), odd.abs_diff(rest));
    }
    odd << twos
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn factor_is_the_one_that_euclid_finds() {
        fn euclid(one: u64, other: u64) -> u64 {
            if other == 0 { one } else { euclid(other, one % other) }
        }

        let mut random = fastrand::Rng::with_seed(11);
        for _ in 0..5_000 {
            let factor = random.i64(..) >> random.u32(..64);
            let multiple = |_| factor.wrapping_mul(random.i64(-40..40));
            let numbers: Vec<_> = (0..5).map(multiple).collect();
            let expected = numbers.iter().fold(0, |factor, number| euclid(factor, number.unsigned_abs())).max(1);

            let mut quotients = numbers.clone();
            assert_eq!(Factor::take_from(&mut quotients).cast_unsigned(), expected, "{numbers:?}");
            let products = quotients.iter().map(|quotient| i128::from(*quotient) * i128::from(expected));
            assert!(products.eq(numbers.iter().copied().map(i128::from)), "{numbers:?}");
        }
    }
}
