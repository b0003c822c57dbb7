//! Finds the delimiter and the columns of a table of bars, and divides its lines into cells.

use std::collections::{BTreeMap, HashSet};

use smallvec::SmallVec;

use super::{
    BarColumns, BarFile, BarTableError, dates, lean,
    names::{PRICES, Role},
    one_price::OnePrice,
};
use crate::{
    Decimal,
    file_name::Convention,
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

pub(super) type CellList<'a> = SmallVec<&'a [u8], 12>;

/// The origin of a layout, as far as it changes the meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Vendor {
    Unknown,
    /// Yahoo, Nasdaq and Investing.com adjust past prices for splits.
    Adjusted,
    Stooq,
    Databento,
    MetaTrader,
    /// Its times are the ends of bars.
    NinjaTrader,
    /// A table without names, whose prices have the usual order.
    Unnamed,
    /// Days and hours of Lean.
    Lean,
    /// Minutes and seconds of Lean, with one file for each day.
    LeanDay,
}

impl Vendor {
    fn of(names: &[&[u8]], file: BarFile<'_>) -> Self {
        let names: Vec<_> = names.iter().map(|name| normalized(name)).collect();
        let has = |any: &[&str]| names.iter().any(|name| any.iter().any(|known| known.as_bytes() == &name[..]));
        let is_stooq_name = file.path.is_some_and(|path| path.to_string_lossy().ends_with("_d.csv"))
            && !has(&["unix", "unixtimestamp"]);
        let has_order_of_yfinance = names
            .iter()
            .skip(1)
            .map(|name| &name[..])
            .eq(["close", "high", "low", "open", "volume"].map(str::as_bytes));
        let is_of_investing = has(&["price"]) && has(&["open"]);
        let signs = [
            (has(&["tickvol", "tickvolume"]), Self::MetaTrader),
            (has(&["tsevent"]), Self::Databento),
            (has(&["otwarcie", "openint"]) || is_stooq_name, Self::Stooq),
            // Quandl and Tiingo have all adjusted prices in further columns.
            (has(&["adjopen"]), Self::Unknown),
            (
                has(&["adjclose", "stocksplits", "closelast"]) || is_of_investing || has_order_of_yfinance,
                Self::Adjusted,
            ),
        ];
        signs.into_iter().find(|(holds, _)| *holds).map_or(Self::Unknown, |(_, vendor)| vendor)
    }

    pub(super) const fn convention(self) -> Convention {
        match self {
            Self::MetaTrader => Convention::MetaTrader,
            Self::Stooq => Convention::Stooq,
            Self::Lean | Self::LeanDay => Convention::Lean,
            _ => Convention::Unknown,
        }
    }

    pub(super) const fn is_lean(self) -> bool {
        matches!(self, Self::Lean | Self::LeanDay)
    }
}

/// The content of a line.
#[expect(clippy::large_enum_variant, reason = "nearly every line is a row")]
pub(super) enum Line<'a> {
    /// A header, or an empty line.
    Frame,
    /// A comment, a sum or a footer.
    Remark,
    Row(Row<'a>),
}

/// A line that should have bars.
#[derive(Debug)]
pub(super) struct Row<'a> {
    pub(super) line: u64,
    cells: CellList<'a>,
    pub(super) lacks_last_cell: bool,
    /// Why the cells do not fit the columns.
    pub(super) defect: Option<String>,
}

impl<'a> Row<'a> {
    pub(super) fn cell(&self, column: usize) -> &'a [u8] {
        self.cells.get(column).copied().unwrap_or_default()
    }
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
        self.column(role).map(|column| row.cell(column))
    }

    pub(super) fn has_symbol(&self) -> bool {
        self.symbol.is_some() || self.column(Role::Symbol).is_some()
    }

    pub(super) fn symbol<'a>(&'a self, row: &'a Row<'_>) -> Option<&'a [u8]> {
        let cell = self.symbol.as_deref().or_else(|| self.cell(Role::Symbol, row))?;
        // Spreadsheets write a numeric code as `500901.0`, or protect its zeros as `'000001`.
        let code = cell.strip_suffix(b".0").or(cell.strip_prefix(b"'"));
        Some(code.filter(|code| code.iter().all(u8::is_ascii_digit)).unwrap_or(cell))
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

    /// Whether the close is the only price.
    pub(super) fn has_one_price(&self) -> bool {
        let prices = self.columns.iter().map(|(role, _)| *role).filter(|role| role.is_price());
        prices.eq([Role::Price(3)])
    }

    /// Whether the prices are bids and asks.
    pub(super) fn has_quotes(&self) -> bool {
        self.column(Role::Price(0)).is_none() && self.column(Role::Bid(0)).is_some()
    }

    fn missing_price(&self) -> Option<&'static str> {
        if self.has_one_price() {
            return None;
        }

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
    is_last_cell_optional: bool,
}

