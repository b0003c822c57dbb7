//! Reads the rows of a table of instruments.

use std::{borrow::Cow, collections::BTreeMap};

use csv::ByteRecord;
use hashbrown::hash_map::Entry;
use smol_str::SmolStr;
use tickwire_quotes::internal::excerpt;

use super::{
    Instrument, Instruments,
    code_page::from_windows_1252,
    header::{Column, Header, reader},
    positive_number,
};
use crate::{
    Decimal, Symbol,
    text::{split_lines, without_padding},
};

/// The longest cell that is read. It has room for 200 splits.
const CELL_BYTES_MAX: usize = 4_096;

/// Databases and spreadsheets write these for an empty cell.
const NO_VALUE: [&str; 7] = ["-", "n/a", "#n/a", "null", "nan", "none", "\\n"];

/// The content of a file of instruments.
#[derive(Debug, Default)]
pub struct InstrumentsFile {
    /// The rows.
    pub instruments: Instruments,
    /// Each market, with the first line that names it.
    pub markets: BTreeMap<SmolStr, usize>,
    /// Each omission or assumption, with the first line to which it applies.
    pub warnings: BTreeMap<Cow<'static, str>, usize>,
}

/// The reason why a file of instruments is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{line}: {message}")]
pub struct InstrumentsError {
    /// Counted from 1.
    pub line: usize,
    /// The wrong value, and the expected form.
    pub message: String,
}

impl InstrumentsFile {
    /// Reads a table as [`Text`](crate::text::Text) returns it.
    ///
    /// # Errors
    /// The first line that is wrong or ambiguous.
    pub fn parse(text: &[u8]) -> Result<Self, InstrumentsError> {
        let header = Header::find(text)?;
        let body = rows_below(text, header.line);
        let mut records = reader(&body, header.delimiter);
        let mut rows = Rows { line: header.line, header, file: Self::default(), first_width: None };
        let unread = rows.header.unread();
        if !unread.is_empty() {
            rows.warn(format!("the columns {unread:?} are not read"));
        }
        let mut record = ByteRecord::new();
        let mut start = 0;
        rows.line += 1;
        while records.read_byte_record(&mut record).map_err(|error| rows.error(error.to_string()))? {
            let end = usize::try_from(records.position().byte()).unwrap_or(body.len());
            let source = &body[start..end];
            let lines = source.iter().filter(|byte| **byte == b'\n').count();
            // Only a cell in quotes takes in a line end.
            let has_line_end = record.as_slice().contains(&b'\n');
            if has_line_end && source.iter().filter(|byte| **byte == b'"').count() % 2 == 1 {
                return Err(rows.error("a cell begins with a quote that is not closed".to_owned()));
            }
            rows.add(&record).map_err(|message| rows.error(message))?;
            rows.line += lines;
            start = end;
        }
        Ok(rows.file)
    }
}

/// The lines after the header with `\n` at their ends. Comments and empty lines become a blank, so that the reader counts them.
fn rows_below(text: &[u8], header_line: usize) -> Vec<u8> {
    let mut rows = Vec::with_capacity(text.len());
    for line in split_lines(text).skip(header_line) {
        let line = without_padding(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line));
        let is_comment = line == b"#" || line.starts_with(b"# ");
        rows.extend_from_slice(if line.is_empty() || is_comment { b" " } else { line });
        rows.push(b'\n');
    }
    rows
}

struct Rows {
    header: Header,
    file: InstrumentsFile,
    line: usize,
    /// The number of cells of the first row.
    first_width: Option<usize>,
}

