//! Validates JSON from clients and converts it to one canonical form.
//!
//! Payloads are relayed between clients, so the conversion must not lose anything. The output has the same value as the input, and:
//! - no whitespace between tokens;
//! - strings in UTF-8 with only the required escapes (`\"`, `\\`, `\b`, `\f`, `\n`, `\r`, `\t`, and `\u00xx` in lower case for other control
//!   characters);
//! - numbers exactly as the sender wrote them, such as `1`, `1.0`, `1e3` or an integer of a thousand digits;
//! - only the first of several equal keys in an object. Clients differ in which one they use, so a sender could otherwise show different
//!   messages to different clients.
//!
//! The following texts are refused: invalid UTF-8, escapes of a lone surrogate, numbers with a fraction or an exponent beyond the range of a
//! double, and nesting deeper than [`DEPTH_MAX`].
//!
//! The work is linear in the length of the text and does not recurse. A text in canonical form is not copied.

mod canonicaliser;
mod scanner;
mod string;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use bytes::Bytes;

pub use self::string::write_string;
pub(crate) use self::{scanner::Scanner, string::unquote};

/// The deepest nesting of arrays and objects. Many JSON parsers recurse, so a deeper text could crash the clients that receive it.
pub const DEPTH_MAX: usize = 1000;

/// Why a text is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The text is not valid UTF-8.
    #[error("the text is not UTF-8")]
    Utf8,
    /// The text ends too early.
    #[error("the JSON text ends inside a value")]
    End,
    /// The text is longer than 4 GiB.
    #[error("the JSON text is longer than 4 GiB")]
    TooLong,
    /// The text violates the JSON grammar.
    #[error("invalid JSON at byte {at}")]
    Syntax {
        /// Offset from the start of the text.
        at: usize,
    },
    /// An escape of only one half of a surrogate pair.
    #[error("a lone surrogate escape at byte {at}")]
    LoneSurrogate {
        /// Offset from the start of the text.
        at: usize,
    },
    /// A number that does not fit into a double.
    #[error("the number at byte {at} is beyond the range of a double")]
    Overflow {
        /// Offset from the start of the text.
        at: usize,
    },
    /// Arrays and objects are nested too deeply.
    #[error("arrays and objects nest deeper than {DEPTH_MAX} at byte {at}")]
    Depth {
        /// Offset from the start of the text.
        at: usize,
    },
}

/// Validates a text with exactly one value, and returns the value in canonical form.
///
/// # Errors
/// If the text is refused, as the module describes.
pub fn canonical(text: &Bytes) -> Result<Bytes, JsonError> {
    let mut scanner = Scanner::new(text)?;
    scanner.skip_space();
    let value = scanner.value()?;
    scanner.end()?;
    Ok(shared(text, value))
}

/// Converts canonical JSON to `Bytes`. Borrowed JSON becomes a slice of `text`, without a copy.
pub(crate) fn shared(text: &Bytes, canonical: Cow<'_, [u8]>) -> Bytes {
    match canonical {
        Cow::Borrowed(part) => text.slice_ref(part),
        Cow::Owned(rewritten) => Bytes::from(rewritten),
    }
}
