//! The ticks at which a client with a `max_rate` gets its updates. Pure.
//!
//! A write with ten updates costs little more than a write with one, so all subscriptions of a client send at the same ticks. An interval is a
//! whole number of ticks, and counts from the planned time of a tick. Otherwise, the slightest delay would make each interval one tick longer.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

/// The longest time between two ticks, which is also the longest delay of an update after a pause.
const PERIOD_MAX_NS: u64 = 250_000_000;

/// With one tick in an interval, updates would wait so long that clients would get about 5 % fewer.
const TICKS_MIN: u64 = 2;

/// Clients tick in this many groups. The members of a group share one wake-up, and the groups spread the writes over time.
const PHASES: u64 = 16;

/// A tick may be late by this fraction of the interval without moving the next update.
const TOLERANCE_DIVISOR: u64 = 10;

/// Keeps all times far from an overflow.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// A time in nanoseconds since an origin that the caller chooses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TickTime(u64);

impl TickTime {
    /// The time that is this long after the origin.
    #[must_use]
    pub fn after(elapsed: Duration) -> Self {
        Self(nanos(elapsed))
    }

    /// The same time on the monotonic clock.
    #[must_use]
    pub fn instant(self, origin: Instant) -> Instant {
        origin + Duration::from_nanos(self.0)
    }
}

/// The ticks of one client for one interval. All multiples of 250 ms share their ticks.
#[derive(Debug, Clone, Copy)]
pub struct Cadence {
    period_ns: u32,
    /// The time of the first tick.
    phase_ns: u32,
    ticks_per_interval: u32,
}

impl Cadence {
    /// Clients with consecutive numbers get different phases.
    #[must_use]
    pub fn new(interval: Duration, client: u64) -> Self {
        let interval = nanos(interval.min(INTERVAL_MAX)).max(1);
        let ticks = interval.div_ceil(PERIOD_MAX_NS).max(TICKS_MIN);
        let period = interval.div_ceil(ticks);
        let phase = client % PHASES * (PERIOD_MAX_NS / PHASES) % period;
        let narrow = |value| u32::try_from(value).expect("the period and the interval are limited");
        Self { period_ns: narrow(period), phase_ns: narrow(phase), ticks_per_interval: narrow(ticks) }
    }

    /// The time between two ticks.
    #[must_use]
    pub fn period(self) -> Duration {
        Duration::from_nanos(self.period_ns.into())
    }

    /// The first tick at this time or later.
    #[inline]
    #[must_use]
    pub fn tick_from(self, time: TickTime) -> TickTime {
        let phase = u64::from(self.phase_ns);
        TickTime(phase + time.0.saturating_sub(phase).next_multiple_of(self.period_ns.into()))
    }

    /// The earliest tick for the next update, after one that has waited from its planned time until it was sent.
    #[inline]
    #[must_use]
    pub fn next_due(self, waited: Range<TickTime>) -> TickTime {
        let interval = u64::from(self.period_ns) * u64::from(self.ticks_per_interval);
        let start = waited.start.0.max(waited.end.0.saturating_sub(interval / TOLERANCE_DIVISOR));
        self.tick_from(TickTime(start + interval))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn clients_share_few_ticks_and_so_do_the_intervals_of_one_client() {
        let tick = |ms, client, from| Cadence::new(Duration::from_millis(ms), client).tick_from(from);
        let mut all = BTreeSet::new();
        for client in 0..100 {
            let slow = tick(60_000, client, TickTime(7_000_000_001));
            assert_eq!([250, 500, 1_000].map(|ms| tick(ms, client, slow)), [slow; 3]);
            all.insert(slow);
        }
        assert_eq!(all.len() as u64, PHASES);
    }

    proptest! {
        #[test]
        fn late_tick_neither_stretches_an_interval_nor_shortens_it_by_more_than_a_tenth(
            interval_ms in 1_u64..=60_000,
            client: u64,
            arrival in 0_u64..1 << 55,
            late_percent in prop_oneof![0_u64..=10, 11_u64..500],
        ) {
            let interval = interval_ms * 1_000_000;
            let cadence = Cadence::new(Duration::from_nanos(interval), client);
            let planned = cadence.tick_from(TickTime(arrival));
            prop_assert!(planned.0 - arrival < PERIOD_MAX_NS.min(interval / 2));
            let sent = TickTime(planned.0 + interval * late_percent / 100);
            let next = cadence.next_due(planned..sent);
            prop_assert!(next.0 >= planned.0 + interval && next.0 >= sent.0 + interval * 9 / 10);
            // The period is rounded up to a nanosecond.
            prop_assert!(late_percent > 10 || next.0 < planned.0 + interval + 1_000);
        }
    }
}
