//! Turns the records of a partition into quotes. Pure: a record gives the same quotes, with the same `publisher` and
//! `pseq`, on every node.

mod advice;

use std::{borrow::Cow, collections::VecDeque};

use smol_str::SmolStr;
use tickwire_connectors::Record;
use tickwire_quotes::{
    Batch, BatchParts, FieldNames, Filter, Indexed, PublisherMark, Quote, RecordOrigin, Rejected, Rejection,
    decode::BodyError,
    decode_body, decode_signed_publish, identify, insert_notices, json_elements,
    text::{split_lines, to_utf8, without_padding},
};

use crate::{Fields, Format};

/// `pseq` has the offset of the record in its upper bits, and the place of the quote in these lower ones.
const PLACE_BITS: u32 = 16;

/// The longest message about a record. It goes into a header of a dead letter.
const MESSAGE_CHARS_MAX: usize = 400;

/// Why a record, or a part of it, can never be accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The stable code of the first problem.
    pub(crate) code: String,
    /// The same for a metric, which only has known codes.
    pub(crate) label: &'static str,
    pub(crate) message: String,
    /// The places of the rejected quotes in the record, from 0. Empty if the whole record is bad.
    pub(crate) places: Vec<u64>,
}

impl Fault {
    /// The fault of the quote with this `pseq`.
    pub(crate) fn of_quote(pseq: u64, rejection: &Rejection) -> Self {
        let places = vec![pseq % (1 << PLACE_BITS)];
        Self { code: rejection.code().to_owned(), label: rejection.label(), message: short(rejection), places }
    }

    fn of_record(error: &BodyError) -> Self {
        Self { code: error.code().to_owned(), label: error.code(), message: short(error), places: Vec::new() }
    }
}

fn short(message: &impl ToString) -> String {
    message.to_string().chars().take(MESSAGE_CHARS_MAX).collect()
}

/// The decoder of one partition.
#[derive(Debug)]
pub(crate) struct Decoder {
    pub(crate) format: Format,
    pub(crate) filter: Filter,
    pub(crate) topic: String,
    pub(crate) publisher: SmolStr,
    /// Without offsets, only the id of a message shows that it is delivered again.
    pub(crate) uses_message_ids: bool,
    /// The most quotes in one record.
    pub(crate) quotes_max: usize,
    pub(crate) names: FieldNames,
}

impl Decoder {
    /// Appends the valid quotes of a record, and the notices about its invalid ones.
    pub(crate) fn decode(&self, record: &Record, quotes: &mut VecDeque<Quote>) -> Option<Fault> {
        // Kafka marks a removed key like this.
        if record.value.is_empty() {
            return None;
        }
        let BatchParts { quotes: mut valid, rejected, notices, .. } = match self.batch(record) {
            Ok(batch) => batch.into(),
            Err(error) => return Some(self.with_advice(Fault::of_record(&error), record)),
        };
        if valid.iter().any(|it| it.quote.mark().is_some_and(|mark| mark.publisher == self.publisher)) {
            let cure = "the record is a row that a sink has made from this partition; give the sink another topic";
            return Some(Fault { places: Vec::new(), ..Fault::of_quote(0, &Rejection::InvalidMark(cure)) });
        }
        insert_notices(&mut valid, notices);
        let id = record.id.as_deref().filter(|_| self.uses_message_ids);
        for Indexed { index, mut quote } in valid {
            let mark = PublisherMark { publisher: self.publisher.clone(), pseq: first_pseq(record) | u64::from(index) };
            let later_id = id.filter(|_| index > 0).map(|id| format!("{id}/{index}"));
            identify(&mut quote, mark, later_id.as_deref().or(id));
            quote.set_origin(RecordOrigin::Partition);
            quotes.push_back(match record.timestamp_us {
                Some(ts) if quote.ts().is_none() => quote.with_ts(ts),
                _ => quote,
            });
        }
        let Rejected { index, rejection } = rejected.first()?;
        let places = rejected.iter().map(|rejected| rejected.index.into()).collect();
        Some(self.with_advice(Fault { places, ..Fault::of_quote((*index).into(), rejection) }, record))
    }

    /// Decodes the quotes with these `pseq` again, in their order. That is rarely needed, and saves keeping a copy of
    /// every quote.
    pub(crate) fn decode_again(&self, records: &[Record], pseqs: &[u64]) -> VecDeque<Quote> {
        let mut pseqs = pseqs.to_vec();
        pseqs.sort_unstable();
        let mut quotes = VecDeque::with_capacity(pseqs.len());
        for same in pseqs.chunk_by(|left, right| left >> PLACE_BITS == right >> PLACE_BITS) {
            if let Some(record) = record_of(records, same[0]) {
                self.decode(record, &mut quotes);
            }
        }
        quotes.retain(|quote| pseqs.binary_search(&pseq_of(quote)).is_ok());
        quotes
    }

