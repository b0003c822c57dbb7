//! Tables of quotes as people, spreadsheets, brokers and exchanges write them.
//!
//! [`Table::detect`] looks at the first lines of a table and finds its layout. Then [`Table::parse`] reads one line after the other:
//!
//! 1. Decode the text first: lines are UTF-8, without a byte order mark and without their line ends.
//! 2. Pass the first lines to `detect`, empty ones included. [`FIRST_LINES`] are enough.
//! 3. Pass every line of the table to `parse`, beginning with the first. It returns `None` for lines without a quote, such as the header.
//!    [`Table::parse_record`] also says whether the row is a trade.
//!
//! To read a table a second time, clone the `Table` before its first `parse`.
//!
//! A layout is recognised by the names of its columns, by a shape that can mean only one thing, or by its shape and the name of its file.
//! Prices never decide which side is the bid. `docs/files.md` lists the layouts.

pub(crate) mod bars;
pub(crate) mod cells;
mod changes;
mod columns;
mod ctp;
mod detect;
mod error;
mod header;
mod instruments;
mod keep;
mod lean;
mod named;
mod numbers;
pub(crate) mod reader;
pub(crate) mod records;
pub(crate) mod refused;
mod row;
pub(crate) mod row_ids;
mod scale;
mod shape;
mod small_times;
pub(crate) mod status;
mod times;
mod trades;
pub(crate) mod verdicts;
mod volume;
mod warnings;
mod zone;

use smol_str::SmolStr;

pub(crate) use self::header::{is_read_in_tables, meant_by};
use self::{
    cells::{Cells, Delimiter},
    changes::ChangeColumns,
    columns::Column,
    ctp::CtpTimes,
    detect::{Preview, Source},
    header::SpareTime,
    instruments::SoleInstrument,
    keep::KeptSides,
    named::NamedColumns,
    numbers::Notation,
    row_ids::RowIds,
    scale::FixedPoint,
    status::StatusColumns,
    times::Calendar,
    trades::{TradeCells, TradeColumn, TradeRows},
    volume::{VolumeKind, VolumeTrend, Volumes},
    warnings::{Doubt, Doubts},
    zone::WallClock,
};
pub use self::{
    columns::Columns,
    error::TableError,
    row::{CSV_HEADER, CSV_TRADE_COLUMNS, RowTime, TableRecord, TableRow},
};
pub use crate::decode::trade::TradeFields;
use crate::{
    Field, Rejection, SymbolError, TradeAction,
    named::{FieldNames, NamedFields},
    parse_whole,
    rejection::excerpt,
    signed::SignedSymbols,
};

/// The number of first lines that [`Table::detect`] needs. More lines are allowed.
pub const FIRST_LINES: usize = 50;

/// The most columns, because each short row costs time for all of them. Wide tables have a few hundred: the levels of an order book.
const COLUMNS_MAX: usize = 1_000;

/// The longest of the first lines.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The most unknown columns that a warning names.
const IGNORED_MAX: usize = 10;

/// The words with which spreadsheets and people begin a row of sums.
const SUMS: [&[u8]; 9] =
    [b"Total", b"total", b"Total:", b"Totals", b"Subtotal", b"Grand Total", b"Sum", b"Average", b"Count"];

/// The layout of a table, and the position in it.
#[derive(Debug, Clone)]
pub struct Table {
    delimiter: Delimiter,
    columns: Vec<Column>,
    /// The number of lines before the data that have not been passed to `parse` yet.
    preamble: usize,
    /// The line with the names of the columns. Joined files repeat it. Empty if there is none.
    header: Vec<u8>,
    notation: Notation,
    /// The unit in which the layout can count its prices. `notation` says whether the table does.
    fixed_point: Option<FixedPoint>,
    calendar: Calendar,
    /// The columns that are read if the column of the time is empty.
    spare_times: Vec<SpareTime>,
    /// The first names of unknown columns, and the number of the others.
    ignored: Vec<String>,
    /// `None` if an empty price means that there is none.
    kept: Option<KeptSides>,
    trades: Option<TradeRows>,
    status: Option<StatusColumns>,
    named: NamedColumns,
    changes: ChangeColumns,
    signed: SignedSymbols,
    /// The instrument of rows that name none.
    symbol: Option<SmolStr>,
    /// How to send the well-known columns that are not read.
    hints: Vec<String>,
    /// `None` if trades without an id get none.
    row_ids: Option<RowIds>,
    sole_instrument: Option<SoleInstrument>,
    ctp: Option<CtpTimes>,
    /// A zone with a name. `calendar` applies fixed offsets.
    wall_clock: Option<WallClock>,
    /// `None` unless the sizes are running totals.
    totals: Option<Volumes>,
    /// `None` unless the sizes may be running totals.
    trend: Option<VolumeTrend>,
    doubts: Doubts,
}

