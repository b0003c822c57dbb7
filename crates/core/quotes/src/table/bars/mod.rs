//! Tables of bars as vendors, terminals and spreadsheets save them. `docs/history.md` lists the layouts.
//!
//! [`BarTable::detect`] finds the layout in the first lines. Then [`BarTable::read`] takes every line, beginning with the first.

mod bar;
mod body;
mod dates;
mod days;
mod layout;
mod lean;
mod names;
mod nse;
mod one_price;
mod options;
mod spacing;
mod starts;
mod values;

use std::{fmt, path::Path};

pub(crate) use self::spacing::named as named_seconds;
pub use self::{
    bar::TableBar,
    body::{BarBody, read_bar_body},
    days::{BarCalendar, NoCalendar},
    options::{BarColumns, BarOptions, BarTimes},
};
use self::{
    layout::{Layout, Line, Row, Vendor},
    names::Role,
    nse::NseSeries,
    spacing::Spacing,
    starts::{DAY, HOUR, Starts, TimeCells, WrittenTime},
    values::Values,
};
use crate::{
    Interval, Symbol,
    file_name::{FileName, Likeness},
    table::{times::is_clock, verdicts::Verdict},
};

/// The number of rows that show the notation of numbers and the interval.
const SAMPLE_ROWS: usize = 500;

const REMARK: Verdict = Verdict::Skipped("with a comment, a total or a footer");
const OTHER_SERIES: Verdict = Verdict::Skipped("of bonds, block deals or other series that share an issuer's symbol");
const SHORT_HOUR: Verdict = Verdict::Repaired("by starting the short first bar of a session at the full hour");
const UNFINISHED: Verdict = Verdict::Skipped("whose bar has not ended yet");

/// What a row says about one symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BarRow {
    /// A bar that is taken or repaired.
    Bar(TableBar, Verdict),
    /// A recognised row that stands for no bar of the symbol.
    Skipped(Verdict),
    /// The start of a bar that should exist, but has no prices.
    Missing(i64),
    /// A row that only the user can decide to skip, and the start of its bar if that is readable.
    Invalid(BarTableError, Option<i64>),
}

impl BarRow {
    /// The verdict on placeholders, such as those of Yahoo for holidays.
    pub const WITHOUT_PRICES: Verdict = Verdict::Skipped("without prices");
    /// The verdict on a copy of another row.
    pub const DUPLICATE: Verdict = Verdict::Skipped("with the same time and values as an earlier row");
}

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

impl BarFile<'_> {
    fn name(self, vendor: Vendor) -> FileName {
        let path = self.path.unwrap_or_else(|| Path::new(""));
        FileName::with_convention(path, self.member, vendor.convention())
    }
}

/// A table of bars whose layout is known.
#[derive(Debug)]
pub struct BarTable {
    layout: Layout,
    values: Values,
    times: TimeCells,
    starts: Starts,
    spacing: Spacing,
    interval: Interval,
    file_symbol: Option<Symbol>,
    likeness: Likeness,
    series: NseSeries,
    /// Whether each group has had a bar. A wide table has empty cells until a stock is listed.
    has_begun: Vec<bool>,
}

impl BarTable {
    /// The number of lines that `detect` wants. In a table of minutes, only the 13th day may show the order of day and month.
    pub const FIRST_LINES: usize = 20_000;

