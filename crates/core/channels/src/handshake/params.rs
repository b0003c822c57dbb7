//! The query parameters of a connection.

use std::{collections::BTreeMap, fmt};

use super::nested::{self, ParamValue};

/// The query parameters of a connection. The last of several parameters with the same name is used.
///
/// [`get`](Self::get) finds a parameter by the name that is in the query, such as `user[id]`. [`to_map`](Self::to_map) returns nested values, as
/// Phoenix gives them to an application.
#[derive(Clone, Default)]
pub struct Params {
    values: BTreeMap<String, String>,
    /// The query, if a name in it has brackets. The map is built on request, because it can need a hundred times the memory of the query.
    nested: Option<Box<str>>,
}

/// Why a query is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// A `%` without two hexadecimal digits after it.
    #[error("the query has a % that is not followed by two hexadecimal digits")]
    Percent,
    /// The decoded text is not valid UTF-8.
    #[error("the decoded query is not valid UTF-8")]
    Utf8,
}

impl Params {
    /// Decodes a query, `name=value&…`, with `%xx` for bytes and `+` for spaces. A name without `=` has an empty value.
    ///
    /// # Errors
    /// If the query cannot be decoded.
    pub fn parse(query: &str) -> Result<Self, QueryError> {
        let mut values = BTreeMap::new();
        let mut has_brackets = false;
        for pair in pairs(query) {
            let (name, value) = pair?;
            has_brackets |= name.ends_with(']');
            values.insert(name, value);
        }
        Ok(Self { values, nested: has_brackets.then(|| query.into()) })
    }

    /// The value of a parameter.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// All parameters as a Phoenix application sees them: `user[id]=7` is the map `user` with the entry `id`, and `tags[]=a&tags[]=b` is the list
    /// `tags`.
    ///
    /// ```
    /// use tickwire_channels::handshake::{ParamValue, Params};
    ///
    /// let params = Params::parse("vsn=2.0.0&user[id]=7&tags[]=a&tags[]=b")?.to_map();
    /// assert_eq!(params["user"].get("id").and_then(ParamValue::as_str), Some("7"));
    /// assert_eq!(params["tags"].as_list().map(<[_]>::len), Some(2));
    /// # Ok::<(), tickwire_channels::handshake::QueryError>(())
    /// ```
    ///
    /// The limits are 32 levels and 1,000 names with brackets. Names beyond them stay as they are in the query.
    #[must_use]
    pub fn to_map(&self) -> BTreeMap<String, ParamValue> {
        match &self.nested {
            Some(query) => nested::decode(pairs(query).flatten()),
            None => self.values.iter().map(|(name, value)| (name.clone(), ParamValue::Text(value.clone()))).collect(),
        }
    }

    /// All parameters, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Compares the values that [`get`](Params::get) returns.
impl PartialEq for Params {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Eq for Params {}

impl fmt::Debug for Params {
    /// Shows only the names, because values may be tokens, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

/// The decoded names and values of a query, in its order.
fn pairs(query: &str) -> impl Iterator<Item = Result<(String, String), QueryError>> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode_component(name)?, decode_component(value)?))
    })
}

fn decode_component(text: &str) -> Result<String, QueryError> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        rest = tail;
        bytes.push(match first {
            b'+' => b' ',
            b'%' => {
                let (digits, tail) = tail.split_first_chunk::<2>().ok_or(QueryError::Percent)?;
                rest = tail;
                hex_byte(*digits).ok_or(QueryError::Percent)?
            }
            other => *other,
        });
    }
    String::from_utf8(bytes).map_err(|_| QueryError::Utf8)
}

fn hex_byte([high, low]: [u8; 2]) -> Option<u8> {
    let digit = |byte| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    Some(digit(high)? << 4 | digit(low)?)
}
