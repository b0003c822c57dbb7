//! An unsigned integer of 320 bits.

const LIMBS: usize = 5;

/// The largest power of ten in 64 bits, and its number of zeros.
const GROUP: u64 = 10_u64.pow(GROUP_DIGITS as u32);
const GROUP_DIGITS: u8 = 19;

/// The lowest limb comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wide([u64; LIMBS]);

/// The lower and the upper half.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "the other half has the rest")]
fn halves(value: u128) -> [u64; 2] {
    [value as u64, (value >> 64) as u64]
}

impl From<u128> for Wide {
    #[inline]
    fn from(value: u128) -> Self {
        let [low, high] = halves(value);
        Self([low, high, 0, 0, 0])
    }
}

impl Wide {
    pub(super) const ZERO: Self = Self([0; LIMBS]);
    pub(super) const MAX: Self = Self([u64::MAX; LIMBS]);

    #[inline]
    pub(super) fn product(one: u128, other: u128) -> Self {
        let mut limbs = [0; LIMBS];
        for (row, one) in halves(one).into_iter().enumerate() {
            let mut carry = 0;
            for (column, other) in halves(other).into_iter().enumerate() {
                let limb = &mut limbs[row + column];
                [*limb, carry] = halves(u128::from(one) * u128::from(other) + u128::from(*limb) + u128::from(carry));
            }
            limbs[row + 2] = carry;
        }
        Self(limbs)
    }

    /// `None` if the value needs more than 128 bits.
    #[inline]
    pub(super) fn narrow(self) -> Option<u128> {
        let Self([low, high, 0, 0, 0]) = self else { return None };
        Some(u128::from(high) << 64 | u128::from(low))
    }

    #[inline]
    pub(super) fn saturating_add(mut self, other: Self) -> Self {
        let mut carry = 0;
        for (limb, other) in self.0.iter_mut().zip(other.0) {
            [*limb, carry] = halves(u128::from(*limb) + u128::from(other) + u128::from(carry));
        }
        if carry == 0 { self } else { Self::MAX }
    }

    /// Adds to the lower 128 bits. Returns `false` and changes nothing if they would overflow.
    #[inline]
    pub(super) fn add_to_lower(&mut self, other: u128) -> bool {
        let [low, high, ..] = &mut self.0;
        let Some(sum) = (u128::from(*high) << 64 | u128::from(*low)).checked_add(other) else { return false };
        [*low, *high] = halves(sum);
        true
    }

    pub(super) fn checked_sub(mut self, other: Self) -> Option<Self> {
        let mut borrow = false;
        for (limb, other) in self.0.iter_mut().zip(other.0) {
            let (difference, is_below) = u128::from(*limb).overflowing_sub(u128::from(other) + u128::from(borrow));
            [*limb, _] = halves(difference);
            borrow = is_below;
        }
        (!borrow).then_some(self)
    }

    #[inline]
    pub(super) fn checked_mul(mut self, factor: u64) -> Option<Self> {
        let mut carry = 0;
        for limb in &mut self.0 {
            [*limb, carry] = halves(u128::from(*limb) * u128::from(factor) + u128::from(carry));
        }
        (carry == 0).then_some(self)
    }

    /// The value times `10^zeros`. `None` if that is too large.
    pub(super) fn with_zeros(self, zeros: u8) -> Option<Self> {
        let rest = self.checked_mul(10_u64.pow((zeros % GROUP_DIGITS).into()))?;
        (0..zeros / GROUP_DIGITS).try_fold(rest, |value, _| value.checked_mul(GROUP))
    }

    /// Quotient and remainder. The divisor must not be zero.
    #[inline]
    pub(super) fn divide_by(mut self, divisor: u64) -> (Self, u64) {
        if let Self([low, 0, 0, 0, 0]) = self {
            // A division of 128 bits takes several times as long.
            return (u128::from(low / divisor).into(), low % divisor);
        }
        let mut remainder = 0;
        for limb in self.0.iter_mut().rev() {
            let part = u128::from(remainder) << 64 | u128::from(*limb);
            [*limb, _] = halves(part / u128::from(divisor));
            [remainder, _] = halves(part % u128::from(divisor));
        }
        (self, remainder)
    }

    /// The quotient, rounded down. `None` if the divisor is zero, or so large that it uses the highest bit.
    pub(super) fn checked_div(self, divisor: Self) -> Option<Self> {
        if let Some((dividend, divisor)) = self.narrow().zip(divisor.narrow()) {
            return dividend.checked_div(divisor).map(Self::from);
        }
        if divisor == Self::ZERO {
            return None;
        }
        let mut remainder = Self::ZERO;
        let mut quotient = Self::ZERO;
        for bit in (0..64 * LIMBS).rev() {
            remainder = remainder.checked_mul(2)?;
            remainder.0[0] |= self.0[bit / 64] >> (bit % 64) & 1;
            if let Some(smaller) = remainder.checked_sub(divisor) {
                remainder = smaller;
                quotient.0[bit / 64] |= 1 << (bit % 64);
            }
        }
        Some(quotient)
    }

    /// The decimal digits.
    pub(super) fn digits(self) -> String {
        if let Some(narrow) = self.narrow() {
            return narrow.to_string();
        }
        let (higher, group) = self.divide_by(GROUP);
        format!("{}{group:0width$}", higher.digits(), width = usize::from(GROUP_DIGITS))
    }
}
