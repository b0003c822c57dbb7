//! Reads the tokens of a JSON text.

use std::borrow::Cow;

use super::{
    JsonError,
    canonicaliser::Canonicaliser,
    string::{PLAIN, escaped_char, parse_hex4, unescape},
};

/// A position in a JSON text.
pub(crate) struct Scanner<'a> {
    pub(super) text: &'a [u8],
    pub(super) at: usize,
}

/// A string in the text, including its quotes.
pub(super) struct Token {
    pub(super) start: usize,
    pub(super) end: usize,
    escapes: bool,
    pub(super) canonical: bool,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Result<Self, JsonError> {
        if u32::try_from(text.len()).is_err() {
            return Err(JsonError::TooLong);
        }
        simdutf8::basic::from_utf8(text).map_err(|_| JsonError::Utf8)?;
        Ok(Self { text, at: 0 })
    }

    pub(crate) fn skip_space(&mut self) {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.peek() {
            self.at += 1;
        }
    }

    pub(crate) fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    /// Reads this byte if it is the next one.
    pub(crate) fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    /// Reads this byte, or fails if another one is next.
    pub(crate) fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.take(byte) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Checks that only whitespace follows.
    pub(crate) fn end(&mut self) -> Result<(), JsonError> {
        self.skip_space();
        if self.at == self.text.len() { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Reads a value that starts here, and returns it in canonical form.
    pub(crate) fn value(&mut self) -> Result<Cow<'a, [u8]>, JsonError> {
        Canonicaliser::new(self).run()
    }

    /// Reads a string that starts here, and returns its unescaped text.
    pub(crate) fn text(&mut self) -> Result<Cow<'a, str>, JsonError> {
        let token = self.string()?;
        let inner = &self.text[token.start + 1..token.end - 1];
        if token.escapes {
            return String::from_utf8(unescape(inner)).map(Cow::Owned).map_err(|_| JsonError::Utf8);
        }
        std::str::from_utf8(inner).map(Cow::Borrowed).map_err(|_| JsonError::Utf8)
    }

    pub(super) fn unexpected(&self) -> JsonError {
        if self.at < self.text.len() { JsonError::Syntax { at: self.at } } else { JsonError::End }
    }

    pub(super) fn string(&mut self) -> Result<Token, JsonError> {
        let mut token = Token { start: self.at, end: self.at, escapes: false, canonical: true };
        self.expect(b'"')?;
        loop {
            let plain = self.text[self.at..].iter().take_while(|byte| PLAIN[usize::from(**byte)]).count();
            self.at += plain;
            match self.peek() {
                Some(b'"') => break,
                Some(b'\\') => {
                    token.escapes = true;
                    token.canonical &= self.escape()?;
                }
                _ => return Err(self.unexpected()),
            }
        }
        self.at += 1;
        token.end = self.at;
        Ok(token)
    }

    /// Reads an escape. Returns whether it is the canonical one.
    fn escape(&mut self) -> Result<bool, JsonError> {
        let start = self.at;
        self.at += 1;
        match self.peek() {
            Some(b'"' | b'\\' | b'b' | b'f' | b'n' | b'r' | b't') => self.at += 1,
            Some(b'/') => {
                self.at += 1;
                return Ok(false);
            }
            Some(b'u') => {
                let digits = &self.text[start + 2..];
                let unit = parse_hex4(digits).ok_or(JsonError::Syntax { at: start })?;
                let (_, len) = escaped_char(digits).ok_or(JsonError::LoneSurrogate { at: start })?;
                self.at = start + 2 + len;
                let short = matches!(unit, 0x08 | 0x09 | 0x0a | 0x0c | 0x0d);
                return Ok(unit < 0x20 && !short && !digits[..4].iter().any(u8::is_ascii_uppercase));
            }
            _ => return Err(self.unexpected()),
        }
        Ok(true)
    }

    pub(super) fn literal(&mut self, literal: &[u8]) -> Result<(), JsonError> {
        if !self.text[self.at..].starts_with(literal) {
            return Err(JsonError::Syntax { at: self.at });
        }
        self.at += literal.len();
        Ok(())
    }

    pub(super) fn number(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        let mut double = false;
        if self.take(b'.') {
            double = true;
            self.digits()?;
        }
        let exponent = self.take(b'e') || self.take(b'E');
        if exponent {
            let _sign = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        // Without an exponent, only a number with more than 300 digits can be too large.
        if exponent || (double && self.at - start > 300) {
            let number = std::str::from_utf8(&self.text[start..self.at]).map_err(|_| JsonError::Utf8)?;
            let finite = number.parse::<f64>().is_ok_and(f64::is_finite);
            return if finite { Ok(()) } else { Err(JsonError::Overflow { at: start }) };
        }
        Ok(())
    }

    /// Reads one or more digits.
    fn digits(&mut self) -> Result<(), JsonError> {
        let count = self.text[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        if count == 0 { Err(self.unexpected()) } else { Ok(()) }
    }
}
