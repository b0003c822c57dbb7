//! Splits JSON into quotes, in whatever way a file arranges them: one object, an array, several arrays, one object per line, or objects that span
//! several lines.
//!
//! Only strings and brackets are read here. The server validates the quotes, so that numbers keep every digit and each invalid quote is reported.

use std::io::{self, BufRead};

use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_quotes::{
    Decimal, JsonScanner, Quoting, ScanStep,
    text::{LINE_MAX, Text, is_padding},
};

use super::input::{Form, Found, InputQuote, ReadOptions, Receiver, is_crossed, shown};
use crate::failure::Failure;

/// Largest record, which is the snapshot of a deep book. A longer text is not read into memory.
const QUOTE_BYTES_MAX: usize = LINE_MAX;

/// Reads a JSON text to its end.
pub(super) fn read(text: Text, options: &ReadOptions, receiver: &mut Receiver<'_>) {
    for quote in JsonQuotes::new(text) {
        let found = match quote {
            Ok((location, text)) => {
                let fields: QuoteFields<'_> = serde_json::from_str(&text).unwrap_or_default();
                let is_crossed = fields.is_crossed();
                let is_nameless = fields.symbol.is_none() && text.starts_with('{');
                let text = match options.symbol.as_ref().filter(|_| is_nameless) {
                    Some(symbol) => with_symbol(&text, symbol),
                    None => text,
                };
                Found::Quote(InputQuote { location, text, form: Form::Json, is_crossed })
            }
            Err(error) => Found::End(Failure::failed(format!("{}: {error}", shown(options)))),
        };
        let is_end = matches!(found, Found::End(_));
        if !receiver(found) || is_end {
            return;
        }
    }
}

/// The fields that are read here. All others are passed on as they are.
#[derive(Debug, Default, Deserialize)]
struct QuoteFields<'a> {
    #[serde(borrow)]
    symbol: Option<&'a RawValue>,
    #[serde(borrow)]
    bid: Option<&'a RawValue>,
    #[serde(borrow)]
    ask: Option<&'a RawValue>,
}

impl QuoteFields<'_> {
    fn is_crossed(&self) -> bool {
        let number = |value: &RawValue| Decimal::parse_signed(value.get().trim_matches('"').as_bytes()).ok();
        is_crossed(self.bid.and_then(number), self.ask.and_then(number))
    }
}

/// Adds a symbol to an object that has none.
fn with_symbol(object: &str, symbol: &str) -> String {
    let rest = object[1..].trim_start();
    let comma = if rest.starts_with('}') { "" } else { "," };
    format!("{{\"symbol\":{}{comma}{rest}", serde_json::Value::from(symbol))
}

/// The quotes of a JSON text, each with its place. It needs memory for one quote.
pub(super) struct JsonQuotes<R> {
    scanner: JsonScanner<R>,
    /// The number of open arrays around the next quote.
    arrays: usize,
    /// How many quotes have begun.
    count: usize,
}

impl<R: BufRead> JsonQuotes<R> {
    pub(super) fn new(source: R) -> Self {
        Self { scanner: JsonScanner::new(source), arrays: 0, count: 0 }
    }

    fn next_quote(&mut self) -> io::Result<Option<(String, String)>> {
        let Some(first) = self.skip_to_quote()? else { return Ok(None) };
        self.count += 1;
        let in_array = self.arrays > 0;
        // Elements of an array are often all on one line.
        let location = if in_array { format!("quote {}", self.count) } else { format!("line {}", self.scanner.line()) };
        let mut quote = Partial::default();
        while let Some(ScanStep::More) =
            self.scanner.scan(|byte| if first == b'{' { quote.push(byte) } else { quote.push_other(byte, in_array) })?
        {
            if quote.text.len() > QUOTE_BYTES_MAX {
                let message =
                    format!("{location} has more than {QUOTE_BYTES_MAX} bytes, which is too long for a quote");
                return Err(io::Error::other(message));
            }
        }

        let Ok(text) = str::from_utf8(quote.text.trim_ascii()) else {
            return Err(io::Error::other(format!("{location} is not UTF-8 text; save the file as UTF-8")));
        };
        Ok(Some((location, text.to_owned())))
    }

    fn skip_to_quote(&mut self) -> io::Result<Option<u8>> {
        let mut padding = 0;
        self.scanner.skip_while(|byte| {
            match byte {
                b'[' => self.arrays += 1,
                b']' if self.arrays > 0 => self.arrays -= 1,
                // Some writers put a record separator (RFC 7464) before each text.
                b',' | b'\x1e' => {}
                byte if byte.is_ascii_whitespace() => {}
                // Endless padding becomes a quote that is too long.
                byte if is_padding(byte) && padding < QUOTE_BYTES_MAX => padding += 1,
                _ => return false,
            }
            true
        })
    }
}

impl<R: BufRead> Iterator for JsonQuotes<R> {
    type Item = io::Result<(String, String)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_quote().transpose()
    }
}

/// A quote that has begun.
#[derive(Default)]
struct Partial {
    text: Vec<u8>,
    /// The brackets that are open.
    open: Vec<u8>,
    quoting: Quoting,
    /// The last byte that is not white space.
    last: u8,
    begins_line: bool,
    /// Whether its first line has levels of a book. `None` until that line ends.
    has_levels: Option<bool>,
}

