//! Columns that tell instruments apart in a table without a column of symbols.

use super::{header::normalized, numbers};
use crate::{Rejection, rejection::excerpt};

/// Names of columns that usually have the venue's symbols, best first.
const SYMBOLS: &[&str] = &["productid", "instrumentid", "instid", "tradingsymbol", "productcode", "tscode", "symroot"];

/// Names of columns with other ids. The name of a file is a better symbol than such an id.
const IDS: &[&str] = &[
    "secid",
    "seccode",
    "securityid",
    "securitycode",
    "stockcode",
    "stockid",
    "instrumentcode",
    "instrumenttoken",
    "contractid",
    "contractcode",
    "contract",
    "conid",
    "security",
    "stock",
    "product",
    "isin",
    "cusip",
    "figi",
    "permno",
];

/// The rank of a name as a column of instruments. The best is 0.
pub(super) fn rank(name: &[u8]) -> Option<usize> {
    let name = normalized(name);
    SYMBOLS.iter().chain(IDS).position(|known| known.as_bytes() == name.as_slice())
}

/// A column of instruments with one value in all first rows. Such a table can have the symbol of its file.
#[derive(Debug, Clone)]
pub(super) struct SoleInstrument {
    pub(super) at: usize,
    /// Whether the value is a better symbol than the name of the file.
    pub(super) is_symbol: bool,
    name: String,
    value: Vec<u8>,
}

impl SoleInstrument {
    pub(super) fn find<'a>(at: usize, name: &[u8], cells: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut cells = cells.filter(|cell| !cell.is_empty() && *cell != name);
        let value = cells.next()?;
        let is_symbol = rank(name)? < SYMBOLS.len() && !numbers::is_number(value);
        cells.all(|cell| cell == value).then(|| Self { at, is_symbol, name: excerpt(name), value: value.to_vec() })
    }

    /// Refuses the row of another instrument.
    pub(super) fn check(&self, cell: &[u8]) -> Result<(), Rejection> {
        if cell == self.value {
            return Ok(());
        }
        Err(Rejection::malformed(format!(
            "{} is {:?}, and {:?} in the first rows; name this column symbol to read several instruments",
            self.name,
            excerpt(cell),
            excerpt(&self.value)
        )))
    }
}
