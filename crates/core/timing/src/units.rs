//! Parses and formats durations and sizes such as `"250ms"`, `"10s"` and `"64KiB"`.

use std::time::Duration;

/// A unit: its names, the first of which is written, and the number of smallest units.
type Unit = (&'static [&'static str], u64);

const DURATIONS: [Unit; 8] = [
    (&["y", "yr", "yrs", "year", "years"], 365 * 86_400_000_000),
    (&["w", "wk", "wks", "week", "weeks"], 7 * 86_400_000_000),
    (&["d", "day", "days"], 86_400_000_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000),
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1_000),
    (&["us", "\u{b5}s", "\u{3bc}s", "usec", "usecs", "microsecond", "microseconds"], 1),
];

/// Kubernetes writes `Mi` for `MiB`.
const SIZES: [Unit; 9] = [
    (&["TiB", "Ti"], 1 << 40),
    (&["GiB", "Gi"], 1 << 30),
    (&["MiB", "Mi"], 1 << 20),
    (&["KiB", "Ki"], 1 << 10),
    (&["TB"], 1_000_000_000_000),
    (&["GB"], 1_000_000_000),
    (&["MB"], 1_000_000),
    (&["KB"], 1_000),
    (&["B", "byte", "bytes"], 1),
];

/// Splits a text after the number at its beginning.
fn split_number(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.' && c != '_')?;
    Some(text.split_at(end))
}

/// Parses a number with a unit. Returns the rest of the text too, and `None` if the text is invalid, too large, or more precise than the smallest unit.
fn parse<'a>(text: &'a str, units: &[Unit]) -> Option<(u64, &'a str)> {
    let (number, rest) = split_number(text.trim_start())?;
    let rest = rest.trim_start();
    let end = rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(end);
    let scale = units.iter().find(|(names, _)| names.iter().any(|name| name.eq_ignore_ascii_case(unit)))?.1;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let whole: u64 = whole.replace('_', "").parse().ok()?;
    // No unit here needs more than nine digits after the point.
    let digits = u32::try_from(fraction.len()).ok().filter(|digits| (1..=9).contains(digits))?;
    let fraction: u64 = fraction.parse().ok()?;
    let parts = u128::from(fraction) * u128::from(scale);
    let ten = 10u128.pow(digits);
    if !parts.is_multiple_of(ten) {
        return None;
    }
    let value = whole.checked_mul(scale)?.checked_add(u64::try_from(parts / ten).ok()?)?;
    Some((value, rest))
}

/// Formats a number in the largest unit in which it is a whole number.
fn show(value: u64, units: &[Unit], zero: &str) -> String {
    if value == 0 {
        return zero.to_owned();
    }
    let (names, scale) =
        units.iter().find(|(_, scale)| value.is_multiple_of(*scale)).unwrap_or(&units[units.len() - 1]);
    format!("{}{}", value / scale, names[0])
}

/// Parses `"250ms"`, `"1.5s"`, `"10 sec"`, `"1m30s"`, `"1h"`, `"1d"`, `"1w"` or `"1y"`, which is 365 days.
/// The precision is one microsecond. Only zero needs no unit.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    // `M` could also mean months.
    if rest.ends_with('M') {
        return None;
    }
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    let mut micros = 0u64;
    loop {
        let (part, after) = parse(rest, &DURATIONS)?;
        micros = micros.checked_add(part)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(Duration::from_micros(micros));
        }
    }
}

/// Formats a duration for [`parse_duration`]. Fractions of a microsecond are cut off.
#[must_use]
pub fn show_duration(value: Duration) -> String {
    // Days are the largest unit that is written: `7d` is as clear as `1w`.
    show(u64::try_from(value.as_micros()).unwrap_or(u64::MAX), &DURATIONS[2..], "0s")
}

