//! Reads typed settings from the merged tree. It collects all problems instead of stopping at the first one, records the value and source of each
//! setting, and reports unknown keys.

mod secret;

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, HashSet},
};

use super::{
    PROBLEMS_MAX,
    layers::{Item, TreeNode, excerpt},
    problem::{Origin, Problem},
    read::Removed,
    values::Setting,
};

/// A setting and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The dotted path of the key. Entries of lists have an index: `socket[0].path`.
    pub key: String,
    /// The value as TOML. Secrets are masked. `None` if the setting is not set.
    pub value: Option<String>,
    /// The source of the value.
    pub origin: Origin,
    /// Whether a running node keeps the old value until it is restarted. All other settings change with SIGHUP.
    pub needs_restart: bool,
}

/// Collects the results while a configuration is read.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    problems: RefCell<Vec<Problem>>,
    /// The keys of the problems.
    invalid: RefCell<HashSet<String>>,
    warnings: RefCell<Vec<Problem>>,
    defects: RefCell<Vec<Problem>>,
    entries: RefCell<Vec<Entry>>,
    /// Whether the settings that are read now need a restart.
    needs_restart: Cell<bool>,
    /// All keys that exist, with `[]` for the index of a list.
    known: RefCell<Vec<String>>,
    /// The tables that have been read, by their paths. The core and several extensions can read the same one.
    tables: RefCell<HashMap<String, TableKeys>>,
    unknown: RefCell<Vec<Unknown>>,
    /// The keys that [`Section::has`] was asked for. A test finds those that do not exist.
    asked: RefCell<HashSet<String>>,
}

#[derive(Debug, Default, Clone)]
struct TableKeys {
    /// The keys that a reader has looked up.
    known: Vec<String>,
    /// Whether the other keys depend on a `kind` that is missing or wrong.
    lacks_kind: bool,
}

#[derive(Debug)]
struct Unknown {
    section: String,
    key: String,
    origin: Origin,
    siblings: Vec<String>,
}

/// The results of reading a configuration.
pub(super) struct Findings {
    pub(super) problems: Vec<Problem>,
    pub(super) warnings: Vec<Problem>,
    pub(super) defects: Vec<Problem>,
    pub(super) entries: Vec<Entry>,
    /// All keys that the readers have used, with `[]` for the index of a list.
    pub(super) keys: Vec<String>,
}

impl Reader {
    /// Reports a problem with a setting.
    pub(super) fn problem(&self, key: impl Into<String>, origin: Origin, message: impl Into<String>) {
        let problem = Problem { key: key.into(), origin, message: message.into() };
        let is_first = self.invalid.borrow_mut().insert(problem.key.clone());

        // Each reader of a malformed table finds the same problem.
        let mut problems = self.problems.borrow_mut();
        if is_first || !problems.iter().take(PROBLEMS_MAX).any(|earlier| *earlier == problem) {
            problems.push(problem);
        }
    }

