//! The metrics of feeds. The label `feed` is the configured name, so the operator decides how many values it has.

use metrics::{Unit, describe_counter, describe_gauge};

/// Quotes of a feed that the market accepted.
pub const QUOTES: &str = "tickwire_feed_quotes_total";
/// Quotes of a feed that the market rejected. `tickwire_quotes_rejected_total` has the reasons.
pub const REJECTED: &str = "tickwire_feed_rejected_total";
/// How often a feed had to wait because the market was busy.
pub const BUSY: &str = "tickwire_feed_busy_total";
/// Quotes of a live feed that were dropped because the market was busy for too long.
pub const DROPPED: &str = "tickwire_feed_dropped_total";
/// Malformed lines and messages of a feed, by `reason`.
pub const BAD_INPUT: &str = "tickwire_feed_bad_input_total";
/// Restarts of a feed by its supervisor, by `reason`: `panic` or `error`.
pub const RESTARTS: &str = "tickwire_feed_restarts_total";
/// Reconnects of a live feed, by `reason`.
pub const RECONNECTS: &str = "tickwire_feed_reconnects_total";
/// 1 while a feed delivers. 0 while it connects or waits for a restart, and after it has ended or failed.
pub const UP: &str = "tickwire_feed_up";
/// Seconds since a live feed last received a valid message.
pub const AGE: &str = "tickwire_feed_last_message_age_seconds";
/// Valid records of a `websocket` feed, by the `rule` of its profile.
pub(crate) const RULE_RECORDS: &str = "tickwire_feed_rule_records_total";
/// Subscriptions of a live feed, by `state`.
pub(crate) const SUBSCRIPTIONS: &str = "tickwire_feed_subscriptions";
/// The largest delay of a subscription against the venue's clock.
pub(crate) const DELAY: &str = "tickwire_feed_delay_seconds";
/// Subscriptions that a live feed has requested again, by `channel`.
pub(crate) const RETRIES: &str = "tickwire_feed_resubscriptions_total";
/// Symbols of a live feed without a record on their current connection.
pub(crate) const WITHOUT_DATA: &str = "tickwire_feed_symbols_without_data";
/// Requests of a Binance feed for snapshots of order books, by `outcome`.
pub(crate) const SNAPSHOTS: &str = "tickwire_feed_snapshots_total";
/// The number of batches between the reader and the playback, as `queue="feed:NAME"`.
pub const QUEUE_DEPTH: &str = "tickwire_queue_depth";
/// The capacity of this queue.
pub const QUEUE_CAPACITY: &str = "tickwire_queue_capacity";

/// Registers the descriptions of the metrics. Call it once at start.
pub fn describe() {
    describe_counter!(QUOTES, "Quotes of a feed that the market accepted");
    describe_counter!(REJECTED, "Quotes of a feed that the market rejected");
    describe_counter!(BUSY, "How often a feed waited because the market was busy");
    describe_counter!(DROPPED, "Quotes of a live feed that were dropped because the market was busy for too long");
    describe_counter!(BAD_INPUT, "Malformed lines and messages of a feed");
    describe_counter!(RESTARTS, "Restarts of a feed by its supervisor");
    describe_counter!(RECONNECTS, "Reconnects of a live feed");
    describe_counter!(RULE_RECORDS, "Valid records that a rule of a profile has read");
    describe_counter!(SNAPSHOTS, "Requests of a feed for snapshots of order books");
    describe_gauge!(WITHOUT_DATA, "Symbols of a feed without a record on their current connection");
    describe_counter!(RETRIES, "Subscriptions that a live feed has requested again");
    describe_gauge!(SUBSCRIPTIONS, "Subscriptions of a live feed, one for each symbol and channel");
    describe_gauge!(DELAY, Unit::Seconds, "The largest delay of a live feed's subscriptions against the venue's clock");
    describe_gauge!(UP, "1 while a feed delivers, else 0");
    describe_gauge!(AGE, Unit::Seconds, "Time since a live feed last received a valid message");
}

pub(crate) fn count_bad_input(feed: &str, reason: &'static str) {
    metrics::counter!(BAD_INPUT, "feed" => feed.to_owned(), "reason" => reason).increment(1);
}