impl Layout {
    /// `None` if all lines are empty.
    pub(super) fn find(lines: &[&[u8]], file: BarFile<'_>, given: &BarColumns) -> Result<Option<Self>, BarTableError> {
        let Some(text) = lines.iter().map(|line| line.trim_ascii()).find(|line| !line.is_empty()) else {
            return Ok(None);
        };
        let lines = &lines[..lines.len().min(2 * FIRST_LINES)];
        let given: CellList<'_> = given.names.iter().map(String::as_bytes).collect();
        let has_numbers = |cells: &[&[u8]]| cells.len() > PRICES.len() && count_numbers(cells) >= PRICES.len();
        let first_row = find_line(lines, has_numbers);
        // Statistics above the header have numbers too, but do not begin with dates.
        let dated_row = find_line(lines, |cells| has_numbers(cells) && cells.iter().take(2).any(|cell| is_time(cell)));
        // Names such as `Norway 2` have numbers between blanks.
        let first_row = match first_row {
            Some((_, Delimiter::Blanks)) if matches!(dated_row, Some((_, Delimiter::Byte(_)))) => dated_row,
            _ => first_row,
        };
        let top = &lines[..dated_row.or(first_row).map_or(lines.len(), |(at, _)| at)];
        let above = &lines[..first_row.map_or(lines.len(), |(at, _)| at)];
        // A column whose name has another encoding would be ignored.
        if given.is_empty()
            && let Some(at) = top.iter().position(|line| std::str::from_utf8(line).is_err())
        {
            let message = "the line is not UTF-8 text; save the file as UTF-8, or name its columns with --columns";
            return Err(BarTableError::at(at as u64 + 1, message.to_owned()));
        }

        // A title above the header can name the prices too.
        let names_prices = |cells: &[&[u8]]| is_header(&without_prefix(cells));
        let headers = (0..top.len()).filter_map(|at| Some((at, find_line(&top[at..=at], names_prices)?.1)));
        let known = |at: usize, delimiter| {
            without_prefix(&split(top[at], delimiter)).iter().filter_map(|name| Role::of(name)).count()
        };
        if let Some((at, delimiter)) = headers.max_by_key(|&(at, delimiter)| known(at, delimiter)) {
            let layout = Self::with_header(lines, at, delimiter, &given, file);
            return layout.map(Some).map_err(|message| BarTableError::at(at as u64 + 1, message));
        }

        let is_json = matches!(text, [b'{' | b'[', ..]);
        // A title can have a date and a number too, so rows with many numbers take precedence.
        let is_likely = |found: &OnePrice<'_>| first_row.is_none() || (found.has_header && found.names.is_empty());
        if !is_json && let Some(found) = OnePrice::find(lines, &given).filter(is_likely) {
            let layout = Self::with_one_price(lines, &found, file);
            return layout.map(Some).map_err(|message| BarTableError::at(found.at as u64 + 1, message));
        }

        let Some((at, delimiter)) = first_row.filter(|_| !is_json) else {
            let format = if is_json { "JSON, not" } else { "not" };
            return Err(BarTableError::from(format!(
                "this is {format} a table of bars with known columns: it begins with {:?}. Name the columns of bars in \
                 their order, such as --columns date,close,-. For quotes and trades, use `tickwire replay`",
                excerpt(text)
            )));
        };
        let cells = split(lines[at], delimiter);
        let invalid = |message| BarTableError::at(at as u64 + 1, message);
        let (vendor, names) = match (shape(&cells, file), given.is_empty()) {
            (Some((vendor, names)), true) => (vendor, names.split(',').map(str::as_bytes).collect()),
            (None, true) => {
                let has_names = above
                    .last()
                    .is_some_and(|line| split(line, delimiter).get(PRICES.len()).is_some_and(|name| !name.is_empty()));
                let usual = usual_columns(&lines[at..], delimiter).filter(|_| !has_names);
                usual.ok_or_else(|| invalid(unknown_columns(&cells)))?
            }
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

    fn with_one_price(lines: &[&[u8]], found: &OnePrice<'_>, file: BarFile<'_>) -> Result<Self, String> {
        let OnePrice { delimiter, at, has_header, ref names } = *found;
        if has_header {
            return Self::with_header(lines, at, delimiter, names, file);
        }

        // A first row without its price is not a title.
        let is_row = |line: &&[u8]| split(line, delimiter).len() > 1 && is_time(split(line, delimiter)[0]);
        let head = &lines[..lines[..at].iter().position(is_row).unwrap_or(at)];
        Self::new(Vendor::Unknown, names, &[], delimiter, head)
    }

    fn with_header(
        lines: &[&[u8]],
        at: usize,
        delimiter: Delimiter,
        given: &[&[u8]],
        file: BarFile<'_>,
    ) -> Result<Self, String> {
        let mut names = without_prefix(&split(lines[at], delimiter));
        name_volumes(&mut names, &lines[at + 1..], delimiter);
        // CoinMarketCap has the number of a currency in `name`.
        if names.contains(&&b"timeOpen"[..]) {
            names.iter_mut().filter(|name| **name == b"name").for_each(|name| *name = b"-");
        }
        let vendor = Vendor::of(&names, file);
        let cells_at = |at: usize| lines.get(at).map(|line| split(line, delimiter));
        // The Moscow Exchange has symbols in `secid`, and other vendors have numbers of their own.
        for (name, cell) in names.iter_mut().zip(cells_at(at + 1).unwrap_or_default()) {
            if is_any(name, "secid") && numbers::is_number(cell) {
                *name = b"-";
            }
        }
        // yfinance labels its rows of names `Price` and `Ticker`, in the column of the times.
        let is_wide = names.iter().filter(|name| name.eq_ignore_ascii_case(b"open")).count() > 1;
        let index = names.iter().position(|name| is_any(name, "price attributes") || (is_wide && name.is_empty()));
        let has_symbols = |cells: &CellList<'_>| {
            let label = index.and_then(|index| cells.get(index));
            label.is_some_and(|label| is_any(label, "ticker symbols") || (is_wide && label.is_empty()))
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
        let mut is_last_cell_optional = false;
        for (column, (role, _)) in names.iter().enumerate().filter_map(|(at, name)| Some((at, Role::of(name)?))) {
            cells_min = column + 1;
            is_last_cell_optional = role.is_optional();
            if role == Role::Time {
                times.push(column);
                continue;
            }
            let symbol = symbols.get(column).copied();
            let new = || Group { symbol: symbol.map(<[u8]>::to_vec), columns: Vec::new() };
            groups.entry(symbol).or_insert_with(new).add(role, column, names)?;
        }
        let mut groups: Vec<Group> = groups.into_values().collect();
        for group in groups.iter_mut().filter(|group| group.column(Role::Price(3)).is_none()) {
            group.columns.extend(group.column(Role::Settlement).map(|column| (Role::Price(3), column)));
        }
        if let Some(price) = groups.iter().find_map(Group::missing_price).or(groups.is_empty().then_some(PRICES[0])) {
            return Err(format!(
                "the table has no column {price:?}; name all columns in their order, such as --columns date,open,high,low,close,-,volume"
            ));
        }
        times.sort_by_cached_key(|column| Role::of(names[*column]).map(|(_, rank)| rank));
        let owned = |texts: &[&[u8]]| texts.iter().map(|text| text.to_vec()).collect();
        Ok(Self {
            vendor,
            names: owned(names),
            groups,
            times,
            delimiter,
            head: owned(head),
            cells_min,
            is_last_cell_optional,
        })
    }

    /// Whether the column of symbols has a name such as `Index Name`, whose cells are often spelt differently from the user's symbols.
    pub(super) fn has_vendor_codes(&self) -> bool {
        let rank = |name: &[u8]| Role::of(name).map(|(_, rank)| rank);
        self.groups[0].column(Role::Symbol).is_some_and(|column| rank(&self.names[column]) >= rank(b"secid"))
    }

    pub(super) fn ignore_symbols(&mut self) {
        self.groups[0].columns.retain(|(role, _)| *role != Role::Symbol);
    }

    pub(super) fn has(&self, role: Role) -> bool {
        self.groups[0].column(role).is_some()
    }

    /// A short row without a line end may be cut off within its last cell, so it is not repaired.
    pub(super) fn line<'a>(&self, number: u64, line: &'a [u8], has_line_end: bool) -> Line<'a> {
        let cells = split(line, self.delimiter);
        let first = cells.iter().find(|cell| cell.iter().any(|byte| !b"-=+".contains(byte)));
        let Some(first) = first.filter(|_| !self.head.iter().any(|head| head == line)) else { return Line::Frame };
        if self.is_remark(first, &cells) {
            return Line::Remark;
        }
        let is_cut_off = !has_line_end || line.ends_with(b".");
        let lacks_last_cell = self.is_last_cell_optional && !is_cut_off && cells.len() + 1 == self.cells_min;
        let fits = cells.len() >= self.cells_min && cells.iter().skip(self.names.len()).all(|cell| cell.is_empty());
        let defect = (!fits && !lacks_last_cell).then(|| match Cells::new(line, self.delimiter).are_complete() {
            true => format!("the row has {} cells, but the table has {} columns", cells.len(), self.names.len()),
            false => "a cell begins with a quotation mark, but does not end with one".to_owned(),
        });
        Line::Row(Row { line: number, cells, lacks_last_cell, defect })
    }

