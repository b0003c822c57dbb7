//! Reads refused rows again without their numbers, to find the values that they should have replaced.

use smol_str::SmolStr;

use super::{TableRow, cells::Cells, columns::Column, reader::TableReader};
use crate::{Field, Quote, Symbol, decode::refused::price_notice};

pub(crate) struct RefusedRows {
    reader: TableReader,
    /// The number in each column. The reader skips these columns.
    numbers: Vec<Option<Field>>,
    /// The instrument of rows that name none.
    symbol: Option<SmolStr>,
}

impl RefusedRows {
    pub(crate) fn new(mut reader: TableReader, symbol: Option<SmolStr>) -> Self {
        let take_number = |column: &mut Column| {
            let Column::Number(field) = *column else { return None };
            *column = Column::Skipped;
            Some(field)
        };
        let numbers = reader.table.columns.iter_mut().map(take_number).collect();
        Self { reader, numbers, symbol }
    }

    /// The notice about a row that was refused for this number.
    pub(crate) fn notice(&mut self, line: &[u8], refused: Field) -> Option<Quote> {
        let mut row = TableRow::default();
        let mut trade = None;
        self.reader.table.read(line, &mut row, &mut trade).ok()?;
        row.time = row.time.map(|time| self.reader.dated(time)).transpose().ok()?;
        let symbol = Symbol::new(row.symbol.as_ref().or(self.symbol.as_ref())?).ok()?;
        let cells = self.numbers.iter().zip(Cells::new(line, self.reader.table.delimiter));
        let numbers = cells.filter_map(|(field, cell)| Some(((*field)?, cell)));
        price_notice(row.quote_fields(symbol).ok()?, numbers, trade, refused)
    }
}
