//! A fast parser for plain JSON: flat objects with strings, numbers and booleans, as programs write it. It needs one pass and no allocations.
//!
//! It returns `None` for anything else, such as escapes, nesting, exponents, `null`, repeated keys and invalid values. The caller then uses
//! serde_json for that record, which also reports errors. A property test checks that both parsers agree.

use super::{Record, identified, ts};
use crate::{Decimal, Quote, QuoteFields, Rejection, Symbol, timestamp::quote_ts};

/// Reads an object at the start of a text, and moves the text behind it. `None` if the object is not plain.
pub(super) fn read(text: &mut &str) -> Option<Result<Quote, Rejection>> {
    let mut reader = Reader { text, at: 0 };
    let (mut texts, mut time) = (Record::default(), None);
    let [mut bid, mut ask, mut bid_size, mut ask_size, mut last, mut last_size] = [None; 6];
    reader.expect(b'{')?;
    loop {
        reader.expect(b'"')?;
        match () {
            () if reader.key(b"bid\"") => set(&mut bid, reader.decimal()?),
            () if reader.key(b"ask\"") => set(&mut ask, reader.decimal()?),
            () if reader.key(b"symbol\"") => set(&mut texts.symbol, reader.value()?),
            () if reader.key(b"ts\"") => set(&mut time, reader.time()?),
            () if reader.key(b"bid_size\"") => set(&mut bid_size, reader.decimal()?),
            () if reader.key(b"ask_size\"") => set(&mut ask_size, reader.decimal()?),
            () if reader.key(b"last\"") => set(&mut last, reader.decimal()?),
            () if reader.key(b"last_size\"") => set(&mut last_size, reader.decimal()?),
            () => set_text(&mut texts, reader.string_tail()?, reader.value()?),
        }?;
        match reader.next()? {
            b',' => {}
            b'}' => break,
            _ => return None,
        }
    }
    let symbol = Symbol::new(texts.symbol?.strip_prefix('"')?.strip_suffix('"')?).ok()?;
    let fields = QuoteFields { bid, ask, bid_size, ask_size, last, last_size, ts: time, ..QuoteFields::new(symbol) };
    *text = &text[reader.at..];
    Some(identified(&texts, fields))
}

/// `None` if the key was already there.
fn set<T>(place: &mut Option<T>, value: T) -> Option<()> {
    place.replace(value).is_none().then_some(())
}

fn set_text<'a>(record: &mut Record<'a>, quoted_key: &str, value: &'a str) -> Option<()> {
    let place = match &quoted_key[1..quoted_key.len() - 1] {
        "id" => &mut record.id,
        "publisher" => &mut record.publisher,
        "pseq" => &mut record.pseq,
        "trade" => &mut record.trade,
        "side" => &mut record.side,
        "effect" => &mut record.effect,
        "action" => &mut record.action,
        _ => return Some(()),
    };
    set(place, value)
}

/// The position of the first quote, backslash or control character. Eight bytes are checked at once.
fn plain_length(text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let (words, tail) = text.as_chunks();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // The subtraction sets the top bit of the first byte that is below the limit. It can mark later bytes wrongly, which do not count.
        let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (equal(b'"') | equal(b'\\') | below(word, b' ')) & (ONES << 7);
        if found != 0 {
            return Some(8 * index + found.trailing_zeros() as usize / 8);
        }
    }
    let in_tail = tail.iter().position(|&byte| byte == b'"' || byte == b'\\' || byte < b' ')?;
    Some(8 * words.len() + in_tail)
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    /// The next byte that is not white space.
    fn next(&mut self) -> Option<u8> {
        loop {
            let byte = self.peek()?;
            self.at += 1;
            if !matches!(byte, b' ' | b'\t' | b'\r' | b'\n') {
                return Some(byte);
            }
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    fn expect(&mut self, expected: u8) -> Option<()> {
        if self.peek() == Some(expected) {
            self.at += 1;
            return Some(());
        }
        (self.next()? == expected).then_some(())
    }

    /// Skips the rest of a key, if it is this one.
    #[inline]
    fn key<const N: usize>(&mut self, name_and_quote: &[u8; N]) -> bool {
        let is_next = self.text.as_bytes()[self.at..].first_chunk() == Some(name_and_quote);
        if is_next {
            self.at += N;
        }
        is_next
    }

    /// A colon and a number, with or without quotes.
    fn decimal(&mut self) -> Option<Decimal> {
        self.expect(b':')?;
        let is_quoted = self.next()? == b'"';
        let (number, rest) = Decimal::parse_plain(&self.text.as_bytes()[self.at - usize::from(!is_quoted)..])?;
        let rest = if is_quoted { rest.strip_prefix(b"\"")? } else { rest };
        self.at = self.text.len() - rest.len();
        Some(number)
    }

    /// A colon and a time.
    fn time(&mut self) -> Option<i64> {
        let start = self.at;
        if let Some(whole) = self.decimal().filter(|number| number.scale() == 0) {
            return quote_ts(whole.mantissa().try_into().ok()?).ok();
        }
        self.at = start;
        ts(self.value()).ok()?
    }

    /// A colon and the text of any value.
    fn value(&mut self) -> Option<&'a str> {
        self.expect(b':')?;
        match self.next()? {
            b'"' => self.string_tail(),
            b'0'..=b'9' => self.number_tail(),
            _ => self.boolean_tail(),
        }
    }

    /// The rest of `true` or `false` after its first letter. Returns the whole word.
    fn boolean_tail(&mut self) -> Option<&'a str> {
        let rest = &self.text.as_bytes()[self.at - 1..];
        let word = ["true", "false"].into_iter().find(|word| rest.starts_with(word.as_bytes()))?;
        self.at += word.len() - 1;
        Some(word)
    }

    /// The rest of a string after its opening quote. Returns the whole string.
    fn string_tail(&mut self) -> Option<&'a str> {
        let start = self.at - 1;
        let rest = &self.text.as_bytes()[self.at..];
        let length = plain_length(rest)?;
        self.at += length + 1;
        (rest[length] == b'"').then(|| &self.text[start..self.at])
    }

    /// The rest of a number after its first digit. Returns the whole number: digits, and optionally a point and more digits.
    fn number_tail(&mut self) -> Option<&'a str> {
        let start = self.at - 1;
        let leading_zero = self.text.as_bytes()[start] == b'0';
        if self.digits() > 0 && leading_zero {
            return None;
        }
        if self.peek() == Some(b'.') {
            self.at += 1;
            if self.digits() == 0 {
                return None;
            }
        }
        // The caller checks the next byte. An exponent is neither a comma nor the end of the object, so it ends the fast path.
        Some(&self.text[start..self.at])
    }

    fn digits(&mut self) -> usize {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        self.at - start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_ends_at_the_first_special_byte_in_any_position() {
        for (byte, at) in (0..=u8::MAX).flat_map(|byte| (0..19).map(move |at| (byte, at))) {
            for filler in [b' ', b'#', b']', 0xa2] {
                let mut text = [filler; 19];
                text[at] = byte;
                let is_special = byte == b'"' || byte == b'\\' || byte < b' ';
                assert_eq!(plain_length(&text), is_special.then_some(at), "{text:?}");
            }
        }
    }
}
