//! The symbols whose prices can be zero or negative.

use std::sync::Arc;

use tickwire_pubsub::Pattern;

use crate::{Decimal, DecimalError, Field, Rejection, Symbol, TICKER_PREFIX};

/// The end of each message about a price that is not above zero.
pub(crate) const HOW_TO_ALLOW: &str = "zero and negative prices need the symbol in market.signed";

/// The prices that a symbol can have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PriceRange {
    /// Those above zero. Zero says that there is no price.
    #[default]
    Positive,
    /// Any number.
    Signed,
}

impl PriceRange {
    /// Parses a price.
    ///
    /// # Errors
    /// If the text is not a number of this range, or zero.
    #[inline]
    pub fn parse(self, text: &[u8]) -> Result<Decimal, DecimalError> {
        match self {
            Self::Positive => Decimal::parse(text),
            Self::Signed => Decimal::parse_signed(text).map(Decimal::as_price),
        }
    }

    /// Gives a number the meaning that it has in this range.
    ///
    /// # Errors
    /// If it is below the range.
    pub fn admit(self, number: Decimal) -> Result<Decimal, DecimalError> {
        match self {
            Self::Positive if number.is_negative() => Err(DecimalError::Negative),
            Self::Positive => Ok(number.magnitude()),
            Self::Signed => Ok(number.as_price()),
        }
    }

    /// The same for a price of a quote.
    ///
    /// # Errors
    /// If it is below the range.
    pub fn admit_field(self, field: Field, price: &mut Option<Decimal>) -> Result<(), Rejection> {
        if let Some(price) = price {
            let refuse = |problem| Rejection::number(field, problem, price.to_string().as_bytes());
            *price = self.admit(*price).map_err(refuse)?;
        }
        Ok(())
    }

    /// Says what is wrong with a price, and names the setting if that would allow it.
    #[must_use]
    pub fn explain(problem: DecimalError) -> String {
        match problem {
            DecimalError::Negative => format!("{problem}; {HOW_TO_ALLOW}"),
            _ => problem.to_string(),
        }
    }

    /// The rejection of a price that is not above zero.
    #[must_use]
    pub fn refusal(symbol: &Symbol) -> Rejection {
        let message = format!("a price of {symbol} is not above zero; {HOW_TO_ALLOW}");
        Rejection::Remote { code: "invalid_price".to_owned(), message, retryable: false }
    }
}

/// The setting `market.signed`. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SignedSymbols(Option<Arc<[Pattern]>>);

impl SignedSymbols {
    /// Takes symbols, and prefixes with a `*`.
    ///
    /// # Errors
    /// If a text is neither.
    pub fn new(texts: &[String]) -> Result<Self, String> {
        let pattern = |text: &String| {
            let is_name = text == "*" || Symbol::new(text.strip_suffix('*').unwrap_or(text)).is_ok();
            match Pattern::parse_strict(text) {
                Ok(pattern) if is_name && !text.starts_with(TICKER_PREFIX) => Ok(pattern),
                _ => Err(format!(r#"{text:?} names no symbols; write for example "WTI", "CL*" or "*""#)),
            }
        };
        let patterns: Arc<[_]> = texts.iter().map(pattern).collect::<Result<_, _>>()?;
        Ok(Self((!patterns.is_empty()).then_some(patterns)))
    }

    /// Every symbol.
    #[must_use]
    pub fn all() -> Self {
        Self(Some([Pattern::all()].into()))
    }

    /// The patterns.
    #[must_use]
    pub fn patterns(&self) -> &[Pattern] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Whether no symbol is signed.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The prices that a symbol can have.
    #[inline]
    #[must_use]
    pub fn range_of(&self, symbol: &str) -> PriceRange {
        match &self.0 {
            Some(patterns) if patterns.iter().any(|pattern| pattern.matches(symbol)) => PriceRange::Signed,
            _ => PriceRange::Positive,
        }
    }

    /// The range for reading a price whose symbol is not known yet.
    #[must_use]
    pub fn widest_range(&self) -> PriceRange {
        if self.is_empty() { PriceRange::Positive } else { PriceRange::Signed }
    }
}

#[cfg(test)]
mod tests;
