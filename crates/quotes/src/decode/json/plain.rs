//! A fast parser for plain JSON: flat objects with strings, numbers and booleans, as programs write it. It needs one pass and no allocations.
//!
//! It returns `None` for anything else, such as escapes, nesting, exponents, `null`, repeated keys and invalid JSON. The caller then uses
//! serde_json, which also reports errors. A property test checks that both parsers agree.

use super::Record;

/// Reads an object at the start of a text into an empty record. Returns the rest of the text, or `None` if the object is not plain.
pub(super) fn read<'a>(text: &'a str, record: &mut Record<'a>) -> Option<&'a str> {
    let mut reader = Reader { text, at: 0 };
    reader.expect(b'{')?;
    loop {
        let key = reader.string()?;
        reader.expect(b':')?;
        let value = reader.value()?;
        if !set(record, &key[1..key.len() - 1], value)? {
            return None;
        }
        match reader.next()? {
            b',' => {}
            b'}' => return Some(&text[reader.at..]),
            _ => return None,
        }
    }
}

/// Stores a value. Returns `false` if the key was already there.
fn set<'a>(record: &mut Record<'a>, key: &str, value: &'a str) -> Option<bool> {
    let place = match key {
        "symbol" => &mut record.symbol,
        "bid" => &mut record.bid,
        "ask" => &mut record.ask,
        "bid_size" => &mut record.bid_size,
        "ask_size" => &mut record.ask_size,
        "last" => &mut record.last,
        "last_size" => &mut record.last_size,
        "ts" => &mut record.ts,
        "id" => &mut record.id,
        "publisher" => &mut record.publisher,
        "pseq" => &mut record.pseq,
        "trade" => &mut record.trade,
        "side" => &mut record.side,
        "effect" => &mut record.effect,
        "action" => &mut record.action,
        _ => return Some(true),
    };
    Some(place.replace(value).is_none())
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

    fn expect(&mut self, expected: u8) -> Option<()> {
        (self.next()? == expected).then_some(())
    }

    /// A string including its quotes.
    fn string(&mut self) -> Option<&'a str> {
        self.expect(b'"')?;
        self.string_tail()
    }

    fn value(&mut self) -> Option<&'a str> {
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
