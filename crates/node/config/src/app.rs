//! The table `[app]`, which a program reads into a type of its own.

use std::fmt;

use serde::{
    de,
    de::{
        DeserializeOwned, Deserializer, IntoDeserializer, Visitor,
        value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer},
    },
};

use super::{
    Entry, Origin, Problem,
    layers::{Item, TreeNode},
    parse_duration,
    reader::nearest,
    render::MASK,
    values::Setting,
};

pub(super) const SECTION: &str = "app";

/// The values of keys with one of these words are never shown.
const SECRET_WORDS: [&str; 6] = ["secret", "pass", "token", "key", "credential", "auth"];

/// The table `[app]`, merged from all sources.
pub struct AppTable(Option<TreeNode>);

impl AppTable {
    /// Takes the table out of the settings of the node.
    pub(super) fn take(tree: &mut TreeNode) -> Self {
        let Item::Table(sections) = &mut tree.item else { return Self(None) };
        let place = sections.iter().position(|(name, _)| name == SECTION);
        Self(place.map(|place| sections.remove(place).1.as_structure().into_owned()))
    }

    /// Whether any source has the table.
    pub fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Reads the table. A missing one is empty.
    ///
    /// # Errors
    /// The first value that does not fit the type, with its position.
    pub fn read<S: DeserializeOwned>(&self) -> Result<S, Problem> {
        let node = self.0.clone().unwrap_or_else(|| TreeNode::table(Origin::Default));
        let origin = node.origin.clone();
        S::deserialize(Field { key: SECTION.to_owned(), node }).map_err(|Invalid { place, message }| {
            let (key, origin) = place.unwrap_or((SECTION.to_owned(), origin));
            Problem { key, origin, message }
        })
    }

    /// The keys that are set, for `config print` and the log of a reload.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let Some(Item::Table(keys)) = self.0.as_ref().map(|node| &node.item) else { return Vec::new() };
        let entry = |(key, node): &(String, TreeNode)| {
            let value = if may_be_secret(key, node) { MASK.to_owned() } else { to_toml(node).to_string() };
            Entry {
                key: format!("{SECTION}.{key}"),
                value: Some(value),
                origin: node.origin.clone(),
                needs_restart: false,
            }
        };
        keys.iter().map(entry).collect()
    }
}

/// The node cannot know which settings of a program are secret. It looks for typical words, and for the `@` of a URL with a password.
fn may_be_secret(key: &str, node: &TreeNode) -> bool {
    let has_word = |text: &str| SECRET_WORDS.iter().any(|word| text.to_lowercase().contains(word));
    has_word(key)
        || match &node.item {
            Item::Text(text) | Item::Raw(text) => text.contains('@') || has_word(text),
            Item::List(nodes) => nodes.iter().any(|node| may_be_secret("", node)),
            Item::Table(keys) => keys.iter().any(|(key, node)| may_be_secret(key, node)),
            Item::Int(_) | Item::Float(_) | Item::Bool(_) | Item::Other(_) => false,
        }
}

fn to_toml(node: &TreeNode) -> toml::Value {
    match &node.item {
        Item::Text(text) | Item::Raw(text) | Item::Other(text) => text.clone().into(),
        Item::Int(number) => (*number).into(),
        Item::Float(number) => (*number).into(),
        Item::Bool(flag) => (*flag).into(),
        Item::List(nodes) => toml::Value::Array(nodes.iter().map(to_toml).collect()),
        Item::Table(keys) => toml::Value::Table(keys.iter().map(|(key, node)| (key.clone(), to_toml(node))).collect()),
    }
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
