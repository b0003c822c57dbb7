//! Access to private parsers for the fuzz targets.

use tickwire_quotes::{Quote, Symbol};

use crate::replay::{Format, quote_of_line};

/// The quotes of a line in each recorded format, as a complete line and as the damaged end of a file.
#[must_use]
pub fn recorded_quotes(line: &[u8]) -> Vec<Quote> {
    let symbol = Symbol::new("RECORDED").expect("letters are a valid symbol");
    let formats = [(Format::QuoteCsv, true), (Format::QuoteCsv, false), (Format::StreamLines, true)];
    formats.into_iter().filter_map(|(format, ended)| quote_of_line(format, line, ended, symbol.clone())).collect()
}
