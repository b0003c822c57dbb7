//! Updates that were checked.

use bytes::Bytes;

use crate::{
    UpdateError,
    block::{Body, read_blocks},
    ranges::{ClockRange, push_range},
    read::Reader,
};

/// The maximum of a clock, which counts the insertions of a client: two billion letters. `yrs` calculates with 32 bits
/// and a sign.
pub const CLOCK_MAX: u32 = i32::MAX as u32;

/// How deep values may be nested. Clients decode them with recursion.
pub const ANY_DEPTH_MAX: u32 = 64;

/// An update in version 1 of the encoding that every client can read.
///
/// Reading needs no memory, and time in proportion to the length. Counts, lengths and clocks are checked before they
/// are used, because an update of 8 bytes that claims 400 million clients makes other implementations allocate 526 MB.
///
/// Some updates would make clients fail each time they load the document. They are refused too: texts that should be
/// JSON and are not, and references to later insertions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    bytes: Bytes,
    is_empty: bool,
}

impl Update {
    /// Checks the bytes of a client.
    pub fn check(bytes: Bytes) -> Result<Self, UpdateError> {
        let mut reader = Reader(&bytes);
        let mut is_empty = true;
        read_blocks(&mut reader, |_| is_empty = false)?;
        read_deletions(&mut reader, |_| is_empty = false)?;
        match reader.0.len() {
            0 => Ok(Self { bytes, is_empty }),
            left => Err(UpdateError::TrailingBytes(left)),
        }
    }

    /// An update that contains something, written by this crate.
    pub(crate) fn checked(bytes: Bytes) -> Self {
        Self { bytes, is_empty: false }
    }

    /// The bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether it changes nothing. Clients answer with such an update if the server has everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// The insertions of each client.
    #[must_use]
    pub fn insertions(&self) -> Vec<ClockRange> {
        insertions(&self.bytes)
    }
}

/// The insertions of checked updates that follow each other.
pub(crate) fn insertions(updates: &[u8]) -> Vec<ClockRange> {
    let mut ranges = Vec::new();
    let mut reader = Reader(updates);
    while !reader.is_empty() {
        let is_read = read_blocks(&mut reader, |block| {
            if block.body != Body::Gap {
                push_range(&mut ranges, block.range());
            }
        });
        if is_read.and_then(|()| read_deletions(&mut reader, |_| {})).is_err() {
            break;
        }
    }
    ranges
}

/// The deletions at the end of a checked update, and of the updates that follow.
pub(crate) fn deletions(end: &[u8], updates: &[u8]) -> Vec<ClockRange> {
    let mut ranges = Vec::new();
    let mut is_read = read_deletions(&mut Reader(end), |range| ranges.push(range));
    let mut reader = Reader(updates);
    while !reader.is_empty() && is_read.is_ok() {
        is_read = read_blocks(&mut reader, |_| {});
        is_read = is_read.and_then(|()| read_deletions(&mut reader, |range| ranges.push(range)));
    }
    ranges
}

/// Reads the deletions at the end of an update, and calls `found` with each range.
pub(crate) fn read_deletions(reader: &mut Reader<'_>, mut found: impl FnMut(ClockRange)) -> Result<(), UpdateError> {
    for _ in 0..reader.count(2)? {
        let client = reader.var_uint()?;
        for _ in 0..reader.count(2)? {
            let start = clock(reader.var_uint()?)?;
            let end = clock(u64::from(start) + reader.var_uint()?)?;
            if start == end {
                return Err(UpdateError::EmptyBlock);
            }
            found(ClockRange { client, start, end });
        }
    }
    Ok(())
}

/// Checks a clock or a length.
pub(crate) fn clock(value: u64) -> Result<u32, UpdateError> {
    match u32::try_from(value) {
        Ok(clock) if clock <= CLOCK_MAX => Ok(clock),
        _ => Err(UpdateError::ClockTooLarge(value)),
    }
}

#[cfg(test)]
mod tests;
