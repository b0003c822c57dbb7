//! Reads JSON whose fields have other names. It writes each object again with the usual names, so that the usual decoder decides about the values.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::value::RawValue;

use super::message::JsonMessage;
use crate::{decode::json::quote_numbers, named::FieldNames, table::meant_by};

/// The fields of a quote or a trade. `publisher` and `pseq` come from the partition.
const NAMES: [&str; 16] = [
    "symbol",
    "bid",
    "ask",
    "bid_size",
    "ask_size",
    "last",
    "last_size",
    "ts",
    "id",
    "trade",
    "side",
    "effect",
    "action",
    "auction",
    "status",
    "reason",
];

/// The fields of a book record. The others count only in a record that has the first.
const BOOK_NAMES: [&str; 8] = ["book", "bids", "asks", "book_seq", "book_prev", "partial", "window", "publisher"];

/// For each field, where the records have it. A field that is not listed has its own name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields {
    paths: BTreeMap<String, String>,
    /// The path of the records in a message.
    each: Option<String>,
    named: FieldNames,
}

/// Keys that usually have the symbol, in any case.
const SYMBOL_KEYS: [&str; 4] = ["symbol", "sym", "ticker", "instrument"];

/// An invalid pair of a field and a path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The name is not a field.
    #[error("{0:?} is not a field of a quote; write the field first, as in {{ bid = \"b\" }}; the fields are {names}", names = [&NAMES[..], &BOOK_NAMES].concat().join(", "))]
    Name(String),
    /// The path has a syntax of other tools, such as `$.b`, `b[0]` or `/b`.
    #[error("{0:?} is not a path of keys and positions with dots between them, such as \"data.bids.0.0\"")]
    Path(String),
}

impl Fields {
    /// Takes pairs of a field and a path. In a path, dots separate the keys of objects and the positions in arrays. An empty path ignores the field.
    ///
    /// # Errors
    /// If a name is not a field, or a path has another syntax.
    pub fn new(paths: impl IntoIterator<Item = (String, String)>) -> Result<Self, FieldError> {
        Self::with_named(paths, &FieldNames::default())
    }

    /// The same for a node that also reads these fields.
    pub fn with_named(
        paths: impl IntoIterator<Item = (String, String)>,
        named: &FieldNames,
    ) -> Result<Self, FieldError> {
        let paths: BTreeMap<_, _> = paths.into_iter().collect();
        let is_known = |name: &str| NAMES.contains(&name) || BOOK_NAMES.contains(&name) || named.contains(name);
        if let Some(unknown) = paths.keys().find(|name| !is_known(name)) {
            return Err(FieldError::Name(unknown.clone()));
        }
        check_paths(paths.values())?;
        Ok(Self { paths, each: None, named: named.clone() })
    }

    /// Reads the records at this path of each message.
    pub fn with_each(self, each: Option<String>) -> Result<Self, FieldError> {
        check_paths(each.iter())?;
        Ok(Self { each, ..self })
    }

    /// Whether the records are at a path within each message.
    pub fn has_each(&self) -> bool {
        self.each.is_some()
    }

    /// The fields that have a path, each with that path.
    pub fn paths(&self) -> impl Iterator<Item = (&String, &String)> {
        self.paths.iter().filter(|(_, path)| !path.is_empty())
    }

