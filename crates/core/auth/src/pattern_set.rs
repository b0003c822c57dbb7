//! The topic patterns of a credential.

use std::sync::Arc;

use tickwire_pubsub::Pattern;

/// Patterns in sorted order. A token can list thousands of symbols, and a list of quotes checks every symbol of the market against them, so a
/// lookup is a binary search.
#[derive(Clone, Debug, Default)]
pub(super) struct PatternSet(Arc<[Pattern]>);

impl PatternSet {
    /// Whether any pattern matches the topic.
    pub(super) fn contains(&self, topic: &str) -> bool {
        let mut candidates = &*self.0;
        let mut wanted = topic.as_bytes();
        loop {
            let end = candidates.partition_point(|pattern| text_of(pattern) <= wanted);
            let Some((nearest, earlier)) = candidates[..end].split_last() else { return false };
            if nearest.matches(topic) {
                return true;
            }
            // A matching prefix that sorts before the nearest pattern must be a prefix of that pattern too.
            let shared = wanted.iter().zip(text_of(nearest)).take_while(|(one, other)| one == other).count();
            wanted = &wanted[..shared];
            candidates = earlier;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pattern> {
        self.0.iter()
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.iter().map(ToString::to_string).collect()
    }
}

impl From<Arc<[Pattern]>> for PatternSet {
    fn from(mut patterns: Arc<[Pattern]>) -> Self {
        if !patterns.is_sorted_by_key(text_of) {
            Arc::make_mut(&mut patterns).sort_by(|one, other| text_of(one).cmp(text_of(other)));
        }
        Self(patterns)
    }
}

impl FromIterator<Pattern> for PatternSet {
    fn from_iter<I: IntoIterator<Item = Pattern>>(patterns: I) -> Self {
        Self::from(Arc::from_iter(patterns))
    }
}

fn text_of((Pattern::Exact(text) | Pattern::Prefix(text)): &Pattern) -> &[u8] {
    text.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_agrees_with_a_scan_for_every_subset_of_patterns() {
        let all = ["b*", "ab", "*", "a", "aa*", "a*", "abb", "ab*", "aab", "b", "ä", "ö*"];
        let topics = ["", "a", "aa", "aab", "ab", "aba", "abb", "abc", "ac", "b", "ba", "c", "ä", "öl", "ü"];
        for subset in 0..1 << all.len() {
            let chosen = all.iter().enumerate().filter(|(index, _)| subset >> index & 1 == 1);
            let patterns: Vec<Pattern> = chosen.map(|(_, text)| text.parse().unwrap()).collect();
            let set: PatternSet = patterns.iter().cloned().collect();
            for topic in topics {
                assert_eq!(set.contains(topic), patterns.iter().any(|it| it.matches(topic)), "{topic} in {set:?}");
            }
        }
    }
}
