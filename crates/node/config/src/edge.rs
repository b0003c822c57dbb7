//! The API keys of edge locations.

use std::sync::Arc;

use tickwire_pubsub::Pattern;

/// The lists of an `[[auth.key]]` with the scope `edge`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EdgeKey {
    pub allow: Arc<[Pattern]>,
    pub publish: Arc<[Pattern]>,
    pub devices: Arc<[Pattern]>,
}

/// Whether one of the patterns matches a name.
pub fn is_listed(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

/// The patterns in the list `allow` of an edge location that apply to rooms. A bare `*` does not, because rooms can
/// be private conversations.
pub fn rooms_in(allow: &[Pattern]) -> impl Iterator<Item = &Pattern> {
    allow.iter().filter(|pattern| **pattern != Pattern::all())
}
