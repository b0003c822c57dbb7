//! The metrics of sinks. The label `sink` is the configured name, so the operator decides how many values it has.

use metrics::{Unit, describe_counter, describe_gauge};

/// Rows that the receiver has accepted.
pub const ROWS: &str = "tickwire_sink_rows_total";
/// Rows that were given up because the receiver refuses them.
pub const REFUSED: &str = "tickwire_sink_refused_rows_total";
/// Ticks and bars that were gone before the sink could send them, by `cause`.
pub const LOST: &str = "tickwire_sink_lost_total";
/// Failed attempts, by `code`.
pub const ERRORS: &str = "tickwire_sink_errors_total";
/// The age of the oldest row that waits.
pub const LAG_SECONDS: &str = "tickwire_sink_lag_seconds";
/// The ticks of the log after the cursor.
pub const LAG_TICKS: &str = "tickwire_sink_lag_ticks";
/// 1 while the last attempt has failed.
pub const FAILING: &str = "tickwire_sink_failing";
/// 1 while the sink needs an operator.
pub const BLOCKED: &str = "tickwire_sink_blocked";

/// Registers the descriptions of the metrics. Call it once at start.
pub fn describe() {
    describe_counter!(ROWS, "Rows that the receiver of a sink has accepted");
    describe_counter!(REFUSED, "Rows that a sink has given up because its receiver refuses them");
    describe_counter!(LOST, "Ticks and bars that were gone before a sink could send them");
    describe_counter!(ERRORS, "Failed attempts of a sink");
    describe_gauge!(LAG_SECONDS, Unit::Seconds, "Age of the oldest row that waits for a sink");
    describe_gauge!(LAG_TICKS, "Ticks of the log after the cursor of a sink");
    describe_gauge!(FAILING, "1 while the last attempt of a sink has failed, else 0");
    describe_gauge!(BLOCKED, "1 while a sink needs an operator, else 0");
}
