//! Reads text as people store and send it: any file, pipe or request body becomes lines in UTF-8.
//!
//! - [`Text`] reads a file or any [`Read`]. It unpacks gzip and zip, and converts UTF-16. [`Lines`] splits it into lines.
//! - [`to_utf8`] converts a body that is in memory already, and [`split_lines`] splits it. Neither copies plain UTF-8.
//!
//! | input | result |
//! | --- | --- |
//! | a byte order mark | removed, also at the start of later lines, because joined files have several |
//! | UTF-16 with a byte order mark | converted. A damaged character becomes U+FFFD |
//! | UTF-16 without a mark | [`ReadError::Unsupported`] |
//! | line ends `\n`, `\r\n`, `\r` | each ends a line, also mixed in one file |
//! | zero bytes or Ctrl-Z at the end of a line | removed |
//! | gzip, with one or several members | unpacked |
//! | zip with one data file | unpacked, if it is a file. A zip archive cannot be read from a pipe, because its table of contents is at its end |
//! | bzip2, zstd, xz, 7z, rar, tar, Excel, Parquet | [`ReadError::Unsupported`], which says what to do |
//! | truncated compressed data | [`ReadError::Truncated`] after the last complete part |
//! | another code page, such as Windows-1252 | unchanged. ASCII is the same in all of them, so numbers and symbols can be read |
//!
//! # Memory
//!
//! The needed memory does not depend on the size of the input, nor on how far it unpacks: a reader keeps a few buffers of 64 KiB and
//! one line of at most [`LINE_MAX`] bytes. [`Text::read_all`] takes the limit for the whole text as an argument.

mod encoding;
mod file;
pub(crate) mod json;
mod lines;
mod unpack;
mod zip;

use std::io::{self, BufRead, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub use encoding::{bare_line, is_padding, to_utf8, without_padding};
use file::CountedFile;
pub use file::Usage;
pub use lines::{LINE_MAX, Line, Lines, split_lines};
pub use unpack::unsupported_format;

/// The reason why a text cannot be read, or not to its end.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The end of the compressed data is missing.
    #[error("the compressed data is truncated")]
    Truncated,
    /// The data is in a format that this module does not read. The text says which, and what to do.
    #[error("{0}")]
    Unsupported(String),
    /// The text is longer than the caller accepts.
    #[error("the text has more than {0} bytes")]
    TooLong(usize),
    /// The data cannot be read or is damaged.
    #[error("{0}")]
    Io(#[source] io::Error),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}

/// A text in UTF-8 without a byte order mark, whatever the source looks like.
///
/// Reading it fails with [`io::ErrorKind::UnexpectedEof`] if the source is truncated. `?` converts this to [`ReadError::Truncated`].
pub struct Text {
    reader: Box<dyn BufRead + Send>,
    member: Option<String>,
}

impl std::fmt::Debug for Text {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Text").field("member", &self.member).finish_non_exhaustive()
    }
}

impl Text {
    /// Opens a file.
    ///
    /// # Errors
    /// If the file cannot be opened, or its format is not supported.
    pub fn open(path: &Path) -> Result<Self, ReadError> {
        Self::open_counted(path, Arc::default())
    }

    /// Opens a file. `bytes_read` counts the bytes from the disk, which are compressed if the file is compressed.
    ///
    /// # Errors
    /// If the file cannot be opened, or its format is not supported.
    pub fn open_counted(path: &Path, bytes_read: Arc<AtomicU64>) -> Result<Self, ReadError> {
        Self::open_for(Usage::Few, path, bytes_read)
    }

    /// As [`Self::open_counted`], for a file that may be one of many.
    ///
    /// # Errors
    /// If the file cannot be opened, or its format is not supported.
    pub fn open_for(usage: Usage, path: &Path, bytes_read: Arc<AtomicU64>) -> Result<Self, ReadError> {
        let file = CountedFile::open(path, bytes_read.clone(), usage)?;
        let is_file = file.is_regular();
        let (head, file) = unpack::peek(file)?;
        if is_file && zip::is_zip(&head) {
            let (member, content) = zip::open_data_file(path, bytes_read, usage)?;
            return Ok(Self { member: Some(member), ..Self::decoded(content, usage)? });
        }
        Self::decoded(file, usage)
    }

    /// Reads from a pipe, standard input or bytes in memory. It waits for the first few bytes.
    ///
    /// # Errors
    /// If the source cannot be read, or its format is not supported.
    pub fn new(source: impl Read + Send + 'static) -> Result<Self, ReadError> {
        Self::decoded(source, Usage::Few)
    }

    fn decoded(source: impl Read + Send + 'static, usage: Usage) -> Result<Self, ReadError> {
        // The decoder returns only three bytes at first, which are too few for callers that look at the start of the text.
        let (_, text) = unpack::peek(encoding::stream_to_utf8(unpack::unpack(source, usage)?))?;
        Ok(Self { reader: Box::new(usage.buffered(text)), member: None })
    }

    /// The name of the file in a zip archive.
    #[must_use]
    pub fn member(&self) -> Option<&str> {
        self.member.as_deref()
    }

    /// The text without what comes after its next `max` bytes.
    #[must_use]
    pub fn up_to(self, max: u64) -> Self {
        Self { reader: Box::new(self.reader.take(max)), member: self.member }
    }

    /// Reads the rest of the text. It needs memory for at most `max` bytes.
    ///
    /// # Errors
    /// If the text is longer than `max`, or cannot be read to its end.
    pub fn read_all(self, max: usize) -> Result<Vec<u8>, ReadError> {
        let mut text = Vec::new();
        let limit = u64::try_from(max).unwrap_or(u64::MAX).saturating_add(1);
        self.reader.take(limit).read_to_end(&mut text)?;
        if text.len() > max { Err(ReadError::TooLong(max)) } else { Ok(text) }
    }
}

impl Read for Text {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

impl BufRead for Text {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.reader.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        self.reader.consume(amount);
    }
}

#[cfg(test)]
mod tests;
