//! The metrics of the session records. Feeds, sinks and the tick log define their own.

use ::metrics::{Unit, counter, describe_counter};

pub(crate) const SESSION_LOG_ERRORS: &str = "tickwire_session_log_errors_total";
pub(crate) const SESSIONS_UNRECORDED: &str = "tickwire_sessions_unrecorded_total";

/// Describes the metrics of the whole extension.
pub(crate) fn describe() {
    tickwire_sources::metrics::describe();
    tickwire_sinks::sink::metrics::describe();

    describe_counter!(SESSION_LOG_ERRORS, Unit::Count, "Failed attempts to write session records");
    describe_counter!(SESSIONS_UNRECORDED, Unit::Count, "Sessions that were not recorded because the disk was behind");
    // An alert sees the first increase only if the series exists before it.
    counter!(SESSION_LOG_ERRORS).increment(0);
    counter!(SESSIONS_UNRECORDED).increment(0);
}
