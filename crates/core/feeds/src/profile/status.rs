//! The field `status` of a profile, with which a venue halts and resumes trading.

use tickwire_quotes::TradingStatus;

use super::Profile;

/// An empty word leaves the status as it is.
pub(super) fn is_known(word: &str) -> bool {
    word.is_empty() || TradingStatus::parse(word.as_bytes(), "").is_some()
}

impl Profile {
    /// A warning if a rule translates a status into a word without a meaning. Only a missed halt would show that.
    #[must_use]
    pub fn status_warning(&self) -> Option<String> {
        self.read.iter().find_map(|rule| {
            let translations = rule.values.get("status").into_iter().flat_map(|values| values.0.values());
            let word = translations.chain(rule.defaults.0.get("status")).find(|word| !is_known(word))?;
            Some(format!(
                r#"[[read]] {}: the status {word:?} has no effect; write "halted", "trading" or """#,
                rule.name
            ))
        })
    }

    /// The number of the rule in whose name a trade ends a halt.
    pub(super) fn resuming_rule(&self) -> Option<usize> {
        self.read.iter().position(|rule| rule.resumed_by_trades)
    }
}
