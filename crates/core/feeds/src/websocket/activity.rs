//! Counts the records of a feed. An open socket does not show that each rule and each symbol has data.

use std::collections::HashSet;
use std::sync::Arc;

use metrics::{Counter, Gauge};
use tickwire_quotes::Symbol;
use tokio::time::Instant;

use super::venue::Venue;
use crate::metrics as names;

/// The counts of a feed since it began on this node.
#[derive(Debug, Clone)]
pub struct Activity {
    /// In the order of the profile.
    pub rules: Vec<RuleActivity>,
    /// The symbols without a record on their current connection.
    pub without_data: HashSet<Symbol>,
    /// The number of malformed messages and records.
    pub refused: u64,
    without_data_gauge: Gauge,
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
    pub(super) fn new(feed: Arc<str>, venue: &Venue) -> Self {
        let rule = |name: &str| RuleActivity {
            name: name.to_owned(),
            records: 0,
            last_record: None,
            counter: metrics::counter!(names::RULE_RECORDS, "feed" => Arc::clone(&feed), "rule" => name.to_owned()),
        };
        let mut activity = Self {
            rules: venue.profile.rule_names().map(rule).collect(),
            without_data: HashSet::new(),
            refused: 0,
            without_data_gauge: metrics::gauge!(names::WITHOUT_DATA, "feed" => feed),
        };
        activity.await_data(venue.symbols());
        activity
    }

    pub(super) fn await_data<'a>(&mut self, symbols: impl Iterator<Item = &'a Symbol>) {
        self.without_data.extend(symbols.cloned());
        self.without_data_gauge.set(u32::try_from(self.without_data.len()).unwrap_or(u32::MAX));
    }

    pub(super) fn note_record(&mut self, rule: usize, symbol: &Symbol, now: Instant) {
        let rule = &mut self.rules[rule];
        rule.records += 1;
        rule.last_record = Some(now);
        rule.counter.increment(1);
        if self.without_data.remove(symbol) {
            self.without_data_gauge.decrement(1);
        }
    }
}
