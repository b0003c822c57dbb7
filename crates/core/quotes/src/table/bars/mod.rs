//! Tables of bars as vendors, terminals and spreadsheets save them. `docs/history.md` lists the layouts.
//!
//! [`BarTable::detect`] finds the layout in the first lines. Then [`BarTable::read`] takes every line, beginning with the first.

mod bar;
mod file_name;
mod layout;
mod lean;
mod names;
mod options;
mod spacing;
mod starts;
mod values;

use std::{fmt, path::Path};

pub use self::{
    bar::TableBar,
    options::{BarColumns, BarOptions, BarTimes},
};
use self::{
    file_name::FileName,
    layout::{Layout, Row, Vendor},
    names::Role,
    spacing::Spacing,
    starts::{Starts, TimeCells},
    values::Values,
};
use crate::{
    Interval, Symbol,
    rejection::excerpt,
    table::records::{ANY_DELIMITER, split_records},
    text::{to_utf8, unsupported_format, without_padding},
};

/// The number of rows that show the notation of numbers and the interval.
const SAMPLE_ROWS: usize = 500;

/// The reason why a table of bars, or one of its rows, cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct BarTableError {
    /// The line, from 1. `None` if the reason concerns the whole table.
    pub line: Option<u64>,
    /// What was seen, and what to change.
    pub message: String,
}

impl BarTableError {
    fn at(line: u64, message: String) -> Self {
        Self { line: Some(line), message }
    }
}

impl From<String> for BarTableError {
    fn from(message: String) -> Self {
        Self { line: None, message }
    }
}

impl fmt::Display for BarTableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// The file of a table. Both parts are `None` for the body of a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct BarFile<'a> {
    /// The path, with its folders.
    pub path: Option<&'a Path>,
    /// The name of the table in a zip archive.
    pub member: Option<&'a str>,
}

/// A table of bars whose layout is known.
#[derive(Debug)]
pub struct BarTable {
    layout: Layout,
    values: Values,
    times: TimeCells,
    starts: Starts,
    interval: Interval,
    file_symbol: Option<Symbol>,
    rows_without_prices: u64,
}

impl BarTable {
    /// The number of lines that `detect` wants. In a table of minutes, only the 13th day may show the order of day and month.
    pub const FIRST_LINES: usize = 20_000;

    /// Finds the layout in the first lines, empty ones included. `None` if they have no rows.
    ///
    /// # Errors
    /// If the layout is unknown or ambiguous, or contradicts the options.
    pub fn detect(lines: &[&[u8]], file: BarFile<'_>, options: &BarOptions) -> Result<Option<Self>, BarTableError> {
        let Some(layout) = Layout::find(lines, file, &options.columns)? else { return Ok(None) };
        if !(1..).zip(lines).any(|(number, line)| layout.row(number, line) != Ok(None)) {
            return Ok(None);
        }
        let rows = || (1..).zip(lines).filter_map(|(number, line)| layout.row(number, line).ok().flatten());
        let sample: Vec<Row<'_>> = rows().take(SAMPLE_ROWS).collect();
        if sample.is_empty() {
            (1..).zip(lines).try_for_each(|(number, line)| layout.row(number, line).map(drop))?;
        }
        let name = FileName::of(file, layout.vendor);
        let times = TimeCells::find(&layout, &sample, rows(), name.day, &options.columns)?;
        let values = Values::find(&layout, &sample, file, &options.columns)?;
        let spacing = Spacing::of(&layout, &times, rows())?;
        let interval = spacing.interval(options.interval, name.seconds)?;
        let known_zone = || times.zone(&layout).or_else(|| lean::zone(file).filter(|_| layout.vendor.is_lean()));
        let zone = options.columns.zone.clone().or_else(known_zone);
        let starts = Starts::new(interval, options.times.or(times.meaning()), zone, spacing.is_descending());
        Ok(Some(Self { layout, values, times, starts, interval, file_symbol: name.symbol, rows_without_prices: 0 }))
    }

    /// Reads a line, and passes each of its bars to `take`, with the symbol if the table names it.
    ///
    /// # Errors
    /// If the row is invalid. The next line can still be read.
    pub fn read(
        &mut self,
        number: u64,
        line: &[u8],
        mut take: impl FnMut(Option<&[u8]>, TableBar),
    ) -> Result<(), BarTableError> {
        let Some(row) = self.layout.row(number, line)? else { return Ok(()) };
        let invalid = |message| BarTableError::at(number, message);
        let mut has_prices = false;
        for group in &self.layout.groups {
            let Some(bar) = self.values.bar(group, &row).map_err(invalid)? else { continue };
            spacing::check_cell(group.cell(Role::Interval, &row), self.interval).map_err(invalid)?;
            let symbol = group.symbol(&row);
            let time = self.times.read(&row).map_err(invalid)?;
            let start = self.starts.of(time, symbol.unwrap_or_default()).map_err(invalid)?;
            take(symbol, TableBar { start, ..bar });
            has_prices = true;
        }
        self.rows_without_prices += u64::from(!has_prices);
        Ok(())
    }

