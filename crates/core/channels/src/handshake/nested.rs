//! Nested query parameters. Phoenix clients write `{user: {id: 7}}` as `user[id]=7`, and lists as `tags[]=a&tags[]=b`.
//!
//! The result is the same as that of Plug, which decodes the parameters of a Phoenix application. If a query uses one name in two ways, such as
//! `a=1&a[b]=2`, the later way counts.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

/// How many levels a name may have. Dropping a deeper value could overflow the stack.
const LEVELS_MAX: usize = 32;

/// How many names with brackets of one query are decoded.
const NAMES_MAX: usize = 1_000;

/// The value of a parameter, as a Phoenix application sees it.
#[derive(Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum ParamValue {
    /// `name=value`.
    Text(String),
    /// `name[]=first&name[]=second`.
    List(Vec<ParamValue>),
    /// `name[key]=value`.
    Map(BTreeMap<String, ParamValue>),
}

impl ParamValue {
    /// The text. `None` for lists and maps.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// The elements of a list.
    #[must_use]
    pub fn as_list(&self) -> Option<&[Self]> {
        if let Self::List(list) = self { Some(list) } else { None }
    }

    /// The entry of a map.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        if let Self::Map(map) = self { map.get(key) } else { None }
    }
}

impl fmt::Debug for ParamValue {
    /// Leaves out the texts, because they may be tokens, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("…"),
            Self::List(list) => f.debug_list().entries(list).finish(),
            Self::Map(map) => f.debug_set().entries(map.keys()).finish(),
        }
    }
}

/// Builds the map of all parameters from their decoded names and values.
pub(super) fn decode(pairs: impl Iterator<Item = (String, String)>) -> BTreeMap<String, ParamValue> {
    let mut root = Level::default();
    let mut names = 0;
    for (name, value) in pairs {
        let path = path(&name).filter(|path| path.len() <= LEVELS_MAX && names < NAMES_MAX);
        match path {
            Some(path) => {
                names += 1;
                let level = path[..path.len() - 1].iter().fold(&mut root, |level, key| level.below(key));
                level.insert(path[path.len() - 1], value);
            }
            None => root.insert(Key::Name(&name), value),
        }
    }
    root.into_map()
}

/// One part of a name: `user[tags][]` has the parts `user`, `tags` and the next element of a list.
#[derive(Clone, Copy)]
enum Key<'a> {
    Name(&'a str),
    Next,
}

/// The parts of a name with brackets. `None` for other names.
fn path(name: &str) -> Option<Vec<Key<'_>>> {
    let (first, rest) = name.strip_suffix(']')?.split_once('[').filter(|(first, _)| !first.is_empty())?;
    let rest = rest.split("][").map(|key| if key.is_empty() { Key::Next } else { Key::Name(key) });
    Some(std::iter::once(Key::Name(first)).chain(rest).collect())
}

/// A map or list that is being built. The last insertion decides which of the two it is.
#[derive(Default)]
struct Level {
    is_list: bool,
    entries: BTreeMap<String, Entry>,
    /// `None` is the place of `nested_element`.
    elements: Vec<Option<String>>,
    /// All names with the same brackets before `[][…]` share one element.
    nested_element: Option<Box<Level>>,
}

/// An entry of a map. The text counts if there is one, because it is removed when a level is added after it.
#[derive(Default)]
struct Entry {
    text: Option<String>,
    level: Option<Box<Level>>,
}

impl Level {
    fn insert(&mut self, key: Key<'_>, value: String) {
        match key {
            Key::Name(name) => self.entries.entry(name.to_owned()).or_default().text = Some(value),
            Key::Next => self.elements.push(Some(value)),
        }
        self.is_list = matches!(key, Key::Next);
    }

    /// The level below a key, which is created if there is none.
    fn below(&mut self, key: &Key<'_>) -> &mut Self {
        let level = match key {
            Key::Name(name) => {
                let entry = self.entries.entry((*name).to_owned()).or_default();
                if entry.level.is_none() {
                    self.is_list = false;
                    entry.text = None;
                }
                &mut entry.level
            }
            Key::Next => {
                if self.nested_element.is_none() {
                    self.is_list = true;
                    self.elements.push(None);
                }
                &mut self.nested_element
            }
        };
        level.get_or_insert_default()
    }

    fn into_map(self) -> BTreeMap<String, ParamValue> {
        let value = |Entry { text, level }| text.map(ParamValue::Text).or_else(|| Some(level?.into_value()));
        self.entries.into_iter().filter_map(|(name, entry)| Some((name, value(entry)?))).collect()
    }