    fn is_remark(&self, first: &[u8], cells: &[&[u8]]) -> bool {
        let has_time = || self.times.iter().filter_map(|column| cells.get(*column)).any(|cell| is_time(cell));
        let has_numbers = || cells.iter().any(|cell| numbers::is_number(cell));
        // Yahoo's page lists events among the days.
        let is_event = |cell: &&[u8]| [&b" Dividend"[..], b" Split", b" Splits"].iter().any(|end| cell.ends_with(end));
        if cells.get(1).is_some_and(is_event) && !has_numbers() {
            return true;
        }
        if first[0] == b'#' || is_any(first, "total sum average count") {
            // `SUM` and `#AAPL` are also symbols.
            return first == b"Total"
                || !(has_time() || (self.times.is_empty() && self.has(Role::Symbol) && has_numbers()));
        }
        // A row with another delimiter is a single cell. Another header would change the meaning of the rows below it.
        let is_other_row = || DELIMITERS.iter().any(|other| count_numbers(&split(first, *other)) >= PRICES.len());
        let is_caption = first.ends_with(b":");
        let is_word = |cell: &&[u8]| !cell.is_empty() && !cell.iter().any(|byte| b" :".contains(byte));
        !(first[0].is_ascii_digit()
            || (cells.len() == self.names.len() && cells.iter().all(is_word))
            || (has_numbers() && !is_caption)
            || has_time()
            || is_other_row()
            || is_header(cells))
    }