    /// The interval of all bars.
    #[must_use]
    pub fn interval(&self) -> Interval {
        self.interval
    }

    /// The symbol in the name of the file, if the name can mean only one.
    #[must_use]
    pub fn file_symbol(&self) -> Option<&Symbol> {
        self.file_symbol.as_ref()
    }

    /// Whether the table has a column of traded volume.
    #[must_use]
    pub fn has_volume(&self) -> bool {
        self.layout.has(Role::Volume) && !self.has_quotes()
    }

    /// Whether the prices are the middle of bids and asks.
    #[must_use]
    pub fn has_quotes(&self) -> bool {
        !self.layout.has(Role::Price(0))
    }

    /// The number of rows so far that were left out because they have no prices, as Yahoo writes for holidays.
    #[must_use]
    pub fn rows_without_prices(&self) -> u64 {
        self.rows_without_prices
    }

    /// Facts about the meaning of this table that the user may not expect.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let is_adjusted = matches!(self.layout.vendor, Vendor::Adjusted | Vendor::Stooq);
        let facts = [
            (
                is_adjusted,
                "vendors of this layout, such as Yahoo and Stooq, adjust past prices for splits; do not list these splits in the file of \
                 instruments, or they apply twice",
            ),
            (
                self.layout.vendor == Vendor::Stooq && self.interval != Interval::Day && !self.starts.has_meaning(),
                "the times are read as starts; if the first bar of a day is later than the open, they are ends, and need --times end",
            ),
            (
                self.layout.vendor == Vendor::MetaTrader,
                "MetaTrader's bars of currencies have bid prices, and its tick volume is not imported as volume",
            ),
            (self.has_quotes(), "each price is the middle of bid and ask, so high and low are estimates"),
        ];
        let facts = facts.into_iter().filter(|(holds, _)| *holds).map(|(_, note)| note.to_owned());
        facts.chain(self.values.notes()).chain(self.layout.unread()).collect()
    }
}

/// The table in the body of a request.
#[derive(Debug, Default)]
pub struct BarBody {
    /// The bars, oldest first.
    pub bars: Vec<TableBar>,
    /// The symbol, if the table names it.
    pub symbol: Option<String>,
    /// What the user may not expect.
    pub notes: Vec<String>,
}

/// Reads the bars of one symbol in the body of a request, and sorts them by their starts.
///
/// # Errors
/// If the layout is unknown, a row is invalid, a time occurs twice, or the table has several symbols.
pub fn read_bar_body(
    body: &[u8],
    interval: Interval,
    columns: Option<&str>,
    times_are_ends: bool,
) -> Result<BarBody, BarTableError> {
    let is_packed = body.starts_with(b"PK\x03\x04") || body.starts_with(b"\x1f\x8b");
    let packed = is_packed.then(|| "it is compressed; decompress it first, or use `tickwire import`".to_owned());
    if let Some(format) = packed.or_else(|| unsupported_format(body)) {
        return Err(format!("the body is not a table: {format}").into());
    }
    let columns = columns.map(str::parse).transpose()?.unwrap_or_default();
    let options = BarOptions { interval: Some(interval), columns, times: times_are_ends.then_some(BarTimes::End) };
    let text = to_utf8(body);
    let lines = || {
        split_records(&text, ANY_DELIMITER)
            .map(|line| without_padding(line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line)))
    };
    let first: Vec<&[u8]> = lines().take(BarTable::FIRST_LINES).collect();
    let Some(mut table) = BarTable::detect(&first, BarFile::default(), &options)? else {
        return match lines().skip(first.len()).all(<[u8]>::is_empty) {
            true => Ok(BarBody::default()),
            false => Err(format!("the first {} lines have no bars", first.len()).into()),
        };
    };
    let mut bars = Vec::new();
    let mut symbols: Vec<Vec<u8>> = Vec::new();
    for (number, line) in (1..).zip(lines()) {
        table.read(number, line, |symbol, bar| {
            let is_new = |symbol: &&[u8]| symbols.first().is_none_or(|first| first != symbol);
            symbols.extend(symbol.filter(is_new).map(<[u8]>::to_vec));
            bars.push(bar);
        })?;
        if let [one, other, ..] = symbols.as_slice() {
            let [one, other] = [one, other].map(|symbol| excerpt(symbol));
            let message =
                format!("the table has the symbols {one:?} and {other:?}; send one, or use `tickwire import`");
            return Err(BarTableError::at(number, message));
        }
    }
    bars.sort_by_key(|bar| bar.start);
    if let Some([first, second]) = bars.windows(2).find(|pair| pair[0].start == pair[1].start) {
        let time = TableBar::show_time(first.start, interval);
        return Err(BarTableError::at(second.line, format!("{time} occurs twice, also in line {}", first.line)));
    }
    let mut notes = table.notes();
    notes.extend(
        (table.rows_without_prices > 0)
            .then(|| format!("rows without prices are left out: {}", table.rows_without_prices)),
    );
    Ok(BarBody { bars, symbol: symbols.first().map(|symbol| excerpt(symbol)), notes })
}

#[cfg(test)]
mod tests;
