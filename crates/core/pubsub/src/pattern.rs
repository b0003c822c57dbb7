//! Sets of topics: one topic, or all topics with a common prefix.

use std::{fmt, str::FromStr};

/// A set of topics: one topic (`lobby`), or all topics with a prefix (`room:*`). Topics are compared byte for byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pattern {
    /// This topic only.
    Exact(Box<str>),
    /// All topics that start with this text, including the text itself.
    Prefix(Box<str>),
}

/// The text is not a valid [`Pattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the topic pattern {seen:?} has a `*` that is not its last character: expected a topic such as `lobby`, or a prefix such as `room:*`"
)]
pub struct BadPattern {
    /// The text.
    pub seen: String,
}

/// Why [`Pattern::parse_strict`] refuses a text. The messages follow the name of the setting or claim that holds the pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The text is empty.
    #[error("is empty; expected a topic such as \"lobby\", or a prefix such as \"ticker:*\"")]
    Empty,
    /// The text has a `*` that is not its last character.
    #[error(
        "has a * that is not its last character; expected a topic such as \"lobby\", or a prefix such as \"ticker:*\""
    )]
    InnerStar,
    /// The text is longer than [`Pattern::STRICT_BYTES_MAX`].
    #[error("is longer than {} bytes", Pattern::STRICT_BYTES_MAX)]
    TooLong,
}

impl Pattern {
    /// The longest text that [`parse_strict`](Self::parse_strict) accepts, in bytes.
    pub const STRICT_BYTES_MAX: usize = 256;

    /// The pattern `*`, which matches every topic.
    #[must_use]
    pub fn all() -> Self {
        Self::Prefix("".into())
    }

    /// Parses a pattern that a user wrote, such as one in a configuration file or in a token. In contrast to [`FromStr`], it refuses empty
    /// texts, which are usually mistakes, and long ones.
    ///
    /// # Errors
    /// If the text is empty, too long, or has a `*` that is not its last character.
    pub fn parse_strict(text: &str) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Empty);
        }
        if text.len() > Self::STRICT_BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        text.parse().map_err(|_| PatternError::InnerStar)
    }

    /// Whether the topic belongs to the set.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        match self {
            Self::Exact(exact) => **exact == *topic,
            Self::Prefix(prefix) => topic.starts_with(&**prefix),
        }
    }
}

impl FromStr for Pattern {
    type Err = BadPattern;

    fn from_str(text: &str) -> Result<Self, BadPattern> {
        match text.split_once('*') {
            None => Ok(Self::Exact(text.into())),
            Some((prefix, "")) => Ok(Self::Prefix(prefix.into())),
            Some(_) => Err(BadPattern { seen: text.to_owned() }),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(exact) => f.write_str(exact),
            Self::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_byte_for_byte() {
        let matches = |pattern: &str, topic: &str| pattern.parse::<Pattern>().unwrap().matches(topic);
        assert!(matches("lobby", "lobby"));
        assert!(!matches("lobby", "Lobby") && !matches("lobby", "lobby:") && !matches("lobby", ""));
        assert!(matches("room:*", "room:") && matches("room:*", "room:a:b*c\u{0}"));
        assert!(!matches("room:*", "room") && !matches("room:*", "Room:a"));
        assert!(matches("*", ""));
        // é as one code point and é as two code points are different topics.
        assert!(!matches("caf\u{e9}", "cafe\u{301}"));
    }

    #[test]
    fn inner_star_is_refused_and_quoted() {
        let error = "a*b".parse::<Pattern>().unwrap_err();
        assert!(error.to_string().contains("\"a*b\""));
    }

    #[test]
    fn all_matches_every_topic_and_is_written_as_a_star() {
        assert!(Pattern::all().matches("") && Pattern::all().matches("ticker:EURUSD"));
        assert_eq!(Pattern::all().to_string(), "*");
        assert_eq!(Pattern::parse_strict("*"), Ok(Pattern::all()));
    }

    #[test]
    fn strict_patterns_are_written_as_they_were_read() {
        let longest = "x".repeat(Pattern::STRICT_BYTES_MAX);
        for text in ["lobby", "ticker:*", "ticker:EUR*", "*", &longest] {
            assert_eq!(Pattern::parse_strict(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn strict_parsing_refuses_empty_long_and_malformed_patterns() {
        let long = "x".repeat(Pattern::STRICT_BYTES_MAX + 1);
        for (text, error) in [
            ("", PatternError::Empty),
            ("a*b", PatternError::InnerStar),
            ("**", PatternError::InnerStar),
            (&long, PatternError::TooLong),
        ] {
            assert_eq!(Pattern::parse_strict(text), Err(error));
        }
    }
}
