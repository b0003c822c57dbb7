//! Sides that a row leaves unchanged.

use std::collections::HashMap;

use smol_str::SmolStr;

use super::TableRow;
use crate::{Decimal, Field, Rejection, Symbol};

/// The most symbols whose sides are kept: as many as a node has by default.
const SYMBOLS_MAX: usize = 100_000;

/// The newest bid and ask of each symbol, for tables whose rows contain only changes, as MetaTrader writes them. In such tables, an
/// empty price means "unchanged". So does zero, unless the symbol is signed.
#[derive(Debug, Clone, Default)]
pub(super) struct KeptSides(HashMap<Option<SmolStr>, [Option<Level>; 2]>);

/// A price and its size.
type Level = (Decimal, Option<Decimal>);

const SIDES: [(Field, Field); 2] = [(Field::Bid, Field::BidSize), (Field::Ask, Field::AskSize)];

impl KeptSides {
    /// Adds the unchanged side to a row that changes the other one.
    ///
    /// # Errors
    /// If the table has too many symbols.
    pub(super) fn complete(&mut self, row: &mut TableRow) -> Result<(), Rejection> {
        let mut numbers = row.numbers;
        for (price, size) in [SIDES[0], SIDES[1], (Field::Last, Field::LastSize)] {
            if numbers[price as usize].is_none_or(|price| !price.is_price()) {
                (numbers[price as usize], numbers[size as usize]) = (None, None);
            }
        }
        let has_side = SIDES.iter().any(|(price, _)| numbers[*price as usize].is_some());
        let is_too_long = row.symbol.as_ref().is_some_and(|symbol| symbol.len() > Symbol::MAX_BYTES);
        if has_side && !is_too_long {
            if self.0.len() >= SYMBOLS_MAX && !self.0.contains_key(&row.symbol) {
                return Err(Rejection::malformed(format!(
                    "a table whose rows have only the changed side can have {SYMBOLS_MAX} symbols; split the file"
                )));
            }
            let kept = self.0.entry(row.symbol.clone()).or_default();
            for ((price, size), kept) in SIDES.into_iter().zip(kept) {
                match numbers[price as usize] {
                    Some(value) => *kept = Some((value, numbers[size as usize])),
                    None => {
                        numbers[price as usize] = kept.map(|(price, _)| price);
                        numbers[size as usize] = kept.and_then(|(_, size)| size);
                    }
                }
            }
        }
        row.numbers = numbers;
        Ok(())
    }
}
