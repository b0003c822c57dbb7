//! Finds the layout of a table from its first lines.

use smallvec::SmallVec;

use super::{
    Table, TableError,
    cells::{Cells, Delimiter},
    changes::ChangeColumns,
    columns::{Column, Columns},
    header::{self, Header},
    instruments::SoleInstrument,
    keep::KeptSides,
    named::NamedColumns,
    numbers::{self, Decimals, Notation},
    scale::FixedPoint,
    shape,
    small_times::SmallTime,
    status::StatusColumns,
    times::{self, Calendar, DateOrder, OrderHint},
    warnings::{Doubt, Doubts},
    zone::WallClock,
};
use crate::{
    Decimal, Field, decode::unread::IgnoredFields, halt::TradingStatus, named::FieldNames, parse_whole,
    rejection::excerpt,
};

/// A comma comes late, because it can also be a decimal comma. Blanks come last, because they can be part of a time.
const DELIMITERS: [Delimiter; 5] =
    [Delimiter::Byte(b'\t'), Delimiter::Byte(b';'), Delimiter::Byte(b'|'), Delimiter::Byte(b','), Delimiter::Blanks];

/// Prices that are farther apart are probably a price and a quantity.
const SPREAD_MAX: f64 = 2.0;

/// The most rows of units and types below a header.
const UNIT_ROWS_MAX: usize = 2;

type Row<'a> = SmallVec<&'a [u8], 16>;

/// A cell with several meanings, and the number of its line.
type OpenCell = Option<(usize, String)>;

/// The first lines of a table.
pub(super) struct Preview<'a> {
    lines: &'a [&'a [u8]],
    /// The delimiters that the table can have.
    delimiters: SmallVec<Delimiter, 5>,
    /// `None` if the reader cannot pass named fields on.
    fields: Option<&'a FieldNames>,
}

/// A line, its number from 1, and its cells.
struct Data<'a> {
    number: usize,
    cells: Row<'a>,
}

/// Where a table comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    File,
    /// The body of a request, whose quotes need no time.
    Body,
}

