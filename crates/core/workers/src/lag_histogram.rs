//! Measures how long updates take to reach sockets.

use std::{
    fmt::Write as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use crate::metrics::LAG;

/// The upper limits of the buckets in microseconds. They are close together in the range of a healthy node.
const BOUNDS_US: [u64; 20] = [
    100, 250, 500, 1_000, 2_000, 3_000, 5_000, 7_500, 10_000, 15_000, 20_000, 30_000, 40_000, 50_000, 75_000, 100_000,
    250_000, 500_000, 1_000_000, 5_000_000,
];

/// A histogram for millions of observations per second. The metrics exporter's own histogram would store every observation until it is read.
#[derive(Debug, Default)]
pub(crate) struct LagHistogram {
    /// The last bucket counts the observations above all limits.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl LagHistogram {
    /// Adds the observations of one worker turn, and resets the tally.
    pub(crate) fn add(&self, tally: &mut LagTally) {
        if tally.sum_us == 0 && tally.buckets.iter().all(|count| *count == 0) {
            return;
        }
        let LagTally { buckets, sum_us } = std::mem::take(tally);
        for (all, count) in self.buckets.iter().zip(buckets).filter(|(_, count)| *count > 0) {
            all.fetch_add(count, Ordering::Relaxed);
        }
        self.sum_us.fetch_add(sum_us, Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> LagSnapshot {
        LagSnapshot {
            buckets: std::array::from_fn(|index| self.buckets[index].load(Ordering::Relaxed)),
            sum_us: self.sum_us.load(Ordering::Relaxed),
        }
    }
}

/// The observations of one thread that are not in the histogram yet.
#[derive(Debug, Default)]
pub(crate) struct LagTally {
    buckets: [u64; BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl LagTally {
    /// Records `count` observations of the same lag.
    pub(crate) fn record(&mut self, lag: Duration, count: u64) {
        let us = u64::try_from(lag.as_micros()).unwrap_or(u64::MAX);
        self.buckets[BOUNDS_US.partition_point(|bound| *bound < us)] += count;
        self.sum_us = self.sum_us.saturating_add(us.saturating_mul(count));
    }
}

/// The delivery lag of all updates so far: the time from the acceptance of an update until it, or a newer update that replaced it, was written
/// to the socket. Every subscribed socket counts.
///
/// Merged updates count with the lag of the oldest one, so the figure is never too low. Joins with a `max_rate` do not count, because they asked
/// for delayed updates.
#[derive(Debug, Clone)]
pub struct LagSnapshot {
    buckets: [u64; BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl LagSnapshot {
    /// The number of observations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The sum of all lags.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// The upper limit of each bucket, with the number of observations up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        BOUNDS_US.iter().zip(&self.buckets).scan(0, |total, (bound, count)| {
            *total += count;
            Some((Duration::from_micros(*bound), *total))
        })
    }

    /// The observations that were added after an earlier snapshot.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let buckets = std::array::from_fn(|index| self.buckets[index].saturating_sub(earlier.buckets[index]));
        Self { buckets, sum_us: self.sum_us.saturating_sub(earlier.sum_us) }
    }

    /// The limit of the bucket that this share of the observations does not exceed. `None` without observations.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let needed = self.count() as f64 * share;
        let last = Duration::from_micros(BOUNDS_US[BOUNDS_US.len() - 1]);
        let mut limits = self.cumulative();
        (self.count() > 0).then(|| limits.find(|(_, total)| *total as f64 >= needed).map_or(last, |(limit, _)| limit))
    }

    /// Appends the histogram `tickwire_delivery_lag_seconds` in the Prometheus text format.
    pub fn write_prometheus(&self, out: &mut String) {
        let _ = writeln!(
            out,
            "# HELP {LAG} Time from the acceptance of an update until it or a newer one was written to a socket"
        );
        let _ = writeln!(out, "# TYPE {LAG} histogram");
        for (bound, count) in self.cumulative() {
            let _ = writeln!(out, "{LAG}_bucket{{le=\"{}\"}} {count}", bound.as_secs_f64());
        }
        let count = self.count();
        let _ = writeln!(out, "{LAG}_bucket{{le=\"+Inf\"}} {count}");
        let _ = writeln!(out, "{LAG}_sum {}", self.sum().as_secs_f64());
        let _ = writeln!(out, "{LAG}_count {count}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_is_that_of_the_time_after_a_snapshot() {
        let (histogram, mut tally) = (LagHistogram::default(), LagTally::default());
        tally.record(Duration::from_secs(1), 50);
        histogram.add(&mut tally);
        let before = histogram.snapshot();
        assert_eq!(before.since(&before).quantile(0.5), None);
        tally.record(Duration::from_micros(80), 98);
        tally.record(Duration::from_micros(1_400), 2);
        histogram.add(&mut tally);
        let after = histogram.snapshot().since(&before);
        assert_eq!(after.quantile(0.5), Some(Duration::from_micros(100)));
        assert_eq!(after.quantile(0.99), Some(Duration::from_millis(2)));
    }

    #[test]
    fn histogram_buckets_are_cumulative_and_complete() {
        let (histogram, mut tally) = (LagHistogram::default(), LagTally::default());
        tally.record(Duration::from_micros(100), 3);
        tally.record(Duration::from_micros(101), 2);
        histogram.add(&mut tally);
        tally.record(Duration::from_secs(60), 1);
        histogram.add(&mut tally);
        let mut text = String::new();
        histogram.snapshot().write_prometheus(&mut text);
        for line in [
            "tickwire_delivery_lag_seconds_bucket{le=\"0.0001\"} 3",
            "tickwire_delivery_lag_seconds_bucket{le=\"0.00025\"} 5",
            "tickwire_delivery_lag_seconds_bucket{le=\"5\"} 5",
            "tickwire_delivery_lag_seconds_bucket{le=\"+Inf\"} 6",
            "tickwire_delivery_lag_seconds_sum 60.000502",
            "tickwire_delivery_lag_seconds_count 6",
        ] {
            assert!(text.lines().any(|seen| seen == line), "{line} in\n{text}");
        }
    }
}
