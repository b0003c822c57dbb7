//! Converts text to UTF-8, and removes the bytes around it that are not part of it.
//!
//! Only a byte order mark selects an encoding. Other bytes pass unchanged, and the parsers check the parts that they use.

use std::borrow::Cow;
use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

/// Converts a text in memory to UTF-8 without a byte order mark. UTF-8 is neither copied nor validated.
#[must_use]
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, mark_length) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        return Cow::Borrowed(&bytes[mark_length..]);
    }
    Cow::Owned(encoding.decode_with_bom_removal(bytes).0.into_owned().into_bytes())
}

/// Like [`to_utf8`], for a stream that has a buffer already.
pub(super) fn stream_to_utf8(source: impl Read) -> impl Read {
    let decoder =
        DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build_with_buffer(source, [0; 512]);
    decoder.expect("the buffer can hold a character")
}

/// Whether a byte marks the end of a text: the zero after a string of C, or the Ctrl-Z of DOS.
#[must_use]
pub const fn is_padding(byte: u8) -> bool {
    matches!(byte, 0 | 0x1a)
}

/// A text in UTF-8 without the bytes at its end that are [padding](is_padding), and without white space between them.
#[must_use]
pub fn without_padding(text: &[u8]) -> &[u8] {
    let mut text = text;
    while let [rest @ .., last] = text.trim_ascii_end()
        && is_padding(*last)
    {
        text = rest;
    }
    text
}

/// A line without [padding](is_padding) and without a byte order mark, which concatenated files have in later lines too.
#[must_use]
pub fn bare_line(line: &[u8]) -> &[u8] {
    without_padding(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line))
}