impl Table {
    /// Finds the layout of a table.
    ///
    /// `file_name` helps to recognise layouts without a header. `columns` names the columns if the table does not.
    ///
    /// # Errors
    /// If the layout is unknown or ambiguous. The message names the change, for example a `--columns` that reads the table.
    pub fn detect(
        first_lines: &[&[u8]],
        file_name: Option<&str>,
        columns: Option<&Columns>,
    ) -> Result<Self, TableError> {
        Self::detect_with_fields(first_lines, file_name, columns, None)
    }

    /// The same if the columns of these named fields are read too.
    fn detect_with_fields(
        first_lines: &[&[u8]],
        file_name: Option<&str>,
        columns: Option<&Columns>,
        fields: Option<&FieldNames>,
    ) -> Result<Self, TableError> {
        check_width(first_lines)?;
        let preview = Preview::new(first_lines, fields);
        let default = Columns::default();
        let options = columns.unwrap_or(&default);
        let mut table = if !options.columns.is_empty() {
            Self { trades: options.trades, ..preview.with_columns(&options.columns)? }
        } else if let Some(table) = preview.with_header(Source::File)? {
            table.checked(first_lines)?
        } else {
            preview.with_shape(file_name.unwrap_or_default())?
        };
        fields.into_iter().for_each(|fields| table.read_signs(fields.signed()));
        preview.settle(&mut table, options)?;
        table.row_ids = Some(RowIds::new(file_name));
        table.settle_volume(first_lines, options.volume)?;
        if table.trend.is_some() && table.after(first_lines).trend.is_some_and(|trend| trend.is_total()) {
            return Err(TableError::new(volume::RISING.to_owned()));
        }
        table.doubts.add_if(!table.ignored.is_empty(), Doubt::UnreadColumns);
        Ok(table)
    }

    /// Finds the layout of a table that must name its columns and the symbol of each row, such as the body of a request. Times need a time zone.
    ///
    /// # Errors
    /// If there is no such header, or its names contradict each other.
    pub(crate) fn with_header(first_lines: &[&[u8]], fields: &FieldNames) -> Result<Self, TableError> {
        const RULE: &str = "the first row must name the columns, including symbol and a price";
        const NAMES: &str = "symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id, publisher, pseq";
        check_width(first_lines)?;
        let preview = Preview::new(first_lines, Some(fields));
        let Some(table) = preview.with_header(Source::Body)? else {
            // The escapes of a binary body would be longer than the rest of the message.
            let name = preview.unknown_name().map(|name| name.replace(char::is_control, "\u{fffd}"));
            let unknown = name.map(|name| format!("unknown column {name:?}; ")).unwrap_or_default();
            return Err(TableError::new(format!("{RULE}: {unknown}the columns are {NAMES}")));
        };
        if !table.has_symbols() {
            return Err(TableError::new(format!("{RULE}; the columns are {NAMES}")));
        }
        let mut table = table.checked(first_lines)?;
        let is_date =
            |name: &[u8]| std::str::from_utf8(name).is_ok_and(|name| header::column(name) == Some(Column::Date));
        let has_date = Cells::new(&table.header, table.delimiter).any(is_date);
        let has_logical_clock = !has_date && table.begins_with_time_of_day(first_lines);
        table.doubts.add_if(has_logical_clock, Doubt::BodyWithLogicalClock);
        for column in &mut table.columns {
            // A small number is a logical clock here, and not the milliseconds since midnight. Beside a date, it is neither.
            if *column == Column::Time && !has_date {
                *column = Column::Ts;
            }
        }
        table.calendar.needs_zone = true;
        // A publisher that leaves out a side has no orders there. Other rows of the body say nothing about it.
        let has_sides = table.columns.contains(&Column::Number(Field::Bid));
        table.doubts.add_if(table.kept.take().is_some() && has_sides, Doubt::BodyWithEmptySides);
        table.read_signs(fields.signed());
        preview.settle_rows(&mut table)?;
        table.settle_volume(first_lines, None)?;
        if table.has_only_trades() && !table.columns.contains(&Column::Trade(TradeColumn::Id)) {
            table.row_ids = Some(RowIds::of_request());
        }
        table.doubts.add_if(!table.ignored.is_empty(), Doubt::UnreadColumns);
        Ok(table)
    }

