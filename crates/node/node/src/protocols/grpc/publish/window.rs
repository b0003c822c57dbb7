//! Limits the quotes of a stream that wait for their owners. Pure: time is an argument.
//!
//! A fixed limit would either tie a publisher's rate to the round trip between nodes, or let quotes pile up in front of
//! a slow owner until they time out. So the window grows with the rate at which the owners answer.

use std::time::{Duration, Instant};

const QUOTES_MIN: f64 = 4_096.0;
const QUOTES_MAX: f64 = 65_536.0;

/// Each batch is a message in the queue of a link, so a smaller one counts as this many quotes.
const BATCH_QUOTES_MIN: u64 = 16;

/// The window has room for what the owners answer in this time. A shorter round trip does not limit the rate.
const HORIZON: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Window {
    unanswered: u64,
    /// The quotes that were answered in about the last [`HORIZON`] before `answered_at`.
    answered: f64,
    answered_at: Instant,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self { unanswered: 0, answered: 0.0, answered_at: now }
    }

    pub(super) fn has_room(&self, now: Instant) -> bool {
        (self.unanswered as f64) < (QUOTES_MIN + self.answered_before(now)).min(QUOTES_MAX)
    }

    pub(super) fn sent(&mut self, quotes: u64) {
        self.unanswered += quotes.max(BATCH_QUOTES_MIN);
    }

    pub(super) fn answered(&mut self, quotes: u64, now: Instant) {
        let quotes = quotes.max(BATCH_QUOTES_MIN);
        self.unanswered -= quotes;
        self.answered = self.answered_before(now) + quotes as f64;
        self.answered_at = now;
    }

    fn answered_before(&self, now: Instant) -> f64 {
        self.answered / (1.0 + (now - self.answered_at).div_duration_f64(HORIZON))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Floods an owner that takes `work` for each batch. Returns the batches per second and the longest wait.
    fn flood(quotes: u64, round_trip: Duration, work: Duration) -> (u64, Duration) {
        let start = Instant::now();
        let mut window = Window::new(start);
        let mut waiting = VecDeque::new();
        let mut now = start;
        let mut longest = Duration::ZERO;
        let mut batches = 0;

        while now - start < Duration::from_secs(20) {
            while window.has_room(now) {
                window.sent(quotes);
                waiting.push_back(now);
            }

            let sent = waiting.pop_front().unwrap();
            now = now.max(sent + round_trip) + work;
            window.answered(quotes, now);
            longest = longest.max(now - sent);
            batches += 1;
        }
        (batches / 20, longest)
    }

    #[test]
    fn rate_is_that_of_the_owner_at_any_distance() {
        for round_trip in [0, 2, 20, 80].map(Duration::from_millis) {
            assert!(flood(100, round_trip, Duration::from_micros(500)).0 > 1_950, "{round_trip:?}");
            assert!(flood(1, round_trip, Duration::from_micros(50)).0 > 19_000, "single quotes, {round_trip:?}");
        }
    }

    #[test]
    fn quotes_do_not_pile_up_in_front_of_a_slow_owner() {
        let (_, longest) = flood(100, Duration::ZERO, Duration::from_millis(10));
        assert!(longest < Duration::from_millis(600), "{longest:?}");
    }
}
