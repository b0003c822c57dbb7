//! Reads refused rows again without their numbers, to find the values that they should have replaced.

use smol_str::SmolStr;

use super::{TableRow, cells::Cells, columns::Column, reader::TableReader, trades::TradeColumn};
use crate::{
    Field, Quote, Rejection, Symbol,
    decode::refused::{price_notice, refused_field},
};

/// A reader for the rows of a table that were refused.
#[derive(Debug)]
pub struct RefusedRows {
    reader: TableReader,
    /// The number in each column. The reader skips these columns.
    numbers: Vec<Option<Field>>,
    /// The instrument of rows that name none.
    symbol: Option<SmolStr>,
}

impl RefusedRows {
    /// Takes a reader of the table, and the instrument of rows that name none.
    #[must_use]
    pub fn new(mut reader: TableReader, symbol: Option<SmolStr>) -> Self {
        let take_number = |column: &mut Column| {
            if *column == Column::Trade(TradeColumn::Side) {
                *column = Column::Skipped;
            }
            let Column::Number(field) = *column else { return None };
            *column = Column::Skipped;
            Some(field)
        };
        let numbers = reader.table.columns.iter_mut().map(take_number).collect();
        Self { reader, numbers, symbol }
    }

    /// The notice about a refused row, if it should have replaced a value.
    pub fn notice(&mut self, line: &[u8], rejection: &Rejection) -> Option<Quote> {
        if matches!(rejection, Rejection::InvalidTs { .. } | Rejection::OutOfOrder { .. }) {
            return None;
        }

        let mut row = TableRow::default();
        let mut trade = None;
        self.reader.table.read(line, &mut row, &mut trade).ok()?;
        row.time = row.time.map(|time| self.reader.dated(time)).transpose().ok()?;

        let table = &self.reader.table;
        if row.time.is_none() && table.dates_every_row() {
            return None;
        }

        let symbol = Symbol::new(row.symbol.as_ref().or(self.symbol.as_ref())?).ok()?;
        let cells = Cells::new(line, table.delimiter);
        let misnamed = table.changes.unread(&cells, trade.is_some());
        let numbers = self.numbers.iter().zip(cells).filter_map(|(field, cell)| Some(((*field)?, cell)));
        price_notice(row.quote_fields(symbol).ok()?, numbers, trade, misnamed, refused_field(rejection))
    }
}
