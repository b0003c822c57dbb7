//! Recognises the rows of a list that describe no instrument, or another one with the same symbol.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use csv::ByteRecord;
use tickwire_quotes::Verdict;

use super::{
    Instrument,
    columns::{Column, ColumnName, main_places, usual_places},
    header::Header,
};
use crate::Symbol;

pub(super) const NOTE: Verdict = Verdict::Skipped("with a note, a total or a footer");
pub(super) const NO_SYMBOL: Verdict = Verdict::Skipped("without a symbol");
pub(super) const UNUSABLE_SYMBOL: Verdict = Verdict::Skipped("with a character that symbols cannot contain");
pub(super) const OTHER_LISTING: Verdict = Verdict::Skipped("with another listing of the same symbol");

/// Case matters here and below: `TOTAL`, `NOTE` and `NAN` are stocks.
const LABELS: [&str; 8] = ["Total", "Totals", "Grand Total", "Subtotal", "Note", "Notes", "Source", "Disclaimer"];

const NO_SYMBOLS: [&str; 6] = ["N/A", "n/a", "#N/A", "null", "NaN", "None"];

/// Columns with the values that mark the main listing of a symbol, as opposed to a delisted company or a bond.
const MAIN_LISTINGS: [(&str, &str); 5] =
    [("status", "active"), ("active", "true"), ("isdelisted", "n"), ("series", "eq"), ("sctysrs", "eq")];

/// Operators add a few columns of their own to a table, such as a sector or a comment.
const OWN_EXTRA_COLUMNS_MAX: usize = 2;

/// Who has written a table. What is a convention in a vendor's list is a mistake in the operator's own table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Operator,
    Vendor,
}

impl Author {
    /// A table with splits counts as the operator's, because skipping one of its rows would change prices.
    pub(super) fn of(header: &Header) -> Self {
        let names = &header.names;
        let is_foreign = names.iter().filter(|name| name.is_foreign()).count() > OWN_EXTRA_COLUMNS_MAX
            || header.place(Column::Symbol).and_then(|place| names.get(place)).is_some_and(ColumnName::is_foreign)
            || names.iter().any(|name| MAIN_LISTINGS.iter().any(|(column, _)| name.is(column)));
        if is_foreign && header.place(Column::Splits).is_none() { Self::Vendor } else { Self::Operator }
    }
}

/// Whether a row is text for people.
pub(super) fn is_note(row: &ByteRecord, symbol: &str, header: &Header) -> bool {
    let is_label = |text: &str| LABELS.contains(&text) || text.ends_with(':');
    if Symbol::new(symbol).is_ok() {
        return is_label(symbol);
    }
    let mut filled = row.iter().map(<[u8]>::trim_ascii).filter(|cell| !cell.is_empty());
    let first = String::from_utf8_lossy(filled.next().unwrap_or_default());
    let is_prose = first.split_whitespace().count() > 2 || first.contains(": ") || first.starts_with('(');
    // A sentence with commas falls into any number of cells.
    let is_outside_table = filled.next().is_none() || row.len() != header.cells.len();
    // A row with the wrong delimiter has one cell too, but it begins with a symbol.
    let word = first.split([' ', ',', ';', '\t', '|']).next().unwrap_or_default();
    let is_row = Symbol::new(word).is_ok()
        && !word.ends_with(':')
        && !word.contains(char::is_lowercase)
        && (Author::of(header) == Author::Operator || !first[word.len()..].starts_with(' '));
    is_label(&first) || (is_prose && is_outside_table && !is_row && !row[0].is_empty())
}

/// The verdict on a row that no quote can ever refer to. `None` if its symbol is valid, or is a mistake.
pub(super) fn judge_symbol(symbol: &str, author: Author) -> Option<Verdict> {
    let is_vendor = author == Author::Vendor;
    if NO_SYMBOLS.contains(&symbol) || symbol.chars().all(|it| matches!(it, '-' | '–' | '—' | '.')) {
        return (is_vendor || !symbol.is_empty()).then_some(NO_SYMBOL);
    }
    // US lists mark preferred stocks with `$`. A delimiter or a quote means that the row was not split correctly.
    let is_convention = (is_vendor || symbol.contains('$')) && !symbol.contains([',', ';', '|', '"']);
    (is_convention && Symbol::new(symbol).is_err()).then_some(UNUSABLE_SYMBOL)
}

/// Whether a row names columns. The rows below it would be read with the wrong header.
pub(super) fn is_header(row: &ByteRecord, symbol: &str) -> bool {
    let known = || main_places(&usual_places(&row.iter().map(ColumnName::new).collect::<Vec<_>>())).count();
    // Few symbols are that long, so most rows need no search.
    symbol.len() >= "symbol".len() && ColumnName::new(symbol.as_bytes()).is_usual_for(Column::Symbol) && known() > 1
}

/// What tells apart the rows of a vendor's list that share a symbol.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listing {
    /// A hash of the exchange, the type, the currency, the terms of the contract and the unread cells, such as an ISIN.
    pub(super) identity: u64,
    pub(super) is_main: bool,
}

impl Listing {
    pub(super) fn of(row: &ByteRecord, instrument: &Instrument, header: &Header) -> Self {
        let mut hasher = DefaultHasher::new();
        (&instrument.exchange, &instrument.kind, &instrument.currency).hash(&mut hasher);
        let terms = Column::OF_CONTRACT.into_iter().filter_map(|column| row.get(header.place(column)?));
        header.unread_cells(row).chain(terms.map(<[u8]>::trim_ascii)).for_each(|cell| cell.hash(&mut hasher));
        let is_main = header.names.iter().zip(row).any(|(name, cell)| {
            MAIN_LISTINGS
                .iter()
                .any(|(column, value)| name.is(column) && cell.trim_ascii().eq_ignore_ascii_case(value.as_bytes()))
        });
        Self { identity: hasher.finish(), is_main }
    }
}