    /// A note that a close has won over the settlement price, with the columns that reverse this.
    pub(super) fn unread_settlement(&self) -> Option<String> {
        let [group] = &self.groups[..] else { return None };
        let settlement = group.column(Role::Settlement)?;
        let close = group.column(Role::Price(3)).filter(|close| *close != settlement)?;

        let columns = self.names.iter().map(|name| match Role::of(name) {
            None | Some((Role::Price(3), _)) => "-".to_owned(),
            Some(_) => String::from_utf8_lossy(&normalized(name)).into_owned(),
        });
        Some(format!(
            "the column {:?} is not read, unless {:?} is missing; to import it as the close, add --columns {}",
            excerpt(&self.names[settlement]),
            excerpt(&self.names[close]),
            columns.collect::<Vec<_>>().join(",")
        ))
    }

    /// A note with the names of the columns that are not read. The column of the `time` can have any name.
    pub(super) fn unread(&self, time: Option<usize>) -> Option<String> {
        let mut unread = Vec::new();
        let others = self.names.iter().enumerate().filter(|(column, _)| Some(*column) != time).map(|(_, name)| name);
        for name in others.filter(|name| Role::of(name).is_none() && !normalized(name).is_empty()) {
            let name = format!("{:?}", excerpt(name));
            if unread.len() < UNREAD_SHOWN_MAX && !unread.contains(&name) {
                unread.push(name);
            }
        }
        (!unread.is_empty()).then(|| format!("these columns are not read: {}", unread.join(", ")))
    }
}

/// There is always at least one cell.
pub(super) fn split(line: &[u8], delimiter: Delimiter) -> CellList<'_> {
    Cells::new(line, delimiter).take(COLUMNS_MAX + 1).collect()
}