    /// The symbol for a JSON record that has none. A key that equals the topic is ignored, because records without a
    /// subject or routing key of their own all have that key.
    fn symbol_of<'a>(&self, record: &'a Record) -> Option<Cow<'a, str>> {
        let header =
            record.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("symbol")).map(|(_, value)| value);
        let key = record.key.as_ref().filter(|key| !key.eq_ignore_ascii_case(self.topic.as_bytes()));
        let key = key.filter(|_| !self.doubts_key(record));
        header.or(key).map(|symbol| String::from_utf8_lossy(symbol))
    }

    /// Whether the key may only be a part of the symbol, and the settings do not say that it is the symbol.
    fn doubts_key(&self, record: &Record) -> bool {
        let (Format::Json(fields) | Format::Ndjson(fields)) = &self.format else { return false };
        record.is_key_doubtful && !fields.ignores("symbol")
    }

    fn batch(&self, record: &Record) -> Result<Batch, BodyError> {
        let limit = self.quotes_max.min(1 << PLACE_BITS);
        let framed = without_schema_id(&record.value);
        let body = framed.unwrap_or(&record.value);
        let chosen = match self.format {
            _ if self.filter.is_empty() => Some(body.into()),
            Format::Ndjson(_) => self.filter.of_lines(body).map(Cow::Owned),
            _ => self.filter.of_json(body),
        };
        let Some(body) = chosen.as_deref() else { return Ok(std::iter::empty::<Quote>().collect()) };
        let decode_csv = |table: &[u8]| decode_body(table, limit, &self.names).map(|(batch, _)| batch);
        match &self.format {
            Format::Json(fields) => with_names(
                fields,
                || self.symbol_of(record),
                || self.names.decode_json(body, limit),
                |symbol| {
                    let renamed = fields.rename(&text_of(body)?, symbol);
                    let renamed =
                        renamed.map_err(|error| BodyError::Malformed(format!("the body is not JSON: {error}")))?;
                    self.names.decode_json(renamed.as_bytes(), limit)
                },
            ),
            Format::Ndjson(fields) => with_names(
                fields,
                || self.symbol_of(record),
                || self.names.decode_ndjson(body, limit),
                |symbol| self.names.decode_ndjson(&rename_lines(fields, &to_utf8(body), symbol), limit),
            ),
            Format::Csv { columns: None } => decode_csv(body),
            Format::Csv { columns: Some(columns) } => decode_rows(columns, without_padding(&to_utf8(body)), decode_csv),
            Format::Protobuf => decode_signed_publish(
                framed.and_then(without_message_indexes).unwrap_or(body),
                limit,
                self.names.signed(),
            ),
        }
    }
}

/// Decodes JSON `directly` if it has the usual names and its own symbols.
fn with_names<'a>(
    fields: &Fields,
    symbol: impl FnOnce() -> Option<Cow<'a, str>>,
    directly: impl FnOnce() -> Result<Batch, BodyError>,
    renamed: impl FnOnce(Option<&str>) -> Result<Batch, BodyError>,
) -> Result<Batch, BodyError> {
    if fields.is_empty() {
        let batch = directly()?;
        let lacks_field = |rejected: &Rejected| matches!(rejected.rejection, Rejection::MissingField(_));
        if !batch.rejected().iter().any(lacks_field) {
            return Ok(batch);
        }
    }
    // A record that lacks the configured symbol has another layout than expected.
    renamed(symbol().filter(|_| !fields.has_path("symbol")).as_deref())
}

/// Decodes CSV with the configured header, unless the record has its own.
fn decode_rows(
    columns: &str,
    rows: &[u8],
    decode_csv: impl Fn(&[u8]) -> Result<Batch, BodyError>,
) -> Result<Batch, BodyError> {
    let first = split_lines(rows).next().unwrap_or_default();
    if !first.iter().any(u8::is_ascii_digit)
        && let Ok(batch) = decode_csv(rows)
    {
        return Ok(batch);
    }
    let commas = columns.matches(',').count();
    let fits = |separator: &u8| commas > 0 && first.split(|byte| byte == separator).count() == commas + 1;
    let separator = b"\t;|".iter().copied().find(fits).unwrap_or(b',');
    let mut table: Vec<u8> = columns.bytes().map(|byte| if byte == b',' { separator } else { byte }).collect();
    table.push(b'\n');
    table.extend_from_slice(rows);
    decode_csv(&table)
}

fn text_of(body: &[u8]) -> Result<String, BodyError> {
    String::from_utf8(without_padding(&to_utf8(body)).to_vec())
        .map_err(|error| BodyError::Malformed(format!("the body is not UTF-8: {}", error.utf8_error())))
}

/// A line that is not JSON stays as it is, so that the decoder rejects it with its number.
fn rename_lines(fields: &Fields, text: &[u8], symbol: Option<&str>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut write = |line: &[u8]| {
        out.extend_from_slice(line);
        out.push(b'\n');
    };
    for line in split_lines(text) {
        let renamed = std::str::from_utf8(without_padding(line)).ok().and_then(|line| fields.rename(line, symbol).ok());
        match renamed {
            Some(records) if fields.has_each() => json_elements(&records).for_each(|record| write(record.as_bytes())),
            Some(record) => write(record.as_bytes()),
            None => write(line),
        }
    }
    out
}

/// The payload after the prefix of a schema registry: a zero, and an id of four bytes.
fn without_schema_id(value: &[u8]) -> Option<&[u8]> {
    match value {
        [0, 0, _, _, _, payload @ ..] => Some(payload),
        _ => None,
    }
}

/// For protobuf, the prefix continues with the position of the message in its schema: a count, and that many numbers,
/// all as zigzag varints.
fn without_message_indexes(mut payload: &[u8]) -> Option<&[u8]> {
    let count = prost::encoding::decode_varint(&mut payload).ok()? / 2;
    for _ in 0..count {
        prost::encoding::decode_varint(&mut payload).ok()?;
    }
    Some(payload)
}

fn first_pseq(record: &Record) -> u64 {
    record.offset << PLACE_BITS
}

/// The number of a decoded quote in its partition.
pub(crate) fn pseq_of(quote: &Quote) -> u64 {
    quote.mark().map_or(0, |mark| mark.pseq)
}

/// The record that has the quote with this `pseq`. The records are in the order of their offsets.
pub(crate) fn record_of(records: &[Record], pseq: u64) -> Option<&Record> {
    let first = pseq >> PLACE_BITS << PLACE_BITS;
    records.binary_search_by_key(&first, first_pseq).ok().map(|index| &records[index])
}

#[cfg(test)]
mod tests;
