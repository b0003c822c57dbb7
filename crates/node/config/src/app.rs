//! The table `[app]`, whose keys the node does not know. It only prints them, and custom code reads them.

use super::{
    Entry, Origin,
    layers::{Item, TreeNode},
    render::MASK,
};

const SECTION: &str = "app";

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

    /// The table with its key. A missing one is empty.
    pub fn content(&self) -> (&'static str, TreeNode) {
        (SECTION, self.0.clone().unwrap_or_else(|| TreeNode::table(Origin::Default)))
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