/// The index of the first line that fits with any delimiter. The header `0,1,2` of pandas never fits.
pub(super) fn find_line(lines: &[&[u8]], fits: impl Fn(&[&[u8]]) -> bool) -> Option<(usize, Delimiter)> {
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

/// Whether a cell is one of these words, in any case.
pub(super) fn is_any(cell: &[u8], words: &str) -> bool {
    words.split(' ').any(|word| cell.eq_ignore_ascii_case(word.as_bytes()))
}

pub(super) fn is_time(cell: &[u8]) -> bool {
    let is_large = parse_whole(cell).is_some_and(|number| number >= 1_000_000);
    is_large || (!cell.is_empty() && times::is_calendar(&dates::respelled(cell)))
}

/// Shortens names such as `AAPL.High`, `VIX High` or `PX_HIGH`, if the table has only one high.
fn without_prefix<'a>(names: &[&'a [u8]]) -> CellList<'a> {
    let parts = names.iter().map(|name| name.split_at(name.len().saturating_sub(4)));
    let prefixes: CellList<'_> = parts.filter(|(_, end)| is_any(end, "high")).map(|(prefix, _)| prefix).collect();
    let prefix = if prefixes.len() == 1 && !is_header(names) { prefixes[0] } else { b"" };
    names.iter().map(|name| name.strip_prefix(prefix).unwrap_or(name)).collect()
}

/// The numbers in the cells of each line. Other cells are NaN.
fn numbers_in(lines: &[&[u8]], delimiter: Delimiter, columns: usize) -> Vec<Vec<f64>> {
    let rows = lines.iter().map(|line| split(line, delimiter)).filter(|cells| cells.len() >= columns);
    rows.map(|cells| cells.iter().map(|cell| numbers::signed_value(cell).map_or(f64::NAN, Decimal::to_f64)).collect())
        .collect()
}

/// Of two columns such as `Volume BTC` and `Volume USD`, the turnover is the volume times the price. Vendors mix up their names.
fn name_volumes(names: &mut CellList<'_>, lines: &[&[u8]], delimiter: Delimiter) {
    let is_volume = |at: &usize| names[*at].len() > "volume".len() && normalized(names[*at]).starts_with(b"volume");
    let high = names.iter().position(|name| is_any(name, "high"));
    let (&[one, other], Some(high)) = (&(0..names.len()).filter(is_volume).collect::<Vec<_>>()[..], high) else {
        return;
    };
    let mut rows = numbers_in(lines, delimiter, names.len());
    rows.retain(|row| row[one] > 0.0);
    let fits = |&[volume, turnover]: &[usize; 2]| {
        2 * rows.iter().filter(|row| (0.8..1.001).contains(&(row[turnover] / row[volume] / row[high]))).count()
            > rows.len()
    };
    let is_named = names.iter().any(|name| is_any(name, "volume turnover"));
    if let Some([volume, turnover]) = [[one, other], [other, one]].into_iter().find(fits).filter(|_| !is_named) {
        names[volume] = b"volume";
        names[turnover] = b"turnover";
    }
}

/// The columns of a table without names, if its rows show that high and low are in their usual places.
fn usual_columns<'a>(lines: &[&[u8]], delimiter: Delimiter) -> Option<(Vendor, CellList<'a>)> {
    let cells = split(lines[0], delimiter);
    let is_date = |cell: &&[u8]| is_time(cell) && (cell.len() > 8 || times::is_calendar(&dates::respelled(cell)));
    let date = cells.iter().take(2).position(is_date).filter(|at| *at == 0 || !numbers::is_number(cells[0]))?;
    let open = date + 1 + usize::from(cells[date + 1].contains(&b':'));
    let rows = numbers_in(lines, delimiter, cells.len());
    let further = cells.len().checked_sub(open + PRICES.len())?;
    let is_bar =
        |row: &&Vec<f64>| [open, open + 3].iter().all(|at| (row[open + 2]..=row[open + 1]).contains(&row[*at]));
    let moving = || {
        rows.iter()
            .filter(|row| row[open..open + 4].windows(2).map(|pair| (pair[0] - pair[1]).abs()).sum::<f64>() > 0.0)
    };
    // An adjusted close can stand before the volume, but it does not double from one row to the next.
    let has_volume = || rows.windows(2).any(|pair| pair[0][open + 4] > 2.0 * pair[1][open + 4]);
    let may_be_adjusted = further == 2 || (further == 1 && rows.iter().any(|row| row[open + 4].fract() > 0.0));
    if 10 * moving().filter(is_bar).count() <= 8 * moving().count() || further > 2 || (may_be_adjusted && !has_volume())
    {
        return None;
    }
    let names =
        ["symbol", "date", "time"][1 - date..=open - date].iter().chain(&PRICES).chain(&["volume", "-"][..further]);
    // HistData has the same rows, with starts and without volume.
    let has_ends = begins_like(lines[0], "00000000 000000;") && further == 1 && rows.iter().any(|row| row[5] > 0.0);
    Some((if has_ends { Vendor::NinjaTrader } else { Vendor::Unnamed }, names.map(|name| name.as_bytes()).collect()))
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
