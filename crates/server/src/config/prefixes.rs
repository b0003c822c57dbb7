//! The prefixes that the server has begun to serve after applications could use them.

use tickwire_pubsub::Pattern;

use super::Access;

/// The first word of the topics of order books.
pub(crate) const BOOK: &str = "book";

/// The settings for the topics `WORD:…` of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PrefixRule {
    pub(crate) word: &'static str,
    /// Whether `topics.reserved` lists it, so that no `[[channel]]` entry takes its names.
    pub(crate) is_reserved: bool,
    /// Who has the right to `WORD:SYMBOL`, which readers need in addition to the ticker's.
    pub(crate) join: Access,
}

impl PrefixRule {
    pub(crate) fn pattern(&self) -> Pattern {
        Pattern::Prefix(format!("{}:", self.word).into())
    }

    pub(crate) fn matches(&self, topic: &str) -> bool {
        topic.strip_prefix(self.word).is_some_and(|rest| rest.starts_with(':'))
    }
}
