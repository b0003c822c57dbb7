//! Finds the delimiter and the columns of a table of bars, and divides its lines into cells.

use std::collections::{BTreeMap, HashSet};

use smallvec::SmallVec;

use super::{
    BarColumns, BarFile, BarTableError, lean,
    names::{PRICES, Role},
};
use crate::{
    parse_whole,
    rejection::excerpt,
    table::{
        FIRST_LINES,
        cells::{Cells, Delimiter},
        header::normalized,
        numbers, times,
    },
};

const DELIMITERS: [Delimiter; 5] =
    [Delimiter::Byte(b'\t'), Delimiter::Byte(b';'), Delimiter::Byte(b'|'), Delimiter::Byte(b','), Delimiter::Blanks];

/// The most columns. yfinance writes up to nine for each symbol.
const COLUMNS_MAX: usize = 10_000;

/// The most names of unread columns in a note.
const UNREAD_SHOWN_MAX: usize = 10;

type CellList<'a> = SmallVec<[&'a [u8]; 12]>;

/// The origin of a layout, as far as it changes the meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vendor {
    Unknown,
    /// Yahoo, Nasdaq and Investing.com adjust past prices for splits.
    Adjusted,
    Stooq,
    Databento,
    MetaTrader,
    /// Days and hours of Lean.
    Lean,
    /// Minutes and seconds of Lean, with one file for each day.
    LeanDay,
}

impl Vendor {
    fn of(names: &[&[u8]], file: BarFile<'_>) -> Self {
        let names: Vec<_> = names.iter().map(|name| normalized(name)).collect();
        let has = |any: &[&str]| names.iter().any(|name| any.iter().any(|known| known.as_bytes() == &name[..]));
        let is_stooq_name = file.path.is_some_and(|path| path.to_string_lossy().ends_with("_d.csv"));
        let signs = [
            (has(&["tickvol", "tickvolume"]), Self::MetaTrader),
            (has(&["tsevent"]), Self::Databento),
            (has(&["otwarcie", "openint"]) || is_stooq_name, Self::Stooq),
            (has(&["adjclose", "stocksplits", "closelast", "price"]), Self::Adjusted),
        ];
        signs.into_iter().find(|(holds, _)| *holds).map_or(Self::Unknown, |(_, vendor)| vendor)
    }

    pub(super) const fn is_lean(self) -> bool {
        matches!(self, Self::Lean | Self::LeanDay)
    }
}

/// A line that has a cell for each column that is read.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row<'a> {
    pub(super) line: u64,
    pub(super) cells: CellList<'a>,
}

/// The columns of one bar in each row. yfinance writes the groups of several symbols side by side.
#[derive(Debug, Default)]
pub(super) struct Group {
    symbol: Option<Vec<u8>>,
    pub(super) columns: Vec<(Role, usize)>,
}

impl Group {
    pub(super) fn column(&self, role: Role) -> Option<usize> {
        self.columns.iter().find(|(own, _)| *own == role).map(|(_, column)| *column)
    }

    pub(super) fn cell<'a>(&self, role: Role, row: &Row<'a>) -> Option<&'a [u8]> {
        self.column(role).map(|column| row.cells[column])
    }

    pub(super) fn symbol<'a>(&'a self, row: &Row<'a>) -> Option<&'a [u8]> {
        self.symbol.as_deref().or_else(|| self.cell(Role::Symbol, row))
    }

    /// Adds a column, unless one with a better name has its role.
    fn add(&mut self, role: Role, column: usize, names: &[&[u8]]) -> Result<(), String> {
        let Some((_, known)) = self.columns.iter_mut().find(|(own, _)| *own == role) else {
            self.columns.push((role, column));
            return Ok(());
        };
        let rank = |column: usize| Role::of(names[column]).map(|(_, rank)| rank);
        if rank(*known) == rank(column) {
            let [one, other] = [*known, column].map(|column| excerpt(names[column]));
            return Err(format!(
                "the columns {one:?} and {other:?} have the same meaning; name all columns with --columns, and write - for one of them"
            ));
        }
        if rank(column) < rank(*known) {
            *known = column;
        }
        Ok(())
    }

    fn missing_price(&self) -> Option<&'static str> {
        let missing = |role: fn(usize) -> Role| (0..PRICES.len()).find(|price| self.column(role(*price)).is_none());
        let has_quotes = missing(Role::Price) == Some(0) && missing(Role::Bid).or(missing(Role::Ask)).is_none();
        missing(Role::Price).filter(|_| !has_quotes).map(|price| PRICES[price])
    }
}

