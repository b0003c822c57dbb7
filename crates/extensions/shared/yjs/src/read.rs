//! Reads the encoding of lib0, on which all messages of Yjs are built.

use crate::DecodeError;

/// The largest integer that JavaScript represents exactly.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// The unread part of some input.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let short = DecodeError::Truncated { claimed: len as u64, left: self.0.len() };
        let (taken, rest) = self.0.split_at_checked(len).ok_or(short)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    /// A number of up to 53 bits, seven in each byte, lowest first.
    pub(crate) fn var_uint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..56).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return if value <= NUMBER_MAX { Ok(value) } else { Err(DecodeError::NumberTooLarge) };
            }
        }
        Err(DecodeError::NumberTooLarge)
    }

    /// The number of entries that follow, of which each has at least `size_min` bytes. So no count is larger than its
    /// input.
    pub(crate) fn count(&mut self, size_min: usize) -> Result<usize, DecodeError> {
        let claimed = self.var_uint()?;
        match usize::try_from(claimed) {
            Ok(count) if count <= self.0.len() / size_min => Ok(count),
            _ => Err(DecodeError::Truncated { claimed, left: self.0.len() }),
        }
    }

    pub(crate) fn var_bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.count(1)?;
        self.take(len)
    }

    pub(crate) fn var_str(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.var_bytes()?).map_err(|_| DecodeError::NotUtf8)
    }
}
