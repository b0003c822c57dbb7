//! The values of `--from` and `--until` that no table contains: `yesterday`, `1y`, `2024` or `2024-05`.

use jiff::{Span, Timestamp, civil::Date, tz::TimeZone};
use tickwire_quotes::BarTimes;

/// The date or time that such a value stands for at this side of a range. Any other text is returned as it is.
pub(crate) fn spelled_out(text: &str, side: BarTimes, now: Timestamp) -> String {
    let word = text.trim().to_lowercase();
    let spelled = match word.as_str() {
        "now" => Some(now.to_string()),
        "today" => ago("0d", now),
        "yesterday" => ago("1d", now),
        // `M` could mean minutes or months.
        _ if text.trim_end().ends_with('M') => None,
        word => year_or_month(word, side).map(|date| date.to_string()).or_else(|| ago(word, now)),
    };
    spelled.unwrap_or_else(|| text.trim().to_owned())
}

/// The first or the last day of a year or month.
fn year_or_month(text: &str, side: BarTimes) -> Option<Date> {
    let (year, month) = text.split_once(['-', '/']).map_or((text, None), |(year, month)| (year, Some(month)));
    if year.len() != 4 {
        return None;
    }

    let first = Date::new(year.parse().ok()?, month.unwrap_or("1").parse().ok()?, 1).ok()?;
    Some(match (side, month) {
        (BarTimes::Start, _) => first,
        (BarTimes::End, Some(_)) => first.last_of_month(),
        (BarTimes::End, None) => first.last_of_year(),
    })
}

/// Days, weeks, months and years lead to a date, and shorter units to a time.
fn ago(text: &str, now: Timestamp) -> Option<String> {
    let span = text.parse::<Span>().ok()?.abs();
    let now = now.to_zoned_datetime(TimeZone::UTC);
    let then = now.checked_sub(span).ok()?;

    let is_date = then.time() == now.time() && span.get_hours() == 0 && span.get_minutes() == 0;
    Some(if is_date { then.date().to_string() } else { then.timestamp().to_string() })
}

#[test]
fn periods_and_distances_from_now_become_dates_and_times() {
    let now = "2024-03-15T10:30:00Z".parse().unwrap();
    for (text, from, until) in [
        ("2023", "2023-01-01", "2023-12-31"),
        ("2024-02", "2024-02-01", "2024-02-29"),
        ("Today", "2024-03-15", "2024-03-15"),
        ("yesterday", "2024-03-14", "2024-03-14"),
        ("1w", "2024-03-08", "2024-03-08"),
        ("1Y", "2023-03-15", "2023-03-15"),
        ("3 months ago", "2023-12-15", "2023-12-15"),
        ("24h", "2024-03-14T10:30:00Z", "2024-03-14T10:30:00Z"),
        ("1M", "1M", "1M"),
        ("2024-02-03", "2024-02-03", "2024-02-03"),
        ("1714555800", "1714555800", "1714555800"),
    ] {
        assert_eq!([BarTimes::Start, BarTimes::End].map(|side| spelled_out(text, side, now)), [from, until]);
    }
}
