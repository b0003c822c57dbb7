//! Scans JSON without parsing it. The caller decides where a record ends, because publishers and recordings treat broken lines differently.

use std::io::{self, BufRead};

/// Passes over a text in constant memory, and counts its lines.
#[derive(Debug)]
pub struct JsonScanner<R> {
    source: R,
    line: u64,
    after_return: bool,
}

/// What a byte means for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanStep {
    /// The record goes on.
    More,
    /// The record is complete, including this byte.
    Complete,
    /// The record ended before this byte, which stays unread.
    EndedBefore,
}

impl<R: BufRead> JsonScanner<R> {
    /// Begins in line 1.
    pub fn new(source: R) -> Self {
        Self { source, line: 1, after_return: false }
    }

    /// The line of the next byte.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Skips the bytes between records. Returns the next one, which stays unread.
    ///
    /// # Errors
    /// If the source cannot be read.
    pub fn skip_while(&mut self, mut is_skipped: impl FnMut(u8) -> bool) -> io::Result<Option<u8>> {
        let mut next = None;
        let mut step = |byte| {
            next = (!is_skipped(byte)).then_some(byte);
            if next.is_some() { ScanStep::EndedBefore } else { ScanStep::More }
        };
        while self.scan(&mut step)? == Some(ScanStep::More) {}
        Ok(next)
    }

    /// Reads to the end of the record or of the source's buffer. Returns the last step, or `None` at the end of the text.
    ///
    /// # Errors
    /// If the source cannot be read.
    pub fn scan(&mut self, mut step: impl FnMut(u8) -> ScanStep) -> io::Result<Option<ScanStep>> {
        let chunk = match self.source.fill_buf() {
            Ok([]) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => &[],
            chunk => chunk?,
        };
        let mut read = 0;
        let mut last = ScanStep::More;
        while let (ScanStep::More, Some(&byte)) = (last, chunk.get(read)) {
            last = step(byte);
            if last != ScanStep::EndedBefore {
                read += 1;
                self.line += u64::from(byte == b'\r' || (byte == b'\n' && !self.after_return));
                self.after_return = byte == b'\r';
            }
        }
        self.source.consume(read);
        Ok(Some(last))
    }
}

/// A position relative to the strings of JSON, in which brackets mean nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Quoting {
    /// Between strings.
    #[default]
    Outside,
    /// In a string.
    Inside,
    /// In a string, after a backslash.
    Escaped,
}

impl Quoting {
    /// The position after this byte.
    #[must_use]
    pub const fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Outside, b'"') | (Self::Escaped, _) => Self::Inside,
            (Self::Inside, b'"') => Self::Outside,
            (Self::Inside, b'\\') => Self::Escaped,
            _ => self,
        }
    }
}