    fn new(delimiter: Delimiter, columns: Vec<Column>, preamble: usize) -> Self {
        Self {
            delimiter,
            columns,
            preamble,
            header: Vec::new(),
            notation: Notation::default(),
            fixed_point: None,
            calendar: Calendar::default(),
            spare_times: Vec::new(),
            ignored: Vec::new(),
            kept: None,
            trades: None,
            status: None,
            named: NamedColumns::default(),
            changes: ChangeColumns::default(),
            signed: SignedSymbols::default(),
            symbol: None,
            hints: Vec::new(),
            row_ids: None,
            sole_instrument: None,
            ctp: None,
            wall_clock: None,
            totals: None,
            trend: None,
            doubts: Doubts::default(),
        }
    }

    fn read_signs(&mut self, signed: &SignedSymbols) {
        self.notation.range = signed.widest_range();
        self.signed = signed.clone();
    }

    /// The table as it is after these lines.
    fn after(&self, lines: &[&[u8]]) -> Self {
        let mut table = self.clone();
        lines.iter().for_each(|line| drop(table.parse(line)));
        table
    }

    fn begins_with_time_of_day(&self, first_lines: &[&[u8]]) -> bool {
        let Some(at) = self.columns.iter().position(|column| *column == Column::Time) else { return false };
        let first =
            first_lines.get(self.preamble).and_then(|line| numbers::value(Cells::new(line, self.delimiter).nth(at)?));
        first.is_some_and(|number| self.calendar.small.time(number).is_some())
    }

    /// Decides how a column `volume` is read.
    fn settle_volume(&mut self, first_lines: &[&[u8]], kind: Option<VolumeKind>) -> Result<(), TableError> {
        const SIZE: Column = Column::Number(Field::LastSize);
        let header = first_lines.iter().find(|line| self.is_header(line)).copied().unwrap_or_default();
        let mut names = Cells::new(header, self.delimiter).enumerate();
        let mut volume = || names.find(|(_, name)| matches!(header::normalized(name).as_slice(), b"volume" | b"vol"));
        match kind {
            None if self.has_only_trades() => self.trend = volume().map(|_| VolumeTrend::default()),
            None | Some(VolumeKind::Size) => {}
            Some(VolumeKind::Total) => {
                if let Some((at, name)) = volume() {
                    self.columns
                        .iter_mut()
                        .filter(|column| **column == SIZE)
                        .for_each(|column| *column = Column::Skipped);
                    self.columns[at] = SIZE;
                    self.ignored.retain(|ignored| *ignored != excerpt(name));
                }
                if !self.columns.contains(&SIZE) || !self.columns.contains(&Column::Number(Field::Last)) {
                    return Err(TableError::new("volume=total needs the columns volume, and price or last".to_owned()));
                }
                self.trades.get_or_insert(TradeRows::All);
                self.totals = Some(Volumes::default());
            }
        }
        Ok(())
    }

    /// Checks that no quotes stand above the header, because they would be lost. Shortens the list of unknown columns.
    fn checked(mut self, first_lines: &[&[u8]]) -> Result<Self, TableError> {
        let above = first_lines.iter().take_while(|line| line.trim_ascii() != self.header);
        if let Some((number, line)) = (1..).zip(above).find(|(_, line)| self.has_prices(line) && !is_filler(line)) {
            return Err(TableError::new(format!(
                "line {number} is a row above the names of the columns: {:?}; the names must come first",
                excerpt(line.trim_ascii())
            )));
        }
        let others = self.ignored.len().saturating_sub(IGNORED_MAX);
        if others > 0 {
            self.ignored.truncate(IGNORED_MAX);
            self.ignored.push(format!("and {others} more"));
        }
        Ok(self)
    }

