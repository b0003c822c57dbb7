//! Sums up the subscriptions of all connections of a live feed for metrics, status pages and `tickwire check`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tickwire_quotes::Symbol;

use crate::metrics as names;
use crate::subscriptions::{State, SubscriptionStatus};

/// From this delay on, a subscription is reported as late.
const LATE_FROM: Duration = Duration::from_secs(5);
/// The most symbols that a message names.
const NAMED_MAX: usize = 10;
/// The values of the label `state`.
const STATES: [&str; 6] = ["requested", "confirmed", "late", "refused", "silent", "broken"];

/// How well the subscriptions of a live feed work.
#[derive(Debug, Clone)]
pub struct FeedHealth {
    feed: Arc<str>,
    connections: BTreeMap<usize, ConnectionHealth>,
    without_data: BTreeSet<Symbol>,
}

#[derive(Debug, Clone, Default)]
struct ConnectionHealth {
    /// Whether the connection is open while all of its markets are closed.
    is_idle: bool,
    counts: BTreeMap<&'static str, u32>,
    delay: Duration,
    problems: Vec<String>,
}

impl FeedHealth {
    pub(crate) fn new(feed: Arc<str>) -> Self {
        Self { feed, connections: BTreeMap::new(), without_data: BTreeSet::new() }
    }

    /// The largest delay of a subscription. `None` unless this node runs a live feed.
    #[must_use]
    pub fn delay(&self) -> Option<Duration> {
        self.connections.values().map(|connection| connection.delay).max()
    }

    /// Whether the feed is connected, and expects no data because its markets are closed.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.connections.is_empty() && self.connections.values().all(|connection| connection.is_idle)
    }

    /// Names the first subscriptions that are late or have failed.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        list(self.connections.values().flat_map(|connection| &connection.problems).map(String::as_str))
    }

    /// The number of symbols without a record on their current connection, and the first of their names.
    #[must_use]
    pub fn without_data(&self) -> Option<(usize, String)> {
        Some((self.without_data.len(), list(self.without_data.iter().map(Symbol::as_str))?))
    }

    /// The first of these symbols that have no data.
    pub(crate) fn without_data_among<'a>(&self, symbols: impl Iterator<Item = &'a Symbol>) -> Option<String> {
        list(symbols.filter(|symbol| self.without_data.contains(*symbol)).map(Symbol::as_str))
    }

    pub(crate) fn await_data<'a>(&mut self, symbols: impl Iterator<Item = &'a Symbol>) {
        self.without_data.extend(symbols.cloned());
    }

    pub(crate) fn note_data(&mut self, symbol: &Symbol) {
        if self.without_data.remove(symbol) {
            metrics::gauge!(names::WITHOUT_DATA, "feed" => Arc::clone(&self.feed)).decrement(1);
        }
    }

    pub(crate) fn update<'a>(
        &mut self,
        connection: usize,
        is_idle: bool,
        statuses: impl Iterator<Item = SubscriptionStatus<'a>>,
    ) {
        let mut health = ConnectionHealth { is_idle, ..ConnectionHealth::default() };
        for SubscriptionStatus { symbol, channel, state, delay } in statuses {
            let (label, is_problem) = match state {
                State::Unused | State::Requested => ("requested", false),
                State::Confirmed if delay < LATE_FROM => ("confirmed", false),
                State::Confirmed => ("late", true),
                State::Refused => ("refused", true),
                State::Silent => ("silent", true),
                State::Broken => ("broken", true),
            };
            *health.counts.entry(label).or_default() += 1;
            health.delay = health.delay.max(delay);
            if is_problem && health.problems.len() < NAMED_MAX {
                let extent = if state == State::Confirmed { format!("{} s ", delay.as_secs()) } else { String::new() };
                health.problems.push(format!("{symbol} {}: {extent}{label}", channel.name()));
            }
        }
        self.connections.insert(connection, health);
        self.publish();
    }

    /// The feed has stopped on this node.
    pub(crate) fn clear(&mut self) {
        self.connections.clear();
        self.without_data.clear();
        self.publish();
    }

    fn publish(&self) {
        let feed = || Arc::clone(&self.feed);
        for state in STATES {
            let count: u32 = self.connections.values().filter_map(|connection| connection.counts.get(state)).sum();
            metrics::gauge!(names::SUBSCRIPTIONS, "feed" => feed(), "state" => state).set(count);
        }
        metrics::gauge!(names::DELAY, "feed" => feed()).set(self.delay().map_or(f64::NAN, |delay| delay.as_secs_f64()));
        metrics::gauge!(names::WITHOUT_DATA, "feed" => feed())
            .set(u32::try_from(self.without_data.len()).unwrap_or(u32::MAX));
    }
}

fn list<'a>(items: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(items.take(NAMED_MAX).collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}
