//! Writes text into CSV that people open in spreadsheets.

/// A cell with the text of a user. An apostrophe keeps a spreadsheet from taking it for a formula. A spreadsheet
/// that expects another delimiter ignores the quotes, so a cell can also begin inside the text.
#[must_use]
pub fn text_cell(text: &str) -> String {
    const DELIMITERS: [char; 5] = [',', ';', '\t', '\r', '\n'];
    const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
    let is_skipped = |character: char| character.is_whitespace() || character.is_control() || character == '"';
    let mut cell = String::new();
    for part in text.split_inclusive(DELIMITERS) {
        cell.extend(part.trim_start_matches(is_skipped).starts_with(FORMULA_SIGNS).then_some('\''));
        cell.push_str(part);
    }
    if cell.contains(DELIMITERS) || cell.contains('"') { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell }
}
