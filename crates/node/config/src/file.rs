//! Parses the TOML file, keeps the line and column of each value, and explains syntax errors.

use std::{collections::HashSet, sync::Arc};

use toml::de::{DeTable, DeValue};

use super::{
    PROBLEMS_MAX,
    flow::DEPTH_MAX,
    layers::{Item, TreeNode, excerpt},
    problem::{Origin, Problem},
};

/// Parses the text of a file. Reports the syntax errors, and returns the parts that are valid.
pub(super) fn parse_file(name: &str, text: &str, problems: &mut Vec<Problem>) -> TreeNode {
    // TOML knows no line ends of this kind. Some old editors write them.
    let has_returns_only = text.contains('\r') && !text.contains('\n');
    let text: &str = if has_returns_only { &text.replace('\r', "\n") } else { text };
    let places = Positions::new(name, text);
    let parsed = with_large_stack(|| {
        if let Some(errors) = errors_of_wrong_file(text) {
            return (TreeNode::table(Origin::Default), errors);
        }
        let (table, errors) = DeTable::parse_recoverable(text);
        (places.table(table.get_ref(), 0, 0), errors)
    });
    match parsed {
        Ok((tree, errors)) => {
            problems.extend(syntax_problems(&errors, &places));
            tree
        }
        Err(error) => {
            let message = format!("cannot start a thread to read {name}: {error}");
            problems.push(Problem { key: String::new(), origin: Origin::Default, message });
            TreeNode::table(Origin::Default)
        }
    }
}

