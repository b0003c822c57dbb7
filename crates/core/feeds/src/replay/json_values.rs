//! Splits JSON that is not one message a line: a list of messages, or messages that are spread over several lines.

use tickwire_quotes::{
    JsonScanner, Quoting, ScanStep,
    text::{LINE_MAX, Line, ReadError, Text, is_padding},
};

/// Reads the elements of lists and the objects between them, one after the other, in constant memory.
///
/// A list that begins with a number is not taken apart, because `[1626992741062, {…}]` is a message with its time.
#[derive(Debug)]
pub(super) struct JsonValues {
    scanner: JsonScanner<Text>,
    value: Vec<u8>,
}

impl JsonValues {
    pub(super) fn new(text: Text) -> Self {
        Self { scanner: JsonScanner::new(text), value: Vec::new() }
    }

    /// Whether a text with this first line has to be split by values. Otherwise each of its lines is a record.
    pub(super) fn are_in(first_line: &[u8]) -> bool {
        let line = first_line.trim_ascii();
        match line {
            [b'['] => true,
            [b'[', rest @ ..] => matches!(rest.trim_ascii_start().first(), Some(b'{' | b'[' | b'"')),
            [b'{', ..] => matches!(line.last(), Some(b'{' | b'[' | b',')),
            _ => false,
        }
    }

    /// The number of the line that was read last, from 1.
    pub(super) fn number(&self) -> u64 {
        self.scanner.line()
    }

    /// The next value with the number of its first line, or `None` at the end.
    pub(super) fn next_value(&mut self) -> Result<Option<Line<'_>>, ReadError> {
        // A bracket that begins either a list of messages or a message with its time.
        let mut opened = false;
        let first = self.scanner.skip_while(|byte| {
            opened |= byte == b'[';
            b"[],\n\r \t".contains(&byte) || is_padding(byte)
        })?;
        let Some(first) = first else { return Ok(None) };
        let number = self.number();
        let has_time = opened && !matches!(first, b'{' | b'"');
        self.value.clear();
        self.value.extend(has_time.then_some(b'['));
        let mut depth = usize::from(has_time);
        let mut quoting = Quoting::Outside;
        let mut too_long = false;
        let mut ended = false;
        let mut step = |byte| {
            if self.value.len() < LINE_MAX {
                self.value.push(byte)
            } else {
                too_long = true
            }
            quoting = quoting.after(byte);
            match byte {
                _ if quoting != Quoting::Outside => return ScanStep::More,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.saturating_sub(1),
                // A string ends with its quotation mark. Anything else between the values, such as a word, ends with its line.
                b'"' | b'\n' | b'\r' => {}
                _ => return ScanStep::More,
            }
            ended = depth == 0;
            if ended { ScanStep::Complete } else { ScanStep::More }
        };
        while self.scanner.scan(&mut step)? == Some(ScanStep::More) {}
        Ok(Some(Line { number, bytes: &self.value, ended, too_long }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Vec<(u64, String, bool)> {
        let mut values = JsonValues::new(Text::new(std::io::Cursor::new(text.as_bytes().to_vec())).unwrap());
        let mut seen = Vec::new();
        while let Some(line) = values.next_value().unwrap() {
            seen.push((line.number, String::from_utf8_lossy(line.bytes).trim().to_owned(), line.ended));
        }
        seen
    }

    fn whole(number: u64, text: &str) -> (u64, String, bool) {
        (number, text.to_owned(), true)
    }

    #[test]
    fn lists_and_spread_objects_are_taken_apart() {
        assert_eq!(values(r#"[{"a":[1]},{"b":"]}\""}]"#), [whole(1, r#"{"a":[1]}"#), whole(1, r#"{"b":"]}\""}"#)]);
        assert_eq!(
            values("[\r\n  {\r\n\"a\": 1\r\n},\r\n  {}\r\n]\r\n"),
            [whole(2, "{\r\n\"a\": 1\r\n}"), whole(5, "{}")]
        );
        assert_eq!(values("{\n\"a\":1\n}\n{\n\"b\":2\n}\n"), [whole(1, "{\n\"a\":1\n}"), whole(4, "{\n\"b\":2\n}")]);
        assert_eq!(values("[[1,{}],[2,{}]]"), [whole(1, "[1,{}]"), whole(1, "[2,{}]")]);
        assert_eq!(values("[1,{}]\n[2,{}]\n"), [whole(1, "[1,{}]"), whole(2, "[2,{}]")]);
        assert_eq!(values(r#"["{\"a\":1}","{}"]"#), [whole(1, r#""{\"a\":1}""#), whole(1, r#""{}""#)]);
        assert_eq!(values("[]"), []);
    }

    #[test]
    fn cut_value_is_not_ended() {
        assert_eq!(values("[{},{\"a\":"), [whole(1, "{}"), (1, "{\"a\":".to_owned(), false)]);
    }

    #[test]
    fn first_line_shows_whether_lines_are_records() {
        for (line, expected) in [
            ("[", true),
            ("[{\"a\":1},", true),
            ("  [[1,{}],[2,{}]]", true),
            ("{", true),
            ("{\"ts\": 1,", true),
            ("{\"a\":1}", false),
            ("[1626992741062, {}]", false),
            ("[2021-07-22 22:25:41] {}", false),
            ("5 {}", false),
            ("", false),
        ] {
            assert_eq!(JsonValues::are_in(line.as_bytes()), expected, "{line}");
        }
    }
}