    /// Reads the whole tree.
    pub(super) fn root<T>(&self, tree: &TreeNode, read: impl FnOnce(&Section<'_>) -> T) -> T {
        self.within(String::new(), Some(tree), read)
    }

    fn within<T>(&self, path: String, node: Option<&TreeNode>, read: impl FnOnce(&Section<'_>) -> T) -> T {
        let node = node.map(TreeNode::as_structure);
        let node = node.as_deref();
        let nodes = match node.map(|node| (&node.item, node)) {
            None => &[][..],
            Some((Item::Table(entries), _)) => entries,
            Some((_, node)) => {
                let message =
                    format!("{} is not a table of settings, for example {{ key = value }}", shown(&path, node));
                self.problem(path.clone(), node.origin.clone(), message);
                &[]
            }
        };
        let origin = node.map(|node| node.origin.clone()).unwrap_or_default();
        read(&Section { reader: self, path, nodes, origin })
    }

    /// Finishes reading. Only now are all keys known, so that unknown keys can get a suggestion.
    pub(super) fn finish(self) -> Findings {
        let known = self.known.into_inner();
        let mut problems = self.problems.into_inner();
        for unknown in self.unknown.into_inner() {
            problems.push(unknown.problem(&known));
        }
        Findings {
            problems,
            warnings: self.warnings.into_inner(),
            defects: self.defects.into_inner(),
            entries: self.entries.into_inner(),
            keys: known.into_iter().chain(self.asked.into_inner()).collect(),
        }
    }
}

impl Unknown {
    fn problem(self, known: &[String]) -> Problem {
        let Self { section, key, origin, siblings } = self;
        let full = join(&section, &excerpt(&key).escape_debug().to_string());
        let has_last_words = |name: &&str| name.strip_suffix(key.as_str()).is_some_and(|rest| rest.ends_with('_'));
        let longer = siblings.iter().map(String::as_str).find(has_last_words);
        let hint = if key == super::read::EDITION {
            "move it to the top of the file, above the first [table]".to_owned()
        } else if known.contains(&without_indices(&full)) {
            "it belongs to another kind".to_owned()
        } else if let Some(near) = nearest(&key, &siblings).or(longer) {
            format!("did you mean {}?", join(&section, near))
        } else if let Some(elsewhere) = known.iter().find(|path| path.rsplit('.').next() == Some(key.as_str())) {
            format!("did you mean {elsewhere}?")
        } else if siblings.is_empty() {
            "remove it".to_owned()
        } else {
            format!("the keys here are {}", siblings.join(", "))
        };
        Problem { key: full, origin, message: format!("unknown key; {hint}") }
    }
}

/// The existing key that is most similar to an unknown one.
pub fn nearest<'a>(key: &str, known: &'a [String]) -> Option<&'a str> {
    // The effort grows with the length of the key.
    let key = &*excerpt(key);
    let score =
        |name: &String| strsim::normalized_damerau_levenshtein(key, name).max(strsim::jaro_winkler(key, name) - 0.25);
    let best = known.iter().max_by(|a, b| score(a).total_cmp(&score(b)))?;
    (score(best) >= 0.6).then_some(best)
}

/// Describes a value that should have been a table or a list. Where an API key belongs, a text is probably its secret.
fn shown(path: &str, node: &TreeNode) -> String {
    let is_text = matches!(node.item, Item::Text(_) | Item::Raw(_));
    if is_text && path.starts_with("auth.key") { "the text".to_owned() } else { node.describe() }
}

fn join(section: &str, key: &str) -> String {
    if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") }
}

/// Removes the indices of lists from a path: `socket[3].path` becomes `socket[].path`.
fn without_indices(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    let mut inside = false;
    for c in path.chars() {
        inside = (inside || c == '[') && c != ']';
        if !inside || c == '[' {
            out.push(c);
        }
    }
    out
}

/// One table of the configuration.
pub struct Section<'r> {
    reader: &'r Reader,
    path: String,
    nodes: &'r [(String, TreeNode)],
    origin: Origin,
}

impl<'r> Section<'r> {
    /// The position of a key, or of the table if the key is not set.
    pub fn origin_of(&self, key: &str) -> Origin {
        self.nodes
            .iter()
            .find(|(name, _)| name == key)
            .map_or_else(|| self.origin.clone(), |(_, node)| node.origin.clone())
    }

    /// The dotted path of this table.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The dotted path of a key in this table.
    pub fn key(&self, key: &str) -> String {
        join(&self.path, key)
    }

    /// Reports a problem with a key in this table.
    pub fn problem(&self, key: &str, message: impl Into<String>) {
        self.reader.problem(self.key(key), self.origin_of(key), message);
    }

    /// Reports a value that is valid, but of which the operator should know.
    pub fn warn(&self, key: &str, message: impl Into<String>) {
        let warning = Problem { key: self.key(key), origin: self.origin_of(key), message: message.into() };
        self.reader.warnings.borrow_mut().push(warning);
    }

    /// Reports a value that is valid, but with which other nodes cannot reach this one. See [`Config::defects`].
    pub fn defect(&self, key: &str, message: impl Into<String>) {
        let defect = Problem { key: self.key(key), origin: self.origin_of(key), message: message.into() };
        self.reader.defects.borrow_mut().push(defect);
    }

    /// Reports a value that a reader has refused.
    fn invalid(&self, key: &str, node: &TreeNode, expected: &str) {
        let comment = match (&node.origin, &node.item) {
            (Origin::Env(_), Item::Raw(text)) if text.contains(" #") => {
                "; some readers of env files keep a comment after a value: write the comment on its own line"
            }
            _ => "",
        };
        self.problem(key, format!("{} {expected}{comment}", node.describe()));
    }

    /// Whether no problem with this key has been reported so far. An invalid value is replaced by the default, so checks that compare it with other
    /// keys would report a problem that the user does not have.
    pub fn is_valid(&self, key: &str) -> bool {
        !self.reader.invalid.borrow().contains(&self.key(key))
    }