/// The places of the values in a table.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) vendor: Vendor,
    pub(super) names: Vec<Vec<u8>>,
    /// There is at least one.
    pub(super) groups: Vec<Group>,
    /// The columns that can have the time, or a part of it.
    pub(super) times: Vec<usize>,
    pub(super) delimiter: Delimiter,
    /// The lines before the first row. Joined files repeat them.
    head: Vec<Vec<u8>>,
    cells_min: usize,
}

impl Layout {
    /// `None` if all lines are empty.
    pub(super) fn find(lines: &[&[u8]], file: BarFile<'_>, given: &BarColumns) -> Result<Option<Self>, BarTableError> {
        let Some(text) = lines.iter().map(|line| line.trim_ascii()).find(|line| !line.is_empty()) else {
            return Ok(None);
        };
        let lines = &lines[..lines.len().min(FIRST_LINES)];
        let given: CellList<'_> = given.names.iter().map(String::as_bytes).collect();
        let first_row = find_line(lines, |cells| cells.len() > PRICES.len() && count_numbers(cells) >= PRICES.len());
        let above = &lines[..first_row.map_or(lines.len(), |(at, _)| at)];
        // A title above the header can name the prices too.
        let headers = (0..above.len()).filter_map(|at| Some((at, find_line(&above[at..=at], is_header)?.1)));
        let known = |at: usize, delimiter| split(above[at], delimiter).iter().filter_map(|name| Role::of(name)).count();
        if let Some((at, delimiter)) = headers.max_by_key(|&(at, delimiter)| known(at, delimiter)) {
            let layout = Self::with_header(lines, at, delimiter, &given, file);
            return layout.map(Some).map_err(|message| BarTableError::at(at as u64 + 1, message));
        }
        let is_json = matches!(text, [b'{' | b'[', ..]);
        let Some((at, delimiter)) = first_row.filter(|_| !is_json) else {
            let format = if is_json { "JSON, not" } else { "not" };
            return Err(BarTableError::from(format!(
                "this is {format} a table with a time, open, high, low and close: it begins with {:?}. For quotes and trades, use `tickwire replay`",
                excerpt(text)
            )));
        };
        let cells = split(lines[at], delimiter);
        let invalid = |message| BarTableError::at(at as u64 + 1, message);
        let (vendor, names) = match (shape(&cells, file), given.is_empty()) {
            (Some((vendor, names)), true) => (vendor, names.split(',').map(str::as_bytes).collect()),
            (None, true) => return Err(invalid(unknown_columns(&cells))),
            (shape, false) => (shape.map_or(Vendor::Unknown, |(vendor, _)| vendor), given),
        };
        // A damaged first row is not a title.
        let is_row = |line: &&[u8]| {
            let cells = split(line, delimiter);
            cells.len() > 1 && cells.iter().take(2).any(|cell| is_time(cell)) && line.first() != Some(&b'#')
        };
        let head = &above[..above.iter().position(is_row).unwrap_or(at)];
        Self::new(vendor, &names, &[], delimiter, head).map(Some).map_err(invalid)
    }

