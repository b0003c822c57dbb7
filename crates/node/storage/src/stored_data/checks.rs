//! The field `check`, which proves that an export is whole.
//!
//! Each record carries its number and a checksum that covers it and all earlier records, and the last one is marked: `17.5f0c3a9e41d2b786.end`. A
//! header or a trailer would be simpler, but other programs expect a record in every line.

use std::collections::BTreeMap;

use ring::digest::{Context, SHA256};
use serde_json::Value;

use super::Line;

const END: &str = ".end";

/// What an input contains. It can consist of several exports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExportSummary {
    /// The number of exports that are proven whole.
    pub exports: u64,
    /// The number of their records.
    pub verified: u64,
    /// The number of records without a checksum, as releases up to 0.5.0 write them.
    pub unverified: u64,
}

/// The records of one export so far.
#[derive(Default)]
struct Chain {
    records: u64,
    checksum: u64,
}

impl Chain {
    /// Adds a record, and returns its check. It covers the fields and not their JSON, so line endings and spaces may change.
    fn add(&mut self, line: &Line, is_last: bool) -> String {
        let end = if is_last { END } else { "" };
        // Programs rewrite the numbers of JSON, so only the quote's strings count, such as its symbol and prices.
        let quote: BTreeMap<String, Value> =
            line.quote.as_ref().and_then(|quote| serde_json::from_str(quote.get()).ok()).unwrap_or_default();
        let fields: [&str; 5] = [&line.key, &line.binary_key, &line.stamp, &line.value, end];
        let mut hash = Context::new(&SHA256);
        hash.update(&self.checksum.to_be_bytes());
        for field in fields.into_iter().chain(quote.values().filter_map(Value::as_str)) {
            hash.update(&(field.len() as u64).to_be_bytes());
            hash.update(field.as_bytes());
        }
        self.checksum = u64::from_be_bytes(*hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"));
        self.records += 1;
        format!("{}.{:016x}{end}", self.records, self.checksum)
    }
}

/// Turns records into lines of JSON. It holds one back, because only the end of the scan shows which is the last.
#[derive(Default)]
pub(super) struct ExportWriter {
    chain: Chain,
    held: Option<Line>,
}

impl ExportWriter {
    pub(super) fn add(&mut self, lines: impl Iterator<Item = Line>) -> Vec<u8> {
        let mut out = Vec::new();
        for line in lines {
            self.write_held(false, &mut out);
            self.held = Some(line);
        }
        out
    }

    /// The last line. It marks the end only if nothing was left out.
    pub(super) fn finish(mut self, is_complete: bool) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_held(is_complete, &mut out);
        out
    }

    fn write_held(&mut self, is_last: bool, out: &mut Vec<u8>) {
        let Some(mut line) = self.held.take() else { return };
        line.check = Some(self.chain.add(&line, is_last));
        // This cannot fail: all keys are strings, and the buffer grows.
        let _ = serde_json::to_writer(&mut *out, &line);
        out.push(b'\n');
    }
}

/// Compares records with their checks.
#[derive(Default)]
pub(super) struct ExportVerifier {
    chain: Chain,
    summary: ExportSummary,
}

impl ExportVerifier {
    pub(super) fn add(&mut self, line: &Line) -> Result<(), String> {
        let expected = self.chain.records + 1;
        let Some(check) = &line.check else {
            if expected > 1 {
                return Err(refusal(&format!("record {expected} has no checksum, so the export was cut or edited")));
            }
            self.summary.unverified += 1;
            return Ok(());
        };
        let is_last = check.ends_with(END);
        if *check != self.chain.add(line, is_last) {
            let number = check.split('.').next().and_then(|number| number.parse::<u64>().ok());
            return Err(match number.filter(|number| *number != expected) {
                Some(number) => refusal(&format!(
                    "expected record {expected} of the export and found record {number}, so lines are missing, repeated or out of order"
                )),
                None => refusal("the checksum does not match, so the record is damaged or comes from another export"),
            });
        }
        if is_last {
            self.summary.exports += 1;
            self.summary.verified += std::mem::take(&mut self.chain).records;
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<ExportSummary, String> {
        if self.chain.records > 0 {
            return Err(refusal(&format!("the export is truncated after record {}", self.chain.records)));
        }
        if self.summary == ExportSummary::default() {
            return Err("the input is empty: either the export failed, or the store had nothing to export".to_owned());
        }
        Ok(self.summary)
    }
}

fn refusal(cause: &str) -> String {
    format!("{cause}; use another backup, or accept this one with `tickwire store import --no-verify`")
}
