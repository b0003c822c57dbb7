//! A fast parser for plain JSON: flat objects with strings, numbers and booleans, as programs write it. It needs one pass and no allocations.
//!
//! It returns `None` for anything else, such as escapes, nesting, signs, exponents, `null`, named fields, repeated keys and
//! invalid values. The caller then uses serde_json for that record, which also reports errors. A property test checks
//! that both parsers agree.

use super::{OtherKeys, Record, identify, ts, unquoted, validate};
use crate::{Decimal, Field, Quote, QuoteFields, Rejection, Symbol, timestamp::quote_ts};

/// Reads an object at the start of a text, and moves the text behind it. `None` if the object is not plain.
pub(super) fn read(text: &mut &str, keys: &mut OtherKeys) -> Option<Result<Quote, Rejection>> {
    let mut reader = Reader(text.as_bytes());
    let mut symbol = None;
    let mut time = None;
    let mut texts: Option<Record<'_>> = None;
    let mut numbers = [None; Field::ALL.len()];
    reader.expect(b'{')?;
    loop {
        reader.expect(b'"')?;
        match reader.key() {
            Key::Number(field) => set(&mut numbers[field as usize], reader.decimal()?),
            Key::Symbol => set(&mut symbol, reader.string(text)?),
            Key::Time => set(&mut time, reader.time(text)?),
            Key::Trade => set(&mut texts.get_or_insert_default().trade, reader.value(text)?),
            Key::Side => set(&mut texts.get_or_insert_default().side, reader.value(text)?),
            Key::Other => set_text(texts.get_or_insert_default(), reader.string_tail(text)?, reader.value(text)?, keys),
        }?;
        if reader.expect(b',').is_none() {
            break;
        }
    }
    reader.expect(b'}')?;

    // In the order in which `Field` declares them.
    let [bid, ask, bid_size, ask_size, last, last_size] = numbers;
    if texts.as_ref().is_some_and(|texts| texts.trade.is_none() && bid.or(ask).or(last).is_none()) {
        // It may be a book record without levels.
        return None;
    }
    let is_zero = |price: Option<Decimal>| price.is_some_and(Decimal::is_zero);
    if !keys.names.signed().is_empty() && (is_zero(bid) || is_zero(ask) || is_zero(last)) {
        // Its meaning depends on the symbol.
        return None;
    }

    let symbol = Symbol::new(symbol?).ok()?;
    let mut fields =
        QuoteFields { bid, ask, bid_size, ask_size, last, last_size, ts: time, ..QuoteFields::new(symbol) };
    *text = &text[reader.position_in(text)..];
    let Some(texts) = &texts else { return Some(Quote::new(fields)) };
    if let Err(rejection) = identify(texts, &mut fields, keys) {
        return Some(Err(rejection));
    }
    Some(validate(texts, fields))
}

/// The keys that most records have.
enum Key {
    Number(Field),
    Symbol,
    Time,
    Trade,
    Side,
    /// Any other key. The reader is still at its start.
    Other,
}

/// `None` if the key was already there.
fn set<T>(place: &mut Option<T>, value: T) -> Option<()> {
    place.replace(value).is_none().then_some(())
}

fn set_text<'a>(record: &mut Record<'a>, key: &str, value: &'a str, keys: &mut OtherKeys) -> Option<()> {
    let place = match key {
        "id" => &mut record.id,
        "publisher" => &mut record.publisher,
        "pseq" => &mut record.pseq,
        "effect" => &mut record.effect,
        "action" => &mut record.action,
        "auction" => &mut record.auction,
        "status" => &mut record.status,
        "reason" => &mut record.reason,
        _ => return set_unread(record, key, value, keys),
    };
    set(place, value)
}

fn set_unread<'a>(record: &mut Record<'a>, key: &str, value: &'a str, keys: &mut OtherKeys) -> Option<()> {
    if keys.names.contains(key) {
        return None;
    }

    if let Some(meant) = keys.note_unread(key) {
        record.misnamed.note(meant, unquoted(value).as_bytes());
    }
    Some(())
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