    fn with_header(
        lines: &[&[u8]],
        at: usize,
        delimiter: Delimiter,
        given: &[&[u8]],
        file: BarFile<'_>,
    ) -> Result<Self, String> {
        let mut names = split(lines[at], delimiter);
        let vendor = Vendor::of(&names, file);
        let cells_at = |at: usize| lines.get(at).map(|line| split(line, delimiter));
        // yfinance labels its rows of names `Price` and `Ticker`, in the column of the times.
        let index = names.iter().position(|name| name.eq_ignore_ascii_case(b"price"));
        let has_symbols = |cells: &CellList<'_>| {
            index.and_then(|index| cells.get(index)).is_some_and(|label| label.eq_ignore_ascii_case(b"ticker"))
        };
        let is_filled = |at: &usize| !lines[*at].trim_ascii().is_empty();
        let neighbours = [(at + 1..lines.len()).find(is_filled), (0..at).rfind(is_filled)];
        let symbols = neighbours.into_iter().flatten().filter_map(cells_at).find(has_symbols).unwrap_or_default();
        if let Some(index) = index.filter(|_| !symbols.is_empty()) {
            names[index] = b"time";
        }
        // Rows of symbols, units or types belong to the header.
        let is_label = |cells: &CellList<'_>| {
            has_symbols(cells)
                || !cells.iter().any(|cell| cell.first().is_some_and(u8::is_ascii_digit)) && count_numbers(cells) == 0
        };
        let labels = (at + 1..).map_while(cells_at).take_while(is_label).count();
        let names = if given.is_empty() { &names } else { given };
        Self::new(vendor, names, &symbols, delimiter, &lines[..=at + labels])
    }

    fn new(
        vendor: Vendor,
        names: &[&[u8]],
        symbols: &[&[u8]],
        delimiter: Delimiter,
        head: &[&[u8]],
    ) -> Result<Self, String> {
        if names.len() > COLUMNS_MAX {
            return Err(format!("the table has more than {COLUMNS_MAX} columns; split it"));
        }
        let mut groups = BTreeMap::<_, Group>::new();
        let mut times = Vec::new();
        let mut cells_min = 0;
        for (column, (role, _)) in names.iter().enumerate().filter_map(|(at, name)| Some((at, Role::of(name)?))) {
            cells_min = column + 1;
            if role == Role::Time {
                times.push(column);
                continue;
            }
            let symbol = symbols.get(column).copied();
            let new = || Group { symbol: symbol.map(<[u8]>::to_vec), columns: Vec::new() };
            groups.entry(symbol).or_insert_with(new).add(role, column, names)?;
        }
        let groups: Vec<Group> = groups.into_values().collect();
        if let Some(price) = groups.iter().find_map(Group::missing_price).or(groups.is_empty().then_some(PRICES[0])) {
            return Err(format!(
                "the table has no column {price:?}; name all columns in their order, such as --columns date,open,high,low,close,-,volume"
            ));
        }
        times.sort_by_cached_key(|column| Role::of(names[*column]).map(|(_, rank)| rank));
        let owned = |texts: &[&[u8]]| texts.iter().map(|text| text.to_vec()).collect();
        Ok(Self { vendor, names: owned(names), groups, times, delimiter, head: owned(head), cells_min })
    }

    pub(super) fn has(&self, role: Role) -> bool {
        self.groups[0].column(role).is_some()
    }

    /// The cells of a line. `None` for headers, comments, empty lines and sums.
    pub(super) fn row<'a>(&self, number: u64, line: &'a [u8]) -> Result<Option<Row<'a>>, BarTableError> {
        if line.is_empty() || self.head.iter().any(|head| head == line) {
            return Ok(None);
        }
        let cells = split(line, self.delimiter);
        if self.is_remark(&cells) {
            return Ok(None);
        }
        if cells.len() >= self.cells_min && cells.iter().skip(self.names.len()).all(|cell| cell.is_empty()) {
            return Ok(Some(Row { line: number, cells }));
        }
        let message = match Cells::new(line, self.delimiter).are_complete() {
            true => format!("the row has {} cells, but the table has {} columns", cells.len(), self.names.len()),
            false => "a cell begins with a quotation mark, but does not end with one".to_owned(),
        };
        Err(BarTableError::at(number, message))
    }

    fn is_remark(&self, cells: &[&[u8]]) -> bool {
        let mut filled = cells.iter().filter(|cell| cell.iter().any(|byte| !b"-=+".contains(byte)));
        let Some(first) = filled.next() else { return true };
        if first[0].is_ascii_digit() {
            return false;
        }
        let is_sum =
            ["total", "sum", "average", "count"].iter().any(|word| first.eq_ignore_ascii_case(word.as_bytes()));
        if is_sum || first[0] == b'#' {
            // `SUM` and `#AAPL` are also symbols.
            return *first == b"Total"
                || !self.times.iter().filter_map(|column| cells.get(*column)).any(|cell| is_time(cell));
        }
        // A row with another delimiter is a single cell too.
        filled.next().is_none() && DELIMITERS.iter().all(|other| count_numbers(&split(first, *other)) < PRICES.len())
    }

    /// A note with the names of the columns that are not read.
    pub(super) fn unread(&self) -> Option<String> {
        let mut unread = Vec::new();
        for name in self.names.iter().filter(|name| Role::of(name).is_none() && !normalized(name).is_empty()) {
            let name = format!("{:?}", excerpt(name));
            if unread.len() < UNREAD_SHOWN_MAX && !unread.contains(&name) {
                unread.push(name);
            }
        }
        (!unread.is_empty()).then(|| format!("these columns are not read: {}", unread.join(", ")))
    }
}

