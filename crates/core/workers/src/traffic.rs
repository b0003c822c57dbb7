//! Counts messages and bytes per half second, so that a rate is known at any time without a second measurement.

use std::time::Instant;

/// The number of a half second since the start of the worker.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period(u32);

impl Period {
    /// Every turn of a worker calls this, so it avoids a division.
    pub(crate) fn at(now: Instant, started_at: Instant) -> Self {
        let time = now.saturating_duration_since(started_at);
        let periods = 2 * time.as_secs() + u64::from(time.subsec_nanos() >= 500_000_000);
        Self(u32::try_from(periods).unwrap_or(u32::MAX))
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) messages: u32,
    pub(crate) bytes: u32,
}

/// What has passed in the current period and the one before.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Traffic {
    period: Period,
    current: Amount,
    previous: Amount,
}

impl Traffic {
    pub(crate) fn add(&mut self, period: Period, messages: u64, bytes: u64) {
        if self.period != period {
            (self.previous, self.current, self.period) = (self.last(period), Amount::default(), period);
        }
        let add = |sum: &mut u32, more: u64| *sum = sum.saturating_add(u32::try_from(more).unwrap_or(u32::MAX));
        add(&mut self.current.messages, messages);
        add(&mut self.current.bytes, bytes);
    }

    /// What passed in the last complete period.
    fn last(&self, period: Period) -> Amount {
        match period.0.saturating_sub(self.period.0) {
            0 => self.previous,
            1 => self.current,
            _ => Amount::default(),
        }
    }

    /// Messages and bytes per second.
    pub(crate) fn per_second(&self, period: Period) -> (u64, u64) {
        let Amount { messages, bytes } = self.last(period);
        (2 * u64::from(messages), 2 * u64::from(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rate_is_that_of_the_last_complete_half_second() {
        let start = Instant::now();
        let at = |millis| Period::at(start + Duration::from_millis(millis), start);
        let mut traffic = Traffic::default();
        traffic.add(at(1_000), 3, 300);
        assert_eq!(traffic.per_second(at(1_499)), (0, 0));
        assert_eq!(traffic.per_second(at(1_500)), (6, 600));
        traffic.add(at(1_600), 1, 10);
        traffic.add(at(1_999), 1, 10);
        assert_eq!(traffic.per_second(at(1_999)), (6, 600));
        assert_eq!(traffic.per_second(at(2_000)), (4, 40));
        assert_eq!(traffic.per_second(at(2_500)), (0, 0));
        // A pause is not part of a rate.
        traffic.add(at(9_000), 1, 10);
        assert_eq!(traffic.per_second(at(9_000)), (0, 0));
    }
}
