//! Finds the settings that do not fit the records of a partition, and says how to change them.

use std::collections::{BTreeMap, VecDeque};

use serde::de::IgnoredAny;
use tickwire_connectors::Record;
use tickwire_quotes::{
    decode::decode_csv,
    text::{split_lines, to_utf8},
};

use super::{Decoder, Fault, rename_lines, short, text_of, without_schema_id};
use crate::Format;

/// The number of records in which [`Decoder::warnings`] looks for a field.
const SAMPLES_MAX: usize = 100;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

const DOUBTFUL_KEY: &str = "the subject or routing key may end in a symbol with a dot, such as BRK.B; write that dot as \
     %2E or add the header `symbol`, or set fields = { symbol = \"\" } if the last token is the whole symbol";

impl Decoder {
    /// Adds the likely cause to the fault of a record.
    #[cold]
    pub(super) fn with_advice(&self, fault: Fault, record: &Record) -> Fault {
        let advice = match fault.label {
            "missing_field" if self.doubts_key(record) && fault.message.ends_with("needs symbol") => {
                Some(DOUBTFUL_KEY.to_owned())
            }
            "missing_field" => self.list_keys(record),
            "malformed" if fault.places.is_empty() => self.guess_format(record).map(str::to_owned),
            _ => None,
        };
        let Some(advice) = advice else { return fault };
        Fault { message: short(&format!("{}; {advice}", fault.message)), ..fault }
    }

    fn list_keys(&self, record: &Record) -> Option<String> {
        let (Format::Json(_) | Format::Ndjson(_)) = self.format else { return None };
        let mut objects = serde_json::Deserializer::from_slice(body_of(record)).into_iter();
        let object: BTreeMap<String, IgnoredAny> = objects.next()?.ok()?;
        Some(format!("set `fields` for the keys of the record: {:?}", Vec::from_iter(object.keys())))
    }

    fn guess_format(&self, record: &Record) -> Option<&'static str> {
        let body = body_of(record);
        let is_json = |line: &[u8]| line.starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(line).is_ok();
        let is_avro = without_schema_id(&record.value).is_some() && text_of(body).is_err();
        match self.format {
            _ if body.starts_with(GZIP_MAGIC) => {
                Some("the record is compressed with gzip, which a feed does not decompress")
            }
            Format::Protobuf => None,
            _ if is_avro => Some("the record looks like Avro, which is not supported, or needs format = \"protobuf\""),
            _ if split_lines(body).next().is_some_and(is_json) => Some("set format = \"ndjson\""),
            Format::Json(_) if decode_csv(body, self.quotes_max).is_ok() => Some("set format = \"csv\""),
            Format::Csv { columns: None } => Some("set `columns` if the records have no header"),
            _ => None,
        }
    }

    /// Warnings about the first records of a partition, about problems that reject no quote.
    pub(crate) fn warnings(&self, records: &[Record]) -> Vec<String> {
        let samples = &records[..records.len().min(SAMPLES_MAX)];
        let mut warnings = self.unmatched_paths(samples);
        let mut quotes = VecDeque::new();
        samples.iter().for_each(|record| drop(self.decode(record, &mut quotes)));
        if quotes.iter().any(|quote| quote.ts().is_none()) {
            let cure = "let the producer set `ts`, or the message broker a timestamp";
            warnings.push(format!("feed reads quotes without a time, which can be shown again after a crash; {cure}"));
        }
        warnings
    }

    fn unmatched_paths(&self, samples: &[Record]) -> Vec<String> {
        let (Format::Json(fields) | Format::Ndjson(fields)) = &self.format else { return Vec::new() };
        let rename = |record| {
            let body = body_of(record);
            if matches!(self.format, Format::Json(_)) {
                return fields.rename(&text_of(body).ok()?, None).ok();
            }
            String::from_utf8(rename_lines(fields, &to_utf8(body), None)).ok()
        };
        let renamed: String = samples.iter().filter_map(rename).collect();
        let unmatched = fields.paths().filter(|(name, _)| !renamed.contains(&format!("\"{name}\":")));
        unmatched
            .map(|(name, path)| format!("the first records have nothing at {path:?}; check fields.{name}"))
            .collect()
    }
}

fn body_of(record: &Record) -> &[u8] {
    without_schema_id(&record.value).unwrap_or(&record.value)
}
