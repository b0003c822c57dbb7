//! Reads the sources that override the file: environment variables and `--set`.

use serde_json::Value as Json;

use super::{
    file::parse_value,
    layers::{BYTE_ORDER_MARK, Item, TreeNode, at_path, merge, read_secret, without_line_end},
    problem::{Origin, Problem},
};

/// Environment variables that the command line and the tests read. They are not settings.
const RESERVED: [&str; 14] = [
    "TICKWIRE_CONFIG",
    "TICKWIRE_URL",
    "TICKWIRE_GRPC_URL",
    "TICKWIRE_ADMIN_URL",
    "TICKWIRE_CA",
    "TICKWIRE_ADMIN_KEY",
    "TICKWIRE_KEY",
    "TICKWIRE_KEY_FILE",
    "TICKWIRE_TOKEN",
    "TICKWIRE_TOKEN_FILE",
    "TICKWIRE_DATA",
    "TICKWIRE_REQUIRE_DATA",
    "TICKWIRE_BIN",
    "TICKWIRE_REGENERATE",
];

/// The keys whose own name ends in `_file`. For all other keys, a variable that ends in `_FILE` names a file with the value.
pub(super) const FILE_KEYS: [&str; 2] = ["auth.jwt.pem_file", "auth.jwt.jwks_file"];

const PREFIX: &str = "TICKWIRE_";

/// An environment variable that sets a key.
struct Variable {
    /// The name as it was written.
    name: String,
    /// The name in capital letters, without [`PREFIX`].
    key: String,
    value: String,
}

impl Variable {
    /// Some tools write names in small letters, and editors on Windows a byte order mark before the first one.
    fn new(name: String, value: String) -> Option<Self> {
        let upper = name.trim_start_matches(BYTE_ORDER_MARK).to_ascii_uppercase();
        let key = upper.strip_prefix(PREFIX)?.to_owned();
        Some(Self { name, key, value })
    }

    fn is_canonical(&self) -> bool {
        self.name.strip_prefix(PREFIX) == Some(&self.key)
    }

    /// The path of the key, and whether the value is the name of a file that contains it.
    fn path(&self) -> (Vec<String>, bool) {
        let split = |key: &str| key.split("__").map(str::to_ascii_lowercase).collect::<Vec<_>>();
        match self.key.strip_suffix("_FILE") {
            Some(key) if !FILE_KEYS.contains(&split(&self.key).join(".").as_str()) => (split(key), true),
            _ => (split(&self.key), false),
        }
    }
}

/// Reads the environment variables into a tree. `TICKWIRE_A__B` sets `a.b`. `TICKWIRE_A__B_FILE` sets `a.b` to the content of the named file.
///
/// A variable without two underscores is used only if it names a whole section. Kubernetes adds variables such as `TICKWIRE_PORT_4000_TCP` to all
/// containers in the namespace of a service called `tickwire`.
pub(super) fn from_env(
    variables: impl IntoIterator<Item = (String, String)>,
    sections: &[&str],
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<String>,
) -> TreeNode {
    let read = |(name, value)| Variable::new(name, value);
    let mut variables: Vec<_> = variables.into_iter().filter_map(read).collect();
    variables.sort_by(|a, b| (!a.is_canonical(), &a.name).cmp(&(!b.is_canonical(), &b.name)));
    let mut tree = TreeNode::table(Origin::Default);
    let mut set: Vec<(Vec<String>, String)> = Vec::new();
    for variable in variables {
        let origin = Origin::Env(variable.name.as_str().into());
        let (path, from_file) = variable.path();
        if path.len() == 1 && !sections.contains(&path[0].as_str()) {
            report_unused(&variable, sections, problems, warnings);
            continue;
        }
        if let Some((_, other)) = set.iter().find(|(earlier, _)| *earlier == path) {
            let message = format!("is also set by {other}; remove one of the two");
            let problem = Problem { key: path.join("."), origin, message };
            // Some tools set each variable in both letter cases.
            if variable.is_canonical() {
                problems.push(problem)
            } else {
                warnings.push(problem.to_string())
            }
            continue;
        }
        let file = from_file.then(|| variable.value.clone());
        let value = if from_file { read_secret(&variable.value) } else { Ok(variable.value) };
        match value {
            Ok(text) => merge(&mut tree, at_path(&path, TreeNode { file, ..raw_value(&text, &origin) })),
            Err(message) => problems.push(Problem { key: path.join("."), origin, message }),
        }
        set.push((path, variable.name));
    }
    tree
}

/// The key of a variable that reads its value from a file, such as `auth.key` for `TICKWIRE_AUTH__KEY_FILE`.
pub(super) fn key_of_file_variable(name: &str) -> Option<String> {
    let (path, from_file) = Variable::new(name.to_owned(), String::new())?.path();
    from_file.then(|| path.join("."))
}

