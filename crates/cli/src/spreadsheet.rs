//! Symbols in CSV.

use tickwire_quotes::text_cell;

/// A symbol as a cell. One that a spreadsheet would change, such as `005930` or `=A1`, begins with an apostrophe, which
/// `tickwire import` removes.
pub(crate) fn symbol_cell(symbol: &str) -> String {
    /// Spreadsheets round longer numbers.
    const DIGITS_MAX: usize = 15;

    let is_changed = |number: f64| number.to_string() != symbol || symbol.len() > DIGITS_MAX;
    if !symbol.starts_with(char::is_alphabetic) && symbol.parse().is_ok_and(is_changed) {
        return format!("'{symbol}");
    }
    text_cell(symbol)
}

#[test]
fn only_symbols_that_a_spreadsheet_would_change_are_marked() {
    for symbol in ["AAPL", "7203", "0700.HK", "INF", "ES=F", "^GSPC"] {
        assert_eq!(symbol_cell(symbol), symbol);
    }
    for symbol in ["005930", "1E5", "1.50", "1234567890123456", "=A1", "-A1", "-1"] {
        assert_eq!(symbol_cell(symbol), format!("'{symbol}"));
    }
}
