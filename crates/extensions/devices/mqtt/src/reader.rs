//! Reads the fields of packets.

use crate::{DecodeError, Version};

const SHORT: DecodeError = DecodeError::malformed("a field is longer than its packet");

/// The unread part of a packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(SHORT)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        let bytes = self.take(2)?;
        Ok(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        let bytes = self.take(4)?;
        Ok(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    pub(crate) fn binary(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.u16()?;
        self.take(usize::from(len))
    }

    /// A text without the character U+0000 (MQTT-1.5.4-1, MQTT-1.5.4-2).
    pub(crate) fn text(&mut self) -> Result<&'a str, DecodeError> {
        let text = std::str::from_utf8(self.binary()?).map_err(|_| DecodeError::malformed("a text is not UTF-8"))?;
        if text.contains('\0') { Err(DecodeError::malformed("a text contains the character U+0000")) } else { Ok(text) }
    }

    /// A packet identifier, which is never 0 (MQTT-2.2.1-3).
    pub(crate) fn packet_id(&mut self) -> Result<u16, DecodeError> {
        match self.u16()? {
            0 => Err(DecodeError::protocol("the packet identifier is 0")),
            id => Ok(id),
        }
    }

    /// The length in the header of a packet. Before version 5 it may have more bytes than necessary.
    pub(crate) fn remaining_length(&mut self, version: Version) -> Result<u32, DecodeError> {
        let (value, len) = variable(self.0)?.ok_or(SHORT)?;
        let bytes = self.take(len)?;
        if version == Version::V5 && matches!(bytes, [_, .., 0]) {
            return Err(DecodeError::malformed("a length has more bytes than necessary"));
        }
        Ok(value)
    }

    /// A number of one to four bytes in a packet of version 5 (MQTT-1.5.5-1).
    pub(crate) fn variable(&mut self) -> Result<u32, DecodeError> {
        self.remaining_length(Version::V5)
    }
}

/// Reads a number of one to four bytes, and its length. `None` if bytes are missing.
pub(crate) fn variable(bytes: &[u8]) -> Result<Option<(u32, usize)>, DecodeError> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(4).enumerate() {
        value |= u32::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
        }
    }
    if bytes.len() < 4 { Ok(None) } else { Err(DecodeError::malformed("a length has more than four bytes")) }
}
