//! The metrics of feeds from message brokers. They also have some of the [metrics of all
//! feeds](tickwire_feeds::metrics).

use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};
use tickwire_feeds::metrics as all_feeds;

use crate::{PartitionStatus, SourceState, SourceStatus};

/// How far the slowest partition of this node is behind its newest record.
pub const LAG_SECONDS: &str = "tickwire_feed_lag_seconds";
/// The records that wait in the partitions of this node.
pub const LAG_RECORDS: &str = "tickwire_feed_lag_records";
/// The partitions that this node reads.
pub const PARTITIONS: &str = "tickwire_feed_partitions";
/// The partitions that wait because a dead letter cannot be stored.
pub const BLOCKED: &str = "tickwire_feed_partitions_blocked";
/// The size of the records that wait for a tick log.
pub const UNACKNOWLEDGED: &str = "tickwire_feed_unacknowledged_bytes";
/// Bad records, by `code`.
pub const DEAD_LETTERS: &str = "tickwire_feed_dead_letters_total";
/// Quotes that were handled a second time to get them into a log, by `reason`: `owner_lost` or `owner_without_log`.
pub const REPEATED: &str = "tickwire_feed_repeated_total";
/// Offsets that the message broker had removed before they were read.
pub const EXPIRED: &str = "tickwire_feed_expired_total";
const FILTERED: &str = "tickwire_feed_filtered_total";
const REPLACED: &str = "tickwire_feed_replaced_total";
const REDELIVERED: &str = "tickwire_feed_redelivered_total";

/// Registers the descriptions of the metrics. Call it once at start.
pub fn describe() {
    describe_gauge!(LAG_SECONDS, Unit::Seconds, "How far the slowest partition of a feed is behind");
    describe_gauge!(LAG_RECORDS, Unit::Count, "Records that wait in the partitions that this node reads");
    describe_gauge!(PARTITIONS, Unit::Count, "Partitions of a feed that this node reads");
    describe_gauge!(BLOCKED, Unit::Count, "Partitions that wait because a dead letter cannot be stored");
    describe_gauge!(UNACKNOWLEDGED, Unit::Bytes, "Size of the records that wait for a tick log");
    describe_counter!(DEAD_LETTERS, Unit::Count, "Bad records of a feed, by code");
    describe_counter!(REPEATED, Unit::Count, "Quotes that were handled again to get them into a tick log, by reason");
    describe_counter!(FILTERED, Unit::Count, "Records that the filter of a feed has left out");
    describe_counter!(REPLACED, Unit::Count, "Times that a partition was created again or had lost its end");
    describe_counter!(REDELIVERED, Unit::Count, "Messages that a quorum queue had delivered before");
    describe_counter!(EXPIRED, Unit::Count, "Offsets that the broker had removed before they were read");
}

/// The metrics of one feed.
#[derive(Debug)]
pub(crate) struct FeedMetrics {
    name: String,
    pub(crate) quotes: Counter,
    pub(crate) rejected: Counter,
    pub(crate) busy: Counter,
    pub(crate) expired: Counter,
    pub(crate) filtered: Counter,
    pub(crate) replaced: Counter,
    pub(crate) redelivered: Counter,
    pub(crate) repeated_for_lost_owner: Counter,
    pub(crate) repeated_for_missing_log: Counter,
    up: Gauge,
    lag_seconds: Gauge,
    lag_records: Gauge,
    partitions: Gauge,
    blocked: Gauge,
    unacknowledged: Gauge,
}

impl FeedMetrics {
    pub(crate) fn new(name: &str) -> Self {
        let counter = |metric| counter!(metric, "feed" => name.to_owned());
        let gauge = |metric| gauge!(metric, "feed" => name.to_owned());
        let repeated = |reason: &'static str| counter!(REPEATED, "feed" => name.to_owned(), "reason" => reason);
        // An alert cannot see the first increase of a series that did not exist.
        counter!(DEAD_LETTERS, "feed" => name.to_owned(), "code" => "malformed").increment(0);
        Self {
            name: name.to_owned(),
            quotes: counter(all_feeds::QUOTES),
            rejected: counter(all_feeds::REJECTED),
            busy: counter(all_feeds::BUSY),
            expired: counter(EXPIRED),
            filtered: counter(FILTERED),
            replaced: counter(REPLACED),
            redelivered: counter(REDELIVERED),
            repeated_for_lost_owner: repeated("owner_lost"),
            repeated_for_missing_log: repeated("owner_without_log"),
            up: gauge(all_feeds::UP),
            lag_seconds: gauge(LAG_SECONDS),
            lag_records: gauge(LAG_RECORDS),
            partitions: gauge(PARTITIONS),
            blocked: gauge(BLOCKED),
            unacknowledged: gauge(UNACKNOWLEDGED),
        }
    }

    pub(crate) fn dead_letter(&self, code: &'static str) {
        counter!(DEAD_LETTERS, "feed" => self.name.clone(), "code" => code).increment(1);
    }

    pub(crate) fn skipped_letter(&self) {
        counter!(all_feeds::BAD_INPUT, "feed" => self.name.clone(), "reason" => "dead_letter").increment(1);
    }

    pub(crate) fn reconnected(&self) {
        counter!(all_feeds::RECONNECTS, "feed" => self.name.clone(), "reason" => "error").increment(1);
    }

    pub(crate) fn show(&self, status: &SourceStatus) {
        let sum = |of: fn(&PartitionStatus) -> u64| status.partitions.iter().map(of).sum::<u64>() as f64;
        self.up.set(u8::from(matches!(status.state, SourceState::Reading | SourceState::Standby)));
        self.lag_seconds.set(status.lag());
        self.lag_records.set(sum(|partition| partition.lag_records.unwrap_or_default()));
        self.partitions.set(sum(|_| 1));
        self.blocked.set(sum(|partition| partition.is_blocked.into()));
        self.unacknowledged.set(sum(|partition| partition.unacknowledged_bytes as u64));
    }
}
