//! Reads a table of instruments. Each row is taken, repaired or skipped, and any other row refuses the table.

use std::{collections::BTreeMap, sync::Arc};

use csv::ByteRecord;
use hashbrown::{HashMap, HashSet};
use smol_str::SmolStr;
use tickwire_calendar::{Calendar, UnknownMarket};
use tickwire_quotes::{Verdict, Verdicts, excerpt};

use super::{
    Instrument, Instruments,
    cells::Cells,
    columns::{Column, InstrumentColumns},
    expiry::DateOrder,
    foreign::{self, Author, Listing, NO_SYMBOL, NOTE, OTHER_LISTING, UNUSABLE_SYMBOL},
    header::{Header, SETTING, reader},
};
use crate::{
    Symbol,
    text::{bare_line, split_lines},
};

/// With more further listings per symbol on average, the column probably holds something else, such as the underlyings of options.
const OTHER_LISTINGS_MAX: u64 = 2;

/// The content of a file of instruments.
#[derive(Debug, Default)]
pub struct InstrumentsFile {
    /// The rows.
    pub instruments: Instruments,
    /// Each market, with the first line that names it.
    pub markets: BTreeMap<SmolStr, usize>,
    /// Which columns are read, if that is not obvious, after the line of the header.
    pub columns_note: Option<(usize, String)>,
    /// What has happened to the rows.
    pub verdicts: Verdicts,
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
    /// Gives the instruments their markets in a calendar.
    ///
    /// # Errors
    /// A market for which the calendar has no entry, after its line.
    pub fn list_in(&self, calendar: &mut Calendar) -> Result<(), (usize, UnknownMarket)> {
        let markets = self.markets.iter().map(|(market, line)| (market.as_str(), *line));
        calendar.list_instruments(markets, self.instruments.iter().map(|(symbol, it)| (symbol, it.market.as_str())))
    }

    /// Reads a table as [`Text`](crate::text::Text) returns it.
    ///
    /// # Errors
    /// The first line that is wrong or ambiguous.
    pub fn parse(text: &[u8], columns: &InstrumentColumns) -> Result<Self, InstrumentsError> {
        if let Some(index) = split_lines(text).position(|line| std::str::from_utf8(line).is_err()) {
            let message = "the line is not UTF-8 text; save the file as UTF-8".to_owned();
            return Err(InstrumentsError { line: index + 1, message });
        }

        let header = Header::find(text, columns)?;
        let body = rows_below(text, header.line);
        let mut records = reader(&body, header.delimiter);
        let mut rows = Rows::new(&header, date_order(&body, &header));
        let mut record = ByteRecord::new();
        let mut start = 0;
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
        rows.finish()
    }
}

/// The lines after the header with `\n` at their ends. Comments and empty lines become a blank, so that the reader counts them.
fn rows_below(text: &[u8], header_line: usize) -> Vec<u8> {
    let mut rows = Vec::with_capacity(text.len());
    for line in split_lines(text).skip(header_line) {
        let line = bare_line(line);
        let is_comment = line == b"#" || line.starts_with(b"# ");
        rows.extend_from_slice(if line.is_empty() || is_comment { b" " } else { line });
        rows.push(b'\n');
    }
    rows
}

fn date_order(body: &[u8], header: &Header) -> Option<DateOrder> {
    let place = header.place(Column::Expiry)?;
    let mut records = reader(body, header.delimiter);
    let mut record = ByteRecord::new();
    let mut dates = HashSet::<SmolStr>::new();
    while records.read_byte_record(&mut record).ok()? {
        dates.extend(record.get(place).and_then(|cell| std::str::from_utf8(cell).ok()).map(SmolStr::new));
    }
    DateOrder::of(dates.iter().map(SmolStr::as_str))
}

struct Rows<'a> {
    header: &'a Header,
    author: Author,
    date_order: Option<DateOrder>,
    file: InstrumentsFile,
    /// Their verdicts are counted at the end, because a later row can replace them.
    kept: HashMap<Symbol, KeptRow>,
    line: usize,
    /// The number of cells of the first row.
    first_width: Option<usize>,
}

struct KeptRow {
    instrument: Arc<Instrument>,
    listing: Listing,
    verdict: Verdict,
    line: usize,
}

impl<'a> Rows<'a> {
    fn new(header: &'a Header, date_order: Option<DateOrder>) -> Self {
        let file = InstrumentsFile::default();
        Self {
            header,
            author: Author::of(header),
            date_order,
            file,
            kept: HashMap::new(),
            line: header.line + 1,
            first_width: None,
        }
    }

