//! Finds the received messages in the lines of a recording.

use std::{
    borrow::Cow,
    io::{BufRead as _, Read as _},
    path::Path,
};

use tickwire_feeds::Reader;
use tickwire_quotes::text::{ReadError, Text, split_lines, without_padding};

use super::report::Report;

/// Room for the longest message of a venue, and for escapes in it.
const LINE_BYTES_MAX: usize = 64 << 20;

pub(super) fn read(path: &Path, reader: &mut Reader, report: &mut Report) -> Result<(), ReadError> {
    let mut text = if path == Path::new("-") { Text::new(std::io::stdin()) } else { Text::open(path) }?;
    let mut buffer = Vec::new();
    let mut number = 0_u64;
    while !report.is_done() && (&mut text).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut buffer)? > 0 {
        if buffer.len() == LINE_BYTES_MAX {
            return Err(ReadError::TooLong(LINE_BYTES_MAX));
        }
        for line in split_lines(&buffer) {
            number += 1;
            let line = without_padding(line).trim_ascii();
            let place = format!("line {number}");
            if let Some((url, body)) = response(line) {
                reader.read_response(url, &body, &mut |event| report.print(&place, &event));
            } else if let Some(message) = received(line) {
                reader.read(&message, 0, &mut |event| report.print(&place, &event));
            }
        }
        buffer.clear();
    }
    Ok(())
}

/// The address and the body of an HTTP response: `URL -> BODY`.
fn response(line: &[u8]) -> Option<(&str, Cow<'_, [u8]>)> {
    let (url, rest) = line.starts_with(b"http").then(|| std::str::from_utf8(line))?.ok()?.split_once(" -> ")?;
    Some((url, received(rest.as_bytes())?))
}

/// The message without the time before it. A line that begins with an address has what the client did.
fn received(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    if line.is_empty() || ["ws://", "wss://", "http://", "https://"].iter().any(|it| line.starts_with(it.as_bytes())) {
        return None;
    }
    let time_bytes = line.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'.')).count();
    let message = match &line[time_bytes..] {
        [b':' | b' ' | b'\t', rest @ ..] => rest.trim_ascii_start(),
        _ => line,
    };
    Some(python_bytes(message).map_or(Cow::Borrowed(message), Cow::Owned))
}

/// A binary message as Python prints it: `b'…'`.
fn python_bytes(literal: &[u8]) -> Option<Vec<u8>> {
    let [b'b', b'\'' | b'"', content @ .., b'\'' | b'"'] = literal else { return None };
    let mut rest = content.iter().copied();
    let mut bytes = Vec::with_capacity(content.len());
    while let Some(byte) = rest.next() {
        bytes.push(if byte == b'\\' { unescape(&mut rest)? } else { byte });
    }
    Some(bytes)
}

fn unescape(rest: &mut impl Iterator<Item = u8>) -> Option<u8> {
    Some(match rest.next()? {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'x' => u8::from_str_radix(std::str::from_utf8(&[rest.next()?, rest.next()?]).ok()?, 16).ok()?,
        other => other,
    })
}