/// Runs the parser on a thread with a large stack. It allows 80 nested tables and 80 parts in each of their keys, which makes 6,400 levels, and it
/// drops them recursively.
fn with_large_stack<T: Send>(parse: impl FnOnce() -> T + Send) -> std::io::Result<T> {
    const STACK_BYTES: usize = 32 << 20;
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("config".to_owned()).stack_size(STACK_BYTES);
        Ok(thread.spawn_scoped(scope, parse)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The errors at the beginning of a large text, if they show that it is not TOML at all. The parser keeps all tokens and errors of its input, which
/// would take a hundred times the memory of such a text.
fn errors_of_wrong_file(text: &str) -> Option<Vec<toml::de::Error>> {
    const SAMPLE_BYTES: usize = 64 << 10;
    if text.len() <= SAMPLE_BYTES {
        return None;
    }
    // Cutting a valid text causes at most one error for each bracket that is open.
    let (_, errors) = DeTable::parse_recoverable(&text[..text.floor_char_boundary(SAMPLE_BYTES)]);
    (errors.len() > PROBLEMS_MAX).then_some(errors)
}

/// Describes the first error of each line, and stops when there are more than are listed.
fn syntax_problems(errors: &[toml::de::Error], places: &Positions<'_>) -> Vec<Problem> {
    let mut lines = HashSet::new();
    let located = errors.iter().map(|error| (error, error.span().map_or(0, |span| span.start)));
    // One mistake can cause several syntax errors in a line. The first one shows where the mistake is.
    let first_of_line = located.filter(|(_, at)| lines.insert(places.line_index(*at)));
    let describe = |(error, at): (&toml::de::Error, usize)| Problem {
        key: String::new(),
        origin: places.origin(at),
        message: syntax_message(error.message(), places.line_at(at)),
    };
    first_of_line.take(PROBLEMS_MAX + 1).map(describe).collect()
}

/// Parses a single value whose position is not needed.
pub(super) fn parse_value(text: &str) -> Option<TreeNode> {
    let parse = || Some(Positions::new("", text).node(DeValue::parse(text).ok()?.get_ref(), 0, 0, 0));
    if text.contains('{') { with_large_stack(parse).ok()? } else { parse() }
}

/// The hint for a text that was copied from a chat or a README.
pub(super) const FENCE_HINT: &str = "; remove this line, which is a code fence of Markdown";

/// The hint for an invalid section header.
pub(super) const HEADER_HINT: &str = "; write a section as [name], and an entry of a list as [[name]]";

/// Adds a hint for common mistakes to a syntax error. The message repeats only the text before the `=`, because the text after it can be a secret
/// without quotes.
fn syntax_message(message: &str, line: &str) -> String {
    let value = line.split_once('=').map(|(_, value)| value.trim());
    let hint = match value {
        _ if line.trim_start().starts_with("```") => FENCE_HINT,
        _ if line.contains(['\u{a0}', '\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) => {
            "; the line has curly quotes or a no-break space, as web pages and word processors write them: type plain quotes and spaces"
        }
        Some("") => "; write a value after the `=`",
        Some(value) if value.starts_with(|c: char| c.is_alphanumeric() || c == '/' || c == '*') => {
            "; write text in quotes, for example key = \"value\""
        }
        None if line.trim_start().starts_with('[') => HEADER_HINT,
        None if line.contains(':') => "; write a setting as key = value",
        _ => "",
    };
    // The hint is more helpful than the list of tokens that the parser expected.
    let message = if hint.is_empty() { message } else { message.split(", expected").next().unwrap_or(message) };
    let seen = excerpt(line.split('=').next().unwrap_or("").trim());
    if seen.is_empty() { format!("{message}{hint}") } else { format!("{message}{hint} (at {seen:?})") }
}

/// Converts byte offsets to lines and columns. The time for an offset does not grow with the length of the text or of its line.
struct Positions<'a> {
    file: Arc<str>,
    text: &'a str,
    /// The offset of each line.
    line_starts: Vec<usize>,
    /// The number of characters before each block of [`BLOCK_BYTES`].
    chars_before_block: Vec<usize>,
}

const BLOCK_BYTES: usize = 64;

/// The number of characters that begin in some bytes of UTF-8.
fn count_chars(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte & 0b1100_0000 != 0b1000_0000).count()
}

impl<'a> Positions<'a> {
    fn new(file: &str, text: &'a str) -> Self {
        let line_starts = [0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        let mut chars_before_block = vec![0];
        let mut chars = 0;
        for block in text.as_bytes().chunks(BLOCK_BYTES) {
            chars += count_chars(block);
            chars_before_block.push(chars);
        }
        Self { file: file.into(), text, line_starts, chars_before_block }
    }

    fn origin(&self, at: usize) -> Origin {
        let index = self.line_index(at);
        let column = self.chars_before(at) - self.chars_before(self.line_starts[index]) + 1;
        Origin::File { file: self.file.clone(), line: index + 1, column }
    }

    /// The line of an offset, counted from 0.
    fn line_index(&self, at: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= at) - 1
    }

    fn chars_before(&self, at: usize) -> usize {
        let at = at.min(self.text.len());
        let block = at / BLOCK_BYTES;
        self.chars_before_block[block] + count_chars(&self.text.as_bytes()[block * BLOCK_BYTES..at])
    }

    fn line_at(&self, at: usize) -> &str {
        self.text[self.line_starts[self.line_index(at)]..].lines().next().unwrap_or("")
    }

    fn table(&self, table: &DeTable<'_>, at: usize, depth: usize) -> TreeNode {
        let entries = table.iter().map(|(key, value)| {
            (key.get_ref().to_string(), self.node(value.get_ref(), value.span().start, key.span().start, depth + 1))
        });
        TreeNode::new(self.origin(at), Item::Table(entries.collect()))
    }

    /// `at` is the position of the value, `key_at` that of its key. The position of a table is that of its header.
    fn node(&self, value: &DeValue<'_>, at: usize, key_at: usize, depth: usize) -> TreeNode {
        let item = match value {
            _ if depth > DEPTH_MAX => Item::Other(format!("a value below more than {DEPTH_MAX} levels")),
            DeValue::String(text) => Item::Text(text.to_string()),
            DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
                Ok(value) => Item::Int(value),
                Err(_) => Item::Other(number.to_string()),
            },
            DeValue::Float(number) => match number.as_str().parse() {
                Ok(value) => Item::Float(value),
                Err(_) => Item::Other(number.to_string()),
            },
            DeValue::Boolean(value) => Item::Bool(*value),
            DeValue::Datetime(value) => Item::Other(value.to_string()),
            DeValue::Array(list) => {
                let nodes = list
                    .iter()
                    .map(|value| self.node(value.get_ref(), value.span().start, value.span().start, depth + 1));
                Item::List(nodes.collect())
            }
            DeValue::Table(table) => return self.table(table, key_at, depth),
        };
        TreeNode { key_origin: self.origin(key_at), ..TreeNode::new(self.origin(at), item) }
    }
}