impl Rows {
    fn add(&mut self, record: &ByteRecord) -> Result<(), String> {
        if record.as_slice().trim_ascii().is_empty() || *record == self.header.cells {
            return Ok(());
        }
        if record.as_slice().starts_with(b"#") {
            self.warn("rows that begin with # are left out");
            return Ok(());
        }
        let symbol = self.cell(record, Column::Symbol)?;
        if symbol == "Total" {
            self.warn("the row Total is left out");
            return Ok(());
        }
        let symbol = Symbol::new(&symbol).map_err(|error| error.to_string())?;
        self.check_width(record)?;
        let instrument = self.instrument(record)?;
        if !instrument.market.is_empty() {
            self.file.markets.entry(instrument.market.clone()).or_insert(self.line);
        }
        match self.file.instruments.0.entry(symbol) {
            Entry::Vacant(entry) => _ = entry.insert(Box::new(instrument)),
            Entry::Occupied(entry) if **entry.get() == instrument => {}
            Entry::Occupied(entry) => {
                return Err(format!("an earlier row has other values for {}; keep one row", entry.key()));
            }
        }
        Ok(())
    }

    /// A delimiter in a name would shift the later cells. So further cells must be empty, and all rows must have them.
    fn check_width(&mut self, record: &ByteRecord) -> Result<(), String> {
        let columns = self.header.cells.len();
        let width = record.len();
        let first = *self.first_width.get_or_insert(width);
        let has_more = record.iter().skip(columns).any(|cell| !cell.trim_ascii().is_empty());
        if has_more || width.max(columns) != first.max(columns) {
            let (row, width) = if width > columns { ("the row", width) } else { ("the first row", first) };
            let delimiter = char::from(self.header.delimiter);
            return Err(format!(
                "{row} has {width} cells, and the header {columns}; put cells with {delimiter:?} in quotes"
            ));
        }
        if width < columns {
            self.warn("the row has fewer cells than the header; its last columns count as empty");
        }
        Ok(())
    }

    fn instrument(&mut self, record: &ByteRecord) -> Result<Instrument, String> {
        let mut value = |column| {
            let cell = self.cell(record, column)?;
            let is_empty = NO_VALUE.iter().any(|word| cell.eq_ignore_ascii_case(word));
            Ok::<_, String>(if is_empty { SmolStr::default() } else { cell })
        };
        Ok(Instrument {
            name: value(Column::Name)?,
            kind: value(Column::Type)?,
            exchange: value(Column::Exchange)?,
            currency: value(Column::Currency)?,
            tick_size: tick_size(&value(Column::TickSize)?)?,
            market: value(Column::Market)?,
            splits: value(Column::Splits)?.parse()?,
        })
    }

    /// The text of a cell in one line, without blanks around it.
    fn cell(&mut self, record: &ByteRecord, column: Column) -> Result<SmolStr, String> {
        let bytes = self.header.place(column).and_then(|place| record.get(place)).unwrap_or_default();
        if bytes.len() > CELL_BYTES_MAX {
            return Err(format!("the cell {:?} has more than {CELL_BYTES_MAX} bytes", excerpt(bytes)));
        }
        let text = match std::str::from_utf8(bytes) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) => {
                self.warn("the text is not UTF-8, and is read as Windows-1252; save it as UTF-8 if names look wrong");
                let unknown = || format!("{:?} has an unknown encoding; save the file as UTF-8", excerpt(bytes));
                Cow::Owned(from_windows_1252(bytes).ok_or_else(unknown)?)
            }
        };
        // The reader keeps quotes that follow a blank.
        let quoted = text.strip_prefix(' ').and_then(|text| text.trim().strip_prefix('"')?.strip_suffix('"'));
        let text = quoted.unwrap_or(&text).trim();
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Ok(text.replace(char::is_control, " ").trim().into());
        }
        Ok(text.into())
    }

    fn warn(&mut self, warning: impl Into<Cow<'static, str>>) {
        self.file.warnings.entry(warning.into()).or_insert(self.line);
    }

    fn error(&self, message: String) -> InstrumentsError {
        InstrumentsError { line: self.line, message }
    }
}

fn tick_size(text: &str) -> Result<Option<Decimal>, String> {
    let wrong =
        || format!("tick_size is {:?}, expected a number above 0 such as 0.01 or 1000", excerpt(text.as_bytes()));
    (!text.is_empty()).then(|| positive_number(text).ok_or_else(wrong)).transpose()
}
