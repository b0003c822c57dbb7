//! Limits how often something may happen.

use std::{
    num::NonZeroU32,
    ops::{Add, Sub},
    time::Duration,
};

/// A rate limit by the generic cell rate algorithm (ITU-T I.371, annex A). The state of a limited party is a single time, until which the party
/// has used its rate. Unlike a token bucket, it need not be refilled.
///
/// Times are [`Instant`](std::time::Instant)s, or [`Duration`]s since any fixed moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateLimit {
    /// How much time one event uses.
    interval: Duration,
    /// How far a party may be ahead of its rate.
    burst: Duration,
}

impl RateLimit {
    /// Allows `rate` events a second, and a second's worth of them at once.
    #[must_use]
    pub fn per_second(rate: NonZeroU32) -> Self {
        Self { interval: Duration::from_secs(1) / rate.get(), burst: Duration::from_secs(1) }
    }

    /// Allows one event every `interval`, and `burst` events at once, at least one.
    #[must_use]
    pub const fn every(interval: Duration, burst: u32) -> Self {
        Self { interval, burst: interval.saturating_mul(if burst == 0 { 1 } else { burst }) }
    }

    /// Takes `count` events at the time `now` from a party that has used its rate until `used_until`. Returns the new value of `used_until`.
    /// More events than fit into a burst count as a whole burst, so that there is a time at which they are allowed.
    ///
    /// # Errors
    /// If they do not fit; the error says how long until they do.
    pub fn take<T>(self, used_until: T, now: T, count: u32) -> Result<T, Duration>
    where
        T: Copy + Ord + Add<Duration, Output = T> + Sub<T, Output = Duration>,
    {
        let next = used_until.max(now) + self.interval.saturating_mul(count).min(self.burst);
        match (next - now).checked_sub(self.burst) {
            None | Some(Duration::ZERO) => Ok(next),
            Some(wait) => Err(wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn per_second(rate: u32) -> RateLimit {
        RateLimit::per_second(NonZeroU32::new(rate).unwrap())
    }

    #[test]
    fn one_seconds_worth_is_allowed_at_once_and_the_rest_at_the_rate() {
        let (limit, now) = (per_second(4), Instant::now());
        let mut used_until = now;
        for _ in 0..4 {
            used_until = limit.take(used_until, now, 1).unwrap();
        }
        assert_eq!(limit.take(used_until, now, 1), Err(Duration::from_millis(250)));
        let later = now + Duration::from_millis(250);
        used_until = limit.take(used_until, later, 1).unwrap();
        assert_eq!(limit.take(used_until, later, 1), Err(Duration::from_millis(250)));
        assert!(limit.take(used_until, later + Duration::from_secs(10), 4).is_ok());
    }

    #[test]
    fn sustained_load_gets_the_rate_and_one_burst() {
        let limit = per_second(100);
        let (mut used_until, mut taken) = (Duration::ZERO, 0);
        // A client that asks ten times too often for a minute.
        for now in (0..60_000).map(Duration::from_millis) {
            if let Ok(next) = limit.take(used_until, now, 1) {
                (used_until, taken) = (next, taken + 1);
            }
        }
        assert!((6_000..=6_100).contains(&taken), "{taken}");
    }

    #[test]
    fn more_than_a_burst_is_allowed_once_the_party_was_idle() {
        let limit = RateLimit::every(Duration::from_secs(1), 5);
        let now = Duration::from_secs(100);
        let used_until = limit.take(Duration::ZERO, now, 1_000).unwrap();
        assert_eq!(limit.take(used_until, now, 1), Err(Duration::from_secs(1)));
    }

    #[test]
    fn highest_rate_is_allowed() {
        assert!(per_second(u32::MAX).take(Duration::ZERO, Duration::ZERO, 1).is_ok());
    }
}
