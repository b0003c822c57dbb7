//! Finds the header of a table of instruments, with its delimiter and its columns.

use csv::{ByteRecord, Reader, ReaderBuilder};
use tickwire_quotes::excerpt;

use super::{
    InstrumentsError,
    columns::{Column, ColumnName, InstrumentColumns, Places, main_places, qualified_places, usual_places},
};
use crate::{Symbol, text::split_lines};

const DELIMITERS: [u8; 4] = *b",;\t|";

/// Titles and comments can come before the header.
const LINES_SEARCHED: usize = 100;

/// A longer line is not a header.
const HEADER_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Header {
    /// Counted from 1, and 0 if the table has no header.
    pub(super) line: usize,
    pub(super) delimiter: u8,
    pub(super) cells: ByteRecord,
    pub(super) names: Vec<ColumnName>,
    places: Places,
}

impl Header {
    /// The first of the lines that name the most columns.
    pub(super) fn find(text: &[u8], columns: &InstrumentColumns) -> Result<Self, InstrumentsError> {
        let Some((first, line)) = first_lines(text).next() else {
            return Err(InstrumentsError { line: 1, message: format!("the file is empty; {EXPECTED}") });
        };
        let header = if columns.are_numbered() {
            Self::absent(text, columns)
        } else {
            let finders: [fn(&[ColumnName]) -> Places; 2] = [usual_places, qualified_places];
            let named = finders.into_iter().find_map(|find| Self::best(text, columns, find));
            named.or_else(|| Self::of_bare_symbols(text).filter(|_| *columns == InstrumentColumns::default()))
        };
        header.ok_or_else(|| InstrumentsError { line, message: why_no_header(first, columns) })?.checked(columns)
    }

    fn best(text: &[u8], columns: &InstrumentColumns, find: fn(&[ColumnName]) -> Places) -> Option<Self> {
        let mut best = None::<Self>;
        for mut header in Self::candidates(text) {
            header.places = columns.apply(&header.names, find(&header.names));
            // A later header must not turn the rows above it into a title.
            if best.as_ref().is_some_and(|best| best.known() > 1 && best.has_row(&header)) {
                break;
            }
            let Some(symbol) = header.place(Column::Symbol).map(|place| &header.names[place]) else { continue };
            // `CODE` and `SYM` are symbols too, so they alone make no header of a later line.
            let is_plain = symbol.is("symbol") || symbol.is("ticker") || columns.is_chosen(Column::Symbol);
            let may_be_row = header.known() == 1 && header.line > 1 && !is_plain;
            if !may_be_row && header.known() > best.as_ref().map_or(0, Self::known) {
                best = Some(header);
            }
        }
        best
    }

    fn has_row(&self, line: &Self) -> bool {
        let fits = line.delimiter == self.delimiter && line.cells.len() == self.cells.len() && line.known() < 2;
        fits && self.place(Column::Symbol).is_some_and(|place| is_upper_case_symbol(&line.cells[place]))
    }

    /// The first lines, split at each delimiter that they contain.
    fn candidates(text: &[u8]) -> impl Iterator<Item = Self> {
        let lines = first_lines(text).filter(|(text, _)| text.len() <= HEADER_BYTES_MAX && !is_json(text));
        lines.flat_map(|(text, line)| {
            let delimiters = DELIMITERS.into_iter().filter(move |byte| *byte == b',' || text.contains(byte));
            delimiters.filter_map(move |delimiter| {
                let cells = reader(text, delimiter).byte_records().next()?.ok()?;
                let names = cells.iter().map(ColumnName::new).collect();
                Some(Self { line, delimiter, cells, names, places: Places::default() })
            })
        })
    }

    /// Stands in for the header of a table that has none. The first row decides the delimiter and the width.
    fn absent(text: &[u8], columns: &InstrumentColumns) -> Option<Self> {
        let (_, line) = first_lines(text).find(|(text, _)| !text.starts_with(b"#"))?;
        let row = Self::candidates(text).filter(|row| row.line == line).max_by_key(|row| row.cells.len())?;
        let cells: ByteRecord = (1..=row.cells.len()).map(|number| number.to_string()).collect();
        let names: Vec<_> = cells.iter().map(ColumnName::new).collect();
        Some(Self { line: 0, delimiter: row.delimiter, places: columns.apply(&names, row.places), cells, names })
    }

    /// A file with one upper-case symbol in each line needs no header.
    fn of_bare_symbols(text: &[u8]) -> Option<Self> {
        let symbols = first_lines(text).take_while(|(line, _)| is_upper_case_symbol(line)).count();
        let mut header = Self::absent(text, &InstrumentColumns::default()).filter(|_| symbols > 2)?;
        header.places[Column::Symbol as usize] = Some(0);
        Some(header)
    }

    fn checked(self, columns: &InstrumentColumns) -> Result<Self, InstrumentsError> {
        let repeated = main_places(&self.places).find(|at| self.names[at + 1..].contains(&self.names[*at]));
        let message = if let Some(field) = columns.missing(&self.places) {
            format!("the column that {SETTING} names for {field} is not among {:?}", self.unread())
        } else if let Some(place) = repeated {
            format!("the column {:?} appears twice; remove one", excerpt(&self.cells[place]))
        } else {
            return Ok(self);
        };
        Err(InstrumentsError { line: self.line.max(1), message })
    }

    fn known(&self) -> usize {
        main_places(&self.places).count()
    }

    pub(super) fn place(&self, column: Column) -> Option<usize> {
        self.places[column as usize]
    }

    /// The names of the other columns.
    pub(super) fn unread(&self) -> Vec<String> {
        self.unread_cells(&self.cells).map(excerpt).filter(|name| !name.is_empty()).collect()
    }

    pub(super) fn unread_cells<'a>(&self, row: &'a ByteRecord) -> impl Iterator<Item = &'a [u8]> {
        let others = row.iter().enumerate().filter(|(place, _)| !self.places.contains(&Some(*place)));
        others.map(|(_, cell)| cell.trim_ascii())
    }
}

pub(super) const SETTING: &str = "market.instrument_columns";

const EXPECTED: &str = "expected a header such as symbol,name,type,exchange,currency,tick_size,market,splits with commas, semicolons, tabs or |";

pub(super) fn reader(text: &[u8], delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text)
}

fn first_lines(text: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    split_lines(text).zip(1..=LINES_SEARCHED).filter(|(text, _)| !text.trim_ascii().is_empty())
}

fn is_upper_case_symbol(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_ok_and(|text| Symbol::new(text.trim()).is_ok() && !text.contains(char::is_lowercase))
}

fn is_json(line: &[u8]) -> bool {
    matches!(line.trim_ascii(), [b'{' | b'['] | [b'{' | b'[', b'"' | b'{' | b'[', ..])
}

fn why_no_header(first: &[u8], columns: &InstrumentColumns) -> String {
    let seen = excerpt(first);
    if is_json(first) {
        format!("the file is JSON, so convert it to CSV; {EXPECTED}")
    } else if columns.is_chosen(Column::Symbol) {
        format!("{seen:?} lacks the column that {SETTING} names for symbol")
    } else {
        format!(
            "{seen:?} has no column symbol; {EXPECTED}. Otherwise, set {SETTING} to {{ symbol = \"NAME\" }}, or to {{ symbol = \"1\", name = \"2\" }} \
             if there is no header"
        )
    }
}
