//! Counts the records of a feed. An open socket does not show that each rule has data.

use std::sync::Arc;

use metrics::Counter;
use tokio::time::Instant;

use super::venue::Venue;
use crate::metrics as names;

/// The counts of a feed since it began on this node.
#[derive(Debug, Clone)]
pub struct Activity {
    /// In the order of the profile.
    pub rules: Vec<RuleActivity>,
    /// The number of malformed messages and records.
    pub refused: u64,
}

/// The counts of one `[[read]]` rule.
#[derive(Debug, Clone)]
pub struct RuleActivity {
    /// Its name in the profile.
    pub name: String,
    /// The number of valid records.
    pub records: u64,
    /// When the last one arrived.
    pub last_record: Option<Instant>,
    counter: Counter,
}

impl Activity {
    pub(super) fn new(feed: &Arc<str>, venue: &Venue) -> Self {
        let rule = |name: &str| RuleActivity {
            name: name.to_owned(),
            records: 0,
            last_record: None,
            counter: metrics::counter!(names::RULE_RECORDS, "feed" => Arc::clone(feed), "rule" => name.to_owned()),
        };
        Self { rules: venue.profile.rule_names().map(rule).collect(), refused: 0 }
    }

    pub(super) fn note_record(&mut self, rule: usize, now: Instant) {
        let rule = &mut self.rules[rule];
        rule.records += 1;
        rule.last_record = Some(now);
        rule.counter.increment(1);
    }
}
