//! Reads JSON whose fields have other names. It writes each object again with the usual names, so that the usual decoder decides about the values.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;
use tickwire_quotes::internal::quote_numbers;

/// The fields of a quote or a trade. `publisher` and `pseq` come from the partition.
const NAMES: [&str; 14] = [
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
];

/// For each field, where the records have it. A field that is not listed has its own name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(BTreeMap<String, String>);

/// Keys that usually have the symbol, in any case.
const SYMBOL_KEYS: [&str; 4] = ["symbol", "sym", "ticker", "instrument"];

/// An invalid pair of a field and a path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The name is not a field.
    #[error("{0:?} is not a field of a quote; write the field first, as in {{ bid = \"b\" }}; the fields are {names}", names = NAMES.join(", "))]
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
        let paths: BTreeMap<_, _> = paths.into_iter().collect();
        if let Some(unknown) = paths.keys().find(|name| !NAMES.contains(&name.as_str())) {
            return Err(FieldError::Name(unknown.clone()));
        }
        check_paths(paths.values())?;
        Ok(Self(paths))
    }

    /// The fields that have a path, each with that path.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().filter(|(_, path)| !path.is_empty())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a path is configured for a field.
    pub(crate) fn has_path(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|path| !path.is_empty())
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
        if !text.trim_ascii_start().starts_with('[') {
            self.write_object(&serde_json::from_str(text)?, symbol, &mut out);
            return Ok(out);
        }
        out.push('[');
        for (index, element) in serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().enumerate() {
            out.push_str(if index == 0 { "" } else { "," });
            match serde_json::from_str(element.get()) {
                Ok(object) => self.write_object(&object, symbol, &mut out),
                // The decoder rejects it, and accepts the others.
                Err(_) => out.push_str(element.get()),
            }
        }
        out.push(']');
        Ok(out)
    }

    fn write_object<'a>(&'a self, object: &Object<'a>, symbol: Option<&str>, out: &mut String) {
        let mut nested = Nested::default();
        let mut separator = "";
        out.push('{');
        for name in NAMES {
            let path = self.0.get(name).map_or(name, String::as_str);
            let value = match nested.find(object, path).filter(|_| !path.is_empty()) {
                None | Some("null") if name == "symbol" => {
                    let symbol = symbol.filter(|symbol| path.is_empty() || !object.names_other_symbol(symbol));
                    symbol.map(|it| serde_json::Value::from(it).to_string().into())
                }
                value => value.map(Cow::Borrowed),
            };
            if let Some(value) = value {
                out.extend([separator, "\"", name, "\":", &value]);
                separator = ",";
            }
        }
        out.push('}');
    }
}

pub(crate) fn check_paths<'a>(mut paths: impl Iterator<Item = &'a String>) -> Result<(), FieldError> {
    let has_index = |path: &str| path.split('[').skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));
    let foreign = paths.find(|path| path.starts_with("$.") || path.starts_with('/') || has_index(path));
    foreign.map_or(Ok(()), |path| Err(FieldError::Path(path.clone())))
}

/// The members of an object with their original texts, so that no number becomes a float.
#[derive(Debug)]
pub(crate) struct Object<'a>(Vec<(Key<'a>, &'a RawValue)>);

#[derive(Debug, Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Object<'a> {
    fn get(&self, key: &str) -> Option<&'a str> {
        self.0.iter().find(|(Key(known), _)| known == key).map(|(_, value)| value.get())
    }

    /// Whether the symbol is probably under another key. The key of the record could then merge all instruments into one.
    fn names_other_symbol(&self, symbol: &str) -> bool {
        let members = self.0.iter().filter(|(Key(key), _)| SYMBOL_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key)));
        let mut texts = members.filter_map(|(_, value)| serde_json::from_str::<Cow<'_, str>>(value.get()).ok());
        texts.any(|text| !text.eq_ignore_ascii_case(symbol))
    }
}

/// The inner objects of a record that were parsed so far, by their paths. Most paths of a record begin in the same way.
#[derive(Debug, Default)]
pub(crate) struct Nested<'a>(Vec<(&'a str, Object<'a>)>);

impl<'a> Nested<'a> {
    pub(crate) fn find(&mut self, root: &Object<'a>, path: &'a str) -> Option<&'a str> {
        // A key can contain dots.
        if let Some(value) = root.get(path) {
            return Some(value);
        }
        let (parent, key) = path.rsplit_once('.')?;
        if let Some((_, object)) = self.0.iter().find(|(known, _)| *known == parent) {
            return object.get(key);
        }
        let text = self.find(root, parent)?;
        if text.starts_with('[') {
            let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            return elements.get(key.parse::<usize>().ok()?).map(|value| value.get());
        }
        let object: Object<'a> = serde_json::from_str(text).ok()?;
        let value = object.get(key);
        self.0.push((parent, object));
        value
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_map(ObjectVisitor)
    }
}

struct ObjectVisitor;

impl<'de> Visitor<'de> for ObjectVisitor {
    type Value = Object<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Object<'de>, A::Error> {
        let mut object = Vec::with_capacity(NAMES.len());
        while let Some(member) = members.next_entry()? {
            object.push(member);
        }
        Ok(Object(object))
    }
}
