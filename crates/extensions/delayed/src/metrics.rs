//! The metrics of delayed data.

use metrics::{Unit, counter, describe_counter, describe_gauge};

pub(super) const TICKS: &str = "tickwire_delayed_ticks_total";
pub(super) const LOST: &str = "tickwire_delayed_lost_total";
pub(super) const HANDED_OVER: &str = "tickwire_delayed_handed_over_total";
pub(super) const LAG: &str = "tickwire_delayed_lag_seconds";

pub(super) fn describe() {
    describe_counter!(TICKS, "Ticks that this node has published again for delayed symbols");
    describe_counter!(HANDED_OVER, "Waiting ticks that this node has given to another one while it drained");
    describe_counter!(LOST, "Ticks that did not reach their delayed symbol, by cause");
    // An alert sees the first increase only if the series exists before it.
    ["log", "refused", "long_symbol"].into_iter().for_each(|cause| counter!(LOST, "cause" => cause).increment(0));
    describe_gauge!(LAG, Unit::Seconds, "How long the next tick of a delay has been due");
}
