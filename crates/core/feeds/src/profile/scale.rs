//! Exact factors for venues that send prices as whole numbers, or sizes in contracts.

use serde::Deserialize;
use tickwire_quotes::{Decimal, DecimalError, PriceRange, Symbol};

use super::{Profile, ProfileError, record::translate, syntax::Texts};

/// Marks the instruments whose factor the user must supply.
const UNKNOWN: &str = "unknown";

/// The numbers that a factor applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scaled {
    /// The prices of quotes, trades and levels.
    Prices,
    /// Their sizes.
    Sizes,
}

impl Scaled {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::Prices, Self::Sizes];

    /// The key in a profile and in the settings of a feed.
    #[must_use]
    pub const fn key(self) -> &'static str {
        match self {
            Self::Prices => "price_scale",
            Self::Sizes => "size_scale",
        }
    }
}

/// Factors by patterns of the venue's names. A later table overrides an earlier one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Texts")]
pub(super) struct Factors(Vec<Texts>);

impl TryFrom<Texts> for Factors {
    type Error = String;

    fn try_from(table: Texts) -> Result<Self, String> {
        match table.0.iter().find(|(_, text)| *text != UNKNOWN && Factor::parse(text).is_none()) {
            Some((name, text)) => {
                Err(format!(r#"the factor of {name} is {text:?}, expected a number above 0 such as "0.01""#))
            }
            None => Ok(Self(vec![table])),
        }
    }
}

/// How the numbers of one instrument are read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    pub(super) price: Factor,
    pub(super) size: Factor,
    pub(super) range: PriceRange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Factor {
    mantissa: u128,
    places: u8,
}

impl Factor {
    pub(super) const ONE: Self = Self { mantissa: 1, places: 0 };

    fn parse(text: &str) -> Option<Self> {
        let number = Decimal::parse(text.as_bytes()).ok().filter(|number| !number.is_zero())?;
        Some(Self { mantissa: number.mantissa(), places: number.scale() })
    }

    /// Parses a number of the venue, and multiplies it without rounding.
    pub(super) fn apply(self, text: &str) -> Result<Decimal, DecimalError> {
        let (mantissa, places) = match Decimal::parse(text.as_bytes()) {
            number if self == Self::ONE => return number,
            Ok(number) => (number.mantissa(), number.scale()),
            // A whole number may fit only after it is scaled.
            Err(problem) => (text.parse().map_err(|_| problem)?, 0),
        };
        let product = mantissa.checked_mul(self.mantissa);
        product
            .and_then(|product| Decimal::from_parts(product, places + self.places))
            .ok_or(DecimalError::TooManyDigits)
    }

    /// The same for a price, which may have a sign.
    pub(super) fn apply_signed(self, text: &str) -> Result<Decimal, DecimalError> {
        match self.apply(text) {
            Err(DecimalError::Negative) => self.apply(&text.trim_ascii()[1..]).map(Decimal::negated),
            applied => applied,
        }
    }

    /// Restores the venue's own digits, for its checksums.
    pub(super) fn undo(self, number: Decimal) -> Decimal {
        if self == Self::ONE {
            return number;
        }
        let mantissa = number.signed_mantissa() / self.mantissa.cast_signed();
        Decimal::from_signed_parts(mantissa, number.scale().saturating_sub(self.places)).unwrap_or(number)
    }
}

impl Profile {
    /// Adds factors by patterns of the venue's names. They override those of the profile.
    ///
    /// # Errors
    /// If a factor is not a positive number.
    pub fn add_factors(&mut self, scaled: Scaled, factors: &[(String, String)]) -> Result<(), ProfileError> {
        let Factors(added) = Texts(factors.iter().cloned().collect()).try_into().map_err(ProfileError)?;
        let Factors(tables) = if scaled == Scaled::Prices { &mut self.price_scale } else { &mut self.size_scale };
        tables.extend(added);
        Ok(())
    }

    /// What to set for an instrument whose factor the profile does not know.
    pub(crate) fn missing_factor(&self, name: &str) -> Option<String> {
        let key = Scaled::ALL.into_iter().find(|scaled| self.factor(*scaled, name) == Some(UNKNOWN))?.key();
        Some(format!(
            "the venue reports {name} in its own units, such as contracts, so the turnover would be wrong; \
             set {key} = {{ {name:?} = \"FACTOR\" }}, where \"1\" keeps these units"
        ))
    }

    /// Without a symbol, it is left to the market to refuse a sign.
    pub(super) fn scale(&self, name: &str, symbol: Option<&Symbol>) -> Scale {
        let factor = |scaled| self.factor(scaled, name).and_then(Factor::parse).unwrap_or(Factor::ONE);
        let signed = self.field_names.signed();
        let range = symbol.map_or(signed.widest_range(), |symbol| signed.range_of(symbol.as_str()));
        Scale { price: factor(Scaled::Prices), size: factor(Scaled::Sizes), range }
    }

    fn factor(&self, scaled: Scaled, name: &str) -> Option<&str> {
        let Factors(tables) = if scaled == Scaled::Prices { &self.price_scale } else { &self.size_scale };
        tables.iter().rev().find_map(|table| translate(table, name))
    }
}
