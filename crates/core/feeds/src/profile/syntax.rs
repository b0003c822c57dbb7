//! The kinds of values in the TOML of a profile.

use std::{collections::BTreeMap, fmt, marker::PhantomData, num::NonZeroUsize, ops::Deref, time::Duration};

use serde::{
    Deserialize, Deserializer,
    de::{
        Error, MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer, StrDeserializer},
    },
};
use tickwire_timing::parse_duration;

/// Longer times could overflow a clock.
const DURATION_MAX: Duration = Duration::from_secs(1_000 * 3_600);

/// The problem with the number of its line. The line itself is left out, because it could have a password.
pub(super) fn explain(error: &toml::de::Error, text: &str) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let problem = error.message().replace("unknown field", "unknown key").replace("missing field", "missing key");
    format!("line {}: {problem}", before.matches('\n').count() + 1)
}

pub(super) fn count<'de, D: Deserializer<'de>>(reader: D) -> Result<usize, D::Error> {
    NonZeroUsize::deserialize(reader)
        .map(NonZeroUsize::get)
        .map_err(|_| Error::custom("expected a whole number above 0"))
}

pub(super) fn duration<'de, D: Deserializer<'de>>(reader: D) -> Result<Duration, D::Error> {
    String::deserialize(reader)
        .ok()
        .and_then(|text| parse_duration(&text))
        .filter(|time| (Duration::from_millis(1)..=DURATION_MAX).contains(time))
        .ok_or_else(|| Error::custom(r#"expected a time from "1ms" to "1000h", such as "20s""#))
}

pub(super) fn some_duration<'de, D: Deserializer<'de>>(reader: D) -> Result<Option<Duration>, D::Error> {
    duration(reader).map(Some)
}

/// A table of texts. Whole numbers, booleans and keys with dots need no quotation marks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Table")]
pub(super) struct Texts(pub(super) BTreeMap<String, String>);

impl TryFrom<toml::Table> for Texts {
    type Error = String;

    fn try_from(table: toml::Table) -> Result<Self, String> {
        let mut texts = BTreeMap::new();
        let mut pending = Vec::from_iter(table);
        while let Some((key, value)) = pending.pop() {
            let text = match value {
                toml::Value::String(text) => text,
                toml::Value::Integer(number) => number.to_string(),
                toml::Value::Boolean(flag) => flag.to_string(),
                toml::Value::Table(inner) => {
                    pending.extend(inner.into_iter().map(|(last, value)| (format!("{key}.{last}"), value)));
                    continue;
                }
                toml::Value::Float(_) => {
                    return Err(format!("write the value of {key} in quotation marks, so that it stays exact"));
                }
                _ => return Err(format!(r#"{key} must be a text; write alternatives as "a|b""#)),
            };
            texts.insert(key, text);
        }
        Ok(Self(texts))
    }
}

/// A list. A single element needs no brackets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct List<T>(pub(super) Vec<T>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Deref for List<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

// An untagged enum would hide the errors of the elements.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_any(ListVisitor(PhantomData)).map(Self)
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text in quotation marks, a table or a list")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
        T::deserialize(StrDeserializer::new(text)).map(|one| vec![one])
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Vec<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(table)).map(|one| vec![one])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<Vec<T>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(elements))
    }
}
