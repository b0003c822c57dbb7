//! Texts with placeholders such as `{symbol}`. Other braces stay, so JSON needs no escapes.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

const RESERVED_IN_URLS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The start of the placeholder of a secret.
pub(super) const SECRET_PREFIX: &str = "secret.";

/// Where a value stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Url,
    /// Inside a string.
    Json,
    Plain,
}

impl Place {
    pub(super) fn escape(self, text: &str) -> String {
        match self {
            Self::Url => utf8_percent_encode(text, RESERVED_IN_URLS).to_string(),
            Self::Json => {
                let quoted = serde_json::Value::from(text).to_string();
                quoted[1..quoted.len() - 1].to_owned()
            }
            Self::Plain => text.to_owned(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(super) struct Template(pub(super) String);

impl Template {
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.split('{').skip(1).filter_map(placeholder).map(|(name, _)| name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names().any(|known| known == name)
    }

    /// The place of its values, if it is a message.
    pub(super) fn place(&self) -> Place {
        if self.fill(&|_| String::new()).trim_start().starts_with(['{', '[']) { Place::Json } else { Place::Plain }
    }

    /// Replaces the placeholders in one pass, so braces in a value have no meaning.
    pub(super) fn fill(&self, value: &dyn Fn(&str) -> String) -> String {
        let mut parts = self.0.split('{');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            match placeholder(part) {
                Some((name, rest)) => out.extend([value(name).as_str(), rest]),
                None => out.extend(["{", part]),
            }
        }
        out
    }
}

/// The name and the rest, if the text behind an opening brace is a placeholder.
fn placeholder(text: &str) -> Option<(&str, &str)> {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:".contains(&byte));
    text.split_once('}').filter(|(name, _)| !name.is_empty() && is_name(name))
}