    fn into_value(mut self) -> ParamValue {
        if !self.is_list {
            return ParamValue::Map(self.into_map());
        }
        let mut nested = self.nested_element.take();
        let element = |text: Option<String>| match text {
            Some(text) => Some(ParamValue::Text(text)),
            None => Some(nested.take()?.into_value()),
        };
        ParamValue::List(self.elements.into_iter().filter_map(element).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use crate::handshake::Params;

    fn map(query: &str) -> Value {
        serde_json::to_value(Params::parse(query).unwrap().to_map()).unwrap()
    }

    /// The expected values are those of Plug 1.19.
    #[test]
    fn brackets_become_maps_and_lists() {
        for (query, expected) in [
            ("a=1&b", json!({"a": "1", "b": ""})),
            ("user[name]=ann&user[age]=17", json!({"user": {"name": "ann", "age": "17"}})),
            ("x%5By%5D%5Bz%5D=1", json!({"x": {"y": {"z": "1"}}})),
            ("x[a+b][%C3%A9]=%26", json!({"x": {"a b": {"é": "&"}}})),
            ("a[]=1&a[]=2&b[]", json!({"a": ["1", "2"], "b": [""]})),
            ("a[0]=1&a[1]=2", json!({"a": {"0": "1", "1": "2"}})),
            ("x[y][]=1&x[y][]=2", json!({"x": {"y": ["1", "2"]}})),
            ("x[][][]=1", json!({"x": [[["1"]]]})),
            ("x[][a]=1&x[][b]=2", json!({"x": [{"a": "1", "b": "2"}]})),
            ("x[]=0&x[][a]=1&x[]=2", json!({"x": ["0", {"a": "1"}, "2"]})),
        ] {
            assert_eq!(map(query), expected, "{query}");
        }
    }

    #[test]
    fn last_use_of_a_name_counts() {
        for (query, expected) in [
            ("a[b]=1&a[b]=2", json!({"a": {"b": "2"}})),
            ("a=1&a[b]=2", json!({"a": {"b": "2"}})),
            ("a[b]=1&a=2", json!({"a": "2"})),
            ("a[b]=1&a=2&a[c]=3", json!({"a": "2"})),
            ("a[]=1&a[b]=2", json!({"a": {"b": "2"}})),
            ("a[b]=1&a[]=2", json!({"a": ["2"]})),
            ("x[y][0][w]=2&x[y]=1", json!({"x": {"y": "1"}})),
        ] {
            assert_eq!(map(query), expected, "{query}");
        }
    }

    #[test]
    fn unusual_brackets_belong_to_the_name() {
        for (query, expected) in [
            ("[a]=1&[]=2", json!({"[a]": "1", "[]": "2"})),
            ("a]=1&a[b=2&a[b]c=3", json!({"a]": "1", "a[b": "2", "a[b]c": "3"})),
            ("a[b]]=1", json!({"a": {"b]": "1"}})),
            ("a[[b]]=1", json!({"a": {"[b]": "1"}})),
        ] {
            assert_eq!(map(query), expected, "{query}");
        }
    }

    #[test]
    fn names_in_the_query_can_still_be_used() {
        let params = Params::parse("nested[a]=b&tags[]=1&tags[]=2").unwrap();
        assert_eq!((params.get("nested[a]"), params.get("tags[]"), params.get("nested")), (Some("b"), Some("2"), None));
        assert!(
            !format!("{params:?} {:?}", Params::parse("a[b]=secret&c=secret").unwrap().to_map()).contains("secret")
        );
    }

    #[test]
    fn names_beyond_the_limits_stay_flat() {
        let name = |levels: usize| format!("a{}", "[b]".repeat(levels - 1));
        assert!(map(&name(32))["a"].is_object());
        for levels in [33, 20_000] {
            assert_eq!(map(&name(levels)), json!({name(levels): ""}));
        }
        let many: String = (0..1_001).map(|number| format!("a[{number}]=1&")).collect();
        let many = map(&many);
        assert_eq!((many["a"].as_object().unwrap().len(), &many["a[1000]"]), (1_000, &json!("1")));
    }

    proptest! {
        /// Any mixture of brackets gives a map that has all plain names.
        #[test]
        fn every_plain_name_is_in_the_map(query in "[ab\\[\\]=&]{0,60}") {
            let params = Params::parse(&query).unwrap();
            let map = params.to_map();
            for (name, _) in params.iter() {
                let first = name.split('[').next().filter(|first| !first.is_empty() && name.ends_with(']'));
                prop_assert!(map.contains_key(first.unwrap_or(name)) || map.contains_key(name), "{name:?} in {query:?}");
            }
        }
    }
}
