//! The metrics of bars.

use metrics::{Unit, counter, describe_counter, describe_gauge};

/// Updates that were added to bars.
pub const UPDATES: &str = "tickwire_bars_updates_total";
/// Updates that were too late for any bar that can still change.
pub const LATE: &str = "tickwire_bars_late_total";
/// Updates that were ignored because the market of their symbol was closed.
pub const OUTSIDE_SESSIONS: &str = "tickwire_bars_outside_sessions_total";
/// Updates that were refused because the queue was full. The affected bars are marked with a gap.
pub const LAGGED: &str = "tickwire_bars_lagged_total";
/// Updates that were ignored because too many symbols have bars.
pub const REFUSED: &str = "tickwire_bars_refused_total";
/// Complete bars that the store will not have, because too many of them were waiting for it.
pub const UNSAVED: &str = "tickwire_bars_unsaved_total";
/// Accepted quotes and trades that are in no bar.
pub const WITHOUT_BAR: &str = "tickwire_quotes_without_bar_total";
/// Restarts of a worker by `reason`: `panic` or `lagged`.
pub const RESTARTS: &str = "tickwire_bars_restarts_total";
/// The number of updates in the queue, as `queue="bars"`.
pub const QUEUE_DEPTH: &str = "tickwire_queue_depth";
/// The capacity of the queue.
pub const QUEUE_CAPACITY: &str = "tickwire_queue_capacity";

/// Registers the descriptions of the metrics. Call it once at start.
pub fn describe() {
    describe_counter!(UPDATES, "Updates added to bars");
    describe_counter!(LATE, "Updates that were too late for any bar that can still change");
    describe_counter!(OUTSIDE_SESSIONS, "Updates ignored because the market of their symbol was closed");
    describe_counter!(LAGGED, "Updates refused because the queue of the bars was full");
    describe_counter!(REFUSED, "Updates ignored because too many symbols have bars");
    describe_counter!(UNSAVED, "Complete bars that the store will not have, because too many were waiting for it");
    describe_counter!(WITHOUT_BAR, Unit::Count, "Accepted quotes and trades that are in no bar");
    describe_counter!(RESTARTS, "Restarts of a bars worker after a panic or a full queue");
    describe_gauge!(QUEUE_DEPTH, "Entries in a queue");
    describe_gauge!(QUEUE_CAPACITY, "Capacity of a queue");
    for name in [UPDATES, LATE, OUTSIDE_SESSIONS, LAGGED, REFUSED, UNSAVED, WITHOUT_BAR] {
        counter!(name).increment(0);
    }
}

/// Adds to [`WITHOUT_BAR`].
#[inline]
pub fn without_bar(count: u64) {
    if count > 0 {
        counter!(WITHOUT_BAR).increment(count);
    }
}
