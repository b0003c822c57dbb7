//! Converts UTF-16 to UTF-8, and removes byte order marks.

use std::borrow::Cow;
use std::io::{self, BufRead, Read};

use super::unpack::peek;
use super::{ReadError, Usage};

pub(super) const UTF8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// An encoding that a text shows by its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// UTF-8, or a code page that is ASCII in its lower half.
    Utf8,
    Utf16 {
        big_endian: bool,
    },
}

impl Encoding {
    /// Detects the encoding, and returns the length of the byte order mark. UTF-16 without a mark shows by the zeros beside its first two
    /// characters, since the texts of this product begin with ASCII.
    fn detect(head: &[u8]) -> (Self, usize) {
        let utf16 = |big_endian| Self::Utf16 { big_endian };
        match head {
            [0xef, 0xbb, 0xbf, ..] => (Self::Utf8, 3),
            [0xff, 0xfe, ..] => (utf16(false), 2),
            [0xfe, 0xff, ..] => (utf16(true), 2),
            [1..=127, 0, 1..=127, 0, ..] | [1..=127, 0] => (utf16(false), 0),
            [0, 1..=127, 0, 1..=127, ..] | [0, 1..=127] => (utf16(true), 0),
            _ => (Self::Utf8, 0),
        }
    }
}

/// Converts a text in memory to UTF-8 without a byte order mark. Plain UTF-8 is not copied. A character that is cut off at the end of
/// UTF-16 becomes U+FFFD.
#[must_use]
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, mark) = Encoding::detect(bytes);
    let text = &bytes[mark..];
    match encoding {
        Encoding::Utf8 => Cow::Borrowed(text),
        Encoding::Utf16 { big_endian } => {
            let mut decoder = Utf16Decoder { big_endian, ..Utf16Decoder::default() };
            let mut converted = Vec::with_capacity(text.len());
            decoder.push(text, &mut converted);
            if !decoder.is_complete() {
                append(char::REPLACEMENT_CHARACTER, &mut converted);
            }
            Cow::Owned(converted)
        }
    }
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

/// Converts a stream to UTF-8 without a byte order mark.
pub(super) fn decode(source: Box<dyn BufRead + Send>, usage: Usage) -> Result<Box<dyn BufRead + Send>, ReadError> {
    let (head, mut source) = peek(source)?;
    let (encoding, mark) = Encoding::detect(&head);
    source.consume(mark);
    Ok(match encoding {
        Encoding::Utf8 => Box::new(source),
        Encoding::Utf16 { big_endian } => {
            let decoder = Utf16Decoder { big_endian, ..Utf16Decoder::default() };
            Box::new(usage.buffered(Utf16Reader { source, decoder, converted: Vec::new(), taken: 0 }))
        }
    })
}

/// Converts UTF-16 piece by piece. A piece may end in the middle of a character.
#[derive(Debug, Default)]
struct Utf16Decoder {
    big_endian: bool,
    /// The first byte of a unit whose second byte is not there yet.
    half_unit: Option<u8>,
    /// The first unit of a pair whose second unit is not there yet.
    high_surrogate: Option<u16>,
}

impl Utf16Decoder {
    fn push(&mut self, bytes: &[u8], converted: &mut Vec<u8>) {
        for &byte in bytes {
            let Some(first) = self.half_unit.take() else {
                self.half_unit = Some(byte);
                continue;
            };
            let unit = if self.big_endian { [first, byte] } else { [byte, first] };
            self.push_unit(u16::from_be_bytes(unit), converted);
        }
    }

    fn push_unit(&mut self, unit: u16, converted: &mut Vec<u8>) {
        const HIGH_SURROGATES: std::ops::Range<u16> = 0xd800..0xdc00;
        let high = self.high_surrogate.take();
        if high.is_none() && HIGH_SURROGATES.contains(&unit) {
            self.high_surrogate = Some(unit);
            return;
        }
        for decoded in char::decode_utf16(high.into_iter().chain([unit])) {
            append(decoded.unwrap_or(char::REPLACEMENT_CHARACTER), converted);
        }
    }

    fn is_complete(&self) -> bool {
        self.half_unit.is_none() && self.high_surrogate.is_none()
    }
}

fn append(character: char, text: &mut Vec<u8>) {
    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}

struct Utf16Reader<R> {
    source: R,
    decoder: Utf16Decoder,
    converted: Vec<u8>,
    /// How much of `converted` was read.
    taken: usize,
}

impl<R: BufRead> Read for Utf16Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.converted.len() {
            self.converted.clear();
            self.taken = 0;
            let chunk = self.source.fill_buf()?;
            if chunk.is_empty() {
                return if self.decoder.is_complete() { Ok(0) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
            self.decoder.push(chunk, &mut self.converted);
            let length = chunk.len();
            self.source.consume(length);
        }
        let count = (&self.converted[self.taken..]).read(buffer)?;
        self.taken += count;
        Ok(count)
    }
}
