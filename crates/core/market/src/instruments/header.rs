//! Finds the header of a table of instruments, with its delimiter and its columns.

use csv::{ByteRecord, Reader, ReaderBuilder};
use tickwire_quotes::internal::excerpt;

use super::InstrumentsError;
use crate::text::split_lines;

const DELIMITERS: [u8; 4] = *b",;\t|";

/// Titles and comments can come before the header.
const LINES_SEARCHED: usize = 100;

/// A longer line is not a header.
const HEADER_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Symbol,
    Name,
    Type,
    Exchange,
    Currency,
    TickSize,
    Market,
    Splits,
}

/// The usual names of each [`Column`], without case and punctuation. If a table has several of them, the earliest in this list is read.
const NAMES: [&[&str]; 8] = [
    &["symbol", "ticker", "tickersymbol", "tradingsymbol", "actsymbol", "sym", "code", "instrumentid", "instrument"],
    &[
        "name",
        "securityname",
        "companyname",
        "instrumentname",
        "longname",
        "fullname",
        "displayname",
        "shortname",
        "nameofcompany",
        "company",
        "security",
        "description",
    ],
    &["type", "instrumenttype", "securitytype", "sectype", "assettype", "quotetype", "assetclass", "kind"],
    &[
        "exchange",
        "primaryexchange",
        "listingexchange",
        "listedexchange",
        "exchangename",
        "exchangecode",
        "venue",
        "mic",
    ],
    &["currency", "quotecurrency", "currencycode", "currencyname", "ccy"],
    &[
        "ticksize",
        "tick",
        "mintick",
        "pricetick",
        "pricestep",
        "priceincrement",
        "minpriceincrement",
        "minimumpricevariation",
    ],
    &["market", "calendar"],
    &["splits", "split", "stocksplits"],
];

#[derive(Debug)]
pub(super) struct Header {
    /// Counted from 1.
    pub(super) line: usize,
    pub(super) delimiter: u8,
    pub(super) cells: ByteRecord,
    /// The cells without case and punctuation.
    names: Vec<String>,
    places: [Option<usize>; NAMES.len()],
}

impl Header {
    /// The first of the lines that name the most columns.
    pub(super) fn find(text: &[u8]) -> Result<Self, InstrumentsError> {
        let lines = || split_lines(text).zip(1..=LINES_SEARCHED).filter(|(text, _)| !text.trim_ascii().is_empty());
        let Some((first, line)) = lines().next() else {
            return Err(InstrumentsError { line: 1, message: format!("the file is empty; {EXPECTED}") });
        };
        let mut best = None::<Self>;
        for (text, line) in lines().filter(|(text, _)| text.len() <= HEADER_BYTES_MAX) {
            let delimiters = DELIMITERS.into_iter().filter(|byte| *byte == b',' || text.contains(byte));
            for header in delimiters.filter_map(|delimiter| Self::read(text, line, delimiter)) {
                // `CODE` and `SYM` are symbols too, so they alone make no header of a later line.
                let may_be_row =
                    header.known() == 1 && line > 1 && !header.names.iter().any(|it| NAMES[0][..2].contains(&&**it));
                if !may_be_row && header.known() > best.as_ref().map_or(0, Self::known) {
                    best = Some(header);
                }
            }
        }
        let message = || format!("{:?} has no column symbol; {EXPECTED}", excerpt(first));
        best.ok_or_else(|| InstrumentsError { line, message: message() })?.checked()
    }

    fn read(text: &[u8], line: usize, delimiter: u8) -> Option<Self> {
        let cells = reader(text, delimiter).byte_records().next()?.ok()?;
        let names: Vec<_> = cells.iter().map(plain_name).collect();
        let places = NAMES.map(|usual| usual.iter().find_map(|usual| names.iter().position(|name| name == usual)));
        Some(Self { line, delimiter, cells, names, places }).filter(|header| header.place(Column::Symbol).is_some())
    }

    fn checked(self) -> Result<Self, InstrumentsError> {
        let Some(place) = self.places.into_iter().flatten().find(|at| self.names[at + 1..].contains(&self.names[*at]))
        else {
            return Ok(self);
        };
        let message = format!("the column {:?} appears twice; remove one", excerpt(&self.cells[place]));
        Err(InstrumentsError { line: self.line, message })
    }

    fn known(&self) -> usize {
        self.places.iter().flatten().count()
    }

    pub(super) fn place(&self, column: Column) -> Option<usize> {
        self.places[column as usize]
    }

    /// The names of the other columns.
    pub(super) fn unread(&self) -> Vec<String> {
        let others = self.cells.iter().enumerate().filter(|(place, _)| !self.places.contains(&Some(*place)));
        others.map(|(_, name)| excerpt(name.trim_ascii())).filter(|name| !name.is_empty()).collect()
    }
}

const EXPECTED: &str = "expected a header such as symbol,name,type,exchange,currency,tick_size,market,splits with commas, semicolons, tabs or |";

pub(super) fn reader(text: &[u8], delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(text)
}

fn plain_name(cell: &[u8]) -> String {
    cell.iter().filter(|byte| byte.is_ascii_alphanumeric()).map(|byte| char::from(byte.to_ascii_lowercase())).collect()
}