    /// Whether a line has numbers as prices: two, if the table has two columns of them. A title can have one number.
    fn has_prices(&self, line: &[u8]) -> bool {
        let is_price = |column: &Column| matches!(column, Column::Number(field) if field.is_price());
        let columns = self.columns.iter().filter(|column| is_price(column)).count();
        let cells = self.columns.iter().zip(Cells::new(line, self.delimiter));
        let prices: Vec<_> = cells.filter(|(column, cell)| is_price(column) && !numbers::is_missing(cell)).collect();
        prices.len() >= columns.min(2)
            && prices.iter().all(|(_, cell)| numbers::is_number(cell))
            && !self.is_total(line)
    }

    /// Whether the rows name their symbols.
    #[must_use]
    pub fn has_symbols(&self) -> bool {
        self.columns.contains(&Column::Symbol)
    }

    /// Whether each row is a trade.
    #[must_use]
    pub fn has_only_trades(&self) -> bool {
        self.trades.is_some_and(|rows| rows != TradeRows::Marked)
    }

    /// Whether each row is the sum of the trades of one order at one price, as in Binance's `aggTrades`.
    #[must_use]
    pub fn has_aggregated_trades(&self) -> bool {
        self.trades == Some(TradeRows::Aggregated)
    }

    /// The names of the columns that are not read because they are unknown. They deserve one warning. If there are many, the last item is the
    /// number of the omitted names.
    #[must_use]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// Whether the newest of these first lines is the first. Such a table must be sorted: its oldest price would become the current one.
    #[must_use]
    pub fn is_newest_first(&self, first_lines: &[&[u8]]) -> bool {
        let mut table = self.clone();
        let times = first_lines.iter().filter_map(|line| table.parse(line).ok()??.time).map(RowTime::nanoseconds);
        let times: Vec<i64> = times.collect();
        let falls = times.windows(2).filter(|pair| pair[1] < pair[0]).count();
        let rises = times.windows(2).filter(|pair| pair[1] > pair[0]).count();
        // A single late row among many of the same second proves nothing, and rows of two symbols can be in any order.
        rises == 0 && (falls > 1 || falls == 1 && times.len() == 2 && !self.has_symbols())
    }

    /// Reads the next line. `None` if it has no quote: an empty row, a repeated header, a comment, or a line before the data.
    ///
    /// # Errors
    /// If a cell cannot be read, or the row has too many or too few cells.
    pub fn parse(&mut self, line: &[u8]) -> Result<Option<TableRow>, Rejection> {
        Ok(self.parse_record(line)?.map(|record| record.row))
    }

    /// As [`Self::parse`], with the trade of the row. A new trade without an id gets one from the name of the file and its row.
    ///
    /// # Errors
    /// If a cell cannot be read, or the row has too many or too few cells.
    pub fn parse_record(&mut self, line: &[u8]) -> Result<Option<TableRecord>, Rejection> {
        let mut record = TableRecord::default();
        Ok(self.parse_into(line, &mut record)?.then_some(record))
    }

    /// As [`Self::parse_record`], but writes the values to `record`, which saves copies. Returns whether the line has a quote.
    pub(crate) fn parse_into(&mut self, line: &[u8], record: &mut TableRecord) -> Result<bool, Rejection> {
        if self.preamble > 0 {
            self.preamble -= 1;
            return Ok(false);
        }
        let TableRecord { row, trade, status, named } = record;
        *row = TableRow::default();
        if let Some(columns) = self.status {
            *status = columns.read(Cells::new(line, self.delimiter));
        }
        let mut read = self.read(line, row, trade);
        if !self.named.0.is_empty() {
            read = read
                .and_then(|()| self.named.read(Cells::new(line, self.delimiter), self.notation).map(|it| *named = it));
        }
        if !self.signed.is_empty() || !named.is_empty() {
            read = read.and_then(|()| self.admit_prices(row, named));
        }
        match read {
            Ok(()) if status.is_some() && row.numbers.iter().all(Option::is_none) => Ok(true),
            Ok(()) if !named.is_empty() && row.numbers.iter().all(Option::is_none) && !is_change(trade.as_ref()) => {
                *trade = None;
                Ok(!self.is_total(line))
            }
            Ok(())
                if (row.is_blank() && !is_change(trade.as_ref()))
                    || (row.numbers.iter().all(Option::is_none) && is_ruler(line)) =>
            {
                Ok(false)
            }
            Ok(()) if (row.time.is_none() || row.symbol.is_some()) && self.is_total(line) => Ok(false),
            Ok(()) if self.has_sums(row) => Ok(false),
            Ok(()) if row.time.is_none() && self.needs_time(row) => {
                Err(Rejection::MissingField("the cell of the time is empty, as in a row with sums"))
            }
            Ok(()) => self.complete(line, record).map(|()| true),
            Err(_) if self.is_header(line) || self.is_total(line) || is_filler(line) => Ok(false),
            Err(rejection) => {
                let lacks_zone = matches!(rejection, Rejection::InvalidTs { problem: times::ZONE_RULE, .. });
                self.doubts.add_if(lacks_zone, Doubt::BodyWithoutZone);
                Err(rejection)
            }
        }
    }