    /// Finds the layout in the first lines, empty ones included. `None` if they have no rows.
    ///
    /// # Errors
    /// If the layout is unknown or ambiguous, or contradicts the options.
    pub fn detect(lines: &[&[u8]], file: BarFile<'_>, options: &BarOptions) -> Result<Option<Self>, BarTableError> {
        let Some(mut layout) = Layout::find(lines, file, &options.columns)? else { return Ok(None) };
        let all_rows = || {
            (1..).zip(lines).filter_map(|(number, line)| match layout.line(number, line, true) {
                Line::Row(row) => Some(row),
                Line::Frame | Line::Remark => None,
            })
        };
        let rows = || all_rows().filter(|row| row.defect.is_none());
        let sample: Vec<Row<'_>> = rows().take(SAMPLE_ROWS).collect();
        if sample.is_empty() {
            return all_rows().find_map(|row| Some(BarTableError::at(row.line, row.defect?))).map_or(Ok(None), Err);
        }

        let name = file.name(layout.vendor);
        let file_symbol = name.symbol();
        let folder_seconds = lean::resolution(file, layout.vendor);
        let named_seconds = name.bar_seconds().or(folder_seconds);
        // Lean's folders hold nothing but symbols.
        let likeness = if folder_seconds.is_some() { Likeness::Symbol } else { name.likeness() };
        let day = name.certain_day().map(|day| day * DAY);

        let times = TimeCells::find(&layout, &sample, rows(), day, &options.columns)?;
        let values = Values::find(&layout, &sample, file, &options.columns)?;
        let known_zone = || times.zone(&layout).or_else(|| lean::zone(file).filter(|_| layout.vendor.is_lean()));
        let zone = options.columns.zone.clone().or_else(known_zone);
        let mut spacing = Spacing::of(&layout, &times, zone.as_ref(), rows())?;
        if spacing.is_unordered() && spacing.interval(options.interval, named_seconds).is_err() {
            // Days that are sorted as text, such as 01.01.2012 and 01.01.2013, seem to be a year apart.
            let mut sorted: Vec<_> = rows().collect();
            sorted.sort_by_cached_key(|row| times.read(row).map(WrittenTime::seconds).ok());
            spacing = Spacing::of(&layout, &times, zone.as_ref(), sorted.into_iter())?;
        }
        if layout.groups[0].has_one_price() && options.interval.is_none() && named_seconds.is_none() {
            spacing.check_not_ticks()?;
        }
        let interval = spacing.interval(options.interval, named_seconds)?;
        let starts = Starts::new(interval, options.times.or(times.meaning()), zone, &spacing)
            .with_openings(rows().filter_map(|row| times.read(&row).ok()));
        let group = &layout.groups[0];
        let series = NseSeries::of(group, rows());
        let has_one_code = || rows().all(|row| group.symbol(&row) == group.symbol(&sample[0]));
        let is_named_by_file =
            file_symbol.is_some() && likeness == Likeness::Symbol && layout.has_vendor_codes() && has_one_code();
        drop(sample);
        if is_named_by_file {
            layout.ignore_symbols();
        }
        let has_begun = vec![false; layout.groups.len()];
        Ok(Some(Self { layout, values, times, starts, spacing, interval, file_symbol, likeness, series, has_begun }))
    }

    /// Reads a line, and passes the result for each of its symbols to `take`, with the symbol if the table names it.
    pub fn read(
        &mut self,
        number: u64,
        line: &[u8],
        has_line_end: bool,
        calendar: &dyn BarCalendar,
        mut take: impl FnMut(Option<&[u8]>, BarRow),
    ) {
        let row = match self.layout.line(number, line, has_line_end) {
            Line::Frame => return,
            Line::Remark => return take(None, BarRow::Skipped(REMARK)),
            Line::Row(row) => row,
        };
        let time = self.times.read(&row);
        for (index, group) in self.layout.groups.iter().enumerate() {
            let symbol = group.symbol(&row);
            let start = time.clone().and_then(|time| self.starts.of(time, symbol, calendar));
            let known = start.as_ref().ok().copied();
            let judged = self.judge(index, &row, start, calendar);
            self.has_begun[index] |= matches!(judged, Ok(BarRow::Bar(..)));
            take(symbol, judged.unwrap_or_else(|message| BarRow::Invalid(BarTableError::at(number, message), known)));
        }
    }

