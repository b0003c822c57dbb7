//! Reads the table `[app]` into a type of the program, with errors that name the key and its source.

use std::fmt;

use serde::de::{
    self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor,
    value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer},
};
use tickwire_config::{AppTable, Item, Origin, Problem, Setting, TreeNode, nearest, parse_duration};

/// The error is the first value that does not fit the type.
pub(super) fn read<S: DeserializeOwned>(table: &AppTable) -> Result<S, Problem> {
    let (section, node) = table.content();
    let origin = node.origin.clone();
    S::deserialize(Field { key: section.to_owned(), node }).map_err(|Invalid { place, message }| {
        let (key, origin) = place.unwrap_or((section.to_owned(), origin));
        Problem { key, origin, message }
    })
}

/// A value with its dotted key. Text from the environment is parsed as the type that the program expects.
struct Field {
    key: String,
    node: TreeNode,
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Invalid {
    /// The innermost key that is known, with its source.
    place: Option<(String, Origin)>,
    message: String,
}

impl de::Error for Invalid {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { place: None, message: message.to_string() }
    }

    fn missing_field(field: &'static str) -> Self {
        Self::custom(format!("the key {field} is missing"))
    }
}

impl Field {
    fn locate<T>(&self, result: Result<T, Invalid>) -> Result<T, Invalid> {
        let here = || (self.key.clone(), self.node.origin.clone());
        result.map_err(|Invalid { place, message }| Invalid { place: place.or_else(|| Some(here())), message })
    }

    fn text(&self) -> Option<&str> {
        match &self.node.item {
            Item::Text(text) | Item::Raw(text) | Item::Other(text) => Some(text),
            _ => None,
        }
    }

    fn fields<'de>(
        &self,
        keys: &[(String, TreeNode)],
    ) -> MapDeserializer<'de, std::vec::IntoIter<(String, Self)>, Invalid> {
        let field = |(key, node): &(String, TreeNode)| {
            (key.clone(), Self { key: format!("{}.{key}", self.key), node: node.clone() })
        };
        MapDeserializer::new(keys.iter().map(field).collect::<Vec<_>>().into_iter())
    }

    fn visit<'de, V: Visitor<'de>>(&self, item: &Item, visitor: V) -> Result<V::Value, Invalid> {
        self.locate(match item {
            Item::Text(text) | Item::Raw(text) | Item::Other(text) => visitor.visit_str(text),
            Item::Int(number) => visitor.visit_i64(*number),
            Item::Float(number) => visitor.visit_f64(*number),
            Item::Bool(flag) => visitor.visit_bool(*flag),
            Item::List(nodes) => {
                let field = |(index, node): (usize, &TreeNode)| Self {
                    key: format!("{}[{index}]", self.key),
                    node: node.clone(),
                };
                SeqDeserializer::new(nodes.iter().enumerate().map(field)).deserialize_any(visitor)
            }
            Item::Table(keys) => self.fields(keys).deserialize_any(visitor),
        })
    }

    /// The number that a text stands for.
    fn number(&self) -> Option<Item> {
        let text = self.text()?.trim();
        let float = || text.parse().ok().filter(|number: &f64| number.is_finite()).map(Item::Float);
        text.parse().ok().map(Item::Int).or_else(float)
    }

    /// A misspelt key would otherwise leave its setting at the default.
    fn check_keys(&self, item: &Item, known: &[&str]) -> Result<(), Invalid> {
        let Item::Table(keys) = item else { return Ok(()) };
        let Some((key, node)) = keys.iter().find(|(key, _)| !known.contains(&key.as_str())) else { return Ok(()) };
        let names: Vec<_> = known.iter().map(|name| (*name).to_owned()).collect();
        let hint = match nearest(key, &names) {
            Some(near) => format!("did you mean {}.{near}?", self.key),
            None => format!("the keys here are {}", names.join(", ")),
        };
        let place = (format!("{}.{}", self.key, key.escape_debug()), node.key_origin.clone());
        Err(Invalid { place: Some(place), message: format!("unknown key; {hint}") })
    }
}

impl IntoDeserializer<'_, Invalid> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines methods that read the value as the item that an expression returns.
macro_rules! read_as {
    ($field:ident => $item:expr; $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
            let $field = &self;
            self.visit(&$item.unwrap_or_else(|| self.node.item.clone()), visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Field {
    type Error = Invalid;

    read_as!(field => bool::read(&field.node).ok().map(Item::Bool); deserialize_bool);
    read_as!(field => field.text().map(|text| Item::Text(text.to_owned())); deserialize_str deserialize_string deserialize_char);
    read_as!(field => Some(field.node.as_structure().item.clone()); deserialize_seq deserialize_map);
    read_as!(field => field.number();
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_f32
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f64);

    /// The program has not said which type it expects, so the type of unparsed text is guessed.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        let guessed = match &self.node.item {
            Item::Raw(text) => text.parse().ok().map(Item::Bool).or_else(|| self.number()),
            _ => None,
        };
        self.visit(&guessed.unwrap_or_else(|| self.node.as_structure().item.clone()), visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Invalid> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Invalid> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Invalid> {
        if name == "Duration" && fields == ["secs", "nanos"] {
            let message = || format!("{} is not a duration, for example \"250ms\" or \"10s\"", self.node.describe());
            let duration = self.text().and_then(parse_duration).ok_or_else(|| de::Error::custom(message()));
            let duration = self.locate(duration)?;
            let parts = [duration.as_secs(), duration.subsec_nanos().into()];
            return SeqDeserializer::new(parts.into_iter()).deserialize_any(visitor);
        }
        let node = self.node.as_structure();
        self.check_keys(&node.item, fields)?;
        self.visit(&node.item, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Invalid> {
        match &self.node.as_structure().item {
            Item::Text(text) | Item::Raw(text) => self.locate(visitor.visit_enum(text.clone().into_deserializer())),
            Item::Table(keys) => self.locate(visitor.visit_enum(MapAccessDeserializer::new(self.fields(keys)))),
            other => self.visit(other, visitor),
        }
    }

    serde::forward_to_deserialize_any!(bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any);
}
