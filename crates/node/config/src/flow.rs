//! Reads lists and tables as people write them in a shell: with or without quotes, with `=` or `:`, and with a comma at the end.
//!
//! JSON and TOML are strict about these, and shells remove quotes. `[{kind=simulated}]` and `{"read": true,}` can mean only one thing.

use super::{
    file::parse_value,
    layers::{Item, LINE_ENDS, TreeNode},
    problem::Origin,
};

/// Settings have at most four levels. This limit keeps a long row of brackets from using the whole stack.
pub(super) const DEPTH_MAX: usize = 16;

/// Parses a text that is a list in brackets or a table in braces, and nothing else. Words without quotes stay unparsed text.
pub(super) fn parse(text: &str, origin: &Origin) -> Option<Item> {
    let text = text.trim();
    if !text.starts_with(['[', '{']) {
        return None;
    }
    let mut parser = Parser { rest: text, origin, depth: 0 };
    let item = parser.value()?;
    parser.rest.is_empty().then_some(item)
}

struct Parser<'a> {
    rest: &'a str,
    origin: &'a Origin,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn value(&mut self) -> Option<Item> {
        match self.rest.chars().next()? {
            '[' => self
                .nested(']', |parser, list| {
                    let item = parser.value()?;
                    list.push(TreeNode::new(parser.origin.clone(), item));
                    Some(())
                })
                .map(Item::List),
            '{' => self
                .nested('}', |parser, table| {
                    let entry = parser.entry()?;
                    table.push(entry);
                    Some(())
                })
                .map(Item::Table),
            '"' | '\'' => self.quoted().map(Item::Text),
            _ => self.word(&[',', ']', '}']).map(|word| Item::Raw(word.to_owned())),
        }
    }

    /// Reads the parts of a list or table up to the bracket that ends it.
    fn nested<T>(&mut self, end: char, mut part: impl FnMut(&mut Self, &mut Vec<T>) -> Option<()>) -> Option<Vec<T>> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return None;
        }
        let mut parts = Vec::new();
        self.skip(1);
        while !self.rest.starts_with(end) {
            part(self, &mut parts)?;
            match self.rest.chars().next()? {
                ',' => self.skip(1),
                next if next == end => {}
                _ => return None,
            }
        }
        self.skip(1);
        self.depth -= 1;
        Some(parts)
    }

    fn entry(&mut self) -> Option<(String, TreeNode)> {
        let key = match self.rest.starts_with(['"', '\'']) {
            true => self.quoted()?,
            false => self.word(&['=', ':', ',', '}'])?.to_owned(),
        };
        if !self.rest.starts_with(['=', ':']) {
            return None;
        }
        self.skip(1);
        let item = self.value()?;
        Some((key, TreeNode::new(self.origin.clone(), item)))
    }

    /// Reads a text in quotes. In double quotes, a backslash begins an escape.
    fn quoted(&mut self) -> Option<String> {
        let quote = self.rest.chars().next()?;
        let mut escaped = false;
        let is_end = |c: char| {
            let ends = c == quote && !escaped;
            escaped = c == '\\' && quote == '"' && !escaped;
            ends
        };
        let end = self.rest[1..].find(is_end)? + 2;
        let Item::Text(text) = parse_value(&self.rest[..end])?.item else { return None };
        self.skip(end);
        Some(text)
    }

    /// Reads a word without quotes, up to one of the characters in `ends`.
    fn word(&mut self, ends: &[char]) -> Option<&'a str> {
        let end = self.rest.find(ends)?;
        let word = self.rest[..end].trim();
        self.rest = &self.rest[end..];
        (!word.is_empty() && !word.contains(LINE_ENDS)).then_some(word)
    }

    fn skip(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes an item in one spelling.
    fn shown(item: &Item) -> String {
        match item {
            Item::Text(text) => format!("{text:?}"),
            Item::Raw(text) => text.clone(),
            Item::List(nodes) => {
                format!("[{}]", nodes.iter().map(|node| shown(&node.item)).collect::<Vec<_>>().join(","))
            }
            Item::Table(entries) => {
                let entry = |(key, node): &(String, TreeNode)| format!("{key}={}", shown(&node.item));
                format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(","))
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn lists_and_tables_are_read_in_all_usual_spellings() {
        for (text, expected) in [
            ("[{kind=simulated}]", "[{kind=simulated}]"),
            ("[{kind: simulated, rate: 200}]", "[{kind=simulated,rate=200}]"),
            (r#"[{"kind": "simulated",}, ]"#, r#"[{kind="simulated"}]"#),
            ("{ 'read' = true }", "{read=true}"),
            ("[A, B,]", "[A,B]"),
            (r#"["a\"b", 'c\']"#, r#"["a\"b","c\\"]"#),
            ("[{url=wss://host:1/x?a=b}]", "[{url=wss://host:1/x?a=b}]"),
            ("[]", "[]"),
            ("{}", "{}"),
        ] {
            let item = parse(text, &Origin::Set).unwrap_or_else(|| panic!("{text}"));
            assert_eq!(shown(&item), expected, "{text}");
        }
    }

    #[test]
    fn other_texts_are_no_lists() {
        let deep = "[".repeat(100_000);
        for text in
            ["", "a", "[::1]:4000", "[a", "[a,,b]", "{a}", "{a=}", "[a] b", "{=1}", "['a]", "[\"a\" b]", "[a}", &deep]
        {
            assert!(parse(text, &Origin::Set).is_none(), "{}", &text[..text.len().min(20)]);
        }
    }
}
