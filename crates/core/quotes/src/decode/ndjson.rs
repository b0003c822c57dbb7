//! Newline-delimited JSON: one quote per line.

use memchr::{memchr, memchr_iter};
use serde::de::IgnoredAny;

use super::{
    BodyError,
    json::{RECORD_BYTES_USUAL, decode_any_record, plain_record, quote_numbers, refused},
    notes::OtherKeys,
    push,
};
use crate::{
    Batch, Quote, Rejection,
    named::FieldNames,
    text::{to_utf8, without_padding},
};

const ARRAY: &str = "the body is a JSON array, but NDJSON has one object on each line; send it as application/json";

/// Decodes one quote from each line that is not blank, at most `quotes_max`. An invalid line is rejected with its number, and the others
/// are accepted.
///
/// # Errors
/// If there are too many quotes.
pub fn decode_ndjson(body: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
    decode_lines(body, quotes_max, OtherKeys::default())
}

impl FieldNames {
    /// Like [`decode_ndjson`], and reads these fields too.
    ///
    /// # Errors
    /// The same.
    pub fn decode_ndjson(&self, body: &[u8], quotes_max: usize) -> Result<Batch, BodyError> {
        decode_lines(body, quotes_max, OtherKeys::of(self))
    }
}

fn decode_lines(body: &[u8], quotes_max: usize, mut keys: OtherKeys) -> Result<Batch, BodyError> {
    let body = &*to_utf8(body);
    let mut batch = Batch::with_capacity(quotes_max.min(body.len() / RECORD_BYTES_USUAL + 1));
    if body.trim_ascii_start().starts_with(b"[") && serde_json::from_slice::<IgnoredAny>(without_padding(body)).is_ok()
    {
        // Line by line, the last element of an array could be accepted alone.
        batch.push(Err(Rejection::malformed(ARRAY)));
        return Ok(batch);
    }

    // One check of the whole body is much faster than a check of each line. If it fails, the lines are checked instead.
    let valid = simdutf8::basic::from_utf8(body).unwrap_or_default();
    // Some programs end lines with a carriage return alone.
    let line_end = if memchr(b'\n', body).is_some() { b'\n' } else { b'\r' };
    let mut start = 0;
    for (end, line_number) in memchr_iter(line_end, body).chain([body.len()]).zip(1_u64..) {
        let range = start..start + without_padding(&body[start..end]).len();
        start = end + 1;
        let line = valid.get(range.clone()).or_else(|| std::str::from_utf8(&body[range]).ok()).map(str::trim_ascii);
        if line != Some("") {
            push(&mut batch, quotes_max, || decode_line(line, line_number, &mut keys))?;
            batch.note_refusal(|rejection| refused::notice(line?, rejection));
        }
    }
    batch.other_keys = keys;
    Ok(batch)
}

/// `line` is `None` if it is not UTF-8.
#[inline]
fn decode_line(line: Option<&str>, line_number: u64, keys: &mut OtherKeys) -> Result<Quote, Rejection> {
    match line.and_then(|text| plain_record(text, keys)) {
        Some(Ok(quote)) => Ok(quote),
        _ => decode_any_line(line, line_number, keys),
    }
}

/// Decodes a line that is not plain, or explains why a line is invalid.
fn decode_any_line(line: Option<&str>, line_number: u64, keys: &mut OtherKeys) -> Result<Quote, Rejection> {
    let text = line.ok_or_else(|| Rejection::malformed(format!("line {line_number}: not UTF-8")))?;
    let decoded = decode_any_record(text, keys).or_else(|rejection| {
        let quoted = matches!(rejection, Rejection::Malformed(_)).then(|| quote_numbers(text)).flatten();
        quoted.map_or(Err(rejection), |text| decode_any_record(&text, keys))
    });
    decoded.map_err(|rejection| match rejection {
        Rejection::Malformed(problem) => Rejection::Malformed(format!("line {line_number}: {problem}")),
        other => other,
    })
}