impl<'a> Preview<'a> {
    pub(super) fn new(lines: &'a [&'a [u8]], fields: Option<&'a FieldNames>) -> Self {
        let delimiters = match lines.iter().find_map(|line| separator(line)) {
            Some(separator) => SmallVec::from(&[separator]),
            None => SmallVec::from(&DELIMITERS),
        };
        Self { lines, delimiters, fields }
    }

    /// The layout of a table with names in one of its first lines. `None` if there are none.
    pub(super) fn with_header(&self, source: Source) -> Result<Option<Table>, TableError> {
        let Some((at, delimiter)) = self.find_header() else { return Ok(None) };
        let names: Row<'_> = Cells::new(self.lines[at], delimiter).collect();
        let preamble = self.end_of_header(at, delimiter, &names);
        let rows = || self.rows(preamble, delimiter);
        let first_value = |at: usize, is_value: fn(&[u8]) -> bool| {
            let mut cells = rows().filter_map(|row| row.cells.get(at).copied());
            cells.find(|cell| is_value(cell))
        };
        let Header {
            columns,
            mut ignored,
            spare_times,
            zone,
            may_be_fixed,
            keeps_sides,
            side,
            trades,
            has_lost_trades,
            instrument,
            ctp,
            named,
        } = Header::new(&names, &first_value, source, self.fields)?;
        if let Some(side) = side.filter(|&side| has_orders(rows().filter_map(|row| row.cells.get(side).copied()))) {
            return Err(header::order_book(names[side]));
        }
        let sole = |at: usize| SoleInstrument::find(at, names[at], rows().filter_map(|row| row.cells.get(at).copied()));
        let status = StatusColumns::find(&names);
        if status.is_some() {
            ignored.retain(|name| !StatusColumns::NAMES.iter().any(|read| name.eq_ignore_ascii_case(read)));
        }
        let mut doubts = Doubts::default();
        doubts.add_if(has_lost_trades, Doubt::BodyWithoutTrades);
        Ok(Some(Table {
            hints: self.hints(&names, &columns, &named),
            named,
            changes: ChangeColumns::find(&names, &columns),
            sole_instrument: instrument.and_then(sole),
            ctp,
            doubts,
            header: self.lines[at].trim_ascii().to_vec(),
            fixed_point: may_be_fixed.then_some(FixedPoint::DATABENTO),
            calendar: Calendar { zone, ..Calendar::default() },
            spare_times,
            ignored,
            trades,
            status,
            kept: keeps_sides.then(KeptSides::default),
            ..Table::new(delimiter, columns, preamble)
        }))
    }

    /// The warnings about well-known columns that are not read, last one first.
    fn hints(&self, names: &Row<'_>, columns: &[Column], named: &NamedColumns) -> Vec<String> {
        let Some(fields) = self.fields else { return Vec::new() };
        let mut ignored = IgnoredFields::default();
        for (at, name) in names.iter().enumerate().filter(|(at, _)| columns[*at] == Column::Skipped) {
            if !header::is_size(name) && named.0.iter().all(|(read, _)| *read != at) {
                ignored.note(&String::from_utf8_lossy(name));
            }
        }
        named.0.iter().for_each(|(_, field)| ignored.forget(field));

        let mut hints: Vec<_> = ignored.warnings(fields).collect();
        hints.reverse();
        hints
    }

    /// The number of the header's last line. Some tables have rows of units or types below the names, which are at index `at`.
    fn end_of_header(&self, at: usize, delimiter: Delimiter, names: &Row<'_>) -> usize {
        let is_units = |row: &Data<'_>| {
            let has_symbol = || names.iter().zip(&row.cells).any(|(name, cell)| is_symbol_cell(name, cell));
            let has_value =
                row.cells.iter().any(|cell| cell.first().is_some_and(u8::is_ascii_digit) || numbers::is_number(cell));
            (2..=names.len()).contains(&row.cells.len())
                && !has_value
                && !has_symbol()
                && !row.cells.iter().any(|cell| TradingStatus::parse(cell, "").is_some())
        };
        let units = self.rows(at + 1, delimiter).take(UNIT_ROWS_MAX).take_while(is_units);
        units.last().map_or(at + 1, |row| row.number)
    }

    /// The line with the names, and its delimiter: the one that shows most known names. Blanks count only if there is no other.
    fn find_header(&self) -> Option<(usize, Delimiter)> {
        self.lines.iter().enumerate().find_map(|(at, line)| {
            let known = |delimiter: &Delimiter| {
                let cells: Row<'_> = Cells::new(line, *delimiter).collect();
                let known = header::known_names(&cells, self.fields)?;
                Some((*delimiter != Delimiter::Blanks, known, *delimiter))
            };
            let best =
                self.delimiters.iter().filter_map(known).max_by_key(|(is_visible, known, _)| (*is_visible, *known));
            best.map(|(_, _, delimiter)| (at, delimiter))
        })
    }

    /// The layout of a table whose columns were named by the user.
    pub(super) fn with_columns(&self, columns: &[Column]) -> Result<Table, TableError> {
        let fits = |cells: &Row<'_>| {
            let extra = cells.get(columns.len()..).unwrap_or_default();
            let numbers = numbers_of(columns, cells, |_| true);
            cells.len() >= columns.len()
                && extra.iter().all(|cell| cell.is_empty())
                && !numbers.is_empty()
                && numbers.into_iter().all(numbers::is_number)
        };
        let found = self.delimiters.iter().find_map(|&delimiter| {
            let row = self.rows(0, delimiter).find(|row| fits(&row.cells))?;
            Some(Table::new(delimiter, with_clock(columns), self.start_of_data(delimiter, row.number) - 1))
        });
        found.ok_or_else(|| {
            let Some((row, line)) = self.widest() else { return TableError::new("the table is empty".to_owned()) };
            TableError::new(format!(
                "--columns names {} columns, but line {} has {} cells or other content: {line:?}; write - for a column to skip",
                columns.len(),
                row.number,
                row.cells.len()
            ))
        })
    }

    /// The number of the first line with data. Rows above the first readable one are bad rows and no titles, if they are mostly numbers.
    fn start_of_data(&self, delimiter: Delimiter, first_readable: usize) -> usize {
        let is_data = |row: &Data<'_>| {
            let values = row.cells.iter().filter(|cell| cell.first().is_some_and(u8::is_ascii_digit)).count();
            values > 1 && 2 * values >= row.cells.len()
        };
        self.rows(0, delimiter).find(is_data).map_or(first_readable, |row| row.number.min(first_readable))
    }

    /// The layout of a table without names.
    pub(super) fn with_shape(&self, file_name: &str) -> Result<Table, TableError> {
        let found = self.delimiters.iter().find_map(|&delimiter| {
            let content =
                |row: &Data<'_>| row.cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
            let (row, shape) = self.rows(0, delimiter).find_map(|row| {
                let shape = shape::detect(&row.cells[..content(&row)], file_name)?;
                Some((row, shape))
            })?;
            // Rows above it can have an empty cell, which hides the shape.
            let first =
                self.rows(0, delimiter).find(|above| content(above) == content(&row) && above.number <= row.number);
            let names = |above: &Data<'_>| above.number < row.number && has_only_names(&above.cells, row.cells.len());
            let has_names = self.rows(0, delimiter).any(|above| names(&above));
            Some((delimiter, first.map_or(row.number, |first| first.number), shape, has_names))
        });
        let Some((delimiter, number, shape, has_names)) = found else { return Err(self.unknown()) };
        // Three numbers are time, bid and ask only if nothing says otherwise.
        if shape.is_default && has_names {
            return Err(self.unknown());
        }
        let mut table = Table::new(delimiter, shape.columns, self.start_of_data(delimiter, number) - 1);
        table.fixed_point = shape.fixed_point;
        table.trades = shape.trades;
        table.calendar.zone = shape.zone;
        table.kept = shape.keeps_sides.then(KeptSides::default);
        if shape.is_default { self.check_prices(table) } else { Ok(table) }
    }

    /// Refuses three columns of numbers that are probably not time, bid and ask. The file of an exchange's trades has a quantity in the last
    /// column, and some files have the ask first.
    fn check_prices(&self, table: Table) -> Result<Table, TableError> {
        let (mut rows, mut distant, mut crossed) = (0, 0, 0);
        for row in self.rows(table.preamble, table.delimiter) {
            let number =
                |at: usize| std::str::from_utf8(row.cells.get(at)?).ok()?.replace(',', ".").parse::<f64>().ok();
            let (Some(bid), Some(ask)) = (number(1), number(2)) else { continue };
            if bid > 0.0 && ask > 0.0 {
                rows += 1;
                distant += usize::from(bid.max(ask) > SPREAD_MAX * bid.min(ask));
                crossed += usize::from(ask < bid);
            }
        }
        if 2 * distant > rows {
            return Err(TableError::new(
                "the last two columns are too different for bid and ask; name them: --columns time,price,size for trades, or \
                 --columns time,bid,ask"
                    .to_owned(),
            ));
        }
        if 2 * crossed > rows && rows > 2 {
            return Err(TableError::new(
                "the last column is mostly below the one before it, so they cannot be bid and ask; name them: --columns time,ask,bid, or \
                 --columns time,price,size for trades"
                    .to_owned(),
            ));
        }
        Ok(table)
    }

    fn unknown(&self) -> TableError {
        let Some((row, line)) = self.widest() else { return TableError::new("the table is empty".to_owned()) };
        if !row.cells.iter().any(|cell| numbers::is_number(cell)) {
            return TableError::new("its first lines have no numbers; expected a table of quotes or trades".to_owned());
        }
        let rows = self.rows_like(&row);
        let Some(columns) = shape::suggestion(&row.cells, |at| counts_up(&rows, at)) else {
            return TableError::new(format!(
                "line {}: the columns have no known names, and more than three of them have similar prices, as in bars and order books: {line:?}; \
                 use a file with the best bid and ask, or with trades; tickwire import reads bars",
                row.number
            ));
        };
        let columns = with_steady_price(&columns, &rows);
        let problem = self.problem_with(&columns).map(|problem| format!("; also, {problem}")).unwrap_or_default();
        // Two similar numbers alone can also be a price and a quantity.
        let may_be_trades = columns.contains("bid,ask") && !columns.contains("last") && !columns.contains("size");
        let trades = columns.replace("bid,ask", "price,size");
        let other = if may_be_trades { format!(", or for trades --columns {trades}") } else { String::new() };
        TableError::new(format!(
            "line {}: the columns have no known names, and the layout is not a known one: {line:?}; name them, for example --columns \
             {columns}{other}{problem}",
            row.number
        ))
    }

    /// This row, and the later ones with as many cells.
    fn rows_like(&self, first: &Data<'_>) -> Vec<Row<'a>> {
        let rows = self.delimiters.iter().flat_map(|&delimiter| self.rows(first.number - 1, delimiter));
        rows.map(|row| row.cells).filter(|cells| cells.len() == first.cells.len()).collect()
    }

    /// The reason why the table would be refused again with a proposal.
    fn problem_with(&self, proposal: &str) -> Option<TableError> {
        let options: Columns = proposal.parse().ok()?;
        self.with_columns(&options.columns).and_then(|mut table| self.settle(&mut table, &options)).err()
    }

    /// The first line with the most cells, with an excerpt.
    fn widest(&self) -> Option<(Data<'a>, String)> {
        let has_number = |row: &Data<'_>| row.cells.iter().any(|cell| numbers::is_number(cell));
        let rows = self.delimiters.iter().flat_map(|&delimiter| self.rows(0, delimiter).take(20));
        let best = rows.reduce(|best, next| {
            let key = |row: &Data<'_>| (has_number(row), row.cells.len());
            if key(&next) > key(&best) { next } else { best }
        })?;
        let line = excerpt(self.lines[best.number - 1].trim_ascii());
        Some((best, line))
    }

    /// Finds the decimal sign, the order of day and month, the unit of prices, and the meaning of small times.
    ///
    /// # Errors
    /// If the table shows them in neither its first lines nor the options.
    pub(super) fn settle(&self, table: &mut Table, options: &Columns) -> Result<(), TableError> {
        table.wall_clock = options.named_zone.clone().map(WallClock::new);
        table.calendar.zone = options.zone.or(table.calendar.zone).filter(|_| table.wall_clock.is_none());
        table.spare_times.iter_mut().for_each(|spare| spare.zone = spare.zone.or(options.zone));
        let (decimals, open_number) = self.decimals(table);
        let (order, open_date) = self.date_order(table)?;
        table.notation.decimals = options.decimals.or(decimals).unwrap_or_default();
        table.calendar.order = options.dates.or(order);
        if let (None, None, Some((number, cell))) = (options.decimals, decimals, open_number) {
            let (decimal, whole) = (cell.replace(',', "."), cell.replace(',', ""));
            return Err(TableError::new(format!(
                "line {number}: {cell:?} can mean {decimal} or {whole}; add decimal=comma to --columns, or write numbers without thousands \
                 separators"
            )));
        }
        if let (None, Some((number, date))) = (table.calendar.order, open_date) {
            return Err(TableError::new(format!(
                "line {number}: the date {date:?} can begin with the day or the month; add date=dmy or date=mdy to --columns, or write it as \
                 2024-12-31"
            )));
        }
        table.notation.shift = options.shift.map_or_else(|| self.shift(table), Ok)?;
        table.calendar.small = options.small_times.map_or_else(|| self.small_times(table), Ok)?;
        if options.small_times.is_some() {
            // With a unit, small numbers are not logical clocks.
            table.columns.iter_mut().filter(|column| **column == Column::Ts).for_each(|column| *column = Column::Time);
        }
        Ok(())
    }

    /// The number of decimal places by which the prices are too large.
    fn shift(&self, table: &Table) -> Result<u8, TableError> {
        let Some(fixed_point) = table.fixed_point else { return Ok(0) };
        let notation = Notation { shift: 0, ..table.notation };
        let rows = self.rows(table.preamble, table.delimiter);
        let cells = rows.flat_map(|row| numbers_of(&table.columns, &row.cells, Field::is_price));
        let prices = cells.filter_map(|cell| notation.parse(Field::Bid, cell).ok()?);
        fixed_point.shift_of(&prices.collect::<Vec<_>>())
    }

    /// The meaning of times that are small numbers.
    fn small_times(&self, table: &Table) -> Result<SmallTime, TableError> {
        let mut meaning = SmallTime::default();
        for (at, &column) in table.columns.iter().enumerate().filter(|(_, column)| column.is_time()) {
            // Spreadsheets write 0 for a formula whose cell is empty, so 0 says nothing about the unit.
            let time =
                |row: Data<'_>| Some((row.number, numbers::value(row.cells.get(at)?).filter(|time| !time.is_zero())?));
            let (lines, times): (Vec<usize>, Vec<Decimal>) =
                self.rows(table.preamble, table.delimiter).filter_map(time).unzip();
            meaning = SmallTime::of(column, &times).ok_or_else(|| {
                TableError::new(format!(
                    "line {}: times such as {} are unlikely as milliseconds since midnight; add their unit to --columns: time=days for \
                     dates of a spreadsheet, time=s for seconds since midnight, time=hhmmss for the digits of a clock, or time=ms",
                    lines[0], times[0]
                ))
            })?;
        }
        Ok(meaning)
    }

    /// As [`Self::settle`], but each row with an ambiguous number or date is rejected for itself.
    ///
    /// # Errors
    /// If the unit of the prices is unclear.
    pub(super) fn settle_rows(&self, table: &mut Table) -> Result<(), TableError> {
        table.notation.decimals = self.decimals(table).0.unwrap_or_default();
        table.calendar.order = self.date_order(table).ok().and_then(|(order, _)| order);
        table.notation.shift = self.shift(table)?;
        Ok(())
    }

    /// The first name that is unknown, in a table without a header.
    pub(super) fn unknown_name(&self) -> Option<String> {
        let row = self.rows(0, *self.delimiters.last()?).next()?;
        let cells = self.delimiters.iter().map(|&delimiter| Cells::new(self.lines[row.number - 1], delimiter));
        let mut cells = cells.max_by_key(|cells| cells.clone().count())?;
        cells.find(|name| !header::is_known(name)).map(excerpt)
    }

    /// The decimal sign, and the first cell that leaves it open.
    fn decimals(&self, table: &Table) -> (Option<Decimals>, OpenCell) {
        let (mut commas, mut points, mut open) = (false, false, None);
        for (number, line) in (1..).zip(self.lines).skip(table.preamble) {
            // In most tables, no number can have a comma, and the cells need not be looked at.
            let needle = if table.delimiter == Delimiter::Byte(b',') { b'"' } else { b',' };
            if memchr::memchr(needle, line).is_none() && table.fixed_point.is_none() {
                continue;
            }
            let cells: Row<'_> = Cells::new(line, table.delimiter).collect();
            let mut times = table.columns.iter().zip(&cells).filter(|(column, _)| **column == Column::Time);
            commas |= times.any(|(_, cell)| numbers::shows_decimal_comma(cell));
            for cell in numbers_of(&table.columns, &cells, |_| true) {
                match numbers::decimals_of(cell) {
                    Some(Decimals::Comma) => commas = true,
                    Some(Decimals::Point) => points = true,
                    None if open.is_none() && numbers::is_ambiguous(cell) => open = Some((number, excerpt(cell))),
                    None => {}
                }
            }
        }
        let decimals = match (commas, points) {
            (true, false) => Some(Decimals::Comma),
            (false, false) => None,
            _ => Some(Decimals::Point),
        };
        (decimals, open)
    }

    /// The order of day and month, and the first date that leaves it open.
    fn date_order(&self, table: &Table) -> Result<(Option<DateOrder>, OpenCell), TableError> {
        let (mut order, mut open) = (None, None);
        let is_date = |column: &Column| matches!(column, Column::Time | Column::Ts | Column::Date);
        let Some(at) = table.columns.iter().position(is_date) else { return Ok((None, None)) };
        for (number, line) in (1..).zip(self.lines).skip(table.preamble) {
            let cell = Cells::new(line, table.delimiter).nth(at).unwrap_or_default();
            let separator = cell.iter().take(3).find(|byte| !byte.is_ascii_digit());
            if !matches!(separator, Some(b'/' | b'-')) {
                continue;
            }
            match times::order_hint(cell) {
                Some(OrderHint::Known(known)) if order.is_some_and(|order| order != known) => {
                    return Err(TableError::new(format!(
                        "line {number}: the date {:?} has another order of day and month than the lines before it; write dates as 2024-12-31",
                        excerpt(cell)
                    )));
                }
                Some(OrderHint::Known(known)) => order = Some(known),
                Some(OrderHint::Open(date)) if open.is_none() => open = Some((number, date.to_owned())),
                _ => {}
            }
        }
        Ok((order, open))
    }

    /// The lines with content from this index on.
    fn rows(&self, from: usize, delimiter: Delimiter) -> impl Iterator<Item = Data<'a>> {
        let lines = (1..).zip(self.lines).skip(from);
        lines.filter(|(_, line)| !super::is_filler(line)).filter_map(move |(number, line)| {
            let cells: Row<'a> = Cells::new(line, delimiter).collect();
            let has_content = cells.iter().any(|cell| !cell.is_empty()) && !(number == 1 && are_column_numbers(&cells));
            has_content.then_some(Data { number, cells })
        })
    }
}