    /// Applies the range of the row's symbol, which was not known while the cells were read.
    fn admit_prices(&self, row: &mut TableRow, named: &mut NamedFields) -> Result<(), Rejection> {
        let symbol = row.symbol.as_ref().or(self.symbol.as_ref());
        let range = symbol.map_or(self.notation.range, |symbol| self.signed.range_of(symbol));
        Field::PRICES.into_iter().try_for_each(|field| range.admit_field(field, &mut row.numbers[field as usize]))?;
        named.admit(range)
    }

    /// Adds what depends on the rows before this one.
    fn complete(&mut self, line: &[u8], record: &mut TableRecord) -> Result<(), Rejection> {
        if !self.changes.is_empty() {
            self.changes.check(&Cells::new(line, self.delimiter), record)?;
        }
        if let Some(kept) = &mut self.kept {
            kept.complete(&mut record.row)?;
        }
        if let Some(totals) = &mut self.totals {
            // The total of a Friday night goes on after the weekend.
            totals.pass_time(record.row.time.filter(|_| self.ctp.is_none()));
            totals.take_step(record)?;
        }
        let TableRecord { row, trade, .. } = record;
        if let Some(trend) = &mut self.trend {
            trend.watch(row);
            self.doubts.add_if(trend.is_total(), Doubt::RunningVolume);
        }
        if let (Some(trade), Some(ids)) = (trade, &mut self.row_ids)
            && trade.id.is_none()
            && trade.terms.action == TradeAction::New
        {
            trade.id = row.id.clone().or_else(|| ids.of_line(line, row));
        }
        Ok(())
    }

    /// Whether the symbol of a row shows that it has sums. `TOTAL` can be a symbol, unless the row lacks its time.
    fn has_sums(&mut self, row: &TableRow) -> bool {
        let Some(symbol) = row.symbol.as_deref() else { return false };
        let is_word = is_word_for_sums(symbol.as_bytes());
        if !is_word && symbol != "TOTAL" {
            return false;
        }
        let lacks_time = row.time.is_none() && self.columns.iter().any(|column| column.is_time());
        let is_skipped = !self.is_body() && (is_word || lacks_time);
        self.doubts.add_if(!is_skipped, Doubt::TotalAsSymbol);
        is_skipped
    }

    fn in_named_zone(&mut self, time: RowTime) -> Result<RowTime, Rejection> {
        let (RowTime::Local(local), Some(clock)) = (time, &mut self.wall_clock) else { return Ok(time) };
        let time = clock.utc(local)?;
        self.doubts.add_if(clock.has_repeated_hour, Doubt::RepeatedHour);
        Ok(RowTime::Utc(time))
    }

    fn is_header(&self, line: &[u8]) -> bool {
        !self.header.is_empty() && line.trim_ascii() == self.header
    }

    /// Whether a spreadsheet added this row, such as a sum at the end. `SUM` can be a symbol, and `Sum` is a word. In the body of a request,
    /// each row is a quote.
    fn is_total(&self, line: &[u8]) -> bool {
        if self.is_body() {
            return false;
        }
        let first = Cells::new(line, self.delimiter).find(|cell| !cell.is_empty()).unwrap_or_default();
        is_word_for_sums(first) || (!self.has_symbols() && SUMS.iter().any(|word| first.eq_ignore_ascii_case(word)))
    }