impl Partial {
    fn push(&mut self, byte: u8) -> ScanStep {
        self.quoting = self.quoting.after(byte);
        match byte {
            // A string cannot contain a line end, so the end of the line is missing.
            b'\n' | b'\r' if self.quoting != Quoting::Outside => return ScanStep::EndedBefore,
            _ if self.quoting != Quoting::Outside => {}
            b'\n' | b'\r' => {
                // Quotes are sent one per line.
                self.text.push(b' ');
                self.begins_line = true;
                self.has_levels.get_or_insert_with(|| has_levels(&self.text));
                return ScanStep::More;
            }
            // A line that begins with an object where none can be: the line before is broken.
            b'{' if self.begins_line && !self.may_nest_object() => return ScanStep::EndedBefore,
            b'{' | b'[' => self.open.push(byte),
            b'}' | b']' => drop(self.open.pop()),
            _ => {}
        }
        self.text.push(byte);
        if !byte.is_ascii_whitespace() {
            self.last = byte;
            self.begins_line = false;
        }
        if self.open.is_empty() { ScanStep::Complete } else { ScanStep::More }
    }

    /// The same for a text that is no object, for example a title or a broken line. The server refuses it.
    fn push_other(&mut self, byte: u8, in_array: bool) -> ScanStep {
        match byte {
            b'\n' | b'\r' => return ScanStep::EndedBefore,
            b',' | b']' if in_array && self.quoting == Quoting::Outside => return ScanStep::EndedBefore,
            b'"' => self.quoting = self.quoting.after(byte),
            _ => {}
        }
        self.text.push(byte);
        ScanStep::More
    }

    fn may_nest_object(&self) -> bool {
        self.has_levels != Some(true) && (self.open.last() == Some(&b'[') || self.last == b':')
    }
}

/// Whether a text begins like a book record. Its lists contain no objects, but a quote may have anything under the same keys.
fn has_levels(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let has = |key: &str| text.contains(&format!("\"{key}\""));
    ["bids", "asks"].into_iter().any(has) && !["bid", "ask", "last"].into_iter().any(has)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quotes(text: &str) -> Vec<(String, String)> {
        // A small buffer, so that quotes span several reads.
        let source = io::BufReader::with_capacity(7, text.as_bytes());
        JsonQuotes::new(source).map(Result::unwrap).collect()
    }

    fn texts(text: &str) -> Vec<String> {
        quotes(text).into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn every_arrangement_of_objects_is_read() {
        let (a, b) = (r#"{"symbol":"A","bid":1.10}"#, r#"{"symbol":"B","bid":2.20}"#);
        for text in [
            format!("{a}\n{b}\n"),
            format!("{a}\r{b}"),
            format!("\r\n{a}\r\n\r\n{b}"),
            format!("[{a},{b}]"),
            format!("[\n  {a},\n  {b},\n]\n"),
            format!("[{a}]\n[{b}]"),
            format!("{a},{b},"),
            format!("{a}{b}"),
            format!("\x1e{a}\n\x1e{b}\n"),
        ] {
            assert_eq!(texts(&text), [a, b], "{text:?}");
        }
        let spread = "{\n  \"symbol\": \"A\",\n  \"bid\": 1\n}\n{\n  \"symbol\": \"B\"\n}";
        assert_eq!(texts(spread), [r#"{   "symbol": "A",   "bid": 1 }"#, r#"{   "symbol": "B" }"#]);
    }

    #[test]
    fn quotes_keep_their_line_or_index() {
        let lines = quotes("{\"a\":1}\n\n{\"a\":2}\r\n{\"a\":3}\r{\"a\":4}");
        assert_eq!(
            lines.iter().map(|(location, _)| location.as_str()).collect::<Vec<_>>(),
            ["line 1", "line 3", "line 4", "line 5"]
        );
        let elements = quotes("[{\"a\":1}, {\"a\":2}]");
        assert_eq!(elements.iter().map(|(location, _)| location.as_str()).collect::<Vec<_>>(), ["quote 1", "quote 2"]);
    }

    #[test]
    fn broken_line_does_not_hide_the_next_one() {
        let good = r#"{"symbol":"B","bid":"a \"b\" {"}"#;
        for broken in ["nonsense", r#"{"symbol":"A","bid":1"#, r#"{"symbol":"A","#, r#"{"symbol":"A"#, "7", "\"x"] {
            assert_eq!(texts(&format!("{broken}\n{good}\n{broken}")), [broken, good, broken]);
        }
        assert_eq!(texts("[1,{\"a\":[1,{}]},x]"), ["1", "{\"a\":[1,{}]}", "x"]);
        assert_eq!(texts(""), [""; 0]);
    }

    #[test]
    fn book_record_that_is_cut_in_its_levels_does_not_hide_the_next_one() {
        let whole = r#"{"symbol":"A","book":"snapshot","bids":[["1","2"],[3,4]],"asks":[]}"#;
        for end in whole.find('[').unwrap()..whole.len() {
            assert_eq!(texts(&format!("{}\n{whole}\n", &whole[..end])), [&whole[..end], whole]);
        }
    }

    #[test]
    fn endless_quote_is_an_error() {
        for byte in [b'x', 0] {
            let mut quotes = JsonQuotes::new(io::BufReader::new(io::repeat(byte)));
            let error = quotes.next().unwrap().unwrap_err().to_string();
            assert!(error.contains("line 1 has more than"), "{error}");
        }
    }
}
