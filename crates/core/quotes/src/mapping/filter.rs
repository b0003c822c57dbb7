//! Chooses the messages that are meant for a feed, before they are decoded.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::value::RawValue;

use super::{
    fields::{FieldError, check_paths},
    message::{JsonMessage, json_text},
};
use crate::text::{split_lines, to_utf8, without_padding};

/// For each path, the pattern that its value must match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter(BTreeMap<String, String>);

impl Filter {
    /// In a pattern, `|` separates alternatives, and one `*` in each stands for any text.
    ///
    /// # Errors
    /// If a path has the syntax of another tool.
    pub fn new(patterns: impl IntoIterator<Item = (String, String)>) -> Result<Self, FieldError> {
        let patterns: BTreeMap<_, _> = patterns.into_iter().collect();
        check_paths(patterns.keys())?;
        Ok(Self(patterns))
    }

    /// Whether it keeps everything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// An object if it matches, or the matching part of an array.
    #[must_use]
    pub fn of_json<'a>(&self, body: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let text = to_utf8(body);
        let text = without_padding(&text);
        let elements = text.starts_with(b"[").then(|| serde_json::from_slice::<Vec<&RawValue>>(text).ok());
        let Some(elements) = elements.flatten() else { return self.keeps(text).then_some(body.into()) };
        let kept: Vec<_> = elements.iter().map(|it| it.get()).filter(|it| self.keeps(it.as_bytes())).collect();
        (!kept.is_empty()).then(|| format!("[{}]", kept.join(",")).into_bytes().into())
    }

    /// The matching lines, if there are any.
    #[must_use]
    pub fn of_lines(&self, body: &[u8]) -> Option<Vec<u8>> {
        let text = to_utf8(body);
        let kept: Vec<_> =
            split_lines(&text).map(without_padding).filter(|it| !it.is_empty() && self.keeps(it)).collect();
        (!kept.is_empty()).then(|| kept.join(&b'\n'))
    }

    /// A text that is not an object stays, so that it becomes a dead letter.
    fn keeps(&self, text: &[u8]) -> bool {
        let message = std::str::from_utf8(text).ok().and_then(|text| JsonMessage::object(text).ok());
        message.is_none_or(|mut message| self.matches(&mut message))
    }

    /// Whether each path has a value that matches its pattern.
    pub fn matches<'a>(&'a self, message: &mut JsonMessage<'a>) -> bool {
        self.0.iter().all(|(path, pattern)| {
            message.find(path).is_some_and(|json| json != "null" && match_pattern(pattern, &json_text(json)).is_some())
        })
    }
}

/// If a text matches a pattern, the part for which `*` stands.
#[must_use]
pub fn match_pattern<'a>(pattern: &str, text: &'a str) -> Option<&'a str> {
    pattern.split('|').find_map(|choice| match choice.split_once('*') {
        Some((start, end)) => text.strip_prefix(start)?.strip_suffix(end),
        None => (text == choice).then_some(""),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_paths_must_match_in_each_object() {
        let filter = Filter::new([("d.e".into(), "*Trade|7".into()), ("p".into(), "*".into())]).unwrap();
        let kept = [r#"{"d":{"e":"aggTrade"},"p":1}"#, r#"{"d":{"e":7},"p":""}"#, "0"];
        let others = [r#"{"d":{"e":"Trades"},"p":1}"#, r#"{"d":{"e":7},"p":null}"#, "{}"];
        assert_eq!(kept.map(|it| filter.of_json(it.as_bytes()).is_some()), [true; 3]);
        assert_eq!(others.map(|it| filter.of_json(it.as_bytes()).is_some()), [false; 3]);
        let all = [others, kept].concat();
        let array = |objects: &[&str]| format!("[{}]", objects.join(",")).into_bytes();
        assert_eq!(filter.of_json(&array(&all)).unwrap(), array(&kept));
        assert_eq!(filter.of_lines(all.join("\r\n").as_bytes()).unwrap(), kept.join("\n").as_bytes());
    }
}
