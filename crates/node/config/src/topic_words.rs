//! The first words of the topics that the server itself serves.

use tickwire_pubsub::Pattern;

/// The topics of order books. Their readers need a grant of their own, in addition to the ticker's.
pub const BOOK_PREFIX: &str = "book:";

/// Whether a rule matches built-in names only by accident, as `*` and `s*` match `stats:`. A rule that spells out
/// their first word is meant for them.
pub fn is_catch_all_for(entry: &Pattern, built_in: &Pattern) -> bool {
    let Pattern::Prefix(prefix) = entry else { return false };
    let (Pattern::Exact(names) | Pattern::Prefix(names)) = built_in;
    let first_word = names.split(':').next().unwrap_or_default();
    first_word.starts_with(&**prefix) && first_word.len() > prefix.len()
}
