//! Joins the lines of a row whose cell in quotes has line breaks.
//!
//! An empty line follows the row for each joined line, so the later lines keep their numbers.

use std::collections::VecDeque;

use super::{
    LINE_BYTES_MAX,
    cells::{Cells, Delimiter},
};
use crate::text::{Line, Lines, ReadError, split_lines};

/// The most lines that a cell in quotes can have. Otherwise a single stray quote could hide the rest of a table.
const CELL_LINES_MAX: usize = 100;

/// The delimiters that are tried if the layout is not known.
pub(crate) const ANY_DELIMITER: &[Delimiter] =
    &[Delimiter::Byte(b','), Delimiter::Byte(b';'), Delimiter::Byte(b'\t'), Delimiter::Byte(b'|')];

fn has_odd_quotes(line: &[u8]) -> bool {
    memchr::memchr_iter(b'"', line).count() % 2 == 1
}

/// The delimiters with which a line ends within a cell.
fn open_with<'a>(line: &'a [u8], delimiters: &'a [Delimiter]) -> impl Iterator<Item = Delimiter> + 'a {
    let delimiters = if has_odd_quotes(line) { delimiters } else { &[] };
    delimiters.iter().copied().filter(move |delimiter| !Cells::new(line, *delimiter).are_complete())
}

/// The row at the start of a text.
fn first_record<'a>(text: &'a [u8], delimiters: &[Delimiter]) -> &'a [u8] {
    let mut ends = memchr::memchr2_iter(b'\n', b'\r', text).chain([text.len()]);
    let line = &text[..ends.next().unwrap_or_default()];
    if open_with(line, delimiters).next().is_none() {
        return line;
    }
    let mut start = line.len();
    for end in ends.take(CELL_LINES_MAX - 1) {
        if has_odd_quotes(&text[start..end]) {
            // The cell can end only here. If it does not, its first quote is a part of the text.
            let record = &text[..end];
            let is_closed = open_with(line, delimiters).any(|delimiter| Cells::new(record, delimiter).are_complete());
            return if is_closed { record } else { line };
        }
        start = end;
    }
    line
}

/// The rows of a text in memory.
pub(crate) fn split_records<'a>(text: &'a [u8], delimiters: &'a [Delimiter]) -> impl Iterator<Item = &'a [u8]> {
    let has_quotes = memchr::memchr(b'"', text).is_some();
    let mut start = 0;
    let mut record_end = 0;
    split_lines(text).map(move |line| {
        if !has_quotes {
            return line;
        }
        let record = if start < record_end { &[] } else { first_record(&text[start..], delimiters) };
        record_end = record_end.max(start + record.len());
        start += line.len();
        start += if text[start..].starts_with(b"\r\n") { 2 } else { 1 };
        record
    })
}

/// Reads the rows of a file or pipe in constant memory.
#[derive(Debug)]
pub struct Records {
    lines: Lines,
    current: OwnedLine,
    number: u64,
    /// The lines that were read in search of the end of a cell, and the error that ended the search.
    ahead: VecDeque<OwnedLine>,
    error: Option<ReadError>,
}

#[derive(Debug, Default)]
struct OwnedLine {
    bytes: Vec<u8>,
    ended: bool,
    too_long: bool,
}

impl OwnedLine {
    /// Returns `false` at the end of the text.
    fn read(&mut self, lines: &mut Lines) -> Result<bool, ReadError> {
        let Some(line) = lines.next_line()? else { return Ok(false) };
        line.bytes.clone_into(&mut self.bytes);
        self.ended = line.ended;
        self.too_long = line.too_long;
        Ok(true)
    }
}

impl Records {
    /// The rows of these lines, of which none has been read.
    #[must_use]
    pub fn new(lines: Lines) -> Self {
        Self { lines, current: OwnedLine::default(), number: 0, ahead: VecDeque::new(), error: None }
    }

    /// The number of the line on which the last row begins.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// As [`Lines::next_line`].
    ///
    /// # Errors
    /// If the text is truncated or damaged.
    pub fn next_line(&mut self) -> Result<Option<Line<'_>>, ReadError> {
        self.number += 1;
        if let Some(line) = self.ahead.pop_front() {
            self.current = line;
        } else if let Some(error) = self.error.take() {
            return Err(error);
        } else if !self.current.read(&mut self.lines)? {
            return Ok(None);
        }
        // Of the lines ahead, only the last one can have an open cell.
        if self.error.is_none() && open_with(&self.current.bytes, ANY_DELIMITER).next().is_some() {
            self.error = self.join().err();
        }
        let OwnedLine { ref bytes, ended, too_long } = self.current;
        Ok(Some(Line { number: self.number, bytes, ended, too_long }))
    }

    fn join(&mut self) -> Result<(), ReadError> {
        let mut text = self.current.bytes.clone();
        let mut can_end = false;
        while !can_end {
            let mut line = OwnedLine::default();
            if self.ahead.len() + 1 >= CELL_LINES_MAX || text.len() > LINE_BYTES_MAX || !line.read(&mut self.lines)? {
                return Ok(());
            }
            can_end = has_odd_quotes(&line.bytes);
            text.push(b'\n');
            text.extend_from_slice(&line.bytes);
            self.ahead.push_back(line);
        }
        if first_record(&text, ANY_DELIMITER).len() == text.len() {
            self.current.bytes = text;
            self.ahead.iter_mut().for_each(|line| line.bytes.clear());
        }
        Ok(())
    }
}
