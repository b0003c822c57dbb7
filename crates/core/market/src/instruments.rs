//! The descriptions of symbols: names, tick sizes, markets, splits and the terms of contracts. Pure.

mod cells;
mod columns;
mod contract;
mod expiry;
mod file;
mod foreign;
mod header;
mod splits;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc, time::Duration};

use hashbrown::HashMap;
use serde::{Serialize, Serializer};
use smol_str::SmolStr;

pub use self::{
    columns::InstrumentColumns,
    contract::{Contract, Right},
    expiry::{Expiry, ExpiryError},
    file::{InstrumentsError, InstrumentsFile},
    splits::{SplitRatio, Splits},
};
use crate::{Decimal, Symbol, delays::Delays};

/// The description of a symbol. Unknown texts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Instrument {
    /// For example `Apple Inc.`.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub name: SmolStr,
    /// For example `stock`.
    #[serde(rename = "type", skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub kind: SmolStr,
    /// For example `NASDAQ`.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub exchange: SmolStr,
    /// The currency of the prices.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub currency: SmolStr,
    /// The smallest step of the price, without zeros at its end. It is only for display.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_text")]
    pub tick_size: Option<Decimal>,
    /// The entry of the calendar.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub market: SmolStr,
    /// Past and announced splits.
    #[serde(skip_serializing_if = "Splits::is_empty")]
    pub splits: Splits,
    /// The entitlement that grants its prices, if that is not named like the exchange.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub entitlement: SmolStr,
    /// How late its vendor delivers the prices.
    #[serde(skip)]
    pub feed_delay: Duration,
    /// Only for futures and options.
    #[serde(flatten)]
    pub contract: Option<Box<Contract>>,
}

impl Instrument {
    /// The last day on which it is listed, if it has one.
    #[must_use]
    pub fn expiry(&self) -> Option<Expiry> {
        self.contract.as_ref()?.expiry
    }

    /// The name by which a token grants this instrument, if there is one.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        [self.entitlement.as_str(), self.exchange.as_str()].into_iter().find(|name| !name.is_empty())
    }
}

/// The instruments of a node, by their symbols.
#[derive(Default, PartialEq, Eq)]
pub struct Instruments(HashMap<Symbol, Arc<Instrument>>);

impl Instruments {
    /// The instrument of a symbol.
    #[must_use]
    pub fn get(&self, symbol: &Symbol) -> Option<&Instrument> {
        self.named(symbol.as_str())
    }

    /// The same for a name that has not been parsed.
    #[must_use]
    pub fn named(&self, symbol: &str) -> Option<&Instrument> {
        self.0.get(symbol).map(AsRef::as_ref)
    }

    /// The same instruments, each also under the name of its delayed copy.
    #[must_use]
    pub fn with_copies(self: &Arc<Self>, delays: &Delays) -> Arc<Self> {
        if delays.is_empty() {
            return Arc::clone(self);
        }
        let mut all = self.0.clone();
        all.extend(self.0.iter().filter_map(|(symbol, it)| Some((delays.copy_of(symbol.as_str())?, Arc::clone(it)))));
        Arc::new(Self(all))
    }

    /// The splits of a symbol. An unknown symbol has none.
    #[must_use]
    pub fn splits(&self, symbol: &Symbol) -> &Splits {
        static NONE: Splits = Splits::NONE;
        self.get(symbol).map_or(&NONE, |instrument| &instrument.splits)
    }

    /// All instruments in no order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Symbol, &Instrument)> {
        self.0.iter().map(|(symbol, instrument)| (symbol, instrument.as_ref()))
    }

    /// Whether there are no instruments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Instruments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Instruments").field(&self.0.len()).finish()
    }
}

fn as_text<S: Serializer>(value: &impl fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn as_optional_text<S: Serializer>(value: &Option<impl fmt::Display>, serializer: S) -> Result<S::Ok, S::Error> {
    value.as_ref().map(ToString::to_string).serialize(serializer)
}

/// Removes the zeros at the end of a number, but keeps `places_min` digits after the point.
fn without_zeros(number: Decimal, places_min: u8) -> Decimal {
    let mut digits = number.mantissa();
    let mut places = number.scale();
    while places > places_min && digits.is_multiple_of(10) {
        digits /= 10;
        places -= 1;
    }
    Decimal::from_parts(digits, places).unwrap_or(number)
}

/// Reads a number above zero with a decimal point or a decimal comma. It refuses `1,000`, which can be one or a thousand.
fn positive_number(text: &str) -> Option<Decimal> {
    let number: Decimal = match text.trim().split_once(',') {
        Some((whole, fraction)) if fraction.len() == 3 && !matches!(whole, "0" | "") => return None,
        Some((whole, fraction)) => format!("{whole}.{fraction}").parse().ok()?,
        None => text.parse().ok()?,
    };
    (!number.is_zero()).then(|| without_zeros(number, 0))
}
