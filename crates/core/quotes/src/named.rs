//! Named fields: numbers beside the price, such as the open interest or the exchange's previous close.
//!
//! An operator declares the names. Five further ones are the [figures of the day](DayFigure).

use std::{fmt, sync::Arc};

use smol_str::SmolStr;

use crate::{
    Decimal, DecimalError, Rejection,
    rejection::excerpt,
    signed::{HOW_TO_ALLOW, PriceRange, SignedSymbols},
    table::is_read_in_tables,
};

const NAME_BYTES_MAX: usize = 32;

/// The keys of records and the columns of watchlists, which no declared field may hide.
const RESERVED: &str = "symbol bid ask bid_size ask_size last last_size last_ts ts id publisher pseq trade side effect \
    action auction status reason book bids asks book_seq book_prev book_first checksum changes removals partial window \
    crossed source epoch seq n date time timestamp price size qty quantity trade_id open high low close volume change \
    change_percent previous_date gap market_open delay halt";

/// A figure of the trading day that a publisher can state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DayFigure {
    /// The close or settlement price from which the day's change counts.
    PreviousClose,
    /// The first price.
    Open,
    /// The highest price so far.
    High,
    /// The lowest price so far.
    Low,
    /// The volume so far.
    Volume,
}

impl DayFigure {
    /// All figures.
    pub const ALL: [Self; 5] = [Self::PreviousClose, Self::Open, Self::High, Self::Low, Self::Volume];

    /// Its key in records. A plain `high` or `volume` often covers 24 hours or one trade, so these keys name the day.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::PreviousClose => "previous_close",
            Self::Open => "day_open",
            Self::High => "day_high",
            Self::Low => "day_low",
            Self::Volume => "day_volume",
        }
    }

    /// Whether its values are prices.
    #[must_use]
    pub const fn is_price(self) -> bool {
        !matches!(self, Self::Volume)
    }

    /// The figure with this key.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|figure| figure.name() == name)
    }
}

/// The named fields of one record. A field without a value is cleared, and one that is not listed stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedFields(Vec<(SmolStr, Option<Decimal>)>);

impl NamedFields {
    /// Sets a field from its text. `None` and `NaN` clear it.
    ///
    /// # Errors
    /// If the name or the number is invalid, or there are too many fields.
    pub fn set(&mut self, name: &str, text: Option<&[u8]>) -> Result<(), Rejection> {
        let refuse = |problem: &dyn fmt::Display| {
            Rejection::invalid_field(format!("{name} {problem}, seen {:?}", excerpt(text.unwrap_or_default())))
        };
        if !is_valid_name(name) {
            return Err(Rejection::invalid_field(format!("{:?} is not the name of a field", excerpt(name.as_bytes()))));
        }

        let number = text.filter(|text| !text.eq_ignore_ascii_case(b"nan"));
        let value = number.map(parse_value).transpose().map_err(|problem| refuse(&problem))?;
        if name == DayFigure::Volume.name() && value.is_some_and(Decimal::is_negative) {
            return Err(refuse(&DecimalError::Negative));
        }

        self.0.retain(|(known, _)| known != name);
        if self.0.len() >= FieldNames::DECLARED_MAX + DayFigure::ALL.len() {
            return Err(Rejection::invalid_field("the record has more fields than market.fields can declare"));
        }
        self.0.push((name.into(), value));
        Ok(())
    }

    /// Gives the prices among the figures of the day the meaning that they have in a range.
    pub(crate) fn admit(&mut self, range: PriceRange) -> Result<(), Rejection> {
        let is_price = |name: &str| DayFigure::named(name).is_some_and(DayFigure::is_price);
        for (name, value) in self.0.iter_mut().filter(|(name, _)| range == PriceRange::Positive && is_price(name)) {
            if let Some(price) = value.filter(|price| price.is_negative()) {
                return Err(Rejection::invalid_field(format!(
                    r#"{name} is below zero, seen "{price}"; {HOW_TO_ALLOW}"#
                )));
            }
            // Exchanges write a zero for a price that the day does not have yet.
            value.take_if(|price| price.is_zero());
        }
        Ok(())
    }

    /// Whether a price of the day is zero or negative.
    pub(crate) fn has_sign(&self) -> bool {
        self.figures().any(|(figure, value)| figure.is_price() && value.is_some_and(|price| !price.is_positive()))
    }

    /// Whether the record has no such field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All fields, including the figures of the day.
    pub fn iter(&self) -> impl Iterator<Item = (&SmolStr, Option<Decimal>)> {
        self.0.iter().map(|(name, value)| (name, *value))
    }

    /// The figures of the day.
    pub fn figures(&self) -> impl Iterator<Item = (DayFigure, Option<Decimal>)> {
        self.iter().filter_map(|(name, value)| Some((DayFigure::named(name)?, value)))
    }

    /// Whether they state that the day has had no trades yet.
    #[must_use]
    pub fn denies_trades(&self) -> bool {
        self.figures().any(|(figure, value)| figure == DayFigure::Volume && value.is_some_and(Decimal::is_zero))
    }

    /// Whether they state a figure that only trades can have produced.
    #[must_use]
    pub fn implies_trades(&self) -> bool {
        let is_of_trades =
            |(figure, value): (_, Option<Decimal>)| figure != DayFigure::PreviousClose && value.is_some();
        !self.denies_trades() && self.figures().any(is_of_trades)
    }

