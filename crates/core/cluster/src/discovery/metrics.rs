//! The metrics of discovery.

use std::time::SystemTime;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

/// Lookups, by `outcome`.
pub const ANSWERS: &str = "tickwire_discovery_answers_total";
/// Known addresses at which nodes may be.
pub const ADDRESSES: &str = "tickwire_discovery_addresses";
/// The time of the last successful lookup, in Unix seconds.
pub const LAST_ANSWER: &str = "tickwire_discovery_last_answer_timestamp_seconds";

/// Registers the descriptions.
pub fn describe() {
    describe_counter!(ANSWERS, Unit::Count, "Lookups of peers, by outcome");
    describe_gauge!(ADDRESSES, Unit::Count, "Known addresses at which nodes may be");
    describe_gauge!(LAST_ANSWER, Unit::Seconds, "Unix time of the last successful lookup");
}

pub(super) fn answered(addresses: usize) {
    counter!(ANSWERS, "outcome" => "ok").increment(1);
    #[expect(clippy::cast_precision_loss, reason = "addresses are far fewer than 2^52")]
    gauge!(ADDRESSES).set(addresses as f64);
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    gauge!(LAST_ANSWER).set(since_epoch.as_secs_f64());
}

pub(super) fn failed() {
    counter!(ANSWERS, "outcome" => "error").increment(1);
}
