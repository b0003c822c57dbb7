//! Turns the recorded entries of a configuration back into a tree for the readers.

use std::collections::BTreeMap;

use super::{
    Entry, Origin, app,
    file::parse_value,
    layers::{Item, TreeNode},
};

/// A value, with the part of its key below the table that is being built.
struct Leaf<'a> {
    path: &'a str,
    value: &'a str,
    origin: &'a Origin,
}

/// The tree has the defaults too. Some of them depend on other settings, and must stay when a reload changes those.
pub(super) fn to_tree(entries: &[Entry]) -> TreeNode {
    let of_node = entries.iter().filter(|entry| entry.key.split('.').next() != Some(app::SECTION));
    let leaves = of_node.filter_map(|it| Some(Leaf { path: &it.key, value: it.value.as_deref()?, origin: &it.origin }));
    table(leaves.collect())
}

fn table(leaves: Vec<Leaf<'_>>) -> TreeNode {
    let mut keys: BTreeMap<&str, Vec<Leaf<'_>>> = BTreeMap::new();
    let mut lists: BTreeMap<&str, BTreeMap<usize, Vec<Leaf<'_>>>> = BTreeMap::new();
    for leaf in leaves {
        let (name, path) = leaf.path.split_once('.').unwrap_or((leaf.path, ""));
        let below = match split_index(name) {
            Some((name, index)) => lists.entry(name).or_default().entry(index).or_default(),
            None => keys.entry(name).or_default(),
        };
        below.push(Leaf { path, ..leaf });
    }
    let keys = keys.into_iter().map(|(name, leaves)| (name.to_owned(), value_or_table(leaves)));
    let lists = lists.into_iter().map(|(name, tables)| (name.to_owned(), list(tables)));
    let nodes: Vec<_> = keys.chain(lists).collect();
    TreeNode::new(first_source(nodes.iter().map(|(_, node)| node)), Item::Table(nodes))
}

fn list(tables: BTreeMap<usize, Vec<Leaf<'_>>>) -> TreeNode {
    let nodes: Vec<_> = tables.into_values().map(table).collect();
    TreeNode::new(first_source(nodes.iter()), Item::List(nodes))
}

fn value_or_table(leaves: Vec<Leaf<'_>>) -> TreeNode {
    let Some(leaf) = leaves.iter().find(|leaf| leaf.path.is_empty()) else { return table(leaves) };
    // The reader of the key reports a text that is not TOML.
    let item = parse_value(leaf.value).map_or_else(|| Item::Other(leaf.value.to_owned()), |node| node.item);
    TreeNode::new(leaf.origin.clone(), item)
}

/// Splits `sink[2]` into its name and its index.
fn split_index(name: &str) -> Option<(&str, usize)> {
    let (name, index) = name.strip_suffix(']')?.split_once('[')?;
    Some((name, index.parse().ok()?))
}

/// A table or a list counts as set if a source sets anything in it.
fn first_source<'a>(nodes: impl Iterator<Item = &'a TreeNode>) -> Origin {
    nodes.map(|node| &node.origin).find(|origin| **origin != Origin::Default).cloned().unwrap_or_default()
}
