//! Pauses between attempts.

use std::time::Duration;

/// Exponential back-off with a cap. The pauses are random above a floor, so that clients that lose their server together return one by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The shortest pause. The first pause is up to twice as long.
    pub first: Duration,
    /// The longest pause.
    pub cap: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { first: Duration::from_millis(100), cap: Duration::from_secs(10) }
    }
}

impl Backoff {
    /// The pause after `failures` failed attempts: between `first` and `first` × 2^(`failures` + 1), at most `cap`.
    #[must_use]
    pub fn delay(&self, failures: u32, random: &mut fastrand::Rng) -> Duration {
        self.delay_at(failures, random.f64())
    }

    /// The same pause for a given `chance` between 0 (the shortest) and 1 (the longest).
    #[must_use]
    pub fn delay_at(&self, failures: u32, chance: f64) -> Duration {
        self.first + (self.longest(failures) - self.first).mul_f64(chance.clamp(0.0, 1.0))
    }

    /// The pause for callers that must not retry too soon: between half of the longest pause after `failures` failed attempts and all of it.
    #[must_use]
    pub fn steady_delay_at(&self, failures: u32, chance: f64) -> Duration {
        self.longest(failures).mul_f64(0.5 + chance.clamp(0.0, 1.0) / 2.0)
    }

    fn longest(&self, failures: u32) -> Duration {
        let doubled = self.first.saturating_mul(2u32.saturating_pow(failures.saturating_add(1)));
        doubled.min(self.cap).max(self.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_cap() {
        let backoff = Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(3) };
        let longest = |failures| backoff.delay_at(failures, 1.0).as_millis();
        assert_eq!([0, 1, 2, 3, 4, 5, u32::MAX].map(longest), [200, 400, 800, 1600, 3000, 3000, 3000]);
        assert_eq!(backoff.delay_at(7, 0.0), backoff.first);
    }

    #[test]
    fn steady_pauses_last_at_least_half_of_the_longest() {
        let backoff = Backoff { first: Duration::from_millis(25), cap: Duration::from_secs(1) };
        let pauses = |failures| [0.0, 1.0].map(|chance| backoff.steady_delay_at(failures, chance).as_millis());
        assert_eq!([0, 1, 9].map(pauses), [[25, 50], [50, 100], [500, 1000]]);
    }

    #[test]
    fn pauses_differ_between_clients() {
        let mut random = fastrand::Rng::with_seed(7);
        let backoff = Backoff::default();
        let pauses: std::collections::HashSet<_> = (0..20).map(|_| backoff.delay(5, &mut random)).collect();
        assert!(pauses.len() > 15);
        assert!(pauses.iter().all(|pause| (backoff.first..=backoff.cap).contains(pause)));
    }

    #[test]
    fn cap_below_first_pause_is_ignored() {
        let backoff = Backoff { first: Duration::from_secs(2), cap: Duration::from_secs(1) };
        assert_eq!(backoff.delay_at(3, 1.0), Duration::from_secs(2));
    }
}
