//! The content of an item.

use crate::{ANY_DEPTH_MAX, DecodeError, UpdateError, json::is_json, read::Reader, update::clock};

/// Inserted content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    /// The content was deleted, and only its length is left.
    Deleted,
    /// Each UTF-16 code unit counts.
    Text(&'a str),
    /// A text whose first character has two UTF-16 code units, without the first of them. Clients show U+FFFD for the
    /// other.
    HalfText(&'a str),
    /// Values, encoded one after the other. Each counts.
    Values {
        /// [`JSON`] or [`ANY`].
        kind: u8,
        /// The values without their number.
        values: &'a [u8],
    },
    /// Something that counts as one.
    Single {
        /// The type of the content.
        kind: u8,
        /// Its encoding.
        bytes: &'a [u8],
    },
}

pub(crate) const DELETED: u8 = 1;
/// JSON texts. Only old versions of Yjs have created them, but documents with them still exist.
pub(crate) const JSON: u8 = 2;
pub(crate) const BINARY: u8 = 3;
pub(crate) const TEXT: u8 = 4;
pub(crate) const EMBED: u8 = 5;
pub(crate) const FORMAT: u8 = 6;
/// A nested type, such as a map.
pub(crate) const TYPE: u8 = 7;
pub(crate) const ANY: u8 = 8;
/// A document in a document.
pub(crate) const SUBDOCUMENT: u8 = 9;

/// The text for a value that JSON cannot represent.
const UNDEFINED: &str = "undefined";

impl<'a> Content<'a> {
    /// Reads the content of a type, and returns its length.
    pub(crate) fn read(kind: u8, reader: &mut Reader<'a>) -> Result<(Self, u32), UpdateError> {
        match kind {
            DELETED => Ok((Self::Deleted, clock(reader.var_uint()?)?)),
            TEXT => {
                let text = reader.var_str()?;
                Ok((Self::Text(text), clock(utf16_len(text) as u64)?))
            }
            JSON | ANY => {
                let count = reader.count(1)?;
                let start = reader.0;
                for _ in 0..count {
                    skip_value(kind, reader)?;
                }
                let values = &start[..start.len() - reader.0.len()];
                Ok((Self::Values { kind, values }, clock(count as u64)?))
            }
            _ => {
                let start = reader.0;
                skip_single(kind, reader)?;
                let bytes = &start[..start.len() - reader.0.len()];
                Ok((Self::Single { kind, bytes }, 1))
            }
        }
    }
}

impl Content<'_> {
    /// Removes the first insertions and returns them with their number: at least one, and at most `len`, which must be
    /// less than all.
    pub(crate) fn take(&mut self, len: u32) -> (Self, u32) {
        match self {
            Self::Deleted | Self::Single { .. } => (*self, len),
            Self::Text(text) => match split_text(text, len) {
                Some((taken, rest, len)) => {
                    *self = Self::Text(rest);
                    (Self::Text(taken), len)
                }
                None => {
                    *self = Self::HalfText(text);
                    (Self::Text(HALF), 1)
                }
            },
            Self::HalfText(text) => {
                *self = Self::Text(&text[4..]);
                (Self::Text(HALF), 1)
            }
            Self::Values { kind, values } => {
                let mut reader = Reader(values);
                // They were checked before.
                let _ = (0..len).try_for_each(|_| skip_value(*kind, &mut reader));
                let (taken, rest) = values.split_at(values.len() - reader.0.len());
                let kind = *kind;
                *self = Self::Values { kind, values: rest };
                (Self::Values { kind, values: taken }, len)
            }
        }
    }
}

/// Half of a character with two UTF-16 code units.
pub(crate) const HALF: &str = "\u{fffd}";

/// Splits a text after some UTF-16 code units, or after one less to keep a character whole. Returns both parts, and the
/// length of the first. `None` if that would be empty.
fn split_text(text: &str, len: u32) -> Option<(&str, &str, u32)> {
    let (mut end, mut units) = (0, 0);
    if text.as_bytes().get(..len as usize).is_some_and(<[u8]>::is_ascii) {
        (end, units) = (len as usize, len);
    }
    for character in text[end..].chars() {
        let after = units + if character.len_utf8() == 4 { 2 } else { 1 };
        if after > len {
            break;
        }
        (end, units) = (end + character.len_utf8(), after);
    }
    let (taken, rest) = text.split_at_checked(end)?;
    (units > 0).then_some((taken, rest, units))
}