/// Reports a variable that is no setting, unless it belongs to Kubernetes or to another command.
fn report_unused(variable: &Variable, sections: &[&str], problems: &mut Vec<Problem>, warnings: &mut Vec<String>) {
    let name = &variable.name;
    let of_kubernetes = name.ends_with("_SERVICE_HOST")
        || name.ends_with("_PORT")
        || name.contains("_SERVICE_PORT")
        || name.contains("_PORT_");
    if of_kubernetes || RESERVED.contains(&name.as_str()) {
        return;
    }

    let cure = "write TICKWIRE_SECTION__KEY, with two underscores between the parts of the setting's name";
    let key = variable.key.to_ascii_lowercase();
    let is_in = |section: &&str| key.strip_prefix(section).is_some_and(|rest| rest.starts_with(['_', '.']));
    if sections.iter().any(is_in) {
        // It was meant as a setting, and the node might be open without it.
        let origin = Origin::Env(name.as_str().into());
        problems.push(Problem { key: String::new(), origin, message: format!("is not a setting; {cure}") });
    } else if variable.is_canonical() {
        warnings.push(format!("environment: {name} is not a setting and is ignored; {cure}"));
    }
}

/// Reads one `--set KEY=VALUE`.
pub(super) fn from_set(text: &str, problems: &mut Vec<Problem>) -> Option<TreeNode> {
    let problem = |message: String| Problem { key: String::new(), origin: Origin::Set, message };
    let Some((key, value)) = text.split_once('=') else {
        problems.push(problem(format!("{text:?} is not KEY=VALUE, for example limits.connections=1000")));
        return None;
    };
    let path: Vec<String> = key.trim().split('.').map(str::to_owned).collect();
    if path.iter().any(String::is_empty) {
        problems.push(problem(format!("{key:?} is not a key, for example listen.http")));
        return None;
    }
    Some(at_path(&path, raw_value(value, &Origin::Set)))
}

/// Reads a value from the environment or `--set`. Lists and tables can be written as TOML or JSON. Everything else stays unparsed until the reader
/// of the key parses it. This includes IPv6 addresses, which also begin with a bracket.
pub(super) fn raw_value(text: &str, origin: &Origin) -> TreeNode {
    let trimmed = text.trim();
    let structure = match trimmed.chars().next() {
        Some('[' | '{') => match serde_json::from_str::<Json>(trimmed) {
            Ok(json) => Some(json_item(json, origin)),
            Err(_) => toml_item(trimmed, origin),
        },
        _ => None,
    };
    match structure {
        Some(item) => TreeNode::new(origin.clone(), item),
        None => plain_value(text, origin),
    }
}

/// Reads a text without the newline that `echo` leaves at its end, and without the quotes that some readers of env
/// files keep.
fn plain_value(text: &str, origin: &Origin) -> TreeNode {
    let trimmed = text.trim();
    let quoted = if trimmed.starts_with(['"', '\'']) { toml_item(trimmed, origin) } else { None };
    let (verbatim, plain) = match &quoted {
        Some(Item::Text(inner)) => (inner.as_str(), without_line_end(inner)),
        _ => (text, without_quotes(without_line_end(text))),
    };
    let alternative_text = (plain != verbatim).then(|| verbatim.to_owned());
    TreeNode { alternative_text, ..TreeNode::new(origin.clone(), Item::Raw(plain.to_owned())) }
}

/// Removes one pair of quotes around a text, with the spaces around them.
pub(super) fn without_quotes(text: &str) -> &str {
    inside_quotes(text.trim()).unwrap_or(text)
}

/// The text between two quotes. `None` if there are none, or if they belong to parts of the text, as in `"a" "b"`.
#[must_use]
pub fn inside_quotes(text: &str) -> Option<&str> {
    let inside = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    inside('"').or_else(|| inside('\''))
}

fn toml_item(text: &str, origin: &Origin) -> Option<Item> {
    let mut node = parse_value(text)?;
    set_origin(&mut node, origin);
    Some(node.item)
}

fn set_origin(node: &mut TreeNode, origin: &Origin) {
    node.origin = origin.clone();
    node.key_origin = origin.clone();
    match &mut node.item {
        Item::List(nodes) => nodes.iter_mut().for_each(|node| set_origin(node, origin)),
        Item::Table(entries) => entries.iter_mut().for_each(|(_, node)| set_origin(node, origin)),
        _ => {}
    }
}

fn json_item(json: Json, origin: &Origin) -> Item {
    let node = |json| TreeNode::new(origin.clone(), json_item(json, origin));
    match json {
        Json::Null => Item::Other("null".to_owned()),
        Json::Bool(value) => Item::Bool(value),
        Json::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(value), _) => Item::Int(value),
            (None, Some(value)) => Item::Float(value),
            (None, None) => Item::Other(number.to_string()),
        },
        Json::String(text) => Item::Text(text),
        Json::Array(values) => Item::List(values.into_iter().map(node).collect()),
        // A template writes `null` for a value that is not set.
        Json::Object(entries) => {
            let set = entries.into_iter().filter(|(_, value)| !value.is_null());
            Item::Table(set.map(|(key, value)| (key, node(value))).collect())
        }
    }
}
