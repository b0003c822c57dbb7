//! Limits how often a log line is written, so that clients and lasting errors cannot fill the disk.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Lets some lines pass in each interval, and counts the others. An interval begins with its first line.
#[derive(Debug)]
pub struct Throttle {
    interval: Duration,
    lines_max: u32,
    counts: Mutex<LineCounts>,
}

#[derive(Debug)]
struct LineCounts {
    since: Option<Instant>,
    passed: u32,
    held_back: u64,
}

impl Throttle {
    /// One line per `interval`.
    #[must_use]
    pub const fn new(interval: Duration) -> Self {
        Self::lines_per(1, interval)
    }

    /// Up to `lines_max` lines per `interval`.
    #[must_use]
    pub const fn lines_per(lines_max: u32, interval: Duration) -> Self {
        Self { interval, lines_max, counts: Mutex::new(LineCounts { since: None, passed: 0, held_back: 0 }) }
    }

    /// Whether to write the line, and how many were held back since the last one.
    pub fn pass(&self, now: Instant) -> Option<u64> {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        if counts.since.is_none_or(|since| now.saturating_duration_since(since) >= self.interval) {
            counts.since = Some(now);
            counts.passed = 0;
        }
        if counts.passed == self.lines_max {
            counts.held_back += 1;
            return None;
        }
        counts.passed += 1;
        Some(std::mem::take(&mut counts.held_back))
    }
}

/// A [`Throttle`] for each code, so that a frequent line does not hide the others. Codes are constants, which limits their number.
#[derive(Debug)]
pub struct ThrottleByCode {
    interval: Duration,
    by_code: Mutex<BTreeMap<&'static str, Throttle>>,
}

impl ThrottleByCode {
    /// One line per code and `interval`.
    #[must_use]
    pub const fn new(interval: Duration) -> Self {
        Self { interval, by_code: Mutex::new(BTreeMap::new()) }
    }

    /// Whether to write the line, and how many with this code were held back since the last one.
    pub fn pass(&self, code: &'static str, now: Instant) -> Option<u64> {
        let mut by_code = self.by_code.lock().unwrap_or_else(PoisonError::into_inner);
        by_code.entry(code).or_insert_with(|| Throttle::new(self.interval)).pass(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_reports_how_many_were_held_back() {
        let throttle = Throttle::lines_per(2, Duration::from_secs(1));
        let start = Instant::now();
        let passed = [0, 5, 10, 999, 1_000, 1_001, 1_002].map(|ms| throttle.pass(start + Duration::from_millis(ms)));
        assert_eq!(passed, [Some(0), Some(0), None, None, Some(2), Some(0), None]);
    }

    #[test]
    fn frequent_code_hides_no_other() {
        let throttle = ThrottleByCode::new(Duration::from_secs(1));
        let start = Instant::now();
        let lines = [("a", 0), ("a", 0), ("b", 0), ("b", 1), ("a", 1)];
        let passed = lines.map(|(code, second)| throttle.pass(code, start + Duration::from_secs(second)));
        assert_eq!(passed, [Some(0), None, Some(0), Some(0), Some(1)]);
    }
}