/// There is always at least one cell.
fn split(line: &[u8], delimiter: Delimiter) -> CellList<'_> {
    Cells::new(line, delimiter).take(COLUMNS_MAX + 1).collect()
}

/// The index of the first line that fits with any delimiter. The header `0,1,2` of pandas never fits.
fn find_line(lines: &[&[u8]], fits: impl Fn(&[&[u8]]) -> bool) -> Option<(usize, Delimiter)> {
    lines.iter().enumerate().find_map(|(at, line)| {
        let delimiter = DELIMITERS.into_iter().find(|delimiter| {
            let cells = split(line, *delimiter);
            let numbered = cells.iter().filter(|cell| !cell.is_empty());
            fits(&cells) && !(0..).zip(numbered).all(|(index, cell)| parse_whole(cell) == Some(index))
        });
        Some((at, delimiter?))
    })
}

fn count_numbers(cells: &[&[u8]]) -> usize {
    cells.iter().filter(|cell| numbers::is_number(cell)).count()
}

/// Whether the cells name three different prices. A row of the symbol `C` does not.
fn is_header(cells: &[&[u8]]) -> bool {
    let roles = cells.iter().filter_map(|cell| Some(Role::of(cell)?.0));
    roles.filter(|role| role.is_price()).collect::<HashSet<_>>().len() >= 3
}

fn is_time(cell: &[u8]) -> bool {
    !cell.is_empty() && (times::is_calendar(cell) || parse_whole(cell).is_some_and(|number| number >= 1_000_000))
}

/// Whether a cell begins with this pattern, in which `0` stands for any digit.
pub(super) fn begins_like(cell: &[u8], pattern: &str) -> bool {
    let fits = |(byte, wanted): (&u8, u8)| *byte == wanted || (wanted == b'0' && byte.is_ascii_digit());
    cell.len() >= pattern.len() && cell.iter().zip(pattern.bytes()).all(fits)
}

/// The vendor and the columns of a table without names, if only one vendor writes such rows.
fn shape(cells: &[&[u8]], file: BarFile<'_>) -> Option<(Vendor, &'static str)> {
    let is_end = |cell| parse_whole(cell).is_some_and(|end| end % 1_000 == 999 && Some(end) > parse_whole(cells[0]));
    let has_dots = begins_like(cells[0], "0000.00.00");
    let length = cells.iter().rposition(|cell| !cell.is_empty())? + 1;
    match length {
        11 | 12 if begins_like(cells[0], "0000000000000") && is_end(cells[6]) => {
            Some((Vendor::Unknown, "time,open,high,low,close,volume,end,turnover,trades,-,-,-"))
        }
        7 if has_dots && cells[1].contains(&b':') => {
            Some((Vendor::MetaTrader, "date,time,open,high,low,close,tickvol"))
        }
        7 if has_dots => Some((Vendor::MetaTrader, "time,open,high,low,close,tickvol,volume")),
        _ if length == 11 || cells.len() == 11 => Some((
            lean::vendor(cells[0], file)?,
            "time,bidopen,bidhigh,bidlow,bidclose,-,askopen,askhigh,asklow,askclose,-",
        )),
        6 => Some((lean::vendor(cells[0], file)?, "time,open,high,low,close,volume")),
        _ => None,
    }
}

fn unknown_columns(cells: &[&[u8]]) -> String {
    let time = if cells[1].contains(&b':') && times::is_clock(cells[1]) { "date,time" } else { "time" };
    format!(
        "the table has {} columns without known names; name them in their order, such as --columns {time},open,high,low,close,volume, \
         with - for a column to skip. Add scale=10000 for stock prices from Lean",
        cells.len()
    )
}