    /// The value of a key, for a default or a check that depends on a setting of another reader. This reads nothing.
    pub fn peek(&self, key: &str) -> Option<&'r TreeNode> {
        self.nodes.iter().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// The same for a key of a nested table.
    pub fn peek_within(&self, table: &str, key: &str) -> Option<TreeNode> {
        self.peek(table)?.as_structure().get(key).cloned()
    }

    /// The same for the entries of a list.
    pub fn peek_list(&self, key: &str) -> Vec<TreeNode> {
        let item = self.peek(key).map(|node| node.as_structure().into_owned().item);
        if let Some(Item::List(entries)) = item { entries } else { Vec::new() }
    }

    /// Whether any problem has been reported so far, in any section.
    pub fn has_problems(&self) -> bool {
        !self.reader.problems.borrow().is_empty()
    }

    /// Whether the value of a key is a table.
    pub fn is_table(&self, key: &str) -> bool {
        self.nodes.iter().any(|(name, node)| name == key && matches!(node.as_structure().item, Item::Table(_)))
    }

    /// Whether any source sets the key.
    pub fn has(&self, key: &str) -> bool {
        self.reader.asked.borrow_mut().insert(without_indices(&self.key(key)));
        self.peek(key).is_some()
    }

    fn with_keys<T>(&self, change: impl FnOnce(&mut TableKeys) -> T) -> T {
        change(self.reader.tables.borrow_mut().entry(self.path.clone()).or_default())
    }

    fn lookup(&self, key: &str) -> Option<&'r TreeNode> {
        self.with_keys(|keys| {
            if !keys.known.iter().any(|known| known == key) {
                keys.known.push(key.to_owned());
            }
        });

