//! Names of instruments.

use std::{borrow::Borrow, fmt, str::FromStr};

use smol_str::SmolStr;
use tickwire_pubsub::Topic;

use crate::rejection::excerpt;

/// The name of an instrument: `[A-Za-z0-9._:/^=&-]{1,64}`, case-sensitive. Clones are cheap.
///
/// Names of up to 23 bytes are stored inline. Nearly all names are that short, so parsing a quote needs no allocation for its symbol.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Symbol(SmolStr);

/// The text is not a symbol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{seen:?} is not a symbol: 1 to 64 of the characters A-Z a-z 0-9 . _ : / - ^ = &{}", proposal(seen))]
pub struct SymbolError {
    /// The start of the text.
    pub seen: String,
}

fn proposal(seen: &str) -> String {
    Symbol::without_blanks(seen).map(|symbol| format!("; write it without spaces: {symbol}")).unwrap_or_default()
}

impl SymbolError {
    /// The error for an invalid symbol, which need not be UTF-8.
    #[must_use]
    pub fn new(seen: &[u8]) -> Self {
        Self { seen: excerpt(seen) }
    }
}

impl Symbol {
    /// The longest symbol in bytes.
    pub const MAX_BYTES: usize = 64;

    /// Parses a symbol.
    ///
    /// # Errors
    /// If the text is empty, too long or has a character that is not allowed.
    pub fn new(text: &str) -> Result<Self, SymbolError> {
        let fits =
            (1..=Self::MAX_BYTES).contains(&text.len()) && text.bytes().all(|byte| IS_SYMBOL_BYTE[usize::from(byte)]);
        if fits { Ok(Self(SmolStr::new(text))) } else { Err(SymbolError::new(text.as_bytes())) }
    }

    /// The symbol that a text with blanks probably means. The names of options are padded with them: `AAPL  240119C00190000`.
    #[must_use]
    pub fn without_blanks(text: &str) -> Option<Self> {
        let joined: String = text.split_whitespace().collect();
        Self::new(&joined).ok().filter(|_| joined != text)
    }

    /// The symbol of a ticker topic. `None` for other topics.
    #[must_use]
    pub fn from_ticker_topic(topic: &Topic) -> Option<Self> {
        Self::new(topic.strip_prefix(TICKER_PREFIX)?).ok()
    }

    /// The symbol as text.
    #[inline]
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The topic of the symbol's updates: `ticker:` and the symbol.
    #[must_use]
    pub fn ticker_topic(&self) -> Topic {
        let mut text = String::with_capacity(TICKER_PREFIX.len() + self.0.len());
        text.push_str(TICKER_PREFIX);
        text.push_str(&self.0);
        Topic::new(&text).expect("a symbol of 64 bytes fits into a topic")
    }
}

/// The beginning of the name of a delayed copy.
pub const COPY_PREFIX: &str = "DELAYED.";

/// The prefix of ticker topics.
pub const TICKER_PREFIX: &str = "ticker:";

const IS_SYMBOL_BYTE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] =
            byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b':' | b'/' | b'-' | b'^' | b'=' | b'&');
        byte += 1;
    }
    table
};

impl FromStr for Symbol {
    type Err = SymbolError;

    fn from_str(text: &str) -> Result<Self, SymbolError> {
        Self::new(text)
    }
}

impl Borrow<str> for Symbol {
    #[inline]
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Symbol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Symbol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_have_1_to_64_allowed_characters() {
        for text in ["EURUSD", "BTCUSDT.P", "a", "X:Y/Z_1-2", "^GSPC", "EURUSD=X", "M&M", &"S".repeat(64)] {
            assert_eq!(Symbol::new(text).unwrap().ticker_topic().as_str(), format!("ticker:{text}"));
        }
        for text in ["", "EUR USD", "EUR\"USD", "€", "a\n", "EUR,USD", &"S".repeat(65)] {
            assert_eq!(Symbol::new(text), Err(SymbolError::new(text.as_bytes())), "{text}");
        }
    }

    #[test]
    fn refusal_of_blanks_proposes_the_name_without_them() {
        let message = |text| Symbol::new(text).unwrap_err().to_string();
        assert!(message("AAPL  240119C00190000").ends_with("; write it without spaces: AAPL240119C00190000"));
        assert!(message("BRK\u{a0}B ").ends_with(": BRKB"));
        for text in [" ", "EUR, USD", "a name of more than forty bytes is cut in the message"] {
            assert!(!message(text).contains("without spaces"), "{text}");
        }
    }
}