    fn needs_time(&self, row: &TableRow) -> bool {
        self.dates_every_row() && row.numbers.iter().any(Option::is_some)
    }

    /// Whether a row with prices must have a time: in a file of one instrument, whose other rows have one. In a column
    /// `ts`, it is optional.
    fn dates_every_row(&self) -> bool {
        !self.has_symbols() && self.columns.iter().any(|column| matches!(column, Column::Time | Column::Clock))
    }

    /// Whether the table is the body of a request.
    const fn is_body(&self) -> bool {
        self.calendar.needs_zone
    }

    /// Reads the cells of a line into an empty row, and replaces `trade` if the table has trades.
    fn read(&mut self, line: &[u8], row: &mut TableRow, trade: &mut Option<TradeFields>) -> Result<(), Rejection> {
        let mut cells = Cells::new(line, self.delimiter);
        let mut is_empty = true;
        let mut date = None;
        let mut clock = None;
        let mut trade_cells: Option<TradeCells<'_>> = None;
        for (at, &column) in self.columns.iter().enumerate() {
            let Some(cell) = cells.next() else {
                let is_cut = !is_empty && self.columns[at..].iter().any(|column| column.is_essential());
                if is_cut { return Err(self.wrong_length(line)) } else { break }
            };
            if cell.is_empty() {
                continue;
            }
            is_empty = false;
            match column {
                Column::Skipped => {}
                Column::SoleInstrument => self.sole_instrument.iter().try_for_each(|sole| sole.check(cell))?,
                Column::Symbol => row.symbol = Some(text(cell).ok_or_else(|| SymbolError::new(cell))?),
                Column::Number(field) => row.numbers[field as usize] = self.notation.parse(field, cell)?,
                Column::Time | Column::Ts if !self.spare_times.is_empty() && numbers::is_missing(cell) => {}
                Column::Time => {
                    row.time = Some(self.time(cell)?);
                    let is_clock = matches!(row.time, Some(RowTime::OfDay(_))) && cell.contains(&b':');
                    self.doubts.add_if(is_clock && times::written_zone(cell).is_some(), Doubt::OffsetWithoutDate);
                }
                Column::Ts => row.time = Some(self.calendar.parse_ts(cell)?),
                Column::Date => date = Some(cell),
                Column::Clock => clock = Some(cell),
                Column::Id => row.id = Some(text(cell).ok_or(Rejection::InvalidMark("id is not UTF-8"))?),
                Column::Publisher => {
                    row.publisher = Some(text(cell).ok_or(Rejection::InvalidMark("publisher is not UTF-8"))?);
                }
                Column::Pseq => {
                    let pseq = parse_whole(cell).ok_or(Rejection::InvalidMark("pseq is not a whole number"))?;
                    row.pseq = Some(pseq);
                }
                Column::Trade(column) => trade_cells.get_or_insert_default()[column as usize] = cell,
            }
        }
        if cells.any(|cell| !cell.is_empty()) {
            return Err(self.wrong_length(line));
        }
        match (date, clock) {
            (Some(date), Some(clock)) => row.time = Some(self.calendar.join(date, clock)?),
            (Some(date), None) if date.contains(&b':') => row.time = Some(self.time(date)?),
            _ if row.time.is_none() => row.time = self.spare_time(line),
            _ => {}
        }
        if let Some(ctp) = self.ctp {
            let is_derived = ctp.correct(row, &Cells::new(line, self.delimiter), self.calendar)?;
            self.doubts.add_if(is_derived, Doubt::NightSession);
        }
        if let Some(time @ RowTime::Local(_)) = row.time {
            row.time = Some(self.in_named_zone(time)?);
        }
        if let Some(rows) = self.trades {
            self.doubts.add_if(trade_cells.as_ref().is_some_and(trades::has_unknown_auction), Doubt::UnknownAuction);
            *trade = rows.trade(&trade_cells.unwrap_or_default(), row.time)?;
        }
        Ok(())
    }

    /// The time in the best other column that has one with a date.
    fn spare_time(&self, line: &[u8]) -> Option<RowTime> {
        self.spare_times.iter().find_map(|spare| {
            let cell = Cells::new(line, self.delimiter).nth(spare.at).filter(|cell| !cell.is_empty())?;
            let time = Calendar { zone: spare.zone, ..self.calendar }.parse(cell).ok();
            time.filter(|time| !matches!(time, RowTime::OfDay(_)))
        })
    }

