//! The keys of the rows with bars.

use std::ops::Range;

use bytes::Bytes;
use tickwire_bars::{BarPrice, key_prefixes};
use tickwire_market::Symbol;
use tickwire_store::KeyRange;

/// Both series.
pub const PRICES: [BarPrice; 2] = [BarPrice::Mid, BarPrice::Trade];

/// The beginning of the keys of a series. Trades have their own.
#[must_use]
pub const fn prefix(price: BarPrice) -> &'static [u8] {
    match price {
        BarPrice::Mid => b"bars/",
        BarPrice::Trade => b"trades/",
    }
}

/// The beginning of the keys of the rows with the newest bars of each symbol.
#[must_use]
pub const fn newest_prefix(price: BarPrice) -> &'static [u8] {
    match price {
        BarPrice::Mid => b"bars/ ",
        BarPrice::Trade => b"trades/ ",
    }
}

pub(crate) fn is_newest_row(key: &[u8]) -> bool {
    PRICES.into_iter().any(|price| key.starts_with(newest_prefix(price)))
}

/// The key of the row with the newest bars of a symbol.
#[must_use]
pub fn newest_key(price: BarPrice, symbol: &Symbol) -> Bytes {
    full_key(price, &key_prefixes(symbol)[0])
}

/// The key of the row that records since when a series has had no owner.
pub(crate) fn quiet_key(price: BarPrice, symbol: &Symbol) -> Bytes {
    format!("quiet/{} {symbol} ", price.name()).into()
}

/// The beginnings of the keys of all rows of a series.
#[must_use]
pub fn prefixes_of(price: BarPrice, symbol: &Symbol) -> [Bytes; 3] {
    let [newest, archived] = key_prefixes(symbol).map(|rest| full_key(price, &rest));
    [newest, archived, quiet_key(price, symbol)]
}

/// The key in the store for a key of the market.
#[must_use]
pub fn full_key(price: BarPrice, key: &str) -> Bytes {
    [prefix(price), key.as_bytes()].concat().into()
}

/// The reverse. `None` if the row is not of this series.
pub(crate) fn short_key(price: BarPrice, key: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(key.strip_prefix(prefix(price))?).into_owned())
}

pub(crate) fn key_range(price: BarPrice, keys: &Range<String>) -> KeyRange {
    KeyRange { start: full_key(price, &keys.start), end: Some(full_key(price, &keys.end)) }
}

/// The series and the symbol of a row of bars.
#[must_use]
pub fn series_of(key: &[u8]) -> Option<(BarPrice, Symbol)> {
    PRICES.into_iter().find_map(|price| {
        let rest = std::str::from_utf8(key.strip_prefix(prefix(price))?).ok()?;
        Some((price, Symbol::new(rest.split_ascii_whitespace().next()?).ok()?))
    })
}
