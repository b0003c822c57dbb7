//! Parses and formats durations, sizes and times.

use std::time::Duration;

pub(super) use tickwire_timing::is_ambiguous_size;
#[doc(inline)]
pub use tickwire_timing::parse_duration;
#[doc(inline)]
pub use tickwire_timing::parse_size;
#[doc(inline)]
pub use tickwire_timing::show_duration;
#[doc(inline)]
pub use tickwire_timing::show_size;

/// The last second of the year 9999. RFC 3339 has no form for later times.
pub(crate) const UNIX_SECONDS_MAX: u64 = 253_402_300_799;

/// Formats Unix seconds up to [`UNIX_SECONDS_MAX`] as RFC 3339.
pub(crate) fn show_time(unix_seconds: u64) -> String {
    // A `jiff::Timestamp` ends a day too early.
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    format!("{}Z", epoch.saturating_add(Duration::from_secs(unix_seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_times_can_be_parsed() {
        for (seconds, shown) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399, "2000-02-28T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_798_761_600, "2027-01-01T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (UNIX_SECONDS_MAX, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(show_time(seconds), shown);
            assert_eq!(tickwire_market::parse_ts(shown.as_bytes()), Ok(i64::try_from(seconds).unwrap() * 1_000_000));
        }
        for day in (0..UNIX_SECONDS_MAX).step_by(86_400 * 97) {
            let seconds = i64::try_from(day).unwrap();
            assert_eq!(tickwire_market::parse_ts(show_time(day).as_bytes()), Ok(seconds * 1_000_000));
        }
    }
}