/// Parses `"64KiB"`, `"1 MiB"`, `"500KB"`, `"512B"` or a plain number of bytes.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let with_unit = || parse(text, &SIZES).filter(|(_, rest)| rest.trim().is_empty()).map(|(bytes, _)| bytes);
    text.trim().replace('_', "").parse().ok().or_else(with_unit)
}

/// Whether a size has a unit such as `M`, which is 1000000 for some programs and 1048576 for others.
#[must_use]
pub fn is_ambiguous_size(text: &str) -> bool {
    let unit = split_number(text.trim()).map(|(_, unit)| unit.trim().to_ascii_uppercase());
    matches!(unit.as_deref(), Some("K" | "M" | "G" | "T"))
}

/// Formats a number of bytes for [`parse_size`].
#[must_use]
pub fn show_size(value: u64) -> String {
    let binary = [SIZES[1], SIZES[2], SIZES[3], SIZES[8]];
    show(value, &binary, "0B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, micros, shown) in [
            ("250ms", 250_000, "250ms"),
            ("10s", 10_000_000, "10s"),
            ("1.5s", 1_500_000, "1500ms"),
            ("1m", 60_000_000, "1m"),
            ("90s", 90_000_000, "90s"),
            ("120s", 120_000_000, "2m"),
            ("1h", 3_600_000_000, "1h"),
            ("2d", 172_800_000_000, "2d"),
            ("1w", 604_800_000_000, "7d"),
            ("2 weeks", 1_209_600_000_000, "14d"),
            ("1y", 31_536_000_000_000, "365d"),
            ("1Y1W", 32_140_800_000_000, "372d"),
            ("5 s", 5_000_000, "5s"),
            ("7us", 7, "7us"),
            ("0s", 0, "0s"),
            ("0", 0, "0s"),
            ("10sec", 10_000_000, "10s"),
            ("10 seconds", 10_000_000, "10s"),
            ("250 MS", 250_000, "250ms"),
            ("1m30s", 90_000_000, "90s"),
            ("1h 30min", 5_400_000_000, "90m"),
            ("1h0m0s", 3_600_000_000, "1h"),
            ("7µs", 7, "7us"),
        ] {
            let value = parse_duration(text).unwrap_or_else(|| panic!("{text} is a duration"));
            assert_eq!(value, Duration::from_micros(micros), "{text}");
            assert_eq!(show_duration(value), shown, "{text}");
            assert_eq!(parse_duration(shown), Some(value), "{shown}");
        }
        for text in [
            "",
            "10",
            "s",
            "10x",
            "-1s",
            "1.s",
            ".5s",
            "1e3s",
            "10M",
            "1,5s",
            "99999999999999d",
            "0.0000001s",
            "1..5s",
            "٣s",
            "1m30",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_are_parsed_and_formatted() {
        for (text, bytes, shown) in [
            ("64KiB", 65_536, "64KiB"),
            ("1MiB", 1 << 20, "1MiB"),
            ("1.5MiB", 3 << 19, "1536KiB"),
            ("2GiB", 2 << 30, "2GiB"),
            ("500KB", 500_000, "500000B"),
            ("512B", 512, "512B"),
            ("10_000_000", 10_000_000, "10000000B"),
            ("0", 0, "0B"),
            ("64kib", 65_536, "64KiB"),
            ("64Ki", 65_536, "64KiB"),
            ("1 MiB", 1 << 20, "1MiB"),
            ("1MB", 1_000_000, "1000000B"),
            ("500 bytes", 500, "500B"),
        ] {
            let value = parse_size(text).unwrap_or_else(|| panic!("{text} is a size"));
            assert_eq!(value, bytes, "{text}");
            assert_eq!(show_size(value), shown, "{text}");
            assert_eq!(parse_size(shown), Some(value), "{shown}");
        }
        for text in ["", "KiB", "-1", "1.5B", "64 K", "1M", "1MiB2", "99999999999GiB"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
        assert!(is_ambiguous_size("64 K") && is_ambiguous_size("1m") && !is_ambiguous_size("1MB"));
    }
}