/// The unread end of a text. Methods that return a part of it need the whole `text`. All are inlined, so that the reader stays in registers.
#[derive(Clone, Copy)]
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    fn position_in(self, text: &str) -> usize {
        text.len() - self.0.len()
    }

    /// Skips these bytes, if they are next.
    #[inline(always)]
    fn skip<const N: usize>(&mut self, bytes: &[u8; N]) -> bool {
        // The compiler leaves `strip_prefix` as a call, and a record has dozens of them.
        match self.0.split_first_chunk::<N>() {
            Some((first, rest)) if first == bytes => {
                self.0 = rest;
                true
            }
            _ => false,
        }
    }

    #[inline(always)]
    fn skip_blanks(&mut self) {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.0 {
            self.0 = rest;
        }
    }

    /// Skips white space, and then this byte if it is next.
    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Option<()> {
        if self.skip(&[byte]) {
            return Some(());
        }
        self.skip_blanks();
        self.skip(&[byte]).then_some(())
    }

    /// The rest of a key after its opening quote.
    #[inline(always)]
    fn key(&mut self) -> Key {
        match self.0.first() {
            Some(b'b') if self.skip(b"bid\"") => Key::Number(Field::Bid),
            Some(b'b') if self.skip(b"bid_size\"") => Key::Number(Field::BidSize),
            Some(b'a') if self.skip(b"ask\"") => Key::Number(Field::Ask),
            Some(b'a') if self.skip(b"ask_size\"") => Key::Number(Field::AskSize),
            Some(b'l') if self.skip(b"last\"") => Key::Number(Field::Last),
            Some(b'l') if self.skip(b"last_size\"") => Key::Number(Field::LastSize),
            Some(b's') if self.skip(b"symbol\"") => Key::Symbol,
            Some(b's') if self.skip(b"side\"") => Key::Side,
            Some(b't') if self.skip(b"ts\"") => Key::Time,
            Some(b't') if self.skip(b"trade\"") => Key::Trade,
            _ => Key::Other,
        }
    }

    /// A colon and a number, with or without quotes.
    #[inline(always)]
    fn decimal(&mut self) -> Option<Decimal> {
        let is_quoted = self.skip(b":\"") || {
            self.expect(b':')?;
            self.expect(b'"').is_some()
        };
        let number;
        (number, self.0) = Decimal::parse_plain(self.0)?;
        (!is_quoted || self.skip(b"\"")).then_some(number)
    }

    /// A colon and a time.
    #[inline(always)]
    fn time(&mut self, text: &'a str) -> Option<i64> {
        let start = *self;
        if let Some(whole) = self.decimal().filter(|number| number.scale() == 0) {
            return quote_ts(whole.mantissa().try_into().ok()?).ok();
        }
        *self = start;
        ts(self.value(text)).ok()?
    }

    /// A colon and a string. Returns its content.
    #[inline(always)]
    fn string(&mut self, text: &'a str) -> Option<&'a str> {
        self.expect(b':')?;
        self.expect(b'"')?;
        self.string_tail(text)
    }

    /// The rest of a string after its opening quote. Returns its content.
    #[inline(always)]
    fn string_tail(&mut self, text: &'a str) -> Option<&'a str> {
        let start = self.position_in(text);
        let length = plain_length(self.0)?;
        let [b'"', rest @ ..] = &self.0[length..] else { return None };
        self.0 = rest;
        text.get(start..start + length)
    }

    /// A colon and the text of any value.
    #[inline(always)]
    fn value(&mut self, text: &'a str) -> Option<&'a str> {
        self.expect(b':')?;
        self.skip_blanks();
        let start = self.position_in(text);
        if self.skip(b"\"") {
            self.string_tail(text)?;
        } else if !self.skip(b"true") && !self.skip(b"false") {
            self.0 = after_number(self.0)?;
        }
        text.get(start..self.position_in(text))
    }
}

/// Skips digits, and optionally a point and more digits. An exponent is neither a comma nor the end of the object, so it ends the fast path.
fn after_number(text: &[u8]) -> Option<&[u8]> {
    let rest = if let [b'0', rest @ ..] = text { rest } else { after_digits(text)? };
    if let [b'.', fraction @ ..] = rest { after_digits(fraction) } else { Some(rest) }
}

fn after_digits(text: &[u8]) -> Option<&[u8]> {
    let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    (count > 0).then(|| &text[count..])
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
