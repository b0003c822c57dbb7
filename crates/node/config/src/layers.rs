//! Merges the sources of a configuration into one tree, in which each value has its source.

use std::{borrow::Cow, collections::HashMap, path::Path};

use tickwire_auth::files::{FileError, read_text_file};

use super::{flow, problem::Origin};

/// A secret has at most a few lines. This limit keeps a wrong path from filling the memory.
const SECRET_FILE_BYTES_MAX: u64 = 256 * 1024;

/// The characters that end a line. Editors, `echo` and Windows leave them at the end of a value.
pub(super) const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// Docker and Kubernetes copy it from the beginning of a file into the name or the value of a variable.
pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

/// A value without the byte order mark at its beginning and the line ends at its end.
pub(super) fn without_line_end(text: &str) -> &str {
    text.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches(LINE_ENDS)
}

/// A value with its source.
#[derive(Clone, Debug)]
pub struct TreeNode {
    pub origin: Origin,
    /// The position of the key, which is reported if the key is unknown.
    pub key_origin: Origin,
    pub item: Item,
    /// The text with the newline or the quotes that were around it, if there were any. Only secrets need it.
    pub(super) alternative_text: Option<String>,
    /// The file from which a variable has read the value.
    pub(super) file: Option<String>,
}

/// The types of TOML and JSON, and unparsed text.
#[derive(Clone, Debug)]
pub enum Item {
    /// A string.
    Text(String),
    /// Text from the environment or `--set`. The reader of the key parses it as the type that it expects.
    Raw(String),
    Int(i64),
    Float(f64),
    Bool(bool),
    /// Text of another type: a date, or an integer that does not fit into 64 bits.
    Other(String),
    List(Vec<TreeNode>),
    Table(Vec<(String, TreeNode)>),
}

impl TreeNode {
    pub(super) fn new(origin: Origin, item: Item) -> Self {
        Self { key_origin: origin.clone(), origin, item, alternative_text: None, file: None }
    }

    pub(super) fn table(origin: Origin) -> Self {
        Self::new(origin, Item::Table(Vec::new()))
    }

    /// Reads unparsed text as a list or a table, if it is one. Only readers that expect a list or a table call this, so that a text such as
    /// `[a]` stays a text elsewhere.
    pub fn as_structure(&self) -> Cow<'_, Self> {
        match &self.item {
            Item::Raw(text) => flow::parse(text, &self.origin)
                .map_or(Cow::Borrowed(self), |item| Cow::Owned(Self::new(self.origin.clone(), item))),
            _ => Cow::Borrowed(self),
        }
    }

    /// The value of a key, if this is a table.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Item::Table(entries) = &self.item else { return None };
        entries.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Whether the value is this word, such as `auto`. Capital letters do not matter.
    pub fn is_word(&self, word: &str) -> bool {
        matches!(&self.item, Item::Text(text) | Item::Raw(text) if text.trim().eq_ignore_ascii_case(word))
    }

    /// Describes the value in an error message: short values in full, lists and tables by their type.
    pub fn describe(&self) -> String {
        match &self.item {
            Item::Text(text) | Item::Raw(text) if text.chars().count() <= 80 => format!("{text:?}"),
            Item::Text(text) | Item::Raw(text) => {
                format!("{:?}…", text.chars().take(60).collect::<String>())
            }
            Item::Int(value) => value.to_string(),
            Item::Float(value) => value.to_string(),
            Item::Bool(value) => value.to_string(),
            Item::Other(text) => excerpt(text).into_owned(),
            Item::List(_) => "a list".to_owned(),
            Item::Table(_) => "a table".to_owned(),
        }
    }
}

/// The beginning of a text from a source, for an error message.
pub(super) fn excerpt(text: &str) -> Cow<'_, str> {
    const CHARS_MAX: usize = 80;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]).into(),
        None => text.into(),
    }
}

/// Merges `upper` into `lower`. Tables are merged key by key. All other values of `upper` replace those of `lower`.
pub(super) fn merge(lower: &mut TreeNode, mut upper: TreeNode) {
    if matches!(lower.item, Item::Table(_)) {
        upper = upper.as_structure().into_owned();
    } else if matches!(upper.item, Item::Table(_)) {
        *lower = lower.as_structure().into_owned();
    }
    match (&mut lower.item, upper.item) {
        (Item::Table(below), Item::Table(above)) => {
            let mut places: HashMap<_, _> = below.iter().map(|(name, _)| name.clone()).zip(0..).collect();
            for (key, node) in above {
                let place = *places.entry(key.clone()).or_insert(below.len());
                match below.get_mut(place) {
                    Some((_, existing)) => merge(existing, node),
                    None => below.push((key, node)),
                }
            }
        }
        (slot, item) => {
            *slot = item;
            lower.origin = upper.origin;
            lower.key_origin = upper.key_origin;
            lower.alternative_text = upper.alternative_text;
        }
    }
}

/// Wraps a value in the tables of a dotted path.
pub(super) fn at_path(path: &[String], leaf: TreeNode) -> TreeNode {
    // No setting is this deep, so the shortened path is refused too. The functions on trees are recursive.
    let path = &path[..path.len().min(flow::DEPTH_MAX)];
    let wrap =
        |node: TreeNode, key: &String| TreeNode::new(node.origin.clone(), Item::Table(vec![(key.clone(), node)]));
    path.iter().rev().fold(leaf, wrap)
}

/// Reads a secret from a file, without the newline that editors and `echo` add at the end.
pub fn read_secret(path: &str) -> Result<String, String> {
    Ok(read_secret_file(Path::new(path))?)
}

/// The same, with an error that tells whether the file or the machine is at fault.
pub(super) fn read_secret_file(path: &Path) -> Result<String, FileError> {
    let text = read_text_file(path, SECRET_FILE_BYTES_MAX, "a file with a secret")?;
    Ok(text.trim_end_matches(LINE_ENDS).to_owned())
}