    fn judge(
        &self,
        index: usize,
        row: &Row<'_>,
        start: Result<i64, String>,
        calendar: &dyn BarCalendar,
    ) -> Result<BarRow, String> {
        let group = &self.layout.groups[index];
        let interval = self.interval;
        let is_day = interval == Interval::Day;
        let end_of_day = |day| is_day.then(|| calendar.end_of_day(group.symbol(row), day)).flatten();
        let now = calendar.now();
        // A trading day can begin and end on another date than its own in UTC.
        let margin = if is_day { DAY } else { 0 };
        let has_ended = |start: i64| {
            let end = start + interval.micros();
            end + margin <= now || end_of_day(start).unwrap_or(end) <= now
        };
        let is_unfinished = match start {
            Ok(start) => start - margin <= now && !has_ended(start),
            // Nasdaq begins with the current day, which has a time in place of its date.
            Err(_) => {
                is_day
                    && !self.has_begun[index]
                    && self.times.cell(row).contains(&b':')
                    && is_clock(self.times.cell(row))
            }
        };
        if is_unfinished {
            return Ok(BarRow::Skipped(UNFINISHED));
        }
        row.defect.clone().map_or(Ok(()), Err)?;
        if self.series.is_foreign(group, row) {
            return Ok(BarRow::Skipped(OTHER_SERIES));
        }
        let written = start.as_ref().ok().copied();
        let start = start.and_then(|start| self.aligned(start, now.saturating_add(margin)));
        let values = self.values.in_range(calendar.price_range(group.symbol(row)));
        let Some((bar, verdict)) = values.bar(group, row)? else {
            let is_mark = group.cell(Role::Trades, row) == Some(b"skipped");
            let is_listed = self.has_begun[index] || self.has_begun.len() == 1;
            let missing = start.ok().filter(|start| is_mark || (is_listed && end_of_day(*start).is_some()));
            return Ok(missing.map_or(BarRow::Skipped(BarRow::WITHOUT_PRICES), BarRow::Missing));
        };
        // Tickwire's own tables fill a gap with the prices of the bar before it.
        if bar.trades == Some(0) && group.cell(Role::Gap, row) == Some(b"true") {
            return start.map(BarRow::Missing);
        }
        spacing::check_cell(group.cell(Role::Interval, row), interval)?;
        let start = start?;
        Ok(BarRow::Bar(TableBar { start, ..bar }, if written == Some(start) { verdict } else { SHORT_HOUR }))
    }

    fn aligned(&self, start: i64, latest: i64) -> Result<i64, String> {
        let interval = self.interval;
        let has_short_hours = interval == Interval::Hour && self.spacing.has_full_hours();
        let reason = match start.rem_euclid(interval.micros()) {
            _ if start > latest => "it is not finished yet; remove it, or check its time zone".to_owned(),
            late if late == 0 || (has_short_hours && late % (HOUR / 4) == 0) => return Ok(start - late),
            _ => format!("bars of {interval} begin at multiples of {interval} in UTC; import a shorter interval"),
        };
        Err(format!("the bar of {} is refused: {reason}", TableBar::show_time(start, interval)))
    }

    /// The interval of all bars.
    #[must_use]
    pub fn interval(&self) -> Interval {
        self.interval
    }

    /// The symbol in the name of the file.
    #[must_use]
    pub fn file_symbol(&self) -> Option<&Symbol> {
        self.file_symbol.as_ref()
    }

    /// How much the name of the file looks like a symbol. `None` if the table names its own symbols.
    #[must_use]
    pub fn file_symbol_likeness(&self) -> Option<Likeness> {
        (!self.layout.groups[0].has_symbol()).then_some(self.likeness)
    }

    /// Whether the table has a column of traded volume.
    #[must_use]
    pub fn has_volume(&self) -> bool {
        self.layout.has(Role::Volume) && !self.has_quotes()
    }

    /// Whether the prices are the middle of bids and asks.
    #[must_use]
    pub fn has_quotes(&self) -> bool {
        self.layout.groups[0].has_quotes()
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
                (self.layout.vendor == Vendor::Stooq
                    || (self.spacing.suggests_ends() && !self.layout.has(Role::Interval)))
                    && self.interval != Interval::Day
                    && !self.starts.has_meaning(),
                "the times are read as starts; if the first bar of a day is later than the open, they are ends, and need --times end",
            ),
            (
                self.layout.vendor == Vendor::MetaTrader,
                "MetaTrader's bars of currencies have bid prices, and its tick volume is not imported as volume",
            ),
            (
                self.layout.vendor == Vendor::Unnamed,
                "the columns have no names, and are read as open, high, low, close and volume; --columns sets another order",
            ),
            (
                self.layout.vendor == Vendor::NinjaTrader,
                "NinjaTrader's times are read as the ends of bars, unless you add --times start",
            ),
            (
                self.starts.begins_on_sundays(),
                "the rows run from Sunday to Thursday, so a time in the evening opens the next trading day; --times end changes this",
            ),
            (self.layout.groups[0].has_one_price(), "each bar has one price, which is its open, high, low and close"),
            (self.has_quotes(), "each price is the middle of bid and ask, so high and low are estimates"),
        ];
        let facts = facts.into_iter().filter(|(holds, _)| *holds).map(|(_, note)| note.to_owned());
        let unread = self.layout.unread_settlement().into_iter().chain(self.layout.unread(self.times.column));
        facts.chain(self.values.notes()).chain(unread).collect()
    }
}

#[cfg(test)]
mod tests;