    /// Parses a time in any spelling. The body of a request needs a date, so a small number such as `20240501` or `93000` is refused there.
    fn time(&self, cell: &[u8]) -> Result<RowTime, Rejection> {
        match self.calendar.parse(cell)? {
            RowTime::OfDay(_) if self.is_body() => self.calendar.join(cell, b""),
            time => Ok(time),
        }
    }

    pub(crate) const fn delimiter(&self) -> Delimiter {
        self.delimiter
    }

    fn wrong_length(&self, line: &[u8]) -> Rejection {
        let (seen, expected) = (Cells::new(line, self.delimiter).count(), self.columns.len());
        let rule = if self.header.is_empty() { "expected" } else { "the header has" };
        let hint = if !Cells::new(line, self.delimiter).are_complete() {
            "; a cell begins with a quote that is not closed"
        } else if seen > expected && self.delimiter == Delimiter::Byte(b',') {
            "; a decimal comma needs another delimiter, or quotes around the number"
        } else {
            ""
        };
        Rejection::malformed(format!("has {seen} cells, {rule} {expected}{hint}"))
    }
}

fn is_word_for_sums(cell: &[u8]) -> bool {
    // Most symbols are in capitals, and need no search.
    cell.get(1).is_some_and(u8::is_ascii_lowercase) && SUMS.contains(&cell)
}

/// Whether a row corrects or cancels a trade. It needs no other cell then.
fn is_change(trade: Option<&TradeFields>) -> bool {
    trade.is_some_and(|trade| trade.terms.action != TradeAction::New)
}

/// Refuses tables that are too wide, before their cells cost time.
fn check_width(lines: &[&[u8]]) -> Result<(), TableError> {
    let has_many_cells =
        |line: &[u8]| b"\t;|,".iter().any(|&byte| Cells::new(line, Delimiter::Byte(byte)).nth(COLUMNS_MAX).is_some());
    let is_wide = |line: &[u8]| line.len() > LINE_BYTES_MAX || (line.len() > COLUMNS_MAX && has_many_cells(line));
    match lines.iter().position(|line| is_wide(line)) {
        Some(at) => Err(TableError::new(format!(
            "line {} is too long for a table of quotes, which can have {COLUMNS_MAX} columns and {LINE_BYTES_MAX} bytes in a line",
            at + 1
        ))),
        None => Ok(()),
    }
}

/// Whether a line never has data: an empty line, a comment, a line for Excel, or a ruler.
fn is_filler(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    // A spreadsheet writes these into a cell whose formula fails.
    let errors: [&[u8]; 7] = [b"#DIV/0!", b"#N/A", b"#NAME?", b"#NULL!", b"#NUM!", b"#REF!", b"#VALUE!"];
    (line.starts_with(b"#") && !errors.iter().any(|error| line.starts_with(error)))
        || line.starts_with(b"```")
        || line.starts_with(b"//")
        || detect::separator(line).is_some()
        || is_ruler(line)
        || is_row_count(line)
}

/// Whether a line has only dashes and similar signs, with any delimiter between them.
fn is_ruler(line: &[u8]) -> bool {
    let is_sign = |sign: char| "-=+|:_*~,;\" \t–—".contains(sign) || ('\u{2500}'..='\u{257f}').contains(&sign);
    !line.iter().any(u8::is_ascii_alphanumeric) && std::str::from_utf8(line).is_ok_and(|line| line.chars().all(is_sign))
}

/// Whether a line is `(3 rows)` or `(3 rows affected)`, which the shells of databases print below a table.
fn is_row_count(line: &[u8]) -> bool {
    let Some(inner) = line.strip_prefix(b"(").and_then(|rest| rest.strip_suffix(b")")) else { return false };
    let digits = inner.iter().take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && inner[digits..].starts_with(b" row")
}

/// The text of a cell, if it is UTF-8. A quote within quotes is written twice.
fn text(cell: &[u8]) -> Option<SmolStr> {
    let text = std::str::from_utf8(cell).ok()?;
    Some(if cell.contains(&b'"') { text.replace("\"\"", "\"").into() } else { SmolStr::new(text) })
}

#[cfg(test)]
mod reader_tests;
#[cfg(test)]
mod tests;
