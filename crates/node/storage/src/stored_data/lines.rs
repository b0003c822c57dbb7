//! Reads the lines of an export in bounded memory, whatever the input is.

use std::io::{BufRead, Read as _};

use tickwire_market::text::bare_line;
use tickwire_store::Entry;

use super::{ExportSummary, Line, StoredDataError, checks::ExportVerifier};

/// The beginning of a line that is checked before the rest is read. The longest key and the stamp fit into it.
const HEAD_BYTES: u64 = 32 << 10;

/// The largest value is a document of 48 MiB, which takes 64 MiB in Base64. Merging the two sides of a network
/// partition can double it.
const LINE_BYTES_MAX: u64 = 130 << 20;

/// The most characters of a message of the JSON parser, which repeats the input.
const MESSAGE_CHARS_MAX: usize = 200;

const EXPECTED: &str = "expected a line of `tickwire store export`";

/// Reads one or more exports, and proves that those with checksums are whole.
///
/// # Errors
/// If the input is empty, truncated or damaged, or cannot be read.
pub fn verify_export(input: impl BufRead) -> Result<ExportSummary, StoredDataError> {
    let mut lines = ExportLines::new(input);
    let mut verifier = ExportVerifier::default();
    while let Some(line) = lines.next_line()? {
        let verified = verifier.add(&line);
        line.into_entry().and(verified).map_err(|reason| lines.refuse(reason))?;
    }
    verifier.finish().map_err(|reason| lines.refuse(reason))
}

/// Reads an export without looking at its checksums.
///
/// # Errors
/// If a line is malformed, or the input cannot be read.
pub fn check_export_syntax(input: impl BufRead) -> Result<(), StoredDataError> {
    ExportLines::new(input).try_for_each(|entry| entry.map(drop))
}

/// The entries of an export.
pub(super) struct ExportLines<R> {
    input: R,
    number: u64,
    /// A terminal would wait for more input after its end.
    has_ended: bool,
}

impl<R: BufRead> ExportLines<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, number: 0, has_ended: false }
    }

    fn next_line(&mut self) -> Result<Option<Line>, StoredDataError> {
        while !self.has_ended {
            let line = self.read_line()?;
            let text = content(&line);
            if !text.is_empty() {
                return parse(text).map(Some).map_err(|reason| self.refuse(reason));
            }
        }
        Ok(None)
    }

    fn read_line(&mut self) -> Result<Vec<u8>, StoredDataError> {
        self.number += 1;
        let mut line = Vec::new();
        if self.read_until_newline(&mut line, HEAD_BYTES)? {
            return Ok(line);
        }
        if !can_begin_entry(content(&line)) {
            return Err(self.refuse(wrong_format(&line).unwrap_or_else(|| format!("not an entry; {EXPECTED}"))));
        }
        if self.read_until_newline(&mut line, LINE_BYTES_MAX - HEAD_BYTES)? {
            return Ok(line);
        }
        Err(self.refuse(format!("longer than {} MiB; {EXPECTED}", LINE_BYTES_MAX >> 20)))
    }

    /// Returns whether the line has ended within the limit.
    fn read_until_newline(&mut self, line: &mut Vec<u8>, limit: u64) -> Result<bool, StoredDataError> {
        let read = (&mut self.input).take(limit).read_until(b'\n', line)?;
        let is_whole = line.ends_with(b"\n");
        self.has_ended = !is_whole && (read as u64) < limit;
        Ok(is_whole || self.has_ended)
    }

    fn refuse(&self, reason: String) -> StoredDataError {
        StoredDataError::Line { line: self.number, reason }
    }
}

impl<R: BufRead> Iterator for ExportLines<R> {
    type Item = Result<Entry, StoredDataError>;

    fn next(&mut self) -> Option<Self::Item> {
        let line = self.next_line().transpose()?;
        Some(line.and_then(|line| line.into_entry().map_err(|reason| self.refuse(reason))))
    }
}

fn content(line: &[u8]) -> &[u8] {
    bare_line(line).trim_ascii()
}

/// Whether a long line is worth reading: it begins with a field of an entry, and its value has begun.
fn can_begin_entry(head: &[u8]) -> bool {
    let Some(fields) = head.strip_prefix(b"{").map(<[u8]>::trim_ascii_start) else { return false };
    let names = ["\"key\"", "\"binary_key\"", "\"stamp\"", "\"value\"", "\"check\""];
    names.iter().any(|name| fields.starts_with(name.as_bytes())) && String::from_utf8_lossy(head).contains("\"value\"")
}

fn parse(text: &[u8]) -> Result<Line, String> {
    serde_json::from_slice(text).map_err(|error| {
        let message: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        let hint = if error.is_eof() && text.starts_with(b"{\"") { "the line is truncated" } else { EXPECTED };
        wrong_format(text).unwrap_or_else(|| format!("{message}; {hint}"))
    })
}

/// Recognizes files that are often confused with an export, and gives advice for each.
fn wrong_format(beginning: &[u8]) -> Option<String> {
    let reason = match beginning {
        [0x1f, 0x8b, ..] => "the input is compressed with gzip: decompress it with `gzip -dc`",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the input is in UTF-16: convert it to UTF-8",
        [b'P', b'G', b'D', b'M', b'P', ..] => "the input is a dump of PostgreSQL: restore it with `pg_restore`",
        [b'R', b'E', b'D', b'I', b'S', ..] => "the input is a snapshot of Redis: start Redis with it",
        [b'r', b'e', b'd', b'b', ..] => "the input is the file of a store: put it into the directory of `store.path`",
        _ => return None,
    };
    Some(reason.to_owned())
}
