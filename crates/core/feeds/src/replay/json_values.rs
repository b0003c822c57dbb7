//! Splits JSON that is not one message a line: a list of messages, or messages that are spread over several lines.

use std::io::{self, BufRead};

use tickwire_quotes::text::{LINE_MAX, Line, ReadError, Text, is_padding};

/// Reads the elements of lists and the objects between them, one after the other, in constant memory.
///
/// A list that begins with a number is not taken apart, because `[1626992741062, {…}]` is a message with its time.
#[derive(Debug)]
pub(super) struct JsonValues {
    text: Text,
    value: Vec<u8>,
    number: u64,
    after_return: bool,
}

/// The position in a value.
#[derive(Default)]
struct Position {
    depth: usize,
    in_string: bool,
    after_backslash: bool,
}

impl Position {
    /// Moves over the next byte. Returns whether the value is complete after it.
    fn advance(&mut self, byte: u8) -> bool {
        if self.in_string {
            let escaped = std::mem::take(&mut self.after_backslash);
            match byte {
                b'\\' => self.after_backslash = !escaped,
                b'"' if !escaped => self.in_string = false,
                _ => {}
            }
            return !self.in_string && self.depth == 0;
        }
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                return self.depth == 0;
            }
            // Anything else between the values, such as a word, ends with its line.
            b'\n' | b'\r' => return self.depth == 0,
            _ => {}
        }
        false
    }
}

impl JsonValues {
    pub(super) fn new(text: Text) -> Self {
        Self { text, value: Vec::new(), number: 1, after_return: false }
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
        self.number
    }

    /// The next value with the number of its first line, or `None` at the end.
    pub(super) fn next_value(&mut self) -> Result<Option<Line<'_>>, ReadError> {
        self.value.clear();
        let mut position = Position::default();
        let mut first_line = self.number;
        let mut too_long = false;
        let mut ended = false;
        // A bracket that begins either a list of messages or a message with its time.
        let mut opened = false;
        while !ended {
            let Some(byte) = self.next_byte()? else { break };
            if self.value.is_empty() {
                match byte {
                    b',' | b']' | b'\n' | b'\r' | b' ' | b'\t' => continue,
                    _ if is_padding(byte) => continue,
                    b'[' => {
                        opened = true;
                        continue;
                    }
                    _ => first_line = self.number,
                }
                if opened && !matches!(byte, b'{' | b'"') {
                    self.value.push(b'[');
                    position.depth = 1;
                }
            }
            ended = position.advance(byte);
            if self.value.len() < LINE_MAX { self.value.push(byte) } else { too_long = true }
        }
        let is_over = self.value.is_empty();
        Ok((!is_over).then_some(Line { number: first_line, bytes: &self.value, ended, too_long }))
    }

    fn next_byte(&mut self) -> Result<Option<u8>, ReadError> {
        let byte = loop {
            match self.text.fill_buf() {
                Ok(chunk) => break chunk.first().copied(),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        };
        self.text.consume(usize::from(byte.is_some()));
        let after_return = std::mem::replace(&mut self.after_return, byte == Some(b'\r'));
        if byte == Some(b'\r') || byte == Some(b'\n') && !after_return {
            self.number += 1;
        }
        Ok(byte)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Vec<(u64, String, bool)> {
        let mut values = JsonValues::new(Text::new(io::Cursor::new(text.as_bytes().to_vec())).unwrap());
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