        let path = without_indices(&self.key(key));
        let mut known = self.reader.known.borrow_mut();
        // The entries of a list repeat the keys that were added last.
        if !known.iter().rev().any(|known| *known == path) {
            known.push(path);
        }
        self.peek(key)
    }

    /// Reads a setting only if it has a value, so that `config print` does not mention it otherwise.
    pub fn if_present<T>(&self, key: &str, read: impl FnOnce() -> Option<T>) -> Option<T> {
        self.lookup(key).and_then(|_| read())
    }

    fn record(&self, key: &str, value: Option<String>, origin: Origin) {
        let needs_restart = self.reader.needs_restart.get();
        self.reader.entries.borrow_mut().push(Entry { key: self.key(key), value, origin, needs_restart });
    }

    /// Reports the keys that no reader has looked up, here and in all nested tables that have been read.
    pub(crate) fn report_unknown(&self) {
        let TableKeys { known, lacks_kind } = self.with_keys(|keys| keys.clone());
        for (key, node) in self.nodes {
            if known.contains(key) {
                self.report_unknown_below(self.key(key), &node.as_structure());
                continue;
            }

            // Each one costs a search for a similar key, and only the first errors are listed.
            if self.reader.unknown.borrow().len() > PROBLEMS_MAX {
                return;
            }
            // Without a kind, a key may be valid although it was not read. Then only misspellings are certain.
            if lacks_kind && nearest(key, &known).is_none() {
                continue;
            }

            match Removed::find(&self.key(key)) {
                Some(removed) => removed.report(self, key, node),
                None => self.reader.unknown.borrow_mut().push(Unknown {
                    section: self.path.clone(),
                    key: key.clone(),
                    origin: node.key_origin.clone(),
                    siblings: known.clone(),
                }),
            }
        }
    }

    fn report_unknown_below(&self, path: String, node: &TreeNode) {
        match &node.item {
            Item::List(entries) => {
                for (index, entry) in entries.iter().enumerate() {
                    self.report_unknown_below(format!("{path}[{index}]"), &entry.as_structure());
                }
            }
            Item::Table(_) if self.reader.tables.borrow().contains_key(&path) => {
                self.reader.within(path, Some(node), |table| table.report_unknown());
            }
            _ => {}
        }
    }

    /// Reads settings that a running node keeps until it is restarted, and marks their [entries](Entry::needs_restart).
    pub fn until_restart<T>(&self, read: impl FnOnce(&Self) -> T) -> T {
        let outer = self.reader.needs_restart.replace(true);
        let value = read(self);
        self.reader.needs_restart.set(outer);
        value
    }

    /// Reads an optional setting that a running node can set and change, but keeps if it is removed.
    pub fn adjustable<T: Setting>(&self, key: &str) -> Option<T> {
        let outer = self.reader.needs_restart.replace(self.lookup(key).is_none());
        let value = self.option(key);
        self.reader.needs_restart.set(outer);
        value
    }

    /// Reads a nested table.
    pub fn section<T>(&self, key: &str, read: impl FnOnce(&Section<'_>) -> T) -> T {
        let node = self.lookup(key);
        self.reader.within(self.key(key), node, read)
    }

    /// Reads a nested table whose settings all need a restart.
    pub fn fixed_section<T>(&self, key: &str, read: impl FnOnce(&Section<'_>) -> T) -> T {
        self.until_restart(|s| s.section(key, read))
    }

    /// Reads a list of tables. Returns `None` if it is not set.
    pub fn sections<T>(&self, key: &str, mut read: impl FnMut(&Section<'_>) -> T) -> Option<Vec<T>> {
        let node = self.lookup(key)?.as_structure();
        let Item::List(entries) = &node.item else {
            let cure = format!(
                "write an entry in the file as [[{}]], and elsewhere the whole list, for example '{}={}'",
                without_indices(&self.key(key)).replace("[]", ""),
                self.key(key),
                example_of_list(key)
            );
            self.problem(key, format!("{} is not a list of tables; {cure}", shown(&self.key(key), &node)));
            return None;
        };
        let mut values = Vec::new();
        for (i, node) in entries.iter().enumerate() {
            values.push(self.reader.within(format!("{}[{i}]", self.key(key)), Some(node), &mut read));
            // Further errors would not be listed.
            if self.reader.problems.borrow().len() > PROBLEMS_MAX {
                break;
            }
        }
        Some(values)
    }

    /// Reads an entry of a list that is not set, so that all its settings have their defaults.
    pub fn default_section<T>(&self, key: &str, read: impl FnOnce(&Section<'_>) -> T) -> T {
        self.reader.within(self.key(key), None, read)
    }

    /// Reads a table with arbitrary keys and string values, in the order of the file.
    pub fn string_map(&self, key: &str) -> Vec<(String, String)> {
        self.string_map_like(key, r#"{ spot-btcusdt = "BTCUSDT" }"#)
    }

    /// The same with the example that an error shows.
    pub fn string_map_like(&self, key: &str, example: &str) -> Vec<(String, String)> {
        let Some(node) = self.lookup(key) else { return Vec::new() };
        let node = node.as_structure();
        let Item::Table(entries) = &node.item else {
            self.problem(key, format!("{} is not a table of names, for example {example}", node.describe()));
            return Vec::new();
        };
        let mut pairs = Vec::new();
        for (name, node) in entries {
            match String::read(node) {
                Ok(text) => pairs.push((name.clone(), text)),
                Err(expected) => {
                    let message = format!("{} {expected}", node.describe());
                    self.reader.problem(join(&self.key(key), name), node.origin.clone(), message);
                }
            }
        }
        let shown =
            pairs.iter().map(|(name, text)| format!("{} = {}", name.to_toml(), text.to_toml())).collect::<Vec<_>>();
        self.record(key, Some(format!("{{ {} }}", shown.join(", "))), node.origin.clone());
        pairs
    }

    /// Reads an optional setting with the given function.
    pub fn option_by<T>(
        &self,
        key: &str,
        read: impl FnOnce(&TreeNode) -> Result<T, String>,
        show: impl FnOnce(&T) -> String,
    ) -> Option<T> {
        let Some(node) = self.lookup(key) else {
            self.record(key, None, Origin::Default);
            return None;
        };
        match read(node) {
            Ok(value) => {
                self.record(key, Some(show(&value)), node.origin.clone());
                Some(value)
            }
            Err(expected) => {
                self.invalid(key, node, &expected);
                None
            }
        }
    }

    /// Reads a setting with a default with the given function.
    pub fn value_by<T>(
        &self,
        key: &str,
        default: T,
        read: impl FnOnce(&TreeNode) -> Result<T, String>,
        show: impl FnOnce(&T) -> String,
    ) -> T {
        let Some(node) = self.lookup(key) else {
            self.record(key, Some(show(&default)), Origin::Default);
            return default;
        };
        match read(node) {
            Ok(value) => {
                self.record(key, Some(show(&value)), node.origin.clone());
                value
            }
            Err(expected) => {
                self.invalid(key, node, &expected);
                default
            }
        }
    }

    /// Reads an optional setting.
    pub fn option<T: Setting>(&self, key: &str) -> Option<T> {
        self.option_by(key, T::read, T::to_toml)
    }

    /// Reads a setting with a default.
    pub fn value<T: Setting>(&self, key: &str, default: T) -> T {
        self.value_by(key, default, T::read, T::to_toml)
    }

    /// Reads a setting with a default and limits. `low` and `high` are valid values.
    pub fn between<T: Setting + PartialOrd>(&self, key: &str, default: T, low: T, high: T) -> T {
        self.value_by(key, default, |node| in_range(T::read(node)?, &low, &high), T::to_toml)
    }

    /// Reads a number for which `"auto"` (`None`) is allowed.
    pub fn auto<T: Setting + PartialOrd>(&self, key: &str, low: T, high: T) -> Option<T> {
        let read = |node: &TreeNode| match node.is_word("auto") {
            true => Ok(None),
            false => match T::read(node) {
                Ok(value) => in_range(value, &low, &high).map(Some),
                Err(expected) => Err(format!("{expected}; \"auto\" is also allowed")),
            },
        };
        self.value_by(key, None, read, |value| value.as_ref().map_or_else(|| "\"auto\"".to_owned(), T::to_toml))
    }

    /// Reads an optional limit. `"none"` (`None`) turns it off, and is the default.
    pub fn optional_limit<T: Setting + PartialOrd>(&self, key: &str, low: T, high: T) -> Option<T> {
        let read = |node: &TreeNode| match node.is_word("none") {
            true => Ok(None),
            false => match T::read(node) {
                Ok(value) => in_range(value, &low, &high).map(Some),
                Err(expected) => Err(format!("{expected}; \"none\" is also allowed")),
            },
        };
        self.value_by(key, None, read, |value| value.as_ref().map_or_else(|| "\"none\"".to_owned(), T::to_toml))
    }

    /// Reads the key `kind`, which decides about the other keys of an entry. It is returned in small letters.
    pub fn kind(&self) -> Option<String> {
        self.option_by("kind", |node| Ok(String::read(node)?.trim().to_ascii_lowercase()), String::to_toml)
    }

    /// Gives up on an entry whose `kind` is missing or wrong, so that its valid keys are not reported as unknown.
    pub fn without_kind<T>(&self) -> Option<T> {
        self.with_keys(|keys| keys.lacks_kind = true);
        None
    }

    /// Reads one of a few named values.
    pub fn choice<T: Clone + PartialEq>(&self, key: &str, default: T, choices: &[(&str, T)]) -> T {
        let read = |node: &TreeNode| {
            String::read(node)?;
            choices
                .iter()
                .find(|(name, _)| node.is_word(name))
                .map(|(_, value)| value.clone())
                .ok_or_else(|| not_one_of(choices))
        };
        let show = |value: &T| {
            let name = choices.iter().find(|(_, choice)| choice == value).map_or("", |(name, _)| *name);
            name.to_owned().to_toml()
        };
        self.value_by(key, default, read, show)
    }
}

/// An entry of a list of tables that is valid as it is.
fn example_of_list(key: &str) -> &'static str {
    match key {
        "feed" => "[{kind=\"simulated\"}]",
        "sink" => "[{kind=\"http\", what=\"latest\", url=\"http://127.0.0.1:8428/write\"}]",
        "socket" => "[{path=\"/socket\"}]",
        "channel" => "[{pattern=\"room:*\", kind=\"room\"}]",
        "keys" => "[{pattern=\"player:*\", write=\"owner\"}]",
        "pem" => "[{file=\"/etc/tickwire/jwt.pem\"}]",
        _ => "[{name=\"pricing-engine\", secret_file=\"/run/secrets/pricing-engine\", scopes=[\"publish\"]}]",
    }
}

fn not_one_of<T>(choices: &[(&str, T)]) -> String {
    let names = choices.iter().map(|(name, _)| format!("{name:?}")).collect::<Vec<_>>();
    match names.as_slice() {
        [only] => format!("is not {only}"),
        [first, second] => format!("is neither {first} nor {second}"),
        _ => format!("is not one of {}", names.join(", ")),
    }
}

fn in_range<T: Setting + PartialOrd>(value: T, low: &T, high: &T) -> Result<T, String> {
    if value < *low || value > *high {
        return Err(format!("is out of range, expected {} to {}", low.to_toml(), high.to_toml()));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indices_are_removed_from_paths() {
        assert_eq!(without_indices("socket[13].path"), "socket[].path");
        assert_eq!(without_indices("listen.http"), "listen.http");
    }
}
