//! Splits text into lines.

use std::io::{self, BufRead, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::encoding::bare_line;
use super::{ReadError, Text};

/// The longest line. The longest recorded lines are order book snapshots with about 60 kB.
pub const LINE_MAX: usize = 4 << 20;

/// A line without its line end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// The line number, from 1.
    pub number: u64,
    /// The text of the line.
    pub bytes: &'a [u8],
    /// Whether a line end followed. It may be missing in the last line of a complete file, or because the file was cut.
    pub ended: bool,
    /// Whether the line was longer than [`LINE_MAX`], so that only its start is here.
    pub too_long: bool,
}

/// Reads a text line by line in constant memory.
#[derive(Debug)]
pub struct Lines {
    text: Text,
    buffer: Vec<u8>,
    number: u64,
    /// Whether the last line ended with `\r`, so that a following `\n` belongs to it. Looking for it at once would hold up a live pipe.
    after_return: bool,
    /// Whether the rest of a line that is too long still has to be skipped. Skipping it at once would never end for an endless line.
    in_long_line: bool,
}

impl Lines {
    /// Opens a file. `bytes_read` counts the bytes from the disk, which are compressed if the file is compressed.
    ///
    /// # Errors
    /// If the file cannot be opened, or its format is not supported.
    pub fn open(path: &Path, bytes_read: Arc<AtomicU64>) -> Result<Self, ReadError> {
        Ok(Self::of(Text::open_counted(path, bytes_read)?))
    }

    /// Reads from a pipe, standard input or bytes in memory.
    ///
    /// # Errors
    /// If the source cannot be read, or its format is not supported.
    pub fn new(source: impl Read + Send + 'static) -> Result<Self, ReadError> {
        Ok(Self::of(Text::new(source)?))
    }

    /// The lines of a text.
    #[must_use]
    pub fn of(text: Text) -> Self {
        Self { text, buffer: Vec::new(), number: 0, after_return: false, in_long_line: false }
    }

    /// The number of the last line that was read, from 1.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The name of the file in a zip archive.
    #[must_use]
    pub fn member(&self) -> Option<&str> {
        self.text.member()
    }

    /// The next line, or `None` at the end of the text. Blank lines are returned too. After an error there are no further lines.
    ///
    /// # Errors
    /// If the text is truncated or damaged. The unfinished line before the break is lost.
    pub fn next_line(&mut self) -> Result<Option<Line<'_>>, ReadError> {
        self.buffer.clear();
        self.number += 1;
        let mut ended = false;
        let mut too_long = false;
        while !ended && !too_long {
            let chunk = match self.text.fill_buf() {
                Ok(chunk) => chunk,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            if std::mem::take(&mut self.after_return) && chunk.first() == Some(&b'\n') {
                self.text.consume(1);
                continue;
            }
            if chunk.is_empty() {
                break;
            }
            let end = memchr::memchr2(b'\n', b'\r', chunk);
            let taken = &chunk[..end.unwrap_or(chunk.len())];
            if !self.in_long_line {
                let room = LINE_MAX.saturating_sub(self.buffer.len());
                self.buffer.extend_from_slice(&taken[..taken.len().min(room)]);
                too_long = taken.len() > room;
                ended = end.is_some();
            }
            self.in_long_line = (self.in_long_line || too_long) && end.is_none();
            self.after_return = end.is_some_and(|end| chunk[end] == b'\r');
            let consumed = taken.len() + usize::from(end.is_some());
            self.text.consume(consumed);
        }
        if !ended && self.buffer.is_empty() {
            return Ok(None);
        }
        let bytes = if too_long { &self.buffer } else { bare_line(&self.buffer) };
        Ok(Some(Line { number: self.number, bytes, ended, too_long }))
    }
}

/// Splits a text in memory into lines without their ends. A line end at the end of the text is not followed by another line.
pub fn split_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some(end) = memchr::memchr2(b'\n', b'\r', rest) else { return Some(std::mem::take(&mut rest)) };
        let line = &rest[..end];
        let length = if rest[end..].starts_with(b"\r\n") { 2 } else { 1 };
        rest = &rest[end + length..];
        Some(line)
    })
}