    fn add(&mut self, row: &ByteRecord) -> Result<(), String> {
        if String::from_utf8_lossy(row.as_slice()).trim().is_empty() || *row == self.header.cells {
            return Ok(());
        }
        let mut cells = Cells {
            row,
            header: self.header,
            author: self.author,
            date_order: self.date_order,
            verdict: Verdict::Taken,
        };
        let first = row.iter().find(|cell| !cell.is_empty()).unwrap_or_default();
        // A note can be longer than any cell, so it is recognised before the cells are read.
        let raw_symbol = String::from_utf8_lossy(cells.bytes(Column::Symbol));
        if first.starts_with(b"#") || foreign::is_note(row, raw_symbol.trim(), self.header) {
            self.count(NOTE, self.line, first);
            return Ok(());
        }
        let symbol = cells.text(Column::Symbol)?;
        if foreign::is_header(row, &symbol) {
            return Err(format!("the row is an unexpected header; keep one table, and number no columns in {SETTING}"));
        }
        if let Some(verdict) = foreign::judge_symbol(&symbol, self.author) {
            self.count(verdict, self.line, if verdict == NO_SYMBOL { first } else { symbol.as_bytes() });
            return Ok(());
        }
        let symbol = Symbol::new(&symbol).map_err(|error| error.to_string())?;
        self.check_width(row)?;
        let instrument = Arc::new(cells.instrument()?);
        let listing = Listing::of(row, &instrument, self.header);
        self.keep(symbol, KeptRow { instrument, listing, verdict: cells.verdict, line: self.line })
    }

    /// Of several listings of a symbol, the first main one stays, or else the first one.
    fn keep(&mut self, symbol: Symbol, mut row: KeptRow) -> Result<(), String> {
        let Some(earlier) = self.kept.get_mut(&symbol) else {
            self.kept.insert(symbol, row);
            return Ok(());
        };
        let earlier_line = earlier.line;
        if row.listing.is_main && !earlier.listing.is_main {
            std::mem::swap(earlier, &mut row);
        }

        let has_other_contract = earlier.instrument.contract != row.instrument.contract;
        if has_other_contract {
            // Lists of derivatives can have the underlying as the symbol of each row, and that must not expire.
            if earlier.listing.is_main == row.listing.is_main {
                Arc::make_mut(&mut earlier.instrument).contract = None;
                earlier.verdict =
                    Verdict::Repaired("by leaving out the contract, because other rows give the symbol another one");
            }
            Arc::make_mut(&mut row.instrument).contract.clone_from(&earlier.instrument.contract);
        }

        let verdict = match earlier.instrument == row.instrument {
            true if has_other_contract => Verdict::Skipped("with another contract under the same symbol"),
            true => Verdict::Skipped("with the same values as another row"),
            false if self.author == Author::Vendor && earlier.listing.identity != row.listing.identity => OTHER_LISTING,
            false => {
                return Err(format!(
                    "an earlier row has other values for {symbol}; keep this row or line {earlier_line}"
                ));
            }
        };
        self.count(verdict, row.line, symbol.as_str().as_bytes());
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
        Ok(())
    }

    fn finish(mut self) -> Result<InstrumentsFile, InstrumentsError> {
        self.line = self.header.line.max(1);
        self.check_skipped()?;
        let unread = self.header.unread();
        if !unread.is_empty() {
            let note = format!("the columns {unread:?} are not read; the symbols come from {:?}", self.symbol_column());
            self.file.columns_note = Some((self.line, note));
        }
        let mut kept: Vec<_> = std::mem::take(&mut self.kept).into_iter().collect();
        kept.sort_unstable_by_key(|(_, row)| row.line);
        for (symbol, row) in kept {
            self.file.verdicts.add(row.verdict, format_args!("line {}: {symbol:?}", row.line));
            if !row.instrument.market.is_empty() {
                self.file.markets.entry(row.instrument.market.clone()).or_insert(row.line);
            }
            self.file.instruments.0.insert(symbol, row.instrument);
        }
        Ok(self.file)
    }

    /// Foreign rows are exceptions. If they are the rule, the wrong column is being read.
    fn check_skipped(&self) -> Result<(), InstrumentsError> {
        let verdicts = &self.file.verdicts;
        let kept = self.kept.len() as u64;
        let is_plausible = verdicts.rows(UNUSABLE_SYMBOL) + verdicts.rows(NO_SYMBOL) <= kept
            && verdicts.rows(OTHER_LISTING) <= OTHER_LISTINGS_MAX * kept;
        if is_plausible || self.author == Author::Operator {
            return Ok(());
        }
        Err(self.error(format!(
            "most rows have no usable symbol of their own in the column {:?}: {}; remove them, or choose another column with {SETTING}",
            self.symbol_column(),
            verdicts.warnings().collect::<Vec<_>>().join(", ")
        )))
    }

    fn symbol_column(&self) -> String {
        self.header.place(Column::Symbol).map(|place| excerpt(&self.header.cells[place])).unwrap_or_default()
    }

    fn count(&mut self, verdict: Verdict, line: usize, text: &[u8]) {
        self.file.verdicts.add(verdict, format_args!("line {line}: {:?}", excerpt(text)));
    }

    fn error(&self, message: String) -> InstrumentsError {
        InstrumentsError { line: self.line, message }
    }
}