/// Whether a column has whole numbers that rise like ids.
fn counts_up(rows: &[Row<'_>], at: usize) -> bool {
    let numbers: Vec<_> = rows.iter().filter_map(|row| parse_whole(row[at])).collect();
    let step_max = if numbers.len() > 4 { u64::MAX } else { 1 };
    numbers.len() > 1 && numbers.windows(2).all(|pair| (1..=step_max).contains(&pair[1].saturating_sub(pair[0])))
}

/// Swaps price and size in a proposal if the prices would vary much and the sizes little.
fn with_steady_price(proposal: &str, rows: &[Row<'_>]) -> String {
    let mut names: Vec<_> = proposal.split(',').collect();
    let at = |wanted| names.iter().position(|name| *name == wanted);
    let varies = |at: usize| {
        let values = || rows.iter().filter_map(|row| numbers::value(row[at])).map(Decimal::to_f64);
        values().fold(0.0, f64::max) > 1.5 * values().fold(f64::INFINITY, f64::min)
    };
    if let (Some(price), Some(size), None) = (at("price"), at("size"), at("symbol"))
        && varies(price)
        && !varies(size)
    {
        names.swap(price, size);
    }
    names.join(",")
}

/// Whether a row is `0,1,2`: the header that pandas writes for columns without names.
fn are_column_numbers(cells: &Row<'_>) -> bool {
    cells.len() > 2 && cells.iter().zip(0_u32..).all(|(cell, number)| *cell == number.to_string().as_bytes())
}

/// Whether a cell below this name has a symbol, and not a word that describes the column.
fn is_symbol_cell(name: &[u8], cell: &[u8]) -> bool {
    const WORDS: [&[u8]; 7] = [b"text", b"string", b"str", b"object", b"name", b"code", b"symbol"];
    let column = std::str::from_utf8(name).ok().and_then(header::column);
    let is_word = WORDS.iter().any(|word| cell.eq_ignore_ascii_case(word)) || numbers::is_missing(cell);
    column == Some(Column::Symbol) && !is_word && !matches!(cell.first(), Some(b'(' | b'['))
}

/// Whether a row above the data names the columns, although the names are unknown.
fn has_only_names(cells: &Row<'_>, columns: usize) -> bool {
    let is_name = |cell: &&[u8]| !cell.is_empty() && !cell.iter().any(u8::is_ascii_digit);
    cells.len() == columns && cells.iter().all(is_name)
}

/// The columns that the user named. `date` and `time` together mean a day and a time of day, and `date` alone has both.
fn with_clock(columns: &[Column]) -> Vec<Column> {
    let has = |wanted: Column| columns.contains(&wanted);
    let has_clock = has(Column::Time) || has(Column::Ts);
    let column = |&column: &Column| match column {
        Column::Time | Column::Ts if has(Column::Date) => Column::Clock,
        Column::Date if !has_clock => Column::Time,
        column => column,
    };
    columns.iter().map(column).collect()
}

/// Whether a column with sides belongs to orders. Trades have buyers and sellers, and orders have bids and asks. `b` can mean both, but there
/// is hardly a market in which nobody sells.
fn has_orders<'a>(mut sides: impl Iterator<Item = &'a [u8]>) -> bool {
    const BUYS_MAX: usize = 20;
    let (mut buys, mut sells) = (0, 0);
    let is_order = sides.any(|side| {
        let is_buy = side.eq_ignore_ascii_case(b"b");
        buys += usize::from(is_buy);
        sells += usize::from(!is_buy);
        [&b"bid"[..], b"ask", b"a"].iter().any(|order| side.eq_ignore_ascii_case(order))
    });
    is_order || (sells == 0 && buys > BUYS_MAX)
}

/// The cells of number columns that are not empty.
fn numbers_of<'a>(columns: &[Column], cells: &Row<'a>, is_wanted: fn(Field) -> bool) -> SmallVec<&'a [u8], 6> {
    let wanted = |column: &Column| matches!(column, Column::Number(field) if is_wanted(*field));
    let cells = columns.iter().zip(cells).filter(|(column, _)| wanted(column)).map(|(_, cell)| *cell);
    cells.filter(|cell| !numbers::is_missing(cell)).collect()
}

/// The delimiter in a line such as `sep=;`, which is for Excel.
pub(super) fn separator(line: &[u8]) -> Option<Delimiter> {
    let line = line.strip_prefix(b"\"").unwrap_or(line);
    let (name, rest) = line.split_at_checked(4)?;
    let is_separator = name.eq_ignore_ascii_case(b"sep=") && matches!(rest, [_] | [_, b'"']);
    is_separator.then(|| Delimiter::Byte(rest[0]))
}
