//! Divides a row into cells.

/// The character between two cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delimiter {
    /// A comma, semicolon, tab or pipe.
    Byte(u8),
    /// One or more blanks.
    Blanks,
}

/// The cells of a line, without white space and quotes around them.
#[derive(Debug, Clone)]
pub(super) struct Cells<'a> {
    /// The text after the last cell. `None` at the end of the line.
    rest: Option<&'a [u8]>,
    delimiter: Delimiter,
    /// Whether a cell began with a quote that does not enclose it.
    has_stray_quote: bool,
}

impl<'a> Cells<'a> {
    pub(super) fn new(line: &'a [u8], delimiter: Delimiter) -> Self {
        let line = if delimiter == Delimiter::Blanks { line.trim_ascii() } else { line };
        Self { rest: Some(line), delimiter, has_stray_quote: false }
    }

    /// Whether every cell that begins with a quote also ends with one. Otherwise the quote is a part of the text, or the cell continues on the
    /// next line.
    pub(super) fn are_complete(mut self) -> bool {
        self.by_ref().for_each(drop);
        !self.has_stray_quote
    }

    /// Ends the cell at the next delimiter of `text`.
    fn cut(&mut self, text: &'a [u8]) -> &'a [u8] {
        let end = match self.delimiter {
            Delimiter::Byte(delimiter) => text.iter().position(|byte| *byte == delimiter),
            Delimiter::Blanks => text.iter().position(u8::is_ascii_whitespace),
        };
        let Some(end) = end else {
            self.rest = None;
            return text;
        };
        let rest = &text[end + 1..];
        self.rest = Some(if self.delimiter == Delimiter::Blanks { rest.trim_ascii_start() } else { rest });
        &text[..end]
    }

    /// The content of a cell that starts with a quote. `None` if the quotes do not enclose the whole cell.
    fn quoted(&mut self, text: &'a [u8]) -> Option<&'a [u8]> {
        let mut end = 1;
        loop {
            end += memchr::memchr(b'"', text.get(end..)?)?;
            if text.get(end + 1) != Some(&b'"') {
                break;
            }
            end += 2;
        }
        let before = self.clone();
        if self.cut(&text[end + 1..]).trim_ascii().is_empty() {
            return Some(&text[1..end]);
        }
        *self = before;
        None
    }
}

impl<'a> Iterator for Cells<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let text = self.rest?;
        // Most cells have neither quotes nor blanks.
        if let Some(b'"' | b' ') = text.first() {
            let start = text.iter().position(|byte| *byte != b' ').unwrap_or(text.len());
            if text.get(start) == Some(&b'"') {
                if let Some(content) = self.quoted(&text[start..]) {
                    return Some(content.trim_ascii());
                }
                self.has_stray_quote = true;
            }
        }
        Some(self.cut(text).trim_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(line: &str, delimiter: Delimiter) -> Vec<&str> {
        Cells::new(line.as_bytes(), delimiter).map(|cell| std::str::from_utf8(cell).unwrap()).collect()
    }

    #[test]
    fn cells_lose_their_quotes_and_the_blanks_around_them() {
        let comma = Delimiter::Byte(b',');
        assert_eq!(cells("A, 1 ,,\t2", comma), ["A", "1", "", "2"]);
        assert_eq!(cells("", comma), [""]);
        assert_eq!(cells(r#""A", "1,5" ,"","x"#, comma), ["A", "1,5", "", "\"x"]);
        assert_eq!(cells(r#""a ""b"", c","1"5,2"#, comma), [r#"a ""b"", c"#, "\"1\"5", "2"]);
        assert_eq!(cells("a\t\tb c", Delimiter::Byte(b'\t')), ["a", "", "b c"]);
        assert_eq!(cells("  a  b c ", Delimiter::Blanks), ["a", "b", "c"]);
    }

    #[test]
    fn only_a_quote_at_the_start_of_a_cell_can_be_open() {
        for (line, are_complete) in [
            ("A,5\",6\"", true),
            (r#""A","1,5""#, true),
            (r#"A,"two"#, false),
            ("A,\"two\nlines\",5", true),
            (r#"A,"two","x"y"#, false),
        ] {
            assert_eq!(Cells::new(line.as_bytes(), Delimiter::Byte(b',')).are_complete(), are_complete, "{line}");
        }
    }
}