/// The number of UTF-16 code units.
pub(crate) fn utf16_len(text: &str) -> usize {
    // One for the first byte of each character, and a second one if the character has four bytes.
    text.bytes().map(|byte| usize::from(byte & 0xc0 != 0x80) + usize::from(byte >= 0xf0)).sum()
}

fn skip_value(kind: u8, reader: &mut Reader<'_>) -> Result<(), UpdateError> {
    if kind == ANY { skip_any(reader, ANY_DEPTH_MAX) } else { skip_json(reader, true) }
}

fn skip_single(kind: u8, reader: &mut Reader<'_>) -> Result<(), UpdateError> {
    match kind {
        BINARY => {
            reader.var_bytes()?;
        }
        EMBED => skip_json(reader, false)?,
        FORMAT => {
            reader.var_str()?;
            skip_json(reader, false)?;
        }
        TYPE => skip_type(reader)?,
        SUBDOCUMENT => {
            reader.var_str()?;
            skip_any(reader, ANY_DEPTH_MAX)?;
        }
        _ => return Err(UpdateError::UnknownContent(kind)),
    }
    Ok(())
}

fn skip_json(reader: &mut Reader<'_>, may_be_undefined: bool) -> Result<(), UpdateError> {
    let text = reader.var_str()?;
    if is_json(text) || may_be_undefined && text == UNDEFINED { Ok(()) } else { Err(UpdateError::InvalidJson) }
}

/// Array, map, text, XML element (with a name), XML fragment, XML hook (with a name), XML text, and the weak links of
/// `yrs`.
fn skip_type(reader: &mut Reader<'_>) -> Result<(), UpdateError> {
    match reader.u8()? {
        0 | 1 | 2 | 4 | 6 => {}
        3 | 5 => {
            reader.var_str()?;
        }
        7 => skip_weak_link(reader)?,
        _ => return Err(UpdateError::UnknownContent(TYPE)),
    }
    Ok(())
}

/// A link from one place to others in the document: flags, the start, and the end unless it is the same element.
fn skip_weak_link(reader: &mut Reader<'_>) -> Result<(), UpdateError> {
    let flags = reader.u8()?;
    let (is_range, is_root) = (flags & 0x01 != 0, flags & 0x20 != 0);
    let (start_is_open, end_is_open) = (flags & 0x08 != 0, flags & 0x10 != 0);
    let mut skip_place = |is_open: bool| -> Result<(), UpdateError> {
        if is_open && is_root {
            reader.var_str()?;
        } else {
            reader.var_uint()?;
            clock(reader.var_uint()?)?;
        }
        Ok(())
    };
    skip_place(start_is_open)?;
    if is_range || end_is_open {
        skip_place(end_is_open)?;
    }
    Ok(())
}

/// Skips a value of lib0, which is like JSON with binary data.
fn skip_any(reader: &mut Reader<'_>, depth: u32) -> Result<(), UpdateError> {
    match reader.u8()? {
        // Undefined, null, false, true.
        127 | 126 | 121 | 120 => {}
        125 => skip_var_int(reader)?,
        124 => {
            reader.take(4)?;
        }
        123 | 122 => {
            reader.take(8)?;
        }
        119 => {
            reader.var_str()?;
        }
        118 => {
            let inner = depth.checked_sub(1).ok_or(UpdateError::TooDeep)?;
            for _ in 0..reader.count(2)? {
                reader.var_str()?;
                skip_any(reader, inner)?;
            }
        }
        117 => {
            let inner = depth.checked_sub(1).ok_or(UpdateError::TooDeep)?;
            for _ in 0..reader.count(1)? {
                skip_any(reader, inner)?;
            }
        }
        116 => {
            reader.var_bytes()?;
        }
        _ => return Err(UpdateError::UnknownContent(ANY)),
    }
    Ok(())
}

/// A number with a sign: six bits in the first byte, and seven in each other.
fn skip_var_int(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    for _ in 0..8 {
        if reader.u8()? & 0x80 == 0 {
            return Ok(());
        }
    }
    Err(DecodeError::NumberTooLarge)
}
