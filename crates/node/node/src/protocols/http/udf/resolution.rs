//! The names that the protocol has for intervals: `1S` for a second, `5` for five minutes, `1D` for a day.

use tickwire_bars::Interval;
use tickwire_runtime::telemetry::truncated;

use super::invalid;
use crate::protocols::problem::HttpProblem;

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;

/// Resolutions that the Charting Library computes itself, and the interval that it needs for each.
const COMPUTED: [(&str, &str); 4] = [("30", "1m"), ("240", "1h"), ("1W", "1d"), ("1M", "1d")];

/// The resolutions that the library may offer to its user, shortest first.
pub(super) fn offered() -> Vec<String> {
    let known = |interval: &str| interval.parse::<Interval>().is_ok();
    let mut offered: Vec<_> = Interval::ALL.into_iter().map(name).collect();
    offered.extend(COMPUTED.iter().filter(|(_, base)| known(base)).map(|(name, _)| (*name).to_owned()));
    offered.sort_by_key(|name| seconds(name));
    offered
}

/// The numbers before the unit, for the intervals that have one unit: `["1", "5"]` for the intervals of 1 and 5
/// seconds.
pub(super) fn multipliers(unit: Unit) -> Vec<String> {
    let names = Interval::ALL.into_iter().map(name);
    let number = |name: String| match (unit, name.strip_suffix('S'), name.strip_suffix('D')) {
        (Unit::Seconds, Some(number), _) | (Unit::Days, _, Some(number)) => Some(number.to_owned()),
        (Unit::Minutes, None, None) => Some(name),
        _ => None,
    };
    names.filter_map(number).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Minutes,
    Days,
}

/// Finds the interval of a resolution. `S` and `D` mean `1S` and `1D`.
pub(super) fn parse(text: &str) -> Result<Interval, HttpProblem> {
    let text = match text {
        "S" => "1S",
        "D" => "1D",
        text => text,
    };
    Interval::ALL.into_iter().find(|interval| name(*interval) == text).ok_or_else(|| {
        let known: Vec<_> = Interval::ALL.into_iter().map(name).collect();
        invalid(format!("resolution is {:?}, expected one of {}.", truncated(text), known.join(", ")))
    })
}

fn name(interval: Interval) -> String {
    match interval.micros() / 1_000_000 {
        seconds if seconds < MINUTE => format!("{seconds}S"),
        seconds if seconds < DAY => (seconds / MINUTE).to_string(),
        seconds => format!("{}D", seconds / DAY),
    }
}

/// The length of a resolution, to sort them.
fn seconds(name: &str) -> i64 {
    let digits = name.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match &name[digits.len()..] {
        "S" => 1,
        "" => MINUTE,
        "D" => DAY,
        "W" => 7 * DAY,
        _ => 30 * DAY,
    };
    digits.parse::<i64>().unwrap_or(1) * unit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_interval_has_a_resolution() {
        for interval in Interval::ALL {
            assert_eq!(parse(&name(interval)).unwrap(), interval);
        }
        assert_eq!(parse("1S").unwrap().name(), "1s");
        assert_eq!(parse("1").unwrap().name(), "1m");
        for unknown in ["", "0", "7", "1m", "-1", "1s"] {
            assert!(parse(unknown).is_err(), "{unknown}");
        }
    }

    #[test]
    fn resolutions_are_offered_from_short_to_long() {
        let offered = offered();
        assert_eq!(offered[0], "1S");
        assert!(offered.contains(&"30".to_owned()));
        assert!(offered.is_sorted_by_key(|name| seconds(name)), "{offered:?}");
        assert_eq!(multipliers(Unit::Seconds)[0], "1");
        assert_eq!(multipliers(Unit::Minutes)[0], "1");
    }
}