    /// Whether messages are read as they are.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.each.is_none()
    }

    /// Whether a path is configured for a field.
    pub fn has_path(&self, name: &str) -> bool {
        self.paths.get(name).is_some_and(|path| !path.is_empty())
    }

    /// Whether a field is configured as not to be read.
    pub fn ignores(&self, name: &str) -> bool {
        self.paths.get(name).is_some_and(String::is_empty)
    }

    /// An object, or an array of objects, with the usual names. Objects without a symbol get `symbol`.
    ///
    /// # Errors
    /// If the text is neither an object nor an array.
    pub fn rename(&self, text: &str, symbol: Option<&str>) -> Result<String, serde_json::Error> {
        let strictly = |text: &str| self.rename_strictly(text, symbol);
        strictly(text).or_else(|error| quote_numbers(text).and_then(|text| strictly(&text).ok()).ok_or(error))
    }

    fn rename_strictly(&self, text: &str, symbol: Option<&str>) -> Result<String, serde_json::Error> {
        let mut out = String::with_capacity(text.len() + 64);
        let is_array = text.trim_ascii_start().starts_with('[');
        if !is_array && self.each.is_none() {
            self.write_object(&mut JsonMessage::object(text)?, symbol, &mut out);
            return Ok(out);
        }
        out.push('[');
        if is_array {
            for element in serde_json::from_str::<Vec<&RawValue>>(text)? {
                if self.write_records(element.get(), symbol, &mut out).is_err() {
                    // The decoder rejects it, and accepts the others.
                    out.extend([element.get(), ","]);
                }
            }
        } else {
            self.write_records(text, symbol, &mut out)?;
        }
        out.truncate(out.trim_end_matches(',').len());
        out.push(']');
        Ok(out)
    }

    /// Writes each record of a message, with a comma after it.
    fn write_records(&self, text: &str, symbol: Option<&str>, out: &mut String) -> Result<(), serde_json::Error> {
        let mut message = JsonMessage::object(text)?;
        let trusts_key = self.each.is_none() || self.ignores("symbol");
        let symbol = symbol.filter(|symbol| trusts_key || !names_other_symbol(&message, symbol));
        let is_complete = message.for_each(self.each.as_deref(), &mut |record| {
            self.write_object(record, symbol, out);
            out.push(',');
        });
        if !is_complete {
            // A record without fields is rejected, so the loss is counted.
            out.push_str("{},");
        }
        Ok(())
    }

    fn write_object<'a>(&'a self, record: &mut JsonMessage<'a>, symbol: Option<&str>, out: &mut String) {
        let mut separator = "";
        out.push('{');
        let book_names = if self.is_book_record(record) { &BOOK_NAMES[..] } else { &[] };
        for name in NAMES.iter().chain(book_names).copied().chain(self.named.all()) {
            let value = match self.find(name, record) {
                None | Some("null") if name == "symbol" => {
                    let is_ignored = self.ignores(name);
                    let symbol = symbol.filter(|symbol| is_ignored || !names_other_symbol(record, symbol));
                    symbol.map(|it| serde_json::Value::from(it).to_string().into())
                }
                value => value.map(Cow::Borrowed),
            };
            if let Some(value) = value {
                out.extend([separator, "\"", name, "\":", &value]);
                separator = ",";
            }
        }

        for (key, value) in record.members().filter(|(key, _)| self.may_be_misnamed(key)) {
            out.extend([separator, &serde_json::Value::from(key).to_string(), ":", value]);
            separator = ",";
        }
        out.push('}');
    }

    /// Whether a key that is not read may hold a field about which the settings say nothing. The decoder must see it.
    fn may_be_misnamed(&self, key: &str) -> bool {
        // A feed with paths reads a venue's own messages, whose keys of one letter can mean anything.
        (key.len() > 1 || self.paths.is_empty())
            && !NAMES.contains(&key)
            && !self.named.contains(key)
            && self.paths.values().all(|path| path != key)
            && meant_by(key.as_bytes())
                .is_some_and(|meant| meant.fields().iter().all(|field| !self.paths.contains_key(*field)))
    }

    /// A record with a price stays a quote or a trade, whatever else it has.
    fn is_book_record<'a>(&'a self, record: &mut JsonMessage<'a>) -> bool {
        let is_blank =
            |value: &str| ["null", "", "nan"].iter().any(|it| value.trim_matches('"').eq_ignore_ascii_case(it));
        let mut has = |name| !self.find(name, record).is_none_or(is_blank);
        has("book") && !["bid", "ask", "last", "trade"].into_iter().any(has)
    }

    /// The JSON of a field. `book` can be a constant, for records that do not name their kind.
    fn find<'a>(&'a self, name: &'a str, record: &mut JsonMessage<'a>) -> Option<&'a str> {
        match (name, self.paths.get(name).map_or(name, String::as_str)) {
            (_, "") => None,
            ("book", "=snapshot") => Some(r#""snapshot""#),
            ("book", "=delta") => Some(r#""delta""#),
            (_, path) => record.find(path),
        }
    }
}

/// Checks the syntax of paths.
///
/// # Errors
/// If one has the syntax of another tool.
pub fn check_paths<'a>(mut paths: impl Iterator<Item = &'a String>) -> Result<(), FieldError> {
    let has_index = |path: &str| path.split('[').skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
    let foreign = paths.find(|path| path.starts_with("$.") || path.starts_with('/') || has_index(path));
    foreign.map_or(Ok(()), |path| Err(FieldError::Path(path.clone())))
}

/// Whether the symbol is probably under another key. The key of the record could then merge all instruments into one.
fn names_other_symbol(record: &JsonMessage<'_>, symbol: &str) -> bool {
    let members = record.members().filter(|(key, _)| SYMBOL_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key)));
    let mut texts = members.filter_map(|(_, value)| serde_json::from_str::<Cow<'_, str>>(value).ok());
    texts.any(|text| !text.eq_ignore_ascii_case(symbol))
}
