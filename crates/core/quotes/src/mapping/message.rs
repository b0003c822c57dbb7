//! Follows paths in JSON. Values keep their original texts, so that no number becomes a float.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// The most keys of an object. Their index can need eight times the memory of their text.
const KEYS_MAX: usize = 100_000;
const KEYS_USUAL: usize = 16;

/// The longest value that the records of a message share. Each record reads it again, so without a limit the time would be quadratic.
const SHARED_BYTES_MAX: usize = 256;
/// Stands for a longer one. It is valid in no field.
const TOO_LONG: &str = r#"["too long"]"#;

/// A JSON value with records in it.
#[derive(Debug)]
pub struct JsonMessage<'a> {
    whole: Tree<'a>,
    /// The current record of [`Self::for_each`].
    record: Option<Tree<'a>>,
    /// The results of the paths with `^.`.
    shared: Vec<(&'a str, Option<&'a str>)>,
}

impl<'a> JsonMessage<'a> {
    /// Parses an object.
    ///
    /// # Errors
    /// If the text is anything else.
    pub fn object(text: &'a str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text).map(|object| Self::of(Node::Object(object)))
    }

    /// Takes a valid array. Its paths begin with a position.
    #[must_use]
    pub fn array(text: &'a str) -> Self {
        Self::of(Node::Other(text))
    }

    fn of(root: Node<'a>) -> Self {
        Self { whole: Tree::new(root), record: None, shared: Vec::new() }
    }

    /// The JSON at a path. Within [`Self::for_each`], a path starts at the record, or with `^.` at the message.
    pub fn find(&mut self, path: &'a str) -> Option<&'a str> {
        let Some(record) = &mut self.record else { return self.whole.find(path) };
        let Some(path) = path.strip_prefix("^.") else { return record.find(path) };
        if let Some((_, value)) = self.shared.iter().find(|(known, _)| *known == path) {
            return *value;
        }
        let value = self.whole.find(path).map(|value| if value.len() > SHARED_BYTES_MAX { TOO_LONG } else { value });
        self.shared.push((path, value));
        value
    }

    /// Visits the object at a path, or each element of the array there. `.*.` passes through all elements of an array. Without a path, the
    /// message is the record. Returns `false` if the path, or one of its branches, leads nowhere.
    pub fn for_each(&mut self, path: Option<&'a str>, visit: &mut dyn FnMut(&mut Self)) -> bool {
        let Some(path) = path else {
            visit(self);
            return true;
        };
        let (first, rest) = path.split_once(".*.").map_or((path, None), |(first, rest)| (first, Some(rest)));
        let Some(found) = self.find(first) else { return false };
        let mut is_complete = true;
        for record in json_elements(found).chain((!found.starts_with('[')).then_some(found)) {
            self.record = Some(Tree::new(Node::new(record)));
            is_complete &= self.for_each(rest, visit);
        }
        self.record = None;
        is_complete
    }

    /// The keys and values of the record.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&str, &str)> {
        let members = match &self.record.as_ref().unwrap_or(&self.whole).root {
            Node::Object(object) => object.0.as_slice(),
            Node::Other(_) => &[],
        };
        members.iter().map(|(Key(key), value)| (key.as_ref(), value.get()))
    }
}

/// The elements of a valid array, in constant memory. Other values have none.
pub fn json_elements(json: &str) -> impl Iterator<Item = &str> {
    let mut rest = json.strip_prefix('[');
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
        let element = values.next()?.ok()?;
        rest = text[values.byte_offset()..].trim_ascii_start().strip_prefix(',');
        Some(element.get())
    })
}

/// The content of a string, or any other value as it is written.
#[must_use]
pub fn json_text(json: &str) -> Cow<'_, str> {
    let content = json.starts_with('"').then(|| serde_json::from_str::<Key<'_>>(json).ok()).flatten();
    content.map_or(Cow::Borrowed(json), |Key(text)| text)
}

/// A value with the inner ones that were parsed so far, by their paths. Most paths of a record begin in the same way.
#[derive(Debug)]
struct Tree<'a> {
    root: Node<'a>,
    inner: Vec<(&'a str, Node<'a>)>,
}

impl<'a> Tree<'a> {
    fn new(root: Node<'a>) -> Self {
        Self { root, inner: Vec::new() }
    }

    fn find(&mut self, path: &'a str) -> Option<&'a str> {
        // A key can contain dots.
        if let Some(value) = self.root.get(path) {
            return Some(value);
        }
        let (parent, key) = path.rsplit_once('.')?;
        if let Some((_, node)) = self.inner.iter().find(|(known, _)| *known == parent) {
            return node.get(key);
        }
        let node = Node::new(self.find(parent)?);
        let value = node.get(key);
        self.inner.push((parent, node));
        value
    }
}

#[derive(Debug)]
enum Node<'a> {
    Object(Object<'a>),
    Other(&'a str),
}

impl<'a> Node<'a> {
    fn new(json: &'a str) -> Self {
        let object = json.starts_with('{').then(|| serde_json::from_str(json).ok()).flatten();
        object.map_or(Self::Other(json), Self::Object)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        match self {
            Self::Object(object) => object.0.iter().find(|(Key(known), _)| known == key).map(|(_, value)| value.get()),
            Self::Other(json) => json_elements(json).nth(key.parse().ok()?),
        }
    }
}

#[derive(Debug)]
struct Object<'a>(Vec<(Key<'a>, &'a RawValue)>);

#[derive(Debug, Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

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
        let mut object = Vec::with_capacity(KEYS_USUAL);
        while let Some(member) = members.next_entry()? {
            if object.len() == KEYS_MAX {
                return Err(A::Error::custom(format_args!("an object has more than {KEYS_MAX} keys")));
            }
            object.push(member);
        }
        Ok(Object(object))
    }
}
