//! Decides when the key set is fetched again. Pure: time and randomness are arguments.

use std::time::{Duration, Instant};

use tickwire_timing::Backoff;

/// The shortest pause after a failed fetch.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest pause after failed fetches, unless the regular interval is shorter.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The schedule of fetches.
#[derive(Debug)]
pub(super) struct Refresh {
    interval: Duration,
    /// The shortest time between two fetches that tokens request.
    cooldown: Duration,
    due: Instant,
    last_start: Option<Instant>,
    in_progress: bool,
    /// Failed fetches since the last successful one.
    failures: u32,
}

/// The answer to a request for newer keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchRequest {
    /// A fetch is in progress or due.
    InProgress,
    /// A fetch is due now.
    Accepted,
    /// The last fetch is too recent. Without this limit, clients with invalid tokens could make the server flood the signer with requests.
    TooSoon,
}

impl Refresh {
    /// The first fetch is due at once, unless the keys are known from a previous configuration.
    pub(super) fn new(interval: Duration, cooldown: Duration, now: Instant, is_known: bool) -> Self {
        let due = if is_known { now + interval } else { now };
        let last_start = is_known.then_some(now);
        Self { interval, cooldown, due, last_start, in_progress: false, failures: 0 }
    }

    /// When the next fetch is due.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Requests a fetch, because a token names a key that is not in the set.
    pub(super) fn request(&mut self, now: Instant) -> FetchRequest {
        if self.in_progress || self.due <= now {
            return FetchRequest::InProgress;
        }
        if self.last_start.is_some_and(|start| now < start + self.cooldown) {
            return FetchRequest::TooSoon;
        }
        self.due = now;
        FetchRequest::Accepted
    }

    /// Returns true if a fetch must start now. [`finish`](Self::finish) must follow.
    pub(super) fn start_if_due(&mut self, now: Instant) -> bool {
        if self.in_progress || now < self.due {
            return false;
        }
        self.in_progress = true;
        self.last_start = Some(now);
        true
    }

    /// Schedules the next fetch after one has ended. A random `chance` between 0 and 1 keeps many nodes from fetching at the same moment.
    pub(super) fn finish(&mut self, now: Instant, succeeded: bool, chance: f64) {
        self.in_progress = false;
        let pause = if succeeded {
            self.failures = 0;
            self.interval.mul_f64(0.9 + 0.2 * chance.clamp(0.0, 1.0))
        } else {
            let backoff = Backoff { first: RETRY_MIN, cap: RETRY_MAX.min(self.interval) };
            let pause = backoff.delay_at(self.failures, chance);
            self.failures = self.failures.saturating_add(1);
            pause
        };
        self.due = now + pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(600);
    const COOLDOWN: Duration = Duration::from_secs(30);

    #[test]
    fn first_fetch_is_immediate_and_later_ones_follow_interval() {
        let start = Instant::now();
        let mut refresh = Refresh::new(INTERVAL, COOLDOWN, start, false);
        assert!(refresh.start_if_due(start));
        assert!(!refresh.start_if_due(start), "only one fetch at a time");
        refresh.finish(start, true, 0.5);
        assert_eq!(refresh.due(), start + INTERVAL);
        assert!(!refresh.start_if_due(start + INTERVAL - Duration::from_secs(1)));
        assert!(refresh.start_if_due(start + INTERVAL));
        let known = Refresh::new(INTERVAL, COOLDOWN, start, true);
        assert_eq!(known.due(), start + INTERVAL);
    }

    #[test]
    fn requested_fetches_respect_cooldown() {
        let start = Instant::now();
        let mut refresh = Refresh::new(INTERVAL, COOLDOWN, start, false);
        assert_eq!(refresh.request(start), FetchRequest::InProgress);
        assert!(refresh.start_if_due(start));
        assert_eq!(refresh.request(start), FetchRequest::InProgress);
        refresh.finish(start, true, 0.5);
        assert_eq!(refresh.request(start + COOLDOWN / 2), FetchRequest::TooSoon);
        assert_eq!(refresh.request(start + COOLDOWN), FetchRequest::Accepted);
        assert_eq!(refresh.request(start + COOLDOWN), FetchRequest::InProgress);
        assert!(refresh.start_if_due(start + COOLDOWN));
        refresh.finish(start + COOLDOWN, false, 0.5);
        assert_eq!(refresh.request(start + COOLDOWN), FetchRequest::TooSoon);
    }

    /// The pauses in seconds after each of ten failures.
    fn pauses(interval: Duration, chance: f64) -> Vec<u64> {
        let mut refresh = Refresh::new(interval, COOLDOWN, Instant::now(), false);
        let pause = |_| {
            let now = refresh.due();
            assert!(refresh.start_if_due(now));
            refresh.finish(now, false, chance);
            (refresh.due() - now).as_secs()
        };
        (0..10).map(pause).collect()
    }

    #[test]
    fn pauses_after_failures_double_up_to_cap_or_interval() {
        assert_eq!(pauses(INTERVAL, 1.0), [2, 4, 8, 16, 32, 60, 60, 60, 60, 60]);
        assert_eq!(pauses(Duration::from_secs(10), 1.0), [2, 4, 8, 10, 10, 10, 10, 10, 10, 10]);
        assert_eq!(pauses(INTERVAL, 0.0), [1; 10]);
    }
}
