//! The parameters `from` and `to`, which are times or dates. A date is a whole trading day, so `to` includes it.

use tickwire_bars::Interval;
use tickwire_calendar::{MarketHours, first_bar_of_day, parse_day, start_of_day};
use tickwire_market::parse_ts;
use tickwire_runtime::telemetry::truncated;

use crate::protocols::problem::HttpProblem;

#[derive(Debug, Clone, Copy)]
pub(super) struct TimeParams<'a> {
    pub(super) from: Option<&'a str>,
    pub(super) to: Option<&'a str>,
}

/// Microseconds since 1970. `to` is the first one after the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeRange {
    pub(super) from: Option<i64>,
    pub(super) to: Option<i64>,
}

/// The range in which bars start.
pub(super) fn bar_range(
    params: TimeParams<'_>,
    interval: Interval,
    hours: Option<&MarketHours>,
) -> Result<TimeRange, HttpProblem> {
    range(params, |day| first_bar_of_day(day, interval, hours))
}

/// The range of the times of trades.
pub(super) fn trade_range(params: TimeParams<'_>, hours: Option<&MarketHours>) -> Result<TimeRange, HttpProblem> {
    range(params, |day| start_of_day(day, hours))
}

fn range(params: TimeParams<'_>, start_of: impl Fn(i64) -> i64) -> Result<TimeRange, HttpProblem> {
    let read = |name: &str, text: &str, days_later: i64| match parse_day(text) {
        Some(day) => Ok(start_of(day + days_later * Interval::Day.micros())),
        None => parse_ts(text.as_bytes()).map_err(|_| invalid_time(name, text)),
    };
    Ok(TimeRange {
        from: params.from.map(|text| read("from", text, 0)).transpose()?,
        to: params.to.map(|text| read("to", text, 1)).transpose()?,
    })
}

fn invalid_time(name: &str, text: &str) -> HttpProblem {
    let detail = format!(
        "{name} is {:?}, expected the time since 1970 in seconds, milliseconds, microseconds or nanoseconds, a time with its zone such as \
         2026-03-04T12:30:00Z, or a date such as 2026-03-04.",
        truncated(text)
    );
    HttpProblem::bad_request("invalid_params", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_accepts_the_times_that_publishers_send() {
        let read = |from| trade_range(TimeParams { from: Some(from), to: None }, None).ok()?.from;
        // In a query, the plus sign of an offset arrives as a space.
        for text in
            ["1714555800", "1714555800000", "1714555800000000", "2024-05-01T09:30Z", "2024-05-01T11:30:00 02:00"]
        {
            assert_eq!(read(text), Some(1_714_555_800_000_000), "{text}");
        }
        assert_eq!(read("yesterday"), None);
    }
}
