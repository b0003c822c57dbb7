//! One bar of a table, and the row in which `tickwire import` sends it.

use std::io::Write;

use jiff::Timestamp;

use crate::{Amount, Decimal, Interval};

/// From 2001 on, a number of microseconds cannot be taken for another unit or for the digits of a date.
const PLAIN_TIMES_START: i64 = 1_000_000_000_000_000;

/// A bar of a table. Its prices are above zero, and lie between low and high.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableBar {
    /// The line, from 1.
    pub line: u64,
    /// Microseconds since the Unix epoch, negative before it. A day starts at midnight UTC of its date.
    pub start: i64,
    /// The first price.
    pub open: Decimal,
    /// The highest price.
    pub high: Decimal,
    /// The lowest price.
    pub low: Decimal,
    /// The last price.
    pub close: Decimal,
    /// The sum of the sizes.
    pub volume: Option<Amount>,
    /// The sum of price times size.
    pub turnover: Option<Amount>,
    /// The number of trades.
    pub trades: Option<u64>,
}

impl TableBar {
    /// The header for the rows of [`write_row`](Self::write_row).
    pub const HEADER: &str = "start,open,high,low,close,volume,turnover,trades,interval\n";

    /// Appends the bar as a line of CSV. It names its interval, because a part of a table can be too sparse to show it.
    pub fn write_row(&self, interval: Interval, out: &mut Vec<u8>) {
        // Writing to a vector cannot fail.
        let _ = match self.start {
            PLAIN_TIMES_START.. => write!(out, "{},", self.start),
            _ => write!(out, "{},", Self::show_time(self.start, interval)),
        };
        for price in [self.open, self.high, self.low, self.close] {
            price.write(out);
            out.push(b',');
        }
        for amount in [self.volume, self.turnover] {
            let _ = amount.map(|amount| write!(out, "{amount}"));
            out.push(b',');
        }
        let _ = self.trades.map(|trades| write!(out, "{trades}"));
        let _ = writeln!(out, ",{interval}");
    }

    /// Appends the line that marks a skipped bar. Nodes that know no such marks read it as a row without prices.
    pub fn write_skipped_row(start: i64, interval: Interval, out: &mut Vec<u8>) {
        let _ = writeln!(out, "{},,,,,,,skipped,{interval}", Self::show_time(start, interval));
    }

    /// The start of a bar as a date for days, and otherwise as a time in UTC.
    #[must_use]
    pub fn show_time(start: i64, interval: Interval) -> String {
        match Timestamp::from_microsecond(start) {
            Ok(time) if interval == Interval::Day => time.strftime("%F").to_string(),
            Ok(time) => time.to_string(),
            Err(_) => start.to_string(),
        }
    }
}
