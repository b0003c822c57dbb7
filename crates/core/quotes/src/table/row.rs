//! The values of a row.

use smol_str::SmolStr;

use super::TradeFields;
use crate::{
    Decimal, Field, QuoteFields, Rejection, Symbol, TradeEffect, TradeSide, decimal::write_integer, decode,
    halt::TradingStatus, named::NamedFields,
};

/// The time of a row in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowTime {
    /// Since midnight. The row names neither the day nor the time zone.
    OfDay(i64),
    /// Since the Unix epoch.
    Utc(i64),
    /// Since 1970-01-01 00:00 on the clock of an unknown time zone.
    Local(i64),
}

impl RowTime {
    /// The nanoseconds, whatever they are counted from.
    #[must_use]
    pub const fn nanoseconds(self) -> i64 {
        match self {
            Self::OfDay(time) | Self::Utc(time) | Self::Local(time) => time,
        }
    }
}

/// The header for rows of [`TableRow::write_csv`].
pub const CSV_HEADER: &str = "symbol,bid,ask,bid_size,ask_size,last,last_size,ts,id,publisher,pseq";

/// The further columns for trades of [`TableRecord::write_csv`].
pub const CSV_TRADE_COLUMNS: &str = ",trade,side,effect,action";

/// A row, which can be a trade.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TableRecord {
    /// The values. Those of a trade are `last`, `last_size` and the time.
    pub row: TableRow,
    /// `None` for a quote.
    pub trade: Option<TradeFields>,
    pub(crate) status: Option<TradingStatus>,
    pub(crate) named: NamedFields,
}

impl TableRecord {
    /// As [`TableRow::write_csv`]. A trade also gets the cells of [`CSV_TRADE_COLUMNS`].
    pub fn write_csv(&self, symbol: &str, out: &mut Vec<u8>) {
        self.row.write_csv(symbol, out);
        let Some(TradeFields { id, terms }) = &self.trade else { return };
        let side = terms.side.map_or("", TradeSide::as_str);
        let effect = terms.effect.map_or("", TradeEffect::as_str);
        for text in [id.as_deref().unwrap_or("true"), side, effect, terms.action.as_str()] {
            out.push(b',');
            write_text(text, out);
        }
    }
}

/// The values of a row. An empty cell is `None`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TableRow {
    /// The cell of the symbol as it is written, if the table has such a column.
    pub symbol: Option<SmolStr>,
    /// The time.
    pub time: Option<RowTime>,
    /// Prices and sizes in the order of [`Field::ALL`].
    pub numbers: [Option<Decimal>; Field::ALL.len()],
    /// The publisher's id of the quote.
    pub id: Option<SmolStr>,
    /// The publisher's name.
    pub publisher: Option<SmolStr>,
    /// The publisher's sequence number.
    pub pseq: Option<u64>,
}

impl TableRow {
    /// A price or a size.
    #[must_use]
    pub const fn number(&self, field: Field) -> Option<Decimal> {
        self.numbers[field as usize]
    }

    /// The fields of a quote of this symbol. `ts` is set if the row's time is in UTC.
    ///
    /// # Errors
    /// If the row has only one of `publisher` and `pseq`.
    pub fn quote_fields(mut self, symbol: Symbol) -> Result<QuoteFields, Rejection> {
        self.take_fields(symbol)
    }

    /// As [`Self::quote_fields`], for a row that is filled again.
    pub(crate) fn take_fields(&mut self, symbol: Symbol) -> Result<QuoteFields, Rejection> {
        let mark = decode::mark(self.publisher.take(), self.pseq)?;
        let ts = match self.time {
            Some(RowTime::Utc(time)) => Some(time.div_euclid(1_000)),
            _ => None,
        };
        // The order of `Field::ALL`.
        let [bid, ask, bid_size, ask_size, last, last_size] = self.numbers;
        Ok(QuoteFields {
            symbol,
            bid,
            ask,
            bid_size,
            ask_size,
            last,
            last_size,
            ts,
            id: self.id.take(),
            mark,
            source: None,
        })
    }

    /// Whether no cell has a value.
    pub(super) fn is_blank(&self) -> bool {
        self.symbol.is_none()
            && self.time.is_none()
            && self.numbers.iter().all(Option::is_none)
            && self.id.is_none()
            && self.publisher.is_none()
            && self.pseq.is_none()
    }

    /// Appends the row of a table with [`CSV_HEADER`], without a line end. Numbers are in plain notation,
    /// and the time is in microseconds. A time in an unknown time zone is left out.
    ///
    /// A side without orders is left out too, unless the row has no other price.
    pub fn write_csv(&self, symbol: &str, out: &mut Vec<u8>) {
        write_text(symbol, out);
        let numbers = self.numbers_to_write();
        for number in numbers {
            out.push(b',');
            if let Some(number) = number {
                number.write(out);
            }
        }
        out.push(b',');
        if let Some(RowTime::Utc(time)) = self.time {
            out.extend_from_slice(time.div_euclid(1_000).to_string().as_bytes());
        }
        for text in [&self.id, &self.publisher] {
            out.push(b',');
            write_text(text.as_deref().unwrap_or_default(), out);
        }
        out.push(b',');
        if let Some(pseq) = self.pseq {
            write_integer(out, pseq);
        }
    }

    /// The numbers without the sides that have no orders.
    fn numbers_to_write(&self) -> [Option<Decimal>; Field::ALL.len()] {
        let is_price = |number: Option<Decimal>| number.is_some_and(Decimal::is_price);
        let prices = Field::PRICES;
        if !prices.iter().any(|&field| is_price(self.number(field))) {
            return self.numbers;
        }
        let mut numbers = self.numbers;
        for (price, size) in prices.into_iter().zip([Field::BidSize, Field::AskSize, Field::LastSize]) {
            let is_empty_side = numbers[size as usize].is_none_or(Decimal::is_zero);
            if !is_price(numbers[price as usize]) && is_empty_side {
                (numbers[price as usize], numbers[size as usize]) = (None, None);
            }
        }
        numbers
    }
}

/// Appends a cell, in quotes if it needs them.
pub(super) fn write_text(text: &str, out: &mut Vec<u8>) {
    if !text.contains([',', '"', '\n', '\r']) && text.trim() == text {
        out.extend_from_slice(text.as_bytes());
        return;
    }
    out.push(b'"');
    out.extend_from_slice(text.replace('"', "\"\"").as_bytes());
    out.push(b'"');
}