    /// Each field as `name=value`, or as `name=` if it is cleared.
    pub fn assignments(&self) -> impl Iterator<Item = String> {
        self.iter().map(|(name, value)| value.map_or_else(|| format!("{name}="), |value| format!("{name}={value}")))
    }

    /// Reads the results of [`assignments`](Self::assignments).
    ///
    /// # Errors
    /// If one is invalid.
    pub fn from_assignments<'a>(assignments: impl IntoIterator<Item = &'a str>) -> Result<Self, Rejection> {
        let mut fields = Self::default();
        for assignment in assignments {
            let (name, text) = assignment.split_once('=').unwrap_or_default();
            fields.set(name, (!text.is_empty()).then_some(text.as_bytes()))?;
        }
        Ok(fields)
    }

    /// The rejection of a book record that has named fields.
    pub(crate) fn on_book() -> Rejection {
        Rejection::invalid_field("a book record cannot have named fields; send them in a record of their own")
    }

    /// Refuses figures that contradict each other.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let stated = |wanted| self.figures().find(|(figure, _)| *figure == wanted).and_then(|(_, value)| value);
        match stated(DayFigure::Low).zip(stated(DayFigure::High)) {
            Some((low, high)) if low > high => {
                Err(Rejection::invalid_field(format!("day_low {low} is above day_high {high}")))
            }
            _ => Ok(()),
        }
    }
}

impl FromIterator<(SmolStr, Decimal)> for NamedFields {
    fn from_iter<I: IntoIterator<Item = (SmolStr, Decimal)>>(fields: I) -> Self {
        Self(fields.into_iter().map(|(name, value)| (name, Some(value))).collect())
    }
}

/// What a node reads besides positive prices: its named fields, and its signed symbols. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldNames {
    /// `None` saves an allocation for each request to a node without declared fields.
    declared: Option<Arc<[SmolStr]>>,
    signed: SignedSymbols,
}

impl FieldNames {
    /// The most names that an operator can declare.
    pub const DECLARED_MAX: usize = 32;

    /// Takes the value of `market.fields`.
    ///
    /// # Errors
    /// If a name is invalid, reserved or repeated, or there are too many.
    pub fn new(declared: &[String]) -> Result<Self, String> {
        if declared.len() > Self::DECLARED_MAX {
            return Err(format!("has {} names; declare at most {}", declared.len(), Self::DECLARED_MAX));
        }

        for (index, name) in declared.iter().enumerate() {
            let problem = if !is_valid_name(name) {
                "is not a name of up to 32 lower-case letters, digits and underscores, such as open_interest"
            } else if DayFigure::named(name).is_some() {
                "is a figure of the day, which needs no declaration; remove it here"
            } else if RESERVED.split_ascii_whitespace().any(|reserved| reserved == name) || is_read_in_tables(name) {
                "is the name of a built-in field or column; choose another one"
            } else if declared[..index].contains(name) {
                "occurs twice"
            } else {
                continue;
            };
            return Err(format!("{:?} {problem}", excerpt(name.as_bytes())));
        }

        let declared = (!declared.is_empty()).then(|| declared.iter().map(SmolStr::new).collect());
        Ok(Self { declared, signed: SignedSymbols::default() })
    }

    /// Adds the value of `market.signed`.
    #[must_use]
    pub fn with_signed(self, signed: SignedSymbols) -> Self {
        Self { signed, ..self }
    }

    /// The symbols whose prices can be zero or negative.
    #[inline]
    #[must_use]
    pub fn signed(&self) -> &SignedSymbols {
        &self.signed
    }

    /// The names in `market.fields`.
    #[must_use]
    pub fn declared(&self) -> &[SmolStr] {
        self.declared.as_deref().unwrap_or_default()
    }

    /// Whether records can have this field.
    #[inline]
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.declared().iter().any(|known| known == name) || DayFigure::named(name).is_some()
    }

    /// The declared names, and those of the figures of the day.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.declared().iter().map(SmolStr::as_str).chain(DayFigure::ALL.iter().map(|figure| figure.name()))
    }

    /// Refuses a record with any other field.
    ///
    /// # Errors
    /// If it has one.
    pub fn check(&self, fields: &NamedFields) -> Result<(), Rejection> {
        match fields.iter().find(|(name, _)| !self.contains(name)) {
            Some((name, _)) => {
                Err(Rejection::invalid_field(format!("{name} is not read; {}", Self::how_to_enable(name))))
            }
            None => Ok(()),
        }
    }

    /// What an operator must do so that the field with this name is read.
    #[must_use]
    pub fn how_to_enable(name: &str) -> String {
        format!("add {name} to market.fields")
    }

    /// The names of [`all`](Self::all) at another node.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn from_all(mut names: Vec<String>) -> Result<Self, String> {
        names.retain(|name| DayFigure::named(name).is_none());
        Self::new(&names)
    }
}

/// A number that is too small is zero.
fn parse_value(text: &[u8]) -> Result<Decimal, DecimalError> {
    match Decimal::parse_signed(text) {
        Err(DecimalError::TooSmall) => Ok(Decimal::ZERO),
        parsed => parsed,
    }
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    name.len() <= NAME_BYTES_MAX && name.starts_with(|it: char| it.is_ascii_lowercase()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests;
