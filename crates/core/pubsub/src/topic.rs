//! The name under which messages are published.

use std::{fmt, ops::Deref};

use smol_str::SmolStr;

/// A topic, such as `ticker:EURUSD`: 0 to [`Topic::MAX_BYTES`] bytes of UTF-8, compared byte for byte. Cloning is cheap.
///
/// Names of up to 23 bytes are stored inline. So a table compares them without reading other memory, and a clone needs no reference count.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Topic(SmolStr);

/// The reason why a text is not a valid topic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// The text is longer than [`Topic::MAX_BYTES`].
    #[error("the topic has {seen} bytes, the maximum is {}", Topic::MAX_BYTES)]
    TooLong {
        /// The length of the text in bytes.
        seen: usize,
    },
}

impl Topic {
    /// Topics are keys in many tables, on this node and on its peers. Without a limit, clients could make these tables arbitrarily large.
    pub const MAX_BYTES: usize = 1024;

    /// Creates a topic from a text.
    ///
    /// # Errors
    /// If the text is longer than [`Topic::MAX_BYTES`].
    pub fn new(text: &str) -> Result<Self, TopicError> {
        if text.len() > Self::MAX_BYTES {
            return Err(TopicError::TooLong { seen: text.len() });
        }
        Ok(Self(SmolStr::new(text)))
    }

    /// The text of the topic.
    #[inline]
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for Topic {
    type Err = TopicError;

    fn from_str(text: &str) -> Result<Self, TopicError> {
        Self::new(text)
    }
}

impl Deref for Topic {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Topic {
    #[inline]
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}
